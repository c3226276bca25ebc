/**
 * Under `async`, the rule in machines/must_sync.ts leaves two things unsynced: users' writes, and whatever an acceptor of 0.5.0
 * votes for. A step that relies on either waits here until a quorum has synced it (docs/design/journal.md#what-async-syncs).
 */
import { CarillonError } from "../../../core/errors.ts";
import type { Ballot, GroupId, Instance, NodeId } from "../../../core/ids.ts";
import { mark } from "../../../core/mark.ts";
import type { LogProgress } from "../../../core/persistence.ts";
import { groupName, hasGroup, metaId } from "../../../core/topology.ts";
import type { CallOptions, Kv } from "../../api.ts";
import type { Replica } from "../../replica/replica.ts";
import { headerBytes } from "../../machines/command.ts";
import { isOrdinaryWrite } from "../../machines/must_sync.ts";
import type { Context } from "../context.ts";
import { withOutcome } from "../effects.ts";
import type { Command } from "../order.ts";
import { type PeerCall, peerCall } from "../peers/operations.ts";
import { polled } from "../pacing/polled.ts";
import { prolongedOutage } from "../outages.ts";
import { ready } from "../ready.ts";

/** The pause before a group is asked again whose coordinator has changed. */
const electionPauseMs = 20;

/** Resolves when all that the groups have applied so far is synced. Throws `in-progress` if some of it may have been lost. */
export type Sync = () => Promise<void>;

/**
 * Call this before reading or writing what the returned function is to cover. A sync alone, or a synced command, would also succeed
 * after a loss. But a coordinator has all entries of its ballot, and a restart ends that ballot, so nothing is lost within one.
 */
export async function beginSync(
  context: Context,
  groups: readonly GroupId[],
  { signal, timeoutMs }: CallOptions = {},
): Promise<Sync> {
  const exposed = groups.filter((group) => mayLoseWrites(context, group));
  const options = { ...signal && { signal }, ...timeoutMs !== undefined && { timeoutMs } };
  const ballots = (): Promise<Ballot[]> =>
    Promise.all(
      exposed.map((group) =>
        context.requests.ask<Ballot>({ what: syncing(context, group), options, write: false }, (request) => {
          sharedSync(context, group).then(
            (ballot) => context.requests.settle(request, ballot),
            (error: CarillonError) => context.requests.fail(request, error),
          );
        })
      ),
    );
  const before = await ballots();
  return async () => {
    const after = await ballots();
    const group = exposed.find((_, at) => after[at] !== before[at]);
    if (group === undefined) return;
    MARK: mark?.("sync: the coordinator has changed since the first step", true, group);
    const why = "its coordinator has changed, so it may have lost its newest writes; try again";
    throw new CarillonError("in-progress", `Cannot ${syncing(context, group)()}: ${why}`, {
      retryable: true,
    });
  };
}

/** Runs a write, and resolves when it is synced. */
export async function syncedWrite<T>(
  context: Context,
  groups: readonly GroupId[],
  options: CallOptions | undefined,
  write: () => Promise<T>,
): Promise<T> {
  const sync = await beginSync(context, groups, options);
  const result = await write();
  await sync().catch((error: unknown) =>
    Promise.reject(error instanceof CarillonError ? withOutcome(error, "unknown") : error)
  );
  return result;
}

/** Those of the groups that may have an acceptor of 0.5.0 with `async`, which syncs a command only when it is asked to. */
export function withOldAcceptors(context: Context, groups: readonly GroupId[]): readonly GroupId[] {
  return context.upgraded.isFinished ? [] : groups.filter((group) => mayLoseWrites(context, group));
}

/** Orders a command for one group, and asks for its sync if the rule covers it and some acceptors may not follow that. */
export function byTheRule<T>(
  context: Context,
  { group, service, bytes }: Pick<Command, "group" | "service" | "bytes">,
  options: CallOptions | undefined,
  order: () => Promise<T>,
): Promise<T> {
  const groups = isOrdinaryWrite(service, bytes[headerBytes]!) ? [] : withOldAcceptors(context, [group]);
  return groups.length === 0 ? order() : syncedWrite(context, groups, options, order);
}

/** Reads from a replica decisions that no power failure can take back. Null if all its decisions are such. */
export function readSynced<T>(context: Context, replica: Replica, read: () => T): Promise<T> | null {
  const groups = withOldAcceptors(context, [replica.home]);
  const what = syncing(context, replica.home);
  if (groups.length === 0) return null;
  return syncedWrite(context, groups, undefined, () => ready(context, replica, undefined, what).then(read));
}

/** The sync of a group that is in progress, and the one that follows it. */
interface Syncs {
  readonly running: Promise<Ballot>;
  next?: Promise<Ballot>;
}

const syncsOf = new WeakMap<Context["replicas"], Map<GroupId, Syncs>>();

