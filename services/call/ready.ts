/** Makes a read wait until this node's replica satisfies the requested consistency. */
import { CarillonError } from "../../core/errors.ts";
import { mark } from "../../core/mark.ts";
import { comparePositions, formatPosition, type Position } from "../../core/position.ts";
import { metaId } from "../../core/topology.ts";
import type { CallOptions, ReadOptions } from "../api.ts";
import type { Context } from "./context.ts";
import { isRelaxed, parseWanted } from "./reads/freshness.ts";
import { checkHistory } from "./reads/history_check.ts";
import { parseAfter } from "./arguments/parse.ts";
import { isStrictRead } from "./arguments/strict_read.ts";
import { type Phase, timerOf } from "../phases.ts";
import type { Claim } from "../machines/parking/claims.ts";
import type { Replica } from "../replica/replica.ts";

/**
 * Resolves once the replica may serve a read of this consistency. Throws `timeout`, `behind`, `no-quorum`,
 * `bad-position`, `bad-request`, `compacted` or `disk-full`. A caller that names all it `reads` can be served under a read
 * lease. The replica may then lack acknowledged writes to anything else.
 */
export function ready(
  context: Context,
  replica: Replica,
  options: ReadOptions | undefined,
  what: () => string,
  reads?: Reads,
): Promise<void> {
  timerOf(options)?.onRead(replica.home);
  const { restoreGate } = context;
  if (restoreGate.isActive) {
    const refusal = restoreGate.refusal(replica.home, what);
    if (refusal !== null) return Promise.reject(refusal);
    if (restoreGate.isBehind(replica)) {
      MARK: mark?.("restore: a read waits for the restored data", true, replica.home);
      return confirmed(context, replica, options, what).then(() => {
        restoreGate.onCaughtUp(replica);
        return ready(context, replica, options, what, reads);
      });
    }
  }
  if (isRelaxed(options)) return recent(context, replica, options, what, reads);
  const consistency = options?.consistency ?? "linearizable";
  switch (consistency) {
    case "linearizable": {
      const marked = underLease(context, replica, options, reads);
      if (marked === null) return done;
      return confirmed(context, replica, options, what, marked === "no-lease" ? undefined : marked);
    }
    case "local":
      return reliable(context, replica, options, what);
    case "session": {
      if (options?.after === undefined) return reliable(context, replica, options, what);
      const reaching = reached(context, replica, options.after, options, what);
      if (!isStrictRead(options)) return reaching;
      return Promise.all([reaching, confirmed(context, replica, options, what)]).then(() => {});
    }
    default:
      // Rejected rather than thrown: the caller may have started other waits, whose rejections would go
      // unhandled.
      return Promise.reject(
        new CarillonError(
          "bad-request",
          `Cannot ${what()}: there is no consistency ${JSON.stringify(consistency)}`,
        ),
      );
  }
}

const done = Promise.resolve();

/** Called only at a holder of a read lease, so that other reads allocate no claims. */
type Reads = () => readonly Claim[];

/** The position of a strict read must follow all acknowledged writes, whichever keys they have written. */
function underLease(
  { freshness }: Context,
  replica: Replica,
  options: CallOptions | undefined,
  reads: Reads | undefined,
): ReturnType<Replica["underLease"]> {
  const marked = reads === undefined || options?.strict === true ? "no-lease" : replica.underLease(reads);
  if (marked !== "no-lease") freshness.onLeasedRead(replica);
  return marked;
}

/**
 * A node reads the configuration group's keys without a quorum: to learn of its own loss, to check whose history it rolls back
 * to, and to admit its operator. The catalog of logs is users' data, so `readCatalog` makes no such exception.
 */
function isUnreliable(replica: Replica): boolean {
  return replica.home !== metaId && replica.trust !== "valid";
}

/** A weak read may be stale, but must not come from a replica that has lost the group's history, or has another. */
function reliable(
  context: Context,
  replica: Replica,
  options: CallOptions | undefined,
  what: () => string,
): Promise<void> {
  return isUnreliable(replica) ? confirmed(context, replica, options, what) : done;
}

/**
 * Gets the current position of each group from a quorum, and waits until the replica has reached it. Under a read lease, it is
 * enough to pass the `marked` writes. That usually comes first, unless the node has lost touch with the coordinator.
 */
