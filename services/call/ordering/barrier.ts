/** Waits for the commands in flight in all groups, whichever node proposed them. */
import { comparePositions, type Position, start } from "../../../core/position.ts";
import type { GroupId } from "../../../core/ids.ts";
import { hasGroup, isNewGroup, isOpen, metaId } from "../../../core/topology.ts";
import type { Context } from "../context.ts";
import { encodeExpire } from "../../machines/kv/command.ts";
import { order } from "../order.ts";
import { until } from "../reads/blocked.ts";
import { peerCall } from "../peers/operations.ts";
import { passed } from "../ready.ts";
import { kvService } from "../../machines/command.ts";
import { beginSync, withOldAcceptors } from "./synced.ts";

const what = (): string => "wait for the commands in flight";

/**
 * Resolves when a replica of every group has applied everything that any coordinator had already proposed. A
 * linearizable read is not enough, because it ignores entries that no quorum has accepted yet, so each group
 * orders a no-op. Requires the merge `ts`.
 */
export async function barrier(context: Context): Promise<void> {
  const { peers, orderer } = context;
  const awaited = await awaitedAmong(context, orderer.topology.groups.map(({ id }) => id));
  const last = await localBarrier(context, awaited, start);
  if (!peers.isNeeded || !peers.isReady) return;
  const remote = awaited.filter((id) => !peers.has(id));
  await Promise.all(remote.map((id) => peers.call(barrierCall, [id], { group: id, last }, { what })));
}

/**
 * Whether all commits that this node has decided with a lost group's commit vote are in the logs. The no-ops follow whatever an
 * earlier incarnation has proposed.
 */
export async function hasLoggedCommits(context: Context, lost: GroupId): Promise<boolean> {
  const groups = await awaitedAmong(context, [...context.replicas.kvs.keys()]);
  const sync = await beginSync(context, withOldAcceptors(context, groups));
  await orderNoOps(context, groups);
  const areLogged = context.replicas.ofUsers.flatMap(({ parking }) => [...parking.all])
    .every(({ participants, decision, outcome }) =>
      !participants.includes(lost) || decision !== true || outcome !== null
    );
  if (areLogged) await sync();
  return areLogged;
}

function orderNoOps(
  context: Context,
  groups: readonly GroupId[],
): Promise<readonly { readonly position: Position }[]> {
  return Promise.all(
    groups.map((group) =>
      order(context, { service: kvService, group, bytes: encodeExpire(0), what, options: undefined })
    ),
  );
}

/**
 * A group without data must not hold up the others while it lacks a quorum. A new group has none. A closed one opens again if
 * it has a log, so only the catalog shows that it is empty. Call this once, so that all steps cover the same groups.
 */
async function awaitedAmong(context: Context, groups: readonly GroupId[]): Promise<GroupId[]> {
  const { orderer, orderer: { topology } } = context;
  const areAwaited = await Promise.all(groups.map(async (group) => {
    if (orderer.coordinatorOf(group) !== 0) return true;
    if (isNewGroup(topology, group) || group !== metaId && !hasGroup(topology, group)) return false;
    if (isOpen(topology, group) || orderer.outage(group) === null) return true;
    return await context.anywhere.mayHaveLogs(group, what);
  }));
  return groups.filter((_, at) => areAwaited[at]);
}

const barrierCall = peerCall(
  "barrier",
  async (context, { group, last }: { group: GroupId; last: Position }) => {
    context.replicas.messages(group);
    // The caller may know more about its group than this node does.
    const others = await awaitedAmong(context, context.replicas.ofUsers.map(({ home }) => home));
    await localBarrier(context, [group, ...others], last);
  },
);

/** For this node's replicas of the groups. Returns the position that they have passed, which is not before `atLeast`. */
async function localBarrier(
  context: Context,
  groups: readonly GroupId[],
  atLeast: Position,
): Promise<Position> {
  const own = [...context.replicas.kvs.keys()].filter((group) => group === metaId || groups.includes(group));
  // A group that lost the outcome of a multi-group command could not ask the removed group again.
  const sync = await beginSync(context, withOldAcceptors(context, own));
  const replies = await orderNoOps(context, own);
  // Spanning groups accept no such command, but their clocks must reach the same position.
  const last = [atLeast, ...replies.map(({ position }) => position)].sort(comparePositions).at(-1)!;
  const awaited = context.replicas.ofUsers.filter(({ home }) => groups.includes(home));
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
