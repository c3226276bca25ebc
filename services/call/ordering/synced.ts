/**
 * Under `async`, a group can lose commands that it has acknowledged. So a step in another group that relies on them first
 * waits until a quorum has synced them (docs/design/journal.md#what-async-syncs). Other commands do not wait with it.
 */
import { CarillonError } from "../../../core/errors.ts";
import type { Ballot, GroupId, Instance, NodeId } from "../../../core/ids.ts";
import { mark } from "../../../core/mark.ts";
import type { LogProgress } from "../../../core/persistence.ts";
import { groupName, hasGroup, metaId } from "../../../core/topology.ts";
import type { CallOptions, Kv } from "../../api.ts";
import type { Replica } from "../../replica/replica.ts";
import type { Context } from "../context.ts";
import { type PeerCall, peerCall } from "../peers/operations.ts";
import { polled } from "../pacing/polled.ts";
import { prolongedOutage } from "../outages.ts";
import { ready } from "../ready.ts";

/** The pause before a group is asked again whose coordinator has changed. */
const electionPauseMs = 20;

/** Resolves when all that the group has applied so far is synced. Throws `in-progress` if some of it may have been lost. */
export type Sync = () => Promise<void>;

/**
 * Call this before the steps that the returned function is to cover. A sync alone would also succeed after their loss. But a
 * coordinator has all entries of its ballot, and a restart ends that ballot, so nothing is lost while the ballot is the same.
 */
export async function beginSync(context: Context, group: GroupId, options?: CallOptions): Promise<Sync> {
  const ballot = await syncGroup(context, group, options);
  return async () => {
    if (await syncGroup(context, group, options) === ballot) return;
    MARK: mark?.("sync: the coordinator has changed since the first step");
    const why = "its coordinator has changed, so the last steps have to be repeated";
    throw new CarillonError("in-progress", `Cannot ${syncing(context, group)()}: ${why}`, {
      retryable: true,
    });
  };
}

/** Runs idempotent steps in a group and syncs them. Repeats them if they may have been lost in between. */
export async function durably<T>(
  context: Context,
  group: GroupId,
  steps: () => Promise<T>,
  options?: CallOptions,
): Promise<T> {
  if (!mayLoseCommands(context, group)) return await steps();
  for (let ballot = await syncGroup(context, group, options);;) {
    const [before, result] = [ballot, await steps()];
    ballot = await syncGroup(context, group, options);
    if (ballot === before) return result;
    MARK: mark?.("sync: steps are repeated after an election");
  }
}

/** Reads from a replica a state that no power failure can take back. Null if all its states are such. */
export function readSynced<T>(context: Context, replica: Replica, read: () => T): Promise<T> | null {
  const { home } = replica;
  if (!mayLoseCommands(context, home)) return null;
  return durably(context, home, () => ready(context, replica, undefined, syncing(context, home)).then(read));
}

/** Resolves when a quorum has synced the group's present log. Returns its ballot, or 0 if there is nothing to wait for. */
export async function syncGroup(context: Context, group: GroupId, given: CallOptions = {}): Promise<Ballot> {
  if (!mayLoseCommands(context, group)) return 0;
  const { peers, limits, mono, after } = context;
  const { signal, timeoutMs = limits.timeoutMs } = given;
  const what = syncing(context, group);
  for (const end = mono() + timeoutMs; mono() < end;) {
    const options = { timeoutMs: Math.max(1, Math.ceil(end - mono())), ...signal && { signal } };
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

/** Whether a power failure can take commands of the group that other groups have acted on. */
export function mayLoseCommands(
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