async function confirmed(
  context: Context,
  replica: Replica,
  options: CallOptions | undefined,
  what: () => string,
  marked?: Position,
): Promise<void> {
  checkFollows(context, replica, what);
  let cancel = () => {};
  let cancelMarked: (() => void) | undefined;
  try {
    await context.requests.ask<void>(
      { what, options, write: false, replica, asksQuorum: true },
      (request) => {
        context.outages.beforeQuorum(replica, what);
        const settle = (): void => context.requests.settle(request, undefined);
        cancel = context.freshness.confirm(replica, settle);
        if (marked === undefined) return;
        MARK: mark?.("read lease: a read waits for an undelivered write", true, replica.home);
        context.requests.enterPhase(request, "conflict");
        cancelMarked = replica.confirm([], settle, marked);
      },
    );
  } finally {
    cancel();
    cancelMarked?.();
  }
}

/** For a read with `maxStalenessMs` or `session`. It never takes longer than a quorum read. */
async function recent(
  context: Context,
  replica: Replica,
  options: ReadOptions,
  what: () => string,
  reads: Reads | undefined,
): Promise<void> {
  const { freshness, requests, outages } = context;
  const { boundMs, after } = parseWanted(options);
  const isRecent = freshness.isRecent(replica, boundMs) && !isUnreliable(replica);
  if (isRecent && freshness.hasPassed(replica, after)) return;
  if (underLease(context, replica, options, reads) === null) return;
  checkFollows(context, replica, what);
  const cancels: (() => void)[] = [];
  try {
    await requests.ask<void>({ what, options, write: false, replica, asksQuorum: !isRecent }, (request) => {
      const settle = (): void => requests.settle(request, undefined);
      if (isRecent) {
        outages.watch();
        cancels.push(freshness.onPassed(replica, after, settle));
      } else outages.beforeQuorum(replica, what);
      // The position may come from a fast clock, or be forged.
      cancels.push(freshness.confirm(replica, settle));
    });
  } finally {
    for (const cancel of cancels) cancel();
  }
}

/** Throws `disk-full` if the replica has stopped applying commands, since waiting would be futile. */
function checkFollows({ orderer }: Context, { groups }: Replica, what: () => string): void {
  for (const group of groups) {
    if (!orderer.isLeftBehind(group)) continue;
    throw new CarillonError(
      "disk-full",
      `Cannot ${what()}: the disk of this node is full, and its replica has fallen behind; ask another node, ` +
        `or read with consistency "local"`,
      { retryable: true, retryAfterMs: 5_000 },
    );
  }
}

/** Waits for a position supplied by the caller. */
async function reached(
  context: Context,
  replica: Replica,
  text: string,
  options: CallOptions,
  what: () => string,
): Promise<void> {
  const after = parseAfter(text);
  if (isUnreliable(replica)) await confirmed(context, replica, options, what);
  await checkHistory(context, after, options);
  if (comparePositions(replica.applied, after) >= 0) return;
  await passed(context, replica, after, options, what);
  await checkHistory(context, after, options, replica);
}

/**
 * Waits until the replica has passed `after`, without contacting a quorum. An idle group passes it by its
 * clock. Throws `behind` or `no-quorum`.
 */
export async function passed(
  context: Context,
  replica: Replica,
  after: Position,
  options: CallOptions | undefined,
  what: () => string,
): Promise<void> {
  if (comparePositions(replica.applied, after) >= 0) return;
  checkFollows(context, replica, what);
  let cancel = () => {};
  try {
    await context.requests.ask<void>(
      { what, options, write: false, replica, asksQuorum: false },
      (request) => {
        context.outages.watch();
        cancel = replica.confirm([], () => context.requests.settle(request, undefined), after);
      },
    );
  } catch (error) {
    if (!(error instanceof CarillonError) || error.code !== "timeout") throw error;
    const position = formatPosition(replica.applied);
    throw new CarillonError(
      "behind",
      `Cannot ${what()}: this replica is at ${position}, behind ${formatPosition(after)}`,
      {
        retryable: true,
        facts: { position, after: formatPosition(after) },
      },
    );
  } finally {
    cancel();
  }
}

/** Awaits a value that may need a disk read, subject to the caller's timeout and signal. */
export async function within<T>(
  context: Context,
  what: () => string,
  options: CallOptions | undefined,
  value: T | Promise<T>,
  phase: Phase = "storage",
): Promise<T> {
  if (!(value instanceof Promise)) return value;
  // If the call is rejected immediately, nothing else handles this promise.
  value.catch(() => {});
  return await context.requests.ask<T>({ what, options, write: false, phase }, (request) => {
    value.then(
      (found) => context.requests.settle(request, found),
      (error) => context.requests.fail(request, error),
    );
  });
}
