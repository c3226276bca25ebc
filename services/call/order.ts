/** Proposes a command, and returns its result once a local replica has applied it, or all its groups have voted. */
import { CarillonError } from "../../core/errors.ts";
import type { GroupId } from "../../core/ids.ts";
import { reasonOf, reworded } from "../../core/reasons.ts";
import type { IdempotentOptions } from "../api.ts";
import type { Context } from "./context.ts";
import { copyWith, type Effects, effectsOf, withOutcome } from "./effects.ts";
import { inProgress, parseScopedKey } from "./idempotency/idempotency.ts";
import { blockerOf, refuseBlocked, until } from "./reads/blocked.ts";
import type { Claim } from "../machines/parking/claims.ts";
import type { Parked } from "../machines/parking/parked.ts";
import { KeyInUse } from "../machines/parking/errors.ts";
import { fingerprintOf, headerBytes, keyedBit, stamp, txnService, withKey } from "../machines/command.ts";
import type { BadRequest, Reply } from "../machines/machine.ts";
import { timerOf } from "../phases.ts";
import { asFirstAttempt, firstSince, lacksBound } from "./idempotency/first_attempt.ts";
import { fewClaims } from "./memory/growth.ts";
import { refuseGrowth } from "./memory/new_keys.ts";
import { inTurn } from "./memory/parked_turn.ts";
import { callerEndOf, hasDeadlines, overdue } from "./deadline.ts";
import { type Elsewhere, sendOnBalance } from "./quotas/shards.ts";
import { resendsOf } from "./idempotency/resends.ts";
import { resentSince } from "./idempotency/resent_since.ts";
import { askSurvivors } from "./reads/survivors.ts";
import { inLine } from "./ordering/busy_keys.ts";
import { checkStrict, passedByAll } from "./ordering/strict.ts";
import { byTheRule } from "./ordering/synced.ts";
import { changedNothing } from "./ordering/writes.ts";

export interface Command {
  readonly service: number;
  /** The group that orders it. */
  readonly group: GroupId;
  /** For a multi-group command, all groups that order it at one position. */
  readonly groups?: readonly GroupId[];
  /** Groups that a command of a spanning group waits for. */
  readonly awaited?: readonly GroupId[];
  /** Includes room for the header. */
  readonly bytes: Uint8Array;
  /** What one of `groups` gets instead of `bytes`, so that its log holds no data of the others. */
  readonly partOf?: ((group: GroupId) => Uint8Array) | undefined;
  /** The result of a group's part, if it follows from the request and from whether the command has committed. */
  readonly implied?: (group: GroupId, isCommitted: boolean) => object | undefined;
  /** About how many keys and logs it holds while it is parked. */
  readonly claims?: number;
  /** Even one group treats it as a multi-group command, so that it expires. This node then needs no replica of it. */
  readonly isReadLock?: boolean;
  /** The bytes that identify the request under its idempotency key. Default: `bytes`. */
  readonly identity?: Uint8Array;
  /** A full node must allow it, because it completes a call: it settles a job, or sets up a new log. */
  readonly isAdmitted?: boolean | undefined;
  /** For the quotas, in the second attempt of a transaction that frees room in another shard. */
  readonly elsewhere?: Elsewhere | undefined;
  /** 0.5.0 cannot apply it, so it waits until all nodes are upgraded. */
  readonly isNew?: boolean;
  readonly what: () => string;
  readonly options: IdempotentOptions | undefined;
}

/** How long a request first waits for an earlier attempt in groups of other nodes, and how long at most. */
const keyInUseMs = 10;
const keyInUseMsMax = 640;

/** The reply to a command, or one for each of its parts. */
type Ordered = Reply<unknown> | ReadonlyMap<GroupId, Reply<unknown>>;

/** Orders a command, and resolves to its result at this node's replica. */
export async function order<R extends { readonly kind: string }>(
  context: Context,
  command: Command,
): Promise<Reply<Exclude<R, BadRequest>>> {
  return read(await propose<Reply<R>>(context, command, 1), command);
}

/** Like `order`, for a command with parts in several home groups. Resolves to their replies by group. */
export async function orderParts<R extends { readonly kind: string }>(
  context: Context,
  command: Command,
  homes: readonly GroupId[],
): Promise<Map<GroupId, Reply<Exclude<R, BadRequest>>>> {
  if (homes.length === 1) return new Map([[homes[0]!, await order<R>(context, command)]]);
  const replies = await propose<Map<GroupId, Reply<R>>>(
    context,
    { ...command, awaited: homes },
    homes.length,
  );
  return new Map(Array.from(replies, ([home, reply]) => [home, read(reply, command)]));
}

