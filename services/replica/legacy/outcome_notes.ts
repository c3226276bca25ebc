/**
 * The notes with which nodes query the outcomes of the unvoted transactions in the journals of 0.1.0 and 0.1.1.
 *
 *   query:    1 u8 · group u16 · after 10 bytes · up to 10 bytes
 *   response: 2 u8 · group u16 · up to 10 bytes · forgotten 10 bytes · count u32 ·
 *             each: position 10 bytes · length u32 · outcome
 */
import type { GroupId } from "../../../core/ids.ts";
import type { Position } from "../../../core/position.ts";
import { positionBytes, Reader, Writer } from "../../memory/bytes.ts";

/**
 * Asks which transactions after `after` had no effect. The response may wait until all outcomes up to `upTo` are
 * known.
 */
export interface OutcomeQuery {
  readonly kind: "query";
  readonly group: GroupId;
  readonly after: Position;
  readonly upTo: Position;
}

export interface Refused {
  readonly position: Position;
  /** The result stored under the transaction's idempotency key; "" if there is none. */
  readonly outcome: string;
}

/** All transactions up to `upTo` have taken effect, except those listed. */
export interface OutcomeResponse {
  readonly kind: "response";
  readonly group: GroupId;
  readonly upTo: Position;
  /** The sender no longer knows the outcomes up to this position. */
  readonly forgotten: Position;
  readonly refused: readonly Refused[];
}

const queryBytes = 3 + 2 * positionBytes;
const responseBytes = queryBytes + 4;

export function refusedBytes({ outcome }: Refused): number {
  return positionBytes + 4 + outcome.length;
}

export function encodeQuery({ group, after, upTo }: Omit<OutcomeQuery, "kind">): Uint8Array {
  return new Writer(queryBytes).u8(1).u16(group).position(after).position(upTo).out;
}

export function encodeResponse(
  { group, upTo, forgotten, refused }: Omit<OutcomeResponse, "kind">,
): Uint8Array {
  const writer = new Writer(refused.reduce((sum, one) => sum + refusedBytes(one), responseBytes));
  writer.u8(2).u16(group).position(upTo).position(forgotten).u32(refused.length);
  for (const { position, outcome } of refused) writer.position(position).u32(outcome.length).binary(outcome);
  return writer.out;
}

/** Null for malformed notes and for other kinds of note. */
export function decodeNote(bytes: Uint8Array): OutcomeQuery | OutcomeResponse | null {
  const reader = new Reader().reset(bytes);
  const kind = reader.u8();
  const group = reader.u16();
  const [first, second] = [reader.position(), reader.position()];
  if (kind === 1) return reader.done ? { kind: "query", group, after: first, upTo: second } : null;
  const refused: Refused[] = [];
  for (let left = kind === 2 ? reader.u32() : 0; left > 0 && reader.ok; left--) {
    refused.push({ position: reader.position(), outcome: reader.binary(reader.u32()) });
  }
  return kind === 2 && reader.done
    ? { kind: "response", group, upTo: first, forgotten: second, refused }
    : null;
}
