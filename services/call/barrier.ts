/** Waits for the commands in flight in all groups, whichever node proposed them. */
import { comparePositions, type Position, start } from "../../core/position.ts";
import type { GroupId } from "../../core/ids.ts";
import { isNewGroup, isOpen } from "../../core/topology.ts";
import type { Context } from "./context.ts";
import { encodeExpire } from "../machines/kv/command.ts";
import { order } from "./order.ts";
import { until } from "./blocked.ts";
import { peerCall } from "./peers/operations.ts";
import { passed } from "./ready.ts";
import { kvService } from "../machines/command.ts";
import { beginSync, type Sync } from "./synced.ts";

const what = (): string => "wait for the commands in flight";

/**
 * Resolves when a replica of every group has applied everything that any coordinator had already proposed. A
 * linearizable read is not enough, because it ignores entries that no quorum has accepted yet, so each group
 * orders a no-op. Requires the merge `ts`.
 */
export async function barrier(context: Context): Promise<void> {
  const { peers, orderer } = context;
  const last = await localBarrier(context, start);
  if (!peers.isNeeded || !peers.isReady) return;
  const remote = orderer.topology.groups.filter(({ id }) => !peers.has(id) && isAwaited(context, id));
  await Promise.all(remote.map(({ id }) => peers.call(barrierCall, [id], { group: id, last }, { what })));
}

/**
 * Whether all commits that this node has decided with a lost group's commit vote are in the logs. The no-ops follow whatever an
 * earlier incarnation has proposed.
 */
export async function hasLoggedCommits(context: Context, lost: GroupId): Promise<boolean> {
  const sync = await beginSyncOfAll(context);
  await orderNoOps(context);
  const areLogged = context.replicas.ofUsers.flatMap(({ parking }) => [...parking.all])
    .every(({ participants, decision, outcome }) =>
      !participants.includes(lost) || decision !== true || outcome !== null
    );
  if (areLogged) await sync();
  return areLogged;
}

/** A group that lost the outcome of a multi-group command could not ask the removed group again. */
async function beginSyncOfAll(context: Context): Promise<Sync> {
  const syncs = await Promise.all(
    awaitedGroups(context).map((group) => beginSync(context, group)),
  );
  return async () => void await Promise.all(syncs.map((sync) => sync()));
}

function orderNoOps(context: Context): Promise<readonly { readonly position: Position }[]> {
  return Promise.all(Array.from(
    awaitedGroups(context),
    (group) =>
      order(context, { service: kvService, group, bytes: encodeExpire(0), what, options: undefined }),
  ));
}

function awaitedGroups(context: Context): GroupId[] {
  return [...context.replicas.kvs.keys()].filter((group) => isAwaited(context, group));
}

/** A group that is new or closed has no data, so it must not hold up the others while it lacks a quorum. */
function isAwaited({ orderer }: Context, group: GroupId): boolean {
  const isEmpty = isNewGroup(orderer.topology, group) || !isOpen(orderer.topology, group);
  return !isEmpty || orderer.coordinatorOf(group) !== 0;
}

const barrierCall = peerCall(
  "barrier",
  async (context, { group, last }: { group: GroupId; last: Position }) => {
    context.replicas.messages(group);
    await localBarrier(context, last);
  },
);

/** For this node's replicas. Returns the position that they have passed, which is not before `atLeast`. */
async function localBarrier(context: Context, atLeast: Position): Promise<Position> {
  const sync = await beginSyncOfAll(context);
  const replies = await orderNoOps(context);
  // Spanning groups accept no such command, but their clocks must reach the same position.
  const last = [atLeast, ...replies.map(({ position }) => position)].sort(comparePositions).at(-1)!;
  const awaited = context.replicas.ofUsers.filter(({ home }) => isAwaited(context, home));
  await Promise.all(awaited.map((replica) => passed(context, replica, last, undefined, what)));
  // A removed group can no longer report its commit votes.
  const { topology } = context.orderer;
  await until(
    context,
    undefined,
    what,
    () =>
      awaited.flatMap(({ parking }) => [...parking.all])
        .find(({ participants, outcome }) =>
          outcome === null && !participants.every((group) => isOpen(topology, group))
        ),
  );
  await sync();
  return last;
}
