/**
 * The retentions of one group's logs, once the catalog has left the first group. They are kept beside the logs, so that
 * reading or applying one needs no other group. A log without an entry here has the retention that the catalog lists.
 *
 *   set:        1 · only if nothing is set u8 · retention (see catalog_items.ts) · name length u8 · name
 *   checkpoint: each log, by name: name length u8 · name · retention; then 0 u8
 *
 * From checkpoint version 5, the section is empty: the policies are items of the data files.
 */
import type { Position } from "../../../core/position.ts";
import type { Retention } from "../../api.ts";
import { Reader, Writer } from "../../memory/bytes.ts";
import { Hash } from "../../memory/hash.ts";
import { type Claim, logClaim } from "../parking/claims.ts";
import { headerBytes } from "../command.ts";
import { type BadRequest, badRequest, type Machine } from "../machine.ts";
import { corrupt, type Loader } from "../restore.ts";
import type { Items } from "../snapshot.ts";
import {
  readRetention,
  retentionBytes,
  retentionOfRow,
  rowOfRetention,
  writeRetention,
} from "./catalog_items.ts";
import { isStoredName } from "./command.ts";
import type { LogMachine } from "./machine.ts";
import type { Refusal } from "./outcome.ts";
import { sameRetention } from "./retention.ts";
import type { DataFiles } from "../store/data_files.ts";
import { retentionTag } from "../store/metadata.ts";
import { lazyItems } from "./lazy_items.ts";
import { type Layout, StoredMap } from "./stored_map.ts";

export const opSet = 1;

/** `kept`: a different retention is set, and the request was conditional. */
export type SetResult = { readonly kind: "retained" | "kept" } | Refusal | BadRequest;

/** `name`: see `Homed`. `retention`: null to keep everything. */
export function encodeSetRetention(name: string, retention: Retention | null, ifUnset: boolean): Uint8Array {
  const writer = new Writer(headerBytes + 3 + retentionBytes + name.length);
  writer.at = headerBytes;
  writer.u8(opSet).u8(ifUnset ? 1 : 0);
  return writeRetention(writer, retention ?? {}).u8(name.length).binary(name).out;
}

const layout: Layout<Retention | null> = { tag: retentionTag, pack: rowOfRetention, unpack: retentionOfRow };

export class Retentions implements Machine {
  readonly tags: readonly number[] = [retentionTag];
  readonly #logs: LogMachine;
  #all: StoredMap<Retention | null>;

  constructor(logs: LogMachine) {
    this.#logs = logs;
    this.#all = new StoredMap(layout, logs.files);
    logs.onDelete((name) => this.#all.delete(name));
  }

  /** By stored name. Null means that the log keeps everything, whatever the catalog lists. */
  get all(): Omit<StoredMap<Retention | null>, "set" | "delete"> {
    return this.#all;
  }

  apply(_position: Position, reader: Reader): SetResult {
    const [op, ifUnset] = [reader.u8(), reader.u8()];
    const retention = readRetention(reader);
    const name = reader.binary(reader.u8());
    if (op !== opSet || ifUnset > 1 || !reader.done || !isStoredName(name)) return badRequest;
    const refusal = this.#logs.refusal(name);
    if (refusal !== null) return refusal;
    const existing = this.#all.get(name) ?? null;
    if (ifUnset === 1 && existing !== null && !sameRetention(existing, retention)) return { kind: "kept" };
    this.#all.set(name, retention);
    return { kind: "retained" };
  }

  /** Stores the policy of a log that is moving here. */
  adopt(name: string, retention: Retention | null): void {
    this.#all.set(name, retention);
  }

  claims(_position: Position, reader: Reader): readonly Claim[] {
    reader.skip(2 + retentionBytes);
    return [logClaim(reader.binary(reader.u8()), true)];
  }

  get isBlank(): boolean {
    return this.#all.size === 0;
  }

  digest(): string {
    return new Hash().text(JSON.stringify([...this.#all.entries()])).digest();
  }

  metadataMoved(_tag: number, head: Reader, from: number, to: number): boolean {
    return this.#all.moved(head, from, to);
  }

  get heldBytes(): number {
    return this.#all.heldBytes;
  }

  snapshot(_position?: Position, hasMetadata = false): Items {
    return lazyItems(itemsOf(hasMetadata ? [] : this.#all.view().entries()));
  }

  restore(_position?: Position, files: DataFiles = this.#logs.files): Loader {
    const restored = new StoredMap(layout, files);
    const reader = new Reader();
    let last = "";
    return {
      measure: (bytes, at) => bytes[at] === 0 ? 1 : 1 + bytes[at]! + retentionBytes,
      take(bytes, at, end) {
        const name = reader.reset(bytes, at, end).binary(reader.u8());
        if (name === "") return false;
        if (!isStoredName(name) || name <= last) throw corrupt("the retention of a log is invalid");
        restored.set(last = name, readRetention(reader));
        return true;
      },
      takeMetadata: (_tag, head, address) => void restored.load(head, address),
      finish: () => void (this.#all = restored),
    };
  }

  clear(_position: Position, files: DataFiles): void {
    this.#all = new StoredMap(layout, files);
  }
}

function* itemsOf(entries: Iterable<readonly [string, Retention | null]>): Generator<Uint8Array, void> {
  for (const [name, retention] of entries) {
    const writer = new Writer(1 + name.length + retentionBytes).u8(name.length).binary(name);
    yield writeRetention(writer, retention ?? {}).out;
  }
  yield new Uint8Array(1);
}