function propose<T extends Ordered>(context: Context, command: Command, parts: number): Promise<T> {
  checkStrict(context, command.options);
  const timer = timerOf(command.options);
  if (timer !== undefined) {
    if (command.groups === undefined) timer.onWrite(command.group);
    else for (const group of command.groups) timer.onWrite(group);
  }
  const { upgraded } = context;
  const { what, options, isNew } = command;
  // Every command passes here, so none can reach a replica of an earlier release that would skip it.
  const waiting = isNew ? upgraded.check(what, options) : upgraded.checkBase(what, options);
  if (waiting === undefined && upgraded.isFinished) return dispatch(context, command, parts);
  const run = (): Promise<T> => dispatch(context, command, parts);
  const ordered = (): Promise<T> => isMultiGroup(command) ? run() : byTheRule(context, command, options, run);
  return waiting?.then(ordered) ?? ordered();
}

function dispatch<T extends Ordered>(context: Context, command: Command, parts: number): Promise<T> {
  const { options } = command;
  const replies = options?.idempotencyKey === undefined
    ? send<T>(context, command, parts)
    : lacksBound(context, options)
    ? asFirstAttempt(context, options!, (options) => sendOnce<T>(context, { ...command, options }, parts))
    : sendOnce<T>(context, command, parts);
  return options?.strict === true ? strictly(context, command, replies) : replies;
}

async function strictly<T extends Ordered>(
  context: Context,
  { what, options }: Command,
  ordered: Promise<T>,
): Promise<T> {
  const replies = await ordered;
  // All parts have the same position.
  const [reply] = replies instanceof Map ? replies.values() : [replies];
  await passedByAll(context, reply!.position, isIdle(replies) ? "none" : "applied", what, options);
  return replies;
}

/** Allows one request per idempotency key at a time, so a pending command is not proposed again. */
async function sendOnce<T>(context: Context, command: Command, parts: number): Promise<T> {
  const { what, options, service, group, bytes, partOf, identity = bytes } = command;
  const key = parseScopedKey(options!.idempotencyKey);
  const name = `${group} ${key}`;
  if (context.running.has(name)) throw inProgress(what(), key);
  context.running.add(name);
  try {
    for (let waitMs = keyInUseMs;; waitMs = Math.min(2 * waitMs, keyInUseMsMax)) {
      const token = resendsOf(options)?.token;
      const since = token === undefined ? undefined : resentSince(context, command, key, token);
      const freed = keyFreed(context, command, key);
      if (freed !== null) await freed;
      refuseBlocked(context, command.groups ?? [group], service, bytes, what);
      const bound = token === undefined
        ? { since: firstSince(context, command, key), isFirst: true }
        : { since };
      try {
        return await send(context, {
          ...command,
          service: service + keyedBit,
          bytes: withKey(bytes, service, key, identity, bound),
          partOf: partOf && ((group) => withKey(partOf(group), service, key, identity, bound)),
        }, parts);
      } catch (error) {
        if (resendsOf(options)?.resolves(error)) continue;
        if (!(error instanceof KeyInUse)) throw error;
      }
      // This node cannot see when other groups release the key. The attempt that has just failed holds it in some.
      if (isRemote(context, command)) await pause(context, command, waitMs);
    }
  } catch (error) {
    // A replica of the lost group in another region still has the first attempt parked.
    const isOutage = error instanceof CarillonError && error.code === "no-quorum" &&
      (error.outcome === "none" || reasonOf(error)?.kind === "blocked");
    if (!isOutage || parts === 1 || !isMultiGroup(command) || !context.upgraded.isFinished) throw error;
    return await askSurvivors(
      context,
      command,
      { key, fingerprint: fingerprintOf(service, identity) },
      error,
    ) as T;
  } finally {
    context.running.delete(name);
  }
}

function pause({ requests, after }: Context, { what, options }: Command, ms: number): Promise<void> {
  let cancel = (): void => {};
  return requests.ask<void>({ what, options, write: true, phase: "conflict" }, (request) => {
    cancel = after(ms, () => requests.settle(request, undefined));
  }).finally(() => cancel());
}

/**
 * Waits while a parked command holds the idempotency key. That command may already have been acknowledged,
 * and a retry must get its result.
 */
function keyFreed(
  context: Context,
  { what, options, service, group, groups, bytes }: Command,
  key: string,
): Promise<void> | null {
  const holder = (): Parked | undefined => {
    for (const id of groups ?? [group]) {
      const parked = context.replicas.replicaOf(id, service)?.parking.holderOf(key);
      if (parked !== undefined) return parked;
    }
  };
  const claims = (): readonly Claim[] =>
    (groups ?? [group]).flatMap((id) => {
      const replica = context.replicas.replicaOf(id, service);
      return replica?.parking.claimsOf(service, replica.applied, bytes, headerBytes) ?? [];
    });
  return until(context, options, what, holder, claims)?.catch((error: CarillonError) => {
    throw withOutcome(error, "unknown");
  }) ?? null;
}

function send<T>(context: Context, command: Command, parts: number): Promise<T> {
  if (!isMultiGroup(command)) return sendPaced(context, command, parts);
  const replies = command.service % keyedBit === txnService
    ? inLine(context, command, (command) => sendPaced<T>(context, command, parts))
    : sendPaced<T>(context, command, parts);
  timerOf(command.options)?.stepAside(replies);
  return replies;
}

