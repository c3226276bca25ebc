/**
 * The part of a log result that is stored under an idempotency key.
 *
 *   bad request: 0
 *   appended:    1 · records u16 · logs u8 · first offset 7 bytes each · (several logs: index u8 each)
 *   unexpected:  2 · next 7 bytes
 *   trimmed:     3 · first, next 7 bytes each · 7 bytes without meaning
 *   past tail:   4 · tail 7 bytes
 *   deleted:     5 · existed u8
 */
import { binaryString, type Reader, Writer } from "../../memory/bytes.ts";
import { type BadRequest, badRequest, type Outcomes } from "../machine.ts";

export interface Extent {
  /** Oldest kept offset. */
  readonly first: number;
  /** The offset the next record gets. */
  readonly next: number;
}

export interface Offsets {
  readonly first: number;
  readonly next: number;
}

/** The log has been deleted, or another group has it. Nothing has changed. */
export type Refusal = { readonly kind: "gone" } | { readonly kind: "moved" };

export type LogResult =
  /**
   * One part for each log of the command that has its home here. `indices`: their places among the command's logs, which
   * still identify them after they have moved. Absent for a single log, and in the records of earlier releases.
   */
  | { readonly kind: "appended"; readonly parts: readonly Offsets[]; readonly indices?: readonly number[] }
  /** The first record would not have had the expected offset. */
  | { readonly kind: "unexpected"; readonly next: number }
  | { readonly kind: "trimmed"; readonly extent: Extent }
  | { readonly kind: "past-tail"; readonly tail: number }
  | { readonly kind: "deleted"; readonly existed: boolean }
  | Refusal
  | BadRequest;

export const logOutcomes: Outcomes = {
  write(result) {
    const { kind } = result as LogResult;
    // The log may have been recreated, or moved. The command is then proposed again with the same idempotency key.
    return kind === "gone" || kind === "moved" ? null : binaryString(written(result as Kept).out);
  },
  read(reader): LogResult {
    switch (reader.u8()) {
      case 1:
        return appended(reader);
      case 2:
        return { kind: "unexpected", next: reader.u53() };
      case 3: {
        const extent = { first: reader.u53(), next: reader.u53() };
        reader.skip(7);
        return { kind: "trimmed", extent };
      }
      case 4:
        return { kind: "past-tail", tail: reader.u53() };
      case 5:
        return { kind: "deleted", existed: reader.u8() === 1 };
      default:
        return badRequest;
    }
  },
  join(whole, part) {
    const [a, b] = [whole as LogResult, part as LogResult];
    if (a.kind !== "appended" || b.kind !== "appended" || !a.indices || !b.indices) return a;
    return { kind: "appended", parts: [...a.parts, ...b.parts], indices: [...a.indices, ...b.indices] };
  },
};

type Kept = Exclude<LogResult, Refusal>;

function written(result: Kept): Writer {
  switch (result.kind) {
    case "bad-request":
      return new Writer(1).u8(0);
    case "appended": {
      const { parts, indices = [] } = result;
      const writer = new Writer(4 + 7 * parts.length + indices.length).u8(1).u16(
        parts[0]!.next - parts[0]!.first,
      ).u8(
        parts.length,
      );
      for (const { first } of parts) writer.u53(first);
      for (const index of indices) writer.u8(index);
      return writer;
    }
    case "unexpected":
      return new Writer(8).u8(2).u53(result.next);
    case "trimmed":
      return new Writer(22).u8(3).u53(result.extent.first).u53(result.extent.next);
    case "past-tail":
      return new Writer(8).u8(4).u53(result.tail);
    case "deleted":
      return new Writer(2).u8(5).u8(result.existed ? 1 : 0);
  }
}

function appended(reader: Reader): LogResult {
  const records = reader.u16();
  const logs = reader.u8();
  const parts = Array.from({ length: logs }, () => {
    const first = reader.u53();
    return { first, next: first + records };
  });
  return { kind: "appended", parts, ...!reader.done && { indices: parts.map(() => reader.u8()) } };
}
