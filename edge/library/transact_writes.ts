/**
 * The writes of one run of `transact`. A transaction writes each key once, so they are combined here, and laid over what the
 * function reads (docs/design/transactions.md).
 */
import { CarillonError } from "../../core/errors.ts";
import type * as api from "../../services/api.ts";
import { encodeValue, Reading } from "../../services/call/arguments/values.ts";
import { contains, encloses, type KeyRange, overlap } from "../../services/machines/keys.ts";
import { combine, numberText, parseExact, parseOperand } from "../../services/machines/txn/numbers.ts";
import { binaryBytes } from "../../services/memory/bytes.ts";
import type { Content } from "../../services/memory/content.ts";
import { binaryText } from "../../services/memory/text.ts";
import { inexact, noNumber } from "../../services/txn/errors.ts";
import { decodeCbor, encodeCbor } from "../codec/cbor.ts";

export type AddTo = (txn: api.Txn) => void;

/** The combined effect of all writes to one key. */
export interface Write {
  /** A number is added to the stored one, and null deletes the entry. */
  readonly value: Content | number | null;
  /** The stored entry's TTL, if it has one, takes precedence over `ttlMs`. */
  readonly keepTtl?: boolean | undefined;
  readonly ttlMs?: number | undefined;
}

/** A write that is not to one known key. */
interface Other {
  readonly addTo: AddTo;
  /** Where the key of an `add` will be. */
  readonly added?: KeyRange;
}

const cbor = { encodeCbor, decodeCbor };
const deleted: Write = { value: null };
const incrementing = "increment in a transaction";

/** Keys are binary strings. The caller has validated the arguments. */
export class Writes {
  /** In the order of the commit, which watches show. */
  readonly #all = new Map<string | Other, Write>();
  readonly #erased: KeyRange[] = [];

  get isEmpty(): boolean {
    return this.#all.size === 0;
  }

  has(key: string): boolean {
    return this.#all.has(key);
  }

  of(key: string): Write | undefined {
    return this.#all.get(key) ?? (this.#erased.some((range) => contains(range, key)) ? deleted : undefined);
  }

  put(key: string, value: api.Value, { ttlMs, keepTtl }: api.PutOptions = {}): void {
    this.#set(key, encodeValue(value, cbor), ttlMs, keepTtl);
  }

  delete(key: string): void {
    this.#set(key, null);
  }

  increment(key: string, by: number | bigint = 1, ttlMs?: number): void {
    const [before = 0, operand] = [this.of(key)?.value, parseOperand(by)];
    const value = typeof before === "number" ? sum(key, before, operand) : incremented(key, before, operand);
    this.#set(key, value, ttlMs, true);
  }

  deleteRange(range: KeyRange, addTo: AddTo): void {
    for (const [key, { value }] of this.#all) {
      const isUndone = typeof key === "string"
        ? value !== null && contains(range, key)
        : key.added && encloses(range, key.added);
      if (isUndone) this.#all.delete(key);
    }
    this.#erased.push(range);
    this.other({ addTo });
  }

  /** The function may change its arguments before the commit. */
  multicast([...groups]: readonly string[], value: api.Value): void {
    const content = encodeValue(value, cbor);
    this.other({ addTo: (txn) => txn.multicast(groups, content) });
  }

  other(other: Other): void {
    this.#all.set(other, deleted);
  }

  /**
   * The writes to the keys of a range. Throws `bad-request` if an `add` may write into it.
   *
   * The key of an `add` is unknown until the commit. If it were shown as a placeholder, a program could store that, and omitting
   * the entry would give a wrong count.
   */
  within(range: KeyRange): Map<string, Write> {
    const writes = new Map<string, Write>();
    for (const [key, write] of this.#all) {
      if (typeof key === "string") {
        if (contains(range, key)) writes.set(key, write);
      } else if (key.added && overlap(key.added, range)) {
        throw new CarillonError(
          "bad-request",
          `Cannot scan this range after adding to ${
            JSON.stringify(binaryText(key.added.from.slice(0, -1)))
          }: ` +
            "the new key is not known until the commit, so scan first, or put a key of your own",
        );
      }
    }
    return writes;
  }

  /** The parts of a range that no `deleteRange` has covered, in ascending order. */
  remainsOf(range: KeyRange): KeyRange[] {
    return this.#erased.reduce((parts, erased) => parts.flatMap((part) => without(part, erased)), [range]);
  }

  readonly addTo: AddTo = (txn) => {
    for (const [key, { value, keepTtl, ttlMs }] of this.#all) {
      const ttl = ttlMs === undefined ? {} : { ttlMs };
      if (typeof key !== "string") key.addTo(txn);
      else if (value === null) txn.delete(binaryBytes(key));
      else if (typeof value === "number") txn.increment(binaryBytes(key), value, ttl);
      else txn.put(binaryBytes(key), value, keepTtl ? { ...ttl, keepTtl } : ttl);
    }
  };

  #set(key: string, value: Write["value"], ttlMs?: number, keepTtl?: boolean): void {
    const before = keepTtl ? this.of(key) : undefined;
    // It must follow a `deleteRange` that was called since its last write.
    this.#all.delete(key);
    this.#all.set(key, { value, ttlMs: before?.ttlMs ?? ttlMs, keepTtl: before ? before.keepTtl : keepTtl });
  }
}

/** An entry as it will be after the commit. `stored` matters only if the write keeps its TTL, as every increment does. */
export function entryAfter(
  key: string,
  { value, keepTtl, ttlMs }: Write,
  stored: api.Entry | null,
  { nowMs, keysOnly }: { readonly nowMs: number; readonly keysOnly?: boolean },
): api.Entry | null {
  if (value === null) return null;
  const { type, bytes } = keysOnly
    ? { type: "", bytes: [] }
    : typeof value === "number"
    ? incremented(key, stored && { bytes: stored.bytes() }, value)
    : value;
  const entry = Object.assign(new Reading({ type, bytes: new Uint8Array(bytes) }, cbor), {
    key: binaryText(key),
    keyBytes: binaryBytes(key),
    // It sorts after every position, and no call accepts it as one.
    version: "pending",
  });
  // The getter of the stored entry notes that the function depends on its expiry time.
  const kept = keepTtl && stored && Object.getOwnPropertyDescriptor(stored, "expiresAtMs");
  if (kept && kept.get) return Object.defineProperty(entry, "expiresAtMs", kept);
  return ttlMs === undefined ? entry : Object.assign(entry, { expiresAtMs: nowMs + Math.ceil(ttlMs) });
}

/** With the arithmetic and the errors of the replicas. */
function incremented(key: string, before: Pick<Content, "bytes"> | null, by: number): Content {
  const text = before === null ? "0" : numberText(before.bytes);
  if (text === null) throw noNumber(incrementing, key);
  return encodeValue({ json: sum(key, parseExact(text), by) }, cbor);
}

function sum(key: string, before: number | null, by: number): number {
  const result = before === 0 ? by : before === null ? null : combine("sum", before, by);
  if (result === null) throw inexact(incrementing, key);
  return result;
}

function without(range: KeyRange, erased: KeyRange): KeyRange[] {
  if (!overlap(range, erased) || !contains(erased, erased.from)) return [range];
  const parts: KeyRange[] = range.from < erased.from ? [{ from: range.from, to: erased.from }] : [];
  if (erased.to !== null && contains(range, erased.to)) parts.push({ from: erased.to, to: range.to });
  return parts;
}
