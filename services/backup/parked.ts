/**
 * Completes a replica's view with the commands that are parked at the backup position. They belong to the
 * backup but execute later. Later commands on the same keys and logs queue behind them, so right after one
 * executes, its keys and logs are in the state that the backup needs. The replica never waits for the backup.
 *
 * A partial backup may contain part of a transaction that stays parked. Omitting the blocked log instead would lose all
 * its records for the sake of one.
 */
import { CarillonError } from "../../core/errors.ts";
import type { Position } from "../../core/position.ts";
import type { CallOptions } from "../api.ts";
import type { Context } from "../call/context.ts";
import { opErase, opPurgeEntries } from "../machines/kv/command.ts";
import { until } from "../call/reads/blocked.ts";
import { type Claim, keysOf, logOf } from "../machines/parking/claims.ts";
import type { Parked } from "../machines/parking/parked.ts";
import { kvService } from "../machines/command.ts";
import type { Replica } from "../replica/replica.ts";
import type { BackupOptions } from "./backup.ts";
import { what } from "./errors.ts";
import { ReplicaView } from "./view.ts";

/**
 * Calls `take` when the replica's state is exactly at `position`, which it must not have passed. Resolves to false if a
 * restore skips the position.
 */
export async function takeAt(
  { requests }: Context,
  replica: Replica,
  position: Position,
  options: CallOptions,
  take: () => void,
): Promise<boolean> {
  let cancel = (): void => {};
  try {
    return await requests.ask<boolean>({ what, options, write: false }, (request) => {
      // The replica calls this during the core's tick, where an exception would stop the node.
      const reached = (): void => {
        if (!requests.has(request)) return;
        try {
          take();
        } catch (error) {
          return requests.fail(request, error as CarillonError);
        }
        requests.settle(request, true);
      };
      cancel = replica.at(position, reached, () => requests.settle(request, false));
    });
  } finally {
    cancel();
  }
}

/** Waits for the commands that were parked at the position. Returns why the views must be retaken, or null. */
export async function complete(
  context: Context,
  cuts: readonly Cut[],
  options: BackupOptions,
): Promise<string | null> {
  await Promise.all(cuts.map((cut) => cut.completed(context, options, what))).catch((error: unknown) => {
    if (options.partial !== true || !(error instanceof CarillonError) || error.code !== "timeout") {
      throw error;
    }
  });
  for (const cut of cuts) cut.end();
  return cuts.find(({ invalidReason }) => invalidReason !== null)?.invalidReason ?? null;
}

export class Cut {
  readonly view: ReplicaView;
  /** Why the view cannot be completed and must be retaken; null if it can. */
  invalidReason: string | null = null;
  /** The commands that are still parked, each with its waiter. */
  readonly #open = new Map<Parked, Parameters<Parked["waiters"]["add"]>[0]>();

  /** Must be constructed while the replica has received exactly the commands up to the position. */
  constructor(context: Context, replica: Replica) {
    const writers = [...replica.parking.all].filter((parked) => writtenBy(parked).length > 0);
    this.view = new ReplicaView(context, replica, writers.flatMap(writtenBy));
    for (const parked of writers) {
      const waiter = (why: "left" | "blocked" | "replaced"): void => {
        if (why === "blocked") return;
        this.#open.delete(parked);
        if (why === "replaced") {
          this.invalidReason = `replica ${replica.name} was restored from another node during the backup`;
        } else if (isMoveStep(parked)) this.invalidReason = "keys moved to another group during the backup";
        else if (this.invalidReason === null) {
          // This reason remains if the update throws.
          this.invalidReason = `replica ${replica.name} could not be read`;
          this.view.update(writtenBy(parked));
          this.invalidReason = null;
        }
      };
      this.#open.set(parked, waiter);
      parked.waiters.add(waiter);
    }
  }

  /** The commands that the view still lacks. */
  get undecided(): readonly Parked[] {
    return [...this.#open.keys()];
  }

  /** Resolves when every command has executed or is blocked. Throws `timeout`. */
  async completed(context: Context, options: CallOptions, what: () => string): Promise<void> {
    await until(context, options, what, () => {
      for (const parked of this.#open.keys()) if (parked.blockedBy === null) return parked;
      return undefined;
    });
  }

  /** Stops updating the view. */
  end(): void {
    for (const [parked, waiter] of this.#open) parked.waiters.delete(waiter);
  }
}

export function writtenBy({ claims }: Parked): readonly Claim[] {
  return claims.filter((claim) => claim.writes && (keysOf(claim) ?? logOf(claim)) !== null);
}

/** A move step changes which group owns a range, which must be consistent across all views. */
function isMoveStep({ service, claims, bytes, bodyAt }: Parked): boolean {
  return service === kvService && ![opErase, opPurgeEntries].includes(bytes[bodyAt]!) &&
    claims.some(({ to }) => to !== null);
}
