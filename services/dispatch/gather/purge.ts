/** `kv.purge`: one command in each group that has or had keys or logs of the range (docs/design/store.md#erasure). */
import { CarillonError } from "../../../core/errors.ts";
import type { GroupId, NodeId } from "../../../core/ids.ts";
import { comparePositions, formatPosition, latest, type Position, start } from "../../../core/position.ts";
import { extended } from "../../../core/reasons.ts";
import type { CallOptions, DeletedRange, IdempotentOptions, Purged, PurgingKv } from "../../api.ts";
import { executed } from "../../call/reads/blocked.ts";
import type { Context } from "../../call/context.ts";
import { refuseNeighbours } from "../../call/arguments/neighbours.ts";
import { formatErasureId } from "../../erasure/id.ts";
import { order } from "../../call/order.ts";
import { partitionsOf } from "../../call/partitions.ts";
import { peerCall } from "../../call/peers/operations.ts";
import { passed, ready } from "../../call/ready.ts";
import { kvService } from "../../machines/command.ts";
import { type KeyRange, overlap, parseErased } from "../../machines/keys.ts";
import { encodePurge } from "../../machines/kv/command.ts";
import { purgedRunsPerStep } from "../../machines/kv/history.ts";
import { cleanAfter } from "../../machines/kv/purge.ts";
import { mayHaveHad } from "../../machines/log/named_in.ts";
import { rangeClaim } from "../../machines/parking/claims.ts";

/** A replica that takes longer is cut off or far behind, and must not keep the purge from succeeding. The result names it. */
const replicasWaitMs = 2_000;

const what = (): string => "purge these keys";

export async function purge(
  context: Context,
  ...[range, options]: Parameters<PurgingKv["purge"]>
): Promise<Purged> {
  const keys = parseErased(range as DeletedRange, context.limits, "purge");
  if (!overlap(keys, keys)) {
    throw new CarillonError(
      "bad-request",
      `Cannot ${what()}: the range has no keys; its end must be after its start`,
    );
  }
  refuseNeighbours(what(), range, options);
  const { topology } = context.orderer;
  const owners = new Set(partitionsOf(topology).covering(keys.from, keys.to).map(({ group }) => group));
  // Only a group itself knows whether it once had the keys.
  const groups = topology.groups.filter(({ spans }) => spans.length === 0);
  const silent = new Set<NodeId>();
  const results = await Promise.allSettled(groups.map(async ({ id: group, learners }) => {
    const asked = { group, keys, isOwner: owners.has(group), strict: options?.strict === true };
    const calling = { what, options, effect: "repeatable", avoidsLag: true } as const;
    const position = await context.peers.call(purgeCall, [group], asked, calling);
    if (position === null) return null;
    // A read at a position asks no quorum, so a replica serves the old values until it has applied the purge itself.
    const timeoutMs = Math.min(replicasWaitMs, Math.ceil((options?.timeoutMs ?? Infinity) / 2));
    await Promise.all(
      learners.map((node) =>
        context.peers.call(appliedCall, [group], { group, keys, position }, {
          what,
          node,
          options: { timeoutMs },
        }).catch(() => silent.add(node))
      ),
    );
    return position;
  }));
  const positions = results.map((result) => result.status === "fulfilled" ? result.value : null);
  const purged = groups.filter((_, at) => positions[at] !== null).map(({ name }) => name);
  const failure = results.find((result) => result.status === "rejected");
  if (failure === undefined) {
    const unconfirmed = topology.nodes.filter(({ id }) => silent.has(id)).map(({ name }) => name);
    return {
      position: formatPosition(positions.reduce<Position>((a, b) => latest(a, b ?? start), start)),
      groups: purged,
      ...unconfirmed.length > 0 && { unconfirmed },
      erasure: formatErasureId({
        kind: "purge",
        ...keys,
        groups: groups.flatMap(({ id }, at) => positions[at] ? [[id, positions[at].major] as const] : []),
      }),
    };
  }
  const error: unknown = failure.reason;
  if (!(error instanceof CarillonError) || purged.length === 0) throw error;
  const failed = groups.filter((_, at) => results[at]!.status === "rejected").map(({ name }) => name);
  throw extended(error, {
    remark: `; they are purged in ${purged.join(", ")}, but may have old values in ${failed.join(", ")}; ` +
      "purge them again",
  }, { outcome: "unknown" });
}

interface Asked {
  readonly group: GroupId;
  readonly keys: KeyRange;
  /** According to the caller's topology. */
  readonly isOwner: boolean;
  readonly strict: boolean;
}

/** Returns null, and orders nothing, if the group never had any of the keys or logs. It then does not store their names either. */
const purgeCall = peerCall(
  "purge",
  async (context, { group, keys, isOwner, strict }: Asked, options): Promise<Position | null> => {
    if (!isOwner && !await hasHad(context, group, keys, options)) return null;
    return await orderPurge(context, group, keys, { ...options, strict });
  },
);

async function orderPurge(
  context: Context,
  group: GroupId,
  keys: KeyRange,
  options: IdempotentOptions,
): Promise<Position> {
  const ordered = async (through?: Position): Promise<Position> =>
    (await order(context, { service: kvService, group, bytes: encodePurge(keys, through), what, options }))
      .position;
  const through = await searchHistory(context, group, keys);
  if (through === null) return await ordered();
  // The history has nothing to erase, but the files may. The second search finds what was ordered meanwhile.
  const position = await ordered(through);
  const again = await searchHistory(context, group, keys);
  if (again === null) return await ordered();
  // This replica has evicted changes meanwhile, which others may retain.
  if (comparePositions(again, through) > 0) await ordered(again);
  return position;
}

async function hasHad(
  context: Context,
  group: GroupId,
  keys: KeyRange,
  options: CallOptions,
): Promise<boolean> {
  const { replicas } = context;
  const { replica, machine: { moves, history } } = replicas.kv(group);
  await ready(context, replica, options, what);
  await executed(context, replica, rangeClaim(keys), replica.applied, options, what);
  if (
    moves.leftOf(keys) !== null || moves.areComing(keys) || history.arrivals.after(start, [keys]).length > 0
  ) return true;
  const logs = replicas.logs.get(group);
  // A node that lacks a spanning group has no replica of the logs, and cannot tell.
  if (logs === undefined) return true;
  if (logs.replica !== replica) await ready(context, logs.replica, options, what);
  return mayHaveHad(logs.machine, replicas.logMoves.get(group)?.machine, keys);
}

/** See `cleanAfter`. Other work runs between its steps. */
async function searchHistory(context: Context, group: GroupId, keys: KeyRange): Promise<Position | null> {
  const { history, moves } = context.replicas.kv(group).machine;
  const search = cleanAfter(history, moves, keys);
  for (let runs = 1;; runs++) {
    const step = search.next();
    if (step.done) return step.value;
    if (runs % purgedRunsPerStep === 0) await new Promise<void>((resolve) => void context.after(0, resolve));
  }
}

const appliedCall = peerCall(
  "purge.applied",
  async (
    context,
    { group, keys, position }: Pick<Asked, "group" | "keys"> & { position: Position },
    options,
  ) => {
    const { replica } = context.replicas.kv(group);
    await passed(context, replica, position, options, what);
    await executed(context, replica, rangeClaim(keys), position, options, what);
    return null;
  },
);
