/**
 * The messages between an entry node and the replicas of a group, and the note that carries them.
 *
 *   note:    20 u8 · sender's origin 7 bytes · receiver's origin 7 bytes · sender's clock 7 bytes · messages
 *   message: length u32 · the message, as call/peers/codec.ts or plain_votes.ts encodes it
 *
 * Results are plain data, so a machine can add a kind without a change here.
 */
import { CarillonError, type ErrorCode, type ErrorDetails } from "../../core/errors.ts";
import type { GroupId, Micros, Millis, NodeId, Origin, Stamp } from "../../core/ids.ts";
import type { Timing } from "../../core/group/parts.ts";
import type { Position } from "../../core/position.ts";
import type { GroupVote } from "../machines/parking/parked.ts";
import { KeyInUse } from "../machines/parking/errors.ts";
import type { Ending } from "../machines/parking/stage.ts";
import { Reader, Writer } from "../memory/bytes.ts";

/** A group as one of its replicas sees it. */
export interface GroupState {
  /** Null if this replica cannot propose now. */
  readonly timing: Timing | null;
  /** The acceptors that it cannot reach, if the others are no quorum. */
  readonly missing: readonly NodeId[];
  /** See pacer.ts. */
  readonly queuedMs?: Millis | undefined;
}

export interface Failure extends Omit<ErrorDetails, "cause"> {
  readonly code: ErrorCode | "key-in-use";
  readonly message: string;
}

/** From the entry node. `sentMs` is its monotonic time, which `state` echoes. */
export type Request =
  & { readonly group: GroupId }
  & (
    | { readonly kind: "probe"; readonly sentMs: Millis }
    | {
      readonly kind: "part";
      readonly sentMs: Millis;
      readonly service: number;
      readonly groups: readonly GroupId[];
      /** The proposed timestamp of the first command. */
      readonly at: Stamp;
      readonly payloads: readonly Uint8Array[];
      /** One for each group, if the commands are prepared. They exchange the votes. */
      readonly delegates?: readonly NodeId[];
      /** For each payload, or null: what its command changes in the region's other groups. */
      readonly elsewhere?: readonly unknown[];
    }
    | {
      readonly kind: "query";
      readonly service: number;
      readonly groups: readonly GroupId[];
      readonly stamp: Stamp;
      /** Only the group's steps are wanted. */
      readonly hasVote?: boolean;
    }
  );

/** What a group has logged about an attempt. */
export type Logged = "prepared" | Ending;

/** To the entry node. A timestamp identifies one attempt of one of its commands. */
export type Response =
  & { readonly group: GroupId }
  & (
    | GroupState & { readonly kind: "state"; readonly sentMs: Millis }
    | Pick<GroupVote, "isYes" | "reply" | "reads" | "conflictMs"> & {
      readonly kind: "vote";
      readonly stamp: Stamp;
      readonly failure?: Failure;
    }
    | { readonly kind: "logged"; readonly step: Logged; readonly stamps: Stamp[] }
    /** A vote with this many bytes of values follows. */
    | { readonly kind: "sending"; readonly stamp: Stamp; readonly bytes: number }
    /** The group will never vote on this attempt. Without a failure, another one may succeed. */
    | { readonly kind: "missed"; readonly stamp: Stamp; readonly late: Micros; readonly failure?: Failure }
  );

/** `awaited`: between the replicas of a group, see demand.ts. */
export type Message = Request | Response | { readonly kind: "awaited"; readonly group: GroupId };

export interface Head {
  readonly from: Origin;
  /** Incarnation 0 stands for any. */
  readonly to: Origin;
  readonly clock: Stamp;
}

/** Encodes plain data with byte strings. `decode` throws CarillonError. */
export interface Codec {
  encode(value: unknown): Uint8Array;
  decode(bytes: Uint8Array): unknown;
}

const noteKind = 20;
const headBytes = 22;

/** `groups` are in ascending order. */
export function positionOf(stamp: Stamp, groups: readonly GroupId[]): Position {
  return { major: stamp, group: groups.at(-1)!, minor: 0 };
}

export function encodeNote({ from, to, clock }: Head, messages: readonly Uint8Array[]): Uint8Array {
  const writer = new Writer(messages.reduce((sum, { byteLength }) => sum + 4 + byteLength, headBytes));
  writer.u8(noteKind).u53(from).u53(to).u53(clock);
  for (const message of messages) writer.u32(message.byteLength).bytes(message);
  return writer.out;
}

/** Null for malformed notes and for other kinds of note. The messages are views into `bytes`. */
export function decodeNote(bytes: Uint8Array): Head & { readonly messages: readonly Uint8Array[] } | null {
  if (bytes[0] !== noteKind) return null;
  const reader = new Reader().reset(bytes, 1);
  const head = { from: reader.u53(), to: reader.u53(), clock: reader.u53() };
  const messages: Uint8Array[] = [];
  while (reader.ok && reader.left > 0) {
    const length = reader.u32();
    messages.push(bytes.subarray(reader.at, reader.at + length));
    reader.skip(length);
  }
  return reader.done ? { ...head, messages } : null;
}

export function failureOf(error: CarillonError): Failure {
  const { code, message, outcome, retryable, retryAfterMs, facts } = error;
  return {
    code: error instanceof KeyInUse ? "key-in-use" : code,
    message,
    outcome,
    retryable,
    facts,
    ...retryAfterMs !== undefined && { retryAfterMs },
  };
}

export function errorOf({ code, message, ...details }: Failure): CarillonError {
  return code === "key-in-use" ? new KeyInUse() : new CarillonError(code, message, details);
}
