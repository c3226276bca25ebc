/** What parking needs from its replica. */
import type { CarillonError } from "../../../core/errors.ts";
import type { GroupId, Origin } from "../../../core/ids.ts";
import type { IdempotencyTables } from "../idempotency/tables.ts";
import type { Machine, Reply } from "../machine.ts";
import type { CommandId, GroupVote, Parked, Taken } from "./parked.ts";

/** Notifications for other parts of the node. */
export interface ParkingEvents {
  /** This group has voted on a command that is this node's own, or delegated. */
  onCommitVote(command: MultiGroupId & Pick<Parked, "request" | "isDelegated">, vote: GroupVote): void;
  /** This group has logged a step of such a command: it is prepared, or has an outcome. */
  onStep(command: Parked, group: GroupId): void;
  /** The vote, decision or state of a command with participants has changed. */
  changed(command: Parked): void;
  /** A command has been parked behind earlier ones. */
  onConflict(command: Parked): void;
  /**
   * A call or a subscriber at this node waits until the command is executed. It may be reported more than once, and may have
   * no participants itself.
   */
  onAwaited?(command: Parked): void;
}

export const noEvents: ParkingEvents = {
  onCommitVote: () => {},
  onStep: () => {},
  changed: () => {},
  onConflict: () => {},
};

export type MultiGroupId = CommandId & Pick<Parked, "name" | "service" | "participants">;

/** Replicas reject commands by these limits, so they must be the same at every node. */
export interface ParkingLimits {
  readonly parkedCommands: number;
  readonly parkedBytes: number;
}

export interface ParkingHost {
  readonly home: GroupId;
  readonly limits: ParkingLimits;
  /** By service number. */
  readonly machines: readonly (Machine | null)[];
  readonly idempotency: IdempotencyTables;
  isOurs(origin: Origin): boolean;
  /** Applies a command as if it came from the log now, at its own position. */
  run(command: Taken): void;
  /** To be called after each command that a machine has applied. */
  applied(): void;
  /** Only for this node's own commands without participants. */
  answer(request: number, reply: Reply<object> | CarillonError): void;
  report(error: unknown): void;
}
