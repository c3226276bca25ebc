/** What parking needs from its replica. */
import type { CarillonError } from "../../../core/errors.ts";
import type { GroupId, Origin } from "../../../core/ids.ts";
import type { IdempotencyTables } from "../idempotency/tables.ts";
import type { Machine, Reply } from "../machine.ts";
import type { Taken } from "./parked.ts";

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
