/** What the listings of queues and of usage share. Operators need them most during an outage. */
import { CarillonError, type ErrorCode } from "../../../core/errors.ts";
import type { GroupId } from "../../../core/ids.ts";
import { groupName } from "../../../core/topology.ts";
import type { CallOptions, InventoryOptions } from "../../api.ts";
import type { Context } from "../../call/context.ts";
import type { PeerCall } from "../../call/peers/operations.ts";
import type { Homed } from "../../machines/log/command.ts";

/** `joining` is also the response of a group that is closed for a restore. */
const ofOutage: readonly ErrorCode[] = ["unreachable", "no-quorum", "timeout", "joining", "disk-full"];

/** Asks groups, and notes those that do not respond instead of failing. */
export class Survey {
  readonly #context: Context;
  readonly #what: () => string;
  readonly #down = new Set<GroupId>();
  readonly options: CallOptions;

  constructor(context: Context, what: () => string, options: InventoryOptions) {
    checkWanted(context, options, what);
    this.#context = context;
    this.#what = what;
    // A group that hangs must leave time to report the others.
    const timeoutMs = Math.ceil((options.timeoutMs ?? context.limits.timeoutMs) / 2);
    this.options = callOptionsOf({ ...options, timeoutMs });
  }

  get unavailable(): string[] {
    return Array.from(this.#down, (group) => groupName(this.#context.orderer.topology, group)).sort();
  }

  /** Null if the group is unavailable. */
  async ask<Args, Result>(call: PeerCall<Args, Result>, group: GroupId, args: Args): Promise<Result | null> {
    if (this.#down.has(group)) return null;
    const [{ peers, restoreGate }, what] = [this.#context, this.#what];
    try {
      restoreGate.check([group], what);
      return await peers.call(call, [group], args, { what, options: this.options, avoidsLag: true });
    } catch (error) {
      ignoreOutage(error);
      this.#down.add(group);
      return null;
    }
  }
}

export function ignoreOutage(error: unknown): undefined {
  if (!(error instanceof CarillonError) || !ofOutage.includes(error.code)) throw error;
}

export function callOptionsOf({ signal, timeoutMs }: InventoryOptions): CallOptions {
  return { ...signal && { signal }, ...timeoutMs !== undefined && { timeoutMs } };
}

/** For each step of a long walk. */
export function checkWanted({ requests }: Context, { signal }: InventoryOptions, what: () => string): void {
  if (signal?.aborted) throw new CarillonError("cancelled", `Cannot ${what()}: it was cancelled`);
  if (requests.closed) throw new CarillonError("closed", `Cannot ${what()}: the node has been closed`);
}

/** The logs with this prefix in this node's catalog, which may change during the walk. */
export function* listedLogs({ replicas }: Context, prefix: string, after = ""): Generator<Homed, void> {
  for (const log of replicas.catalog().machine.under(prefix, after < prefix ? prefix : `${after}\0`)) {
    if (log.home > 0) yield log;
  }
}
