/** Counts one group's entries of a range in the index, without loading values. */
import type { GroupId } from "../../core/ids.ts";
import type { Position } from "../../core/position.ts";
import type { KvReadOptions } from "../api.ts";
import { executed, readable } from "../call/reads/blocked.ts";
import type { Context } from "../call/context.ts";
import { isRelaxed } from "../call/reads/freshness.ts";
import { ready } from "../call/ready.ts";
import { rangeClaim } from "../machines/parking/claims.ts";
import { arrived } from "./arrived.ts";
import { countAt, parseAt, type Snapshot, waitingFor } from "./at.ts";
import { needsTrace, readFormer, type Trace, traceMoves } from "./moved_past.ts";
import { checkOwner, redirect } from "./owner.ts";
import type { Share } from "./shares.ts";

export interface Count extends Snapshot {
  readonly count: number;
}

const what = (): string => "count keys";

export async function countGroup(
  context: Context,
  group: GroupId,
  range: Share,
  options: KvReadOptions | undefined,
): Promise<Count> {
  const asked = parseAt(options);
  const isLocal = options?.consistency === "local";
  const hosted = context.replicas.kv(group);
  const { machine, replica } = hosted;
  const owned = checkOwner(context, group, range, what());
  const claim = rangeClaim(range);
  await ready(context, replica, waitingFor(options, asked), what, () => [claim]);
  await arrived(context, hosted, range, options, what);
  if (isRelaxed(options)) await readable(context, replica, claim, options, what);
  const executedUpTo = (): Position => replica.parking.executedUpTo(replica.applied, claim);
  // The state before a parked command may be gone, as after a checkpoint was loaded.
  const skipsParked = isLocal ||
    isRelaxed(options) && machine.retains(executedUpTo(), range);
  const position = asked ?? (skipsParked ? executedUpTo() : replica.applied);
  const release = machine.history.keep(position);
  try {
    if (!isLocal) await executed(context, replica, claim, position, options, what);
    let trace: Trace | null = null;
    while (!isLocal && needsTrace(machine, owned, position, trace)) {
      trace = await traceMoves(context, owned, position, options);
    }
    const left = owned.leftIn(machine);
    if (left !== null) return await redirect(context, group, left, options, what);
    const own = countAt(hosted, owned, isLocal ? null : { at: position, trace });
    const needsCheck = replica.parking.lateWrites.wasParked(claim, position);
    const former = trace === null ? [] : await readFormer(context, trace, { at: position }, options);
    return { count: former.reduce((sum, { count }) => sum + count, own), position, needsCheck };
  } finally {
    release();
  }
}
