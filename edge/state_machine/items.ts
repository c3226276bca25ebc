/** Turns the items of a snapshot into chunks of bytes, and back. An item is a tag, a length of four bytes, and its content. */
import { CarillonError } from "../../core/errors.ts";
import { Hash } from "../../services/memory/hash.ts";
import type { Items, Machine } from "./api.ts";
import { toJson } from "./json.ts";

/** With its header, a chunk fits into a record of 1 MiB. */
export const chunkBytes = 1_000_000;

const [jsonTag, bytesTag] = [1, 2];
const headBytes = 5;
const encoder = new TextEncoder();
const decoder = new TextDecoder();

/** Calls the machine's `snapshot`, and checks what it returns. */
export async function listItems(
  machine: Pick<Machine, "snapshot">,
  resume: () => void = () => {},
): Promise<Items<unknown>> {
  const items = await machine.snapshot({ resume });
  if (
    typeof items !== "object" || items === null ||
    !(Symbol.iterator in items || Symbol.asyncIterator in items)
  ) {
    throw new CarillonError("bad-request", "`snapshot` must return an iterable of items, such as [state]");
  }
  return items instanceof Uint8Array ? [items] : items;
}

/** Encodes the items. The last chunk may be short or empty. `onListed` is called once all items have been read. */
export async function* chunksOf(
  items: Items<unknown>,
  onListed: () => void,
  digest?: StateDigest,
): AsyncGenerator<Uint8Array> {
  let chunk = new Uint8Array(chunkBytes);
  let length = 0;
  const head = new Uint8Array(headBytes);
  const view = new DataView(head.buffer);
  for await (const item of items) {
    const isBytes = item instanceof Uint8Array;
    const content = isBytes ? item : encoder.encode(toJson(item, "put this item into a snapshot") ?? "");
    digest?.add(item);
    view.setUint8(0, isBytes ? bytesTag : jsonTag);
    view.setUint32(1, content.byteLength);
    for (let rest of [head, content]) {
      while (rest.byteLength > chunkBytes - length) {
        chunk.set(rest.subarray(0, chunkBytes - length), length);
        rest = rest.subarray(chunkBytes - length);
        yield chunk;
        [chunk, length] = [new Uint8Array(chunkBytes), 0];
      }
      chunk.set(rest, length);
      length += rest.byteLength;
    }
  }
  onListed();
  yield chunk.subarray(0, length);
}

export async function* itemsOf(chunks: AsyncIterable<Uint8Array>): AsyncGenerator<unknown> {
  const head = new Uint8Array(headBytes);
  const view = new DataView(head.buffer);
  /** The head or the content that is being read. */
  let part = head;
  let filled = 0;
  for await (const chunk of chunks) {
    for (let at = 0; at < chunk.byteLength || filled === part.byteLength;) {
      const piece = chunk.subarray(at, at + part.byteLength - filled);
      part.set(piece, filled);
      at += piece.byteLength;
      filled += piece.byteLength;
      if (filled < part.byteLength) break;
      if (part !== head) {
        yield head[0] === bytesTag ? part : filled === 0 ? undefined : JSON.parse(decoder.decode(part));
      }
      [part, filled] = [part === head ? new Uint8Array(view.getUint32(1)) : head, 0];
    }
  }
}

/** A digest that ignores the order of items, and of the fields of objects. Equal states may differ in both. */
export class StateDigest {
  #count = 0;
  #sum = 0;

  add(item: unknown): void {
    this.#count++;
    this.#sum = (this.#sum + digestOfItem(item)) % digestsMax;
  }

  get text(): string {
    return `${this.#count}:${this.#sum.toString(16)}`;
  }
}

/** The modulus of the digests. It keeps the sum of two digests within the safe integers. */
const digestsMax = 2 ** 52;

export async function digestOfItems(items: Items<unknown>): Promise<string> {
  const digest = new StateDigest();
  for await (const item of items) digest.add(item);
  return digest.text;
}

export function digestOfItem(item: unknown): number {
  const hash = item instanceof Uint8Array
    ? new Hash().number(bytesTag).bytes(item)
    : new Hash().number(jsonTag).text(JSON.stringify(item, withSortedFields) ?? "");
  return hash.integer() % digestsMax;
}

function withSortedFields(_name: string, value: unknown): unknown {
  if (typeof value !== "object" || value === null || Array.isArray(value)) return value;
  return Object.fromEntries(Object.entries(value).sort(([a], [b]) => a < b ? -1 : 1));
}