/** A page of a restore has a thousand calls, which share a sync. One that is in progress may have begun too early for the caller. */
function sharedSync(context: Context, group: GroupId): Promise<Ballot> {
  const all = syncsOf.get(context.replicas) ?? new Map<GroupId, Syncs>();
  syncsOf.set(context.replicas, all);
  const syncs = all.get(group);
  const begin = (): Promise<Ballot> => {
    const begun: Syncs = {
      running: syncGroup(context, group).finally(() => begun.next === undefined && all.delete(group)),
    };
    all.set(group, begun);
    return begun.running;
  };
  return syncs === undefined ? begin() : syncs.next ??= syncs.running.then(begin, begin);
}

/** Resolves when a quorum has synced the group's present log. Returns its ballot, or 0 if the group has been removed. */
async function syncGroup(context: Context, group: GroupId): Promise<Ballot> {
  if (!hasGroup(context.orderer.topology, group)) return 0;
  const { peers, limits, mono, after } = context;
  const what = syncing(context, group);
  for (const end = mono() + limits.timeoutMs; mono() < end;) {
    const options = { timeoutMs: Math.max(1, Math.ceil(end - mono())) };
    const ballot = await peers.call(groupCall, [group], { group, isRelayed: false }, { what, options });
    if (ballot !== null) return ballot;
    await new Promise<void>((resolve) => after(electionPauseMs, resolve));
  }
  const why = "no quorum of its acceptors has confirmed that in time; run: carillon doctor";
  throw new CarillonError("timeout", `Cannot ${what()}: ${why}`, { retryable: true });
}

/** Durability is a setting of each node, so the others learn from the configuration group's store that they have to wait. */
export async function recordDurability(
  kv: Kv,
  self: NodeId,
  isAsync: boolean,
  signal: AbortSignal,
): Promise<void> {
  const key = asyncKey(self);
  // An outdated record only costs time, but a missing one is unsafe.
  const isRecorded = await kv.get(key, { consistency: isAsync ? "linearizable" : "local", signal }) !== null;
  if (isAsync && !isRecorded) await kv.put(key, "", { signal });
  if (!isAsync && isRecorded) await kv.delete(key, { signal });
}

function asyncKey(node: NodeId): string {
  return `async/${node}`;
}

/** Whether a power failure can take users' writes to the group that other groups have acted on. */
export function mayLoseWrites(
  { orderer: { topology, journal }, replicas }: Context,
  group: GroupId,
): boolean {
  // The groups of a standalone node share one journal, which loses only its end.
  if (group === metaId || topology.nodes.length === 1 || !hasGroup(topology, group)) return false;
  const store = replicas.kvs.get(metaId)?.machine;
  return journal?.isAsync === true ||
    store !== undefined && topology.nodes.some(({ id }) => store.versionOf(asyncKey(id)) !== null);
}

/** Returns null if it has to be repeated. A replica relays it, because the caller may not reach the coordinator. */
const groupCall: PeerCall<{ group: GroupId; isRelayed: boolean }, Ballot | null> = peerCall(
  "sync-group",
  async (context, { group, isRelayed }, options) => {
    const { orderer, peers } = context;
    const progress = orderer.journal?.progress(group);
    if (progress?.isCoordinator) return await syncQuorum(context, group, progress, options);
    const what = syncing(context, group);
    const node = orderer.coordinatorOf(group);
    if (isRelayed || node === 0) {
      const outage = prolongedOutage(orderer, group, what());
      if (outage !== null) throw outage;
      return null;
    }
    return await peers.call(groupCall, [], { group, isRelayed: true }, { what, options, node })
      .catch((error: unknown) => {
        if (!(error instanceof CarillonError)) throw error;
        return null;
      });
  },
);

function syncQuorum(
  context: Context,
  group: GroupId,
  { ballot, last, acceptors, q2 }: LogProgress,
  options: CallOptions,
): Promise<Ballot | null> {
  const calling = { what: syncing(context, group), options };
  return new Promise((resolve) => {
    let [synced, failed] = [0, 0];
    for (const node of acceptors) {
      void context.peers.call(logCall, [], { group, ballot, last }, { ...calling, node })
        .catch(() => false)
        .then((isSynced) => {
          if (isSynced && ++synced === q2) resolve(ballot);
          if (!isSynced && ++failed > acceptors.length - q2) resolve(null);
        });
    }
  });
}

/** Whether this acceptor has synced the ballot's log up to `last`, with the fact that it is decided. */
const logCall = peerCall(
  "sync-log",
  async (context, { group, ballot, last }: { group: GroupId; ballot: Ballot; last: Instance }, options) => {
    const { orderer: { journal }, requests } = context;
    if (journal === undefined) return true;
    const what = syncing(context, group);
    const follows = (): boolean => journal.progress(group)?.ballot === ballot;
    await polled(context, what, options, () => !follows() || journal.progress(group)!.decided >= last);
    if (!follows()) return false;
    return await requests.ask<boolean>({ what, options, write: false }, (request) => {
      journal.sync(() => requests.settle(request, true));
    });
  },
);

function syncing({ orderer }: Context, group: GroupId): () => string {
  return () => `sync group ${groupName(orderer.topology, group)} to its disks`;
}
