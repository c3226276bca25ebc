/**
 * How much the `get` and `list` operations of a transaction would return. It is measured in the index, without loading a
 * value, and is the same at every replica.
 */
import type { KvMachine } from "../kv/machine.ts";
import { typeBytes } from "../../memory/content.ts";
import type { Operation } from "./command.ts";

/** Replicas reject transactions by this limit, so changing it requires a new kind of operation. */
export const readEntriesMax = 100_000;
/** The size charged for a number that the transaction itself writes: the length of the longest. */
const numberBytes = 25;
/** The size charged for the result of an update, besides its operand: the longest content type. */
const updateBytes = 257;

/**
 * The least size charged for a `get` of a command that its groups prepare, even of an absent key. No number is longer, so the
 * vote on a read of a counter does not depend on earlier sums.
 */
export const counterBytesMax = 32;

/** The limit in bytes by which the replicas refuse this transaction; null if it has none. */
export function readLimitOf(operations: readonly Operation[]): number | null {
  for (const operation of operations) if ("bytesMax" in operation) return operation.bytesMax ?? null;
  return null;
}

export function isRead({ kind }: { readonly kind: string }): boolean {
  return kind === "get" || kind === "list";
}

/** What a transaction may still read. */
export class ReadBudget {
  readonly #bytesMax: number;
  #bytes: number;
  #entries = readEntriesMax;

  constructor(bytesMax: number) {
    this.#bytes = this.#bytesMax = bytesMax;
  }

  /** What has been subtracted. */
  get spent(): { readonly bytes: number; readonly entries: number } {
    return { bytes: this.#bytesMax - this.#bytes, entries: readEntriesMax - this.#entries };
  }

  /** Subtracts what these operations of one group read. False as soon as that is too much. */
  spend(kv: KvMachine, operations: readonly Operation[], prepares: boolean = false): boolean {
    if (!operations.some(isRead)) return true;
    // Reads see the earlier writes of their transaction. By key: the bytes of the value, or null if it is deleted.
    const written = new Map<string, number | null>();
    for (const operation of operations) {
      const { kind, key } = operation;
      if (kind === "put") {
        written.set(key, typeBytes(operation.content.type) + operation.content.bytes.byteLength);
      } else if (kind === "update") written.set(key, updateBytes + operation.content.bytes.byteLength);
      else if (kind === "number") written.set(key, numberBytes);
      else if (kind === "delete") written.set(key, null);
      else if (kind === "get" || kind === "list") {
        const [to, limit] = kind === "get" ? [`${key}\0`, 1] : [operation.to, operation.limit];
        const own = [...written].filter(([one]) => one >= key && (to === null || one < to));
        const stored = kv.sizes({ from: key, to }, limit + own.length).filter(([one]) => !written.has(one));
        const all = own.length === 0 ? stored : [...stored, ...own].sort(([a], [b]) => a < b ? -1 : 1);
        const found = all.filter(([, bytes]) => bytes !== null).slice(0, limit);
        if (kind === "get" && prepares) found[0] = [key, Math.max(found[0]?.[1] ?? 0, counterBytesMax)];
        for (const [one, bytes] of found) {
          this.#bytes -= one.length + bytes!;
          this.#entries--;
        }
        if (this.#bytes < 0 || this.#entries < 0) return false;
      }
    }
    return true;
  }
}
