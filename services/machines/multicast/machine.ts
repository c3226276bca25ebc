/**
 * The multicast machine of one group. It tells the sender that the message has been ordered, and listeners
 * whether a message with an idempotency key is a repetition. It also retains the newest messages for them.
 */
import type { Position } from "../../../core/position.ts";
import type { Reader } from "../../memory/bytes.ts";
import { Hash } from "../../memory/hash.ts";
import { type Claim, messagesClaim } from "../parking/claims.ts";
import type { CommitVote } from "../parking/parked.ts";
import { type BadRequest, badRequest, type Machine, type Outcomes } from "../machine.ts";
import type { Loader } from "../restore.ts";
import type { Items } from "../snapshot.ts";
import type { DataFiles } from "../store/data_files.ts";
import { viewMessage } from "./command.ts";
import { RepeatedPositions } from "./repeats.ts";
import { type RetainedLimits, RetainedMessages } from "./retained.ts";

export type MulticastResult = { readonly kind: "sent" } | BadRequest;

const sent: MulticastResult = { kind: "sent" };

/** The stored result of a message is only whether it was well-formed. */
const multicastOutcomes: Outcomes = {
  write: (result) => result === sent ? "\x01" : "\x00",
  read: (reader) => reader.u8() === 1 ? sent : badRequest,
};

export class MulticastMachine implements Machine {
  readonly outcomes: Outcomes = multicastOutcomes;
  readonly repeats: RepeatedPositions;
  readonly retained: RetainedMessages;

  constructor(files: DataFiles, limits: RetainedLimits & { readonly idempotencyKeys: number }) {
    this.repeats = new RepeatedPositions(limits.idempotencyKeys);
    this.retained = new RetainedMessages(files, limits);
  }

  apply(position: Position, reader: Reader): MulticastResult {
    const body = viewMessage(reader);
    if (body === null) return badRequest;
    this.retained.add(position, body);
    return sent;
  }

  passOver(position: Position): void {
    this.repeats.add(position);
  }

  /** For the message of a transaction that commits. The replica has passed over it when the transaction arrived. */
  send(position: Position, body: Uint8Array): void {
    this.repeats.remove(position);
    this.retained.add(position, body);
  }

  /** A message for one group changes no state, so it is not parked. Its sender and the listeners wait instead. */
  claims(_position: Position, _reader: Reader, isForSeveral: boolean): readonly Claim[] {
    return isForSeveral ? [messagesClaim] : [];
  }

  commitVote(): CommitVote {
    return { isYes: true, result: sent };
  }

  commit(position: Position, reader: Reader): MulticastResult {
    this.apply(position, reader);
    return sent;
  }

  abort(position: Position): void {
    this.repeats.add(position);
  }

  snapshot(): Items {
    return this.repeats.snapshot();
  }

  restore(position: Position): Loader {
    return this.repeats.restore(position);
  }

  digest(): string {
    const hash = new Hash();
    this.repeats.addTo(hash);
    return hash.digest();
  }
}