function sendPaced<T>(context: Context, command: Command, parts: number): Promise<T> {
  const { claims = 0, isAdmitted } = command;
  return (claims > fewClaims || context.keySpace.isShort && !isAdmitted) && isMultiGroup(command)
    ? inTurn(context, command, (command) => sendChecked<T>(context, command, parts))
    : sendChecked(context, command, parts);
}

function sendChecked<T>(context: Context, command: Command, parts: number): Promise<T> {
  if (context.keySpace.isShort && !command.isAdmitted) {
    const checking = refuseGrowth(context, command, isMultiGroup(command));
    if (checking !== null) return checking.then(() => sendFitting(context, command, parts));
  }
  return sendFitting(context, command, parts);
}

/** The replicas have memory for the command. */
function sendFitting<T>(context: Context, command: Command, parts: number): Promise<T> {
  return context.quotas.isActive && context.obeysQuotas
    ? sendOnBalance<T>(context, command, parts, sendAdmitted)
    : sendAdmitted(context, command, parts);
}

function sendAdmitted<T>(context: Context, command: Command, parts: number): Promise<T> {
  const { what, options, service, group, groups, awaited, bytes } = command;
  const { orderer, limits, outages, requests, commit, restoreGate } = context;
  let end = null as (() => void) | null;
  const cause = commit.isParking || isMultiGroup(command)
    ? () => blockerOf(context, groups ?? [group], service, bytes)
    : undefined;
  const timeoutMs = options?.timeoutMs ?? limits.timeoutMs;
  let endsAt = callerEndOf(options);
  const call = {
    what,
    options: withRest(options, timeoutMs, endsAt - context.mono()),
    write: true,
    parts,
    cause,
  };
  const replies = requests.ask<T>(call, function start(request): void {
    if (restoreGate.isActive) restoreGate.check([...groups ?? [group], ...awaited ?? []], what);
    const leftMs = endsAt === Infinity ? timeoutMs : Math.min(timeoutMs, endsAt - context.mono());
    if (leftMs <= 0) throw overdue(what());
    const isHeld = !isRemote(context, command) &&
      (outages.holds(group, request, what, start) ||
        awaited?.some((id) => outages.holds(id, request, what, start)));
    if (isHeld) return void (endsAt = Math.min(endsAt, context.mono() + timeoutMs));
    if (service < keyedBit && commit.isParking) {
      refuseBlocked(context, groups ?? [group], service, bytes, what);
    }
    if (isMultiGroup(command)) {
      end = commit.propose({ ...command, request, timeoutMs: leftMs, groups: groups! });
    } else {
      const refused = (error: CarillonError): void =>
        requests.fail(request, error.code === "timeout" ? reworded(error, { action: what() }) : error);
      orderer.propose(
        group,
        stamp(bytes, service, request),
        refused,
        leftMs,
        undefined,
        hasDeadlines(context),
      );
    }
  });
  if (isMultiGroup(command)) replies.then(() => end?.(), () => end?.());
  const effects = effectsOf(options);
  if (effects !== undefined) record(effects, replies as Promise<Ordered>);
  return replies;
}

/** After a wait, the reply is awaited only for the rest of the timeout. Calls that have hardly waited share a timer. */
function withRest(options: Command["options"], timeoutMs: number, restMs: number): Command["options"] {
  if (!(restMs < timeoutMs * 15 / 16)) return options;
  return Object.assign(copyWith(options, undefined), { timeoutMs: Math.max(1, Math.ceil(restMs)) });
}

function isMultiGroup({ groups, isReadLock }: Command): boolean {
  return isReadLock === true || groups !== undefined && groups.length > 1;
}

/** Whether other nodes will propose some of its parts. They then report outages, too. */
function isRemote({ peers }: Context, command: Command): boolean {
  return isMultiGroup(command) && !command.groups!.every((id) => peers.serves(id));
}

/** Whether the command has changed nothing in any of its groups. */
function isIdle(replies: Ordered): boolean {
  const all = "result" in replies ? [replies] : [...replies.values()];
  return all.every(({ result }) => changedNothing(result as { kind: string }));
}

/**
 * Counts the command as an effect unless it turns out to change nothing, which is recorded before its caller
 * resumes.
 */
function record(effects: Effects, ordered: Promise<Ordered>): void {
  effects.add();
  ordered.then((replies) => {
    if (isIdle(replies)) effects.remove();
  }, (error: unknown) => {
    if (error instanceof CarillonError && error.outcome === "none") effects.remove();
  });
}

function read<R extends { readonly kind: string }>(
  reply: Reply<R>,
  command: Command,
): Reply<Exclude<R, BadRequest>> {
  if (reply.result.kind === "bad-request") {
    throw new CarillonError(
      "bad-request",
      `Cannot ${command.what()}: the replicas could not read the command`,
    );
  }
  return reply as Reply<Exclude<R, BadRequest>>;
}
