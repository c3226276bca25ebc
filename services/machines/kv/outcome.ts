/**
 * The part of a KV result that is stored under an idempotency key. For a failed precondition this is only the entry's
 * version: the value may be large, and can still be read unless it has been overwritten.
 *
 *   kind u8 · (refused by an entry: version 10 bytes)
 */
import { assert } from "../../../core/assert.ts";
import type { Micros } from "../../../core/ids.ts";
import type { Position } from "../../../core/position.ts";
import { binaryString, positionBytes, type Reader, Writer } from "../../memory/bytes.ts";
import { type BadRequest, badRequest, type Outcomes } from "../machine.ts";
import type { MoveResult } from "./moves.ts";

/** An immutable copy. */
export interface Stored {
  /** Binary string. */
  readonly key: string;
  readonly version: Position;
  readonly type: string;
  readonly bytes: Uint8Array;
  /** When the entry expires; absent if it has no TTL. */
  readonly deadline?: Micros;
}

/** The entry against which a precondition was evaluated. */
export interface CurrentEntry {
  readonly version: Position;
  readonly stored: Stored | Promise<Stored>;
}

export type KvResult =
  | { readonly kind: "written"; readonly created: boolean }
  | { readonly kind: "deleted"; readonly existed: boolean }
  /** The condition did not hold. */
  | { readonly kind: "refused"; readonly current: CurrentEntry | null }
  /** `refused` without the value, as stored under an idempotency key. `version` is null if there was no entry. */
  | { readonly kind: "lost"; readonly version: Position | null }
  /** The key belongs to another group now. Nothing was written. */
  | { readonly kind: "moved" }
  /** `deadline`: the new expiry time; null if the entry has no TTL. */
  | { readonly kind: "renewed"; readonly deadline: Micros | null }
  /** `more`: there may be further entries to delete. */
  | { readonly kind: "erased"; readonly count: number; readonly more: boolean }
  | { readonly kind: "locked" }
  | { readonly kind: "announced" }
  | MoveResult
  | BadRequest;

const results: readonly KvResult[] = [
  badRequest,
  { kind: "written", created: true },
  { kind: "written", created: false },
  { kind: "deleted", existed: true },
  { kind: "deleted", existed: false },
  { kind: "lost", version: null },
];
const lostToEntry = results.length;

export const kvOutcomes: Outcomes = {
  write(result) {
    const { kind } = result as KvResult;
    return kind === "moved" ? null : binaryString(written(result as KvResult).out);
  },
  read(reader: Reader): KvResult {
    const kind = reader.u8();
    return kind === lostToEntry ? { kind: "lost", version: reader.position() } : results[kind] ?? badRequest;
  },
};

function written(result: KvResult): Writer {
  switch (result.kind) {
    case "bad-request":
      return new Writer(1).u8(0);
    case "written":
      return new Writer(1).u8(result.created ? 1 : 2);
    case "deleted":
      return new Writer(1).u8(result.existed ? 3 : 4);
    case "refused":
      return written({ kind: "lost", version: result.current?.version ?? null });
    case "lost":
      return result.version === null
        ? new Writer(1).u8(5)
        : new Writer(1 + positionBytes).u8(lostToEntry).position(result.version);
    case "moved":
    case "renewed":
    case "erased":
    case "locked":
    case "announced":
    case "moving":
    case "overtaken":
    case "early":
      assert(false, `Cannot store "${result.kind}": such commands have no idempotency key`);
  }
}
