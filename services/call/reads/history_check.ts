/**
 * Checks that the position from which a reader resumes belongs to the current history. A history can be lost
 * or rolled back: in-memory nodes restart, a disk loses its newest records, or an old copy is restored.
 * Readers that saw the lost commands must start over.
 *
 * Under `ts`, a position consists of a group and a timestamp that the group used for one command. No such
 * positions exist between the last command of one ballot and the first of the next. Replacing a history
 * requires a new ballot, so the positions of lost commands fall into such a gap.
 *
 * The exception is a multi-group command that the group in its position has missed: see replica/borrowed.ts.
 */
import { CarillonError } from "../../../core/errors.ts";
import { comparePositions, formatPosition, type Position } from "../../../core/position.ts";
import type { GroupId } from "../../../core/ids.ts";
import { reasonOf, reworded } from "../../../core/reasons.ts";
import { hasGroup, metaId } from "../../../core/topology.ts";
import type { CallOptions } from "../../api.ts";
import { peerCall } from "../peers/operations.ts";
import { persistently } from "./persistently.ts";
import type { Context } from "../context.ts";
import type { Replica } from "../../replica/replica.ts";

/**
 * Throws `compacted` if this node can already tell that nothing was ordered at `after`. `passed`: a replica
 * that has everything ordered up to `after`. Returns a promise only if other groups have to be asked first.
 */
export function checkHistory(
  context: Context,
  after: Position,
  options: CallOptions | undefined,
  passed?: Replica,
): Promise<void> | undefined {
  return checkLocally(context, after, passed)?.(options);
}

/** Returns the rest of the check, if that needs other groups. */
function checkLocally(
  context: Context,
  after: Position,
  passed: Replica | undefined,
): ((options: CallOptions | undefined) => Promise<void>) | undefined {
  const replica = replicaOf(context, after);
  if (replica === null) return;
  const isAbsent = replica.gaps.has(after) ||
    replica === passed && comparePositions(replica.applied, after) < 0;
  if (isAbsent && !context.replicas.all.some(({ borrowed }) => borrowed.has(after))) {
    // The position names the highest of the command's groups. The meta group shares no command.
    const others = context.orderer.topology.groups.filter(({ id }) =>
      id < after.group && after.group !== metaId && mayHaveUnseen(context, id, after)
    );
    if (others.length === 0) throw unknownPosition(after);
    return (options) =>
      checkBorrowed(context, others.map(({ id }) => id), after, options).then(() => {
        if (!replica.borrowed.has(after)) replica.borrowed.add(after);
      });
  }
}

/** Whether the group may have a command at the position that other nodes have executed, and this one has not. */
function mayHaveUnseen({ peers, replicas }: Context, group: GroupId, position: Position): boolean {
  return peers.isReady &&
    !replicas.all.some(({ home, applied }) => home === group && comparePositions(applied, position) >= 0);
}

/** Resolves as soon as one of the groups has borrowed the position. */
async function checkBorrowed(
  context: Context,
  groups: readonly GroupId[],
  position: Position,
  options: CallOptions | undefined,
): Promise<void> {
  const { peers } = context;
  const unknown = unknownPosition(position);
  const what = (): string => `continue after ${formatPosition(position)}`;
  const calling = { what, options, avoidsLag: true };
  // A retry must not wait for a group that was given up meanwhile.
  const remaining = groups.filter((group) => hasGroup(context.orderer.topology, group));
  await Promise.any(remaining.map(async (group) => {
    if (!await peers.call(borrowedCall, [group], { group, position }, calling)) throw unknown;
  })).catch(({ errors }: AggregateError) => {
    // A group that does not respond may have it.
    const failure = errors.find((error) => error !== unknown);
    if (!(failure instanceof CarillonError) || !failure.retryable) throw failure ?? unknown;
    const hasOwnKind = (reasonOf(failure)?.kind ?? failure.code) !== failure.code;
    throw hasOwnKind ? failure : reworded(failure, { kind: "unchecked-position" });
  });
}

const borrowedCall = peerCall(
  "borrowed",
  async (context, { group, position }: { group: GroupId; position: Position }, options) => {
    const { requests, replicas } = context;
    const { replica } = replicas.messages(group);
    const cancels: (() => void)[] = [];
    // The client may have got the position from a replica that is ahead of this one.
    await requests.ask<void>({ what: () => "check a position", options, write: false }, (request) => {
      const settle = (): void => requests.settle(request, undefined);
      if (comparePositions(replica.applied, position) >= 0) return settle();
      // An idle group passes a position by its clock, without a quorum, unless the position is in the future.
      cancels.push(replica.confirm([], settle, position), replica.confirm(replica.groups, settle));
    }).finally(() => cancels.forEach((cancel) => cancel()));
    return replica.borrowed.has(position);
  },
);

/**
 * The same check for a stream, which fails immediately, or before the replica applies a command after the position. It is
 * repeated once everything ordered so far has arrived, since the position may be in the future, or the replica diverged.
 * `subscribed`: the groups that the stream reads apart from their replicas, and so maybe ahead of them. Returns a function
 * that cancels the check.
 */
export function followHistory(
  context: Context,
  after: Position,
  stream: { fail(error: unknown): void; pause(): () => void },
  subscribed: readonly GroupId[] = [],
): () => void {
  const cancels: (() => void)[] = [];
  const check = (passed?: Replica): void => {
    try {
      if (mayBeInEvictedGap(context, after)) throw unknownPosition(after);
      const ask = checkLocally(context, after, passed);
      if (ask === undefined) return;
      const asking = new AbortController();
      const { signal } = asking;
      cancels.push(() => asking.abort());
      // A reader that resumed from a later position would escape the check.
      const resume = stream.pause();
      void persistently(context, signal, () => ask({ signal }))
        .catch((error) => signal.aborted || stream.fail(error)).then(resume);
    } catch (error) {
      stream.fail(error);
    }
  };
  const replica = replicaOf(context, after);
  if (replica !== null && comparePositions(replica.applied, after) < 0) {
    let release = (): void => {};
    if (subscribed.includes(after.group)) {
      void new Promise<void>((resolve) => cancels.push(release = resolve)).then(stream.pause());
    }
    const onPassed = (): void => {
      check(replica);
      release();
    };
    cancels.push(replica.at(after, onPassed, onPassed), replica.confirm(replica.groups, onPassed));
  } else check();
  return () => cancels.forEach((cancel) => cancel());
}

/** Only `async` loses writes without an announcement. Reads do not ask, since any old version may be their position. */
function mayBeInEvictedGap(context: Context, position: Position): boolean {
  return context.orderer.journal?.isAsync === true && position.group !== metaId &&
    replicaOf(context, position)?.gaps.hasForgotten(position) === true;
}

/**
 * Returns the replica that receives all commands of the position's group and no others. Null if this node has
 * none, or if the position is not that of a command.
 */
function replicaOf({ orderer, replicas }: Context, { major, group, minor }: Position): Replica | null {
  // Under `rr`, positions count commands, so every history has the same ones.
  if (orderer.topology.order.merge !== "ts" || major === 0 || minor !== 0) return null;
  return replicas.all.find(({ home, groups }) => home === group && groups.length === 1) ?? null;
}

/** A replica forgets old gaps and borrowed positions, so it cannot claim that nothing was ordered there. */
function unknownPosition(after: Position): CarillonError {
  return new CarillonError(
    "compacted",
    `Cannot continue after ${
      formatPosition(after)
    }: no command is known there; the cluster has been recovered, recreated or restored since, or the position is too old to check, so start again without it`,
  );
}
