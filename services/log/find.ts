/**
 * Resolves a log name for reads and writes. This node's catalog may be stale, in which case the log's group
 * reports that the log is deleted or has moved. It may have been recreated since, possibly in another group.
 */
import { CarillonError } from "../../core/errors.ts";
import { hasGroup, isOpen, metaId, nextGroupOf } from "../../core/topology.ts";
import type { CallOptions, GenerationOptions, IdempotentOptions, ReadOptions } from "../api.ts";
import type { Context } from "../call/context.ts";
import { carrying, effectsOf } from "../call/effects.ts";
import { polled } from "../call/pacing/polled.ts";
import { endingLike, forLaterSteps } from "../call/deadline.ts";
import { readable } from "../call/reads/blocked.ts";
import { logClaim } from "../machines/parking/claims.ts";
import { ready } from "../call/ready.ts";
import { logService } from "../machines/command.ts";
import { timerOf, withTimer } from "../phases.ts";
import { type Hosted, unreachableGroup } from "../replica/replicas.ts";
import { readCatalog, trustedEntry } from "./catalog_calls.ts";
import { asCreated, generationOf, type Homed, plainName } from "../machines/log/command.ts";
import { closedSuccessor } from "../call/restore/restoring.ts";
import type { LogMachine } from "../machines/log/machine.ts";
import type { LogResult, Refusal } from "../machines/log/outcome.ts";
import type { BadRequest, Reply } from "../machines/machine.ts";
import { firstStep, trimAhead, type TrimEnd } from "./large_trim.ts";

/** A log, and this node's replica of its group. */
export interface Found extends Homed, Hosted<LogMachine> {}

/**
 * Finds a log in the catalog. An entry stays valid until the log is deleted or moves, which its group detects, so only
 * an unknown name has to wait for the catalog to catch up.
 */
export async function find(context: Context, name: string, options: ReadOptions | undefined): Promise<Homed> {
  return await listed(context, name, options) ?? notFound(name);
}

/** Like `find`, but undefined for an unknown name. */
export function listed(
  context: Context,
  name: string,
  options: ReadOptions | undefined,
): Homed | Promise<Homed | undefined> {
  const log = trustedEntry(context, name);
  if (log === undefined) return lookUp(context, name, options);
  // The catalog may be older or newer than the topology.
  const { topology } = context.orderer;
  return hasGroup(topology, log.home) && isOpen(topology, log.home)
    ? log
    : lookUp(context, name, withoutConsistency(options));
}

/** The log as this node's catalog lists it now. Undefined also if this node has no catalog. */
export function knownLog(
  { replicas: { catalogs, firstGroup = 0 } }: Context,
  name: string,
): Homed | undefined {
  const own = catalogs.get(metaId)?.machine;
  return (own?.hasMoved ? own : catalogs.get(firstGroup)?.machine)?.find(name);
}

/** Like `listed`, but always waits until the catalog may serve a read of this consistency. */
export async function lookUp(
  context: Context,
  name: string,
  options: ReadOptions | undefined,
): Promise<Homed | undefined> {
  const what = finding(name);
  const log = (await readCatalog(context, options, what)).find(name);
  const isKnown = (): boolean => log === undefined || log.home < nextGroupOf(context.orderer.topology);
  if (!isKnown()) await polled(context, what, withoutConsistency(options), isKnown);
  if (isLost(context, log, what)) return undefined;
  // The logs of a group that was given up stay listed for a moment.
  const { orderer } = context;
  if (log !== undefined && !hasGroup(orderer.topology, log.home)) throw unreachableGroup(orderer, log.home);
  return log;
}

/** Whether the catalog only reserves the log's name for a restore. Throws for an application. */
export function isLost(
  { orderer, restoreGate }: Context,
  log: Homed | undefined,
  what: () => string,
): boolean {
  if (log === undefined || closedSuccessor(orderer.topology, log.home) === undefined) return false;
  restoreGate.check([log.home], what);
  return true;
}

export function finding(name: string): () => string {
  return () => `find log "${name}"`;
}

/**
 * Finds one generation of a log. Throws `not-found` if it has been deleted, even if the name is in use again.
 */
async function findGeneration(
  context: Context,
  name: string,
  generation: number,
  options: CallOptions | undefined,
): Promise<Homed> {
  if (!Number.isSafeInteger(generation) || generation < 0) {
    throw new CarillonError(
      "bad-request",
      `Cannot use generation ${generation}: it must be a whole number from 0`,
    );
  }
  let log = trustedEntry(context, name);
  // The caller may have learned the generation from a node that is ahead of this one.
  if (
    log === undefined || generationOf(log.name) < generation || !isOpen(context.orderer.topology, log.home)
  ) {
    log = await lookUp(context, name, withoutConsistency(options));
  }
  if (log === undefined || generationOf(log.name) !== generation) throw deleted(name);
  return log;
}

/** Finds the successor of a deleted log. Throws `not-found` if there is none. */
export async function findAgain(
  context: Context,
  predecessor: Homed,
  options: ReadOptions | undefined,
): Promise<Homed> {
  const name = plainName(predecessor.name);
  const found = await lookUp(context, name, options);
  // A log is deleted in its group first, so the catalog may still list it.
  return found === undefined || found.name === predecessor.name ? notFound(name) : found;
}

/** Waits until the catalog lists the log anew, or this node's replica has it back. */
export function moveEnded(context: Context, log: Homed, options: CallOptions | undefined): Promise<void> {
  const what = (): string => `use log "${plainName(log.name)}", which is moving to another group`;
  const isBack = (): boolean => context.replicas.logs.get(log.home)?.machine.isElsewhere(log.name) !== true;
  return polled(context, what, options, () => isBack() || isListedAnew(context, log));
}

export function isListedAnew(context: Context, { name, moved }: Homed): boolean {
  const now = knownLog(context, plainName(name));
  return now?.name !== name || (now.moved?.count ?? 0) > (moved?.count ?? 0);
}

/** Finds the log that a call is about. */
function findWanted(
  context: Context,
  name: string,
  generation: number | undefined,
  options: ReadOptions | undefined,
): Promise<Homed> {
  return generation === undefined
    ? find(context, name, options)
    : findGeneration(context, name, generation, options);
}

/** The log with which a call continues after a refusal. `generation`: the only one that the caller accepts. */
async function successor(
  context: Context,
  log: Homed,
  { kind }: Refusal,
  generation: number | undefined,
  options: ReadOptions | undefined,
): Promise<Homed> {
  const name = plainName(log.name);
  if (kind === "gone") {
    if (generation !== undefined) throw deleted(name);
    return await findAgain(context, log, options);
  }
  const next = await context.anywhere.relocated(log, withoutConsistency(options));
  if (generation !== undefined && next?.name !== log.name) throw deleted(name);
  return next ?? notFound(name);
}

/** Returns the log once this node's replica may serve a read of this consistency. */
export async function findToRead(
  context: Context,
  name: string,
  options: (ReadOptions & GenerationOptions) | undefined,
  what: () => string,
): Promise<Found> {
  const generation = options?.generation;
  for (let log = await findWanted(context, name, generation, options);;) {
    const hosted = context.replicas.log(log.home);
    await ready(context, hosted.replica, options, what, () => [logClaim(log.name)]);
    if (!hasArrived(context, log)) await ready(context, hosted.replica, withoutConsistency(options), what);
    await readable(context, hosted.replica, logClaim(log.name), options, what);
    const refusal = hosted.machine.refusal(log.name);
    if (refusal === null) return { ...log, ...hosted };
    log = await successor(context, log, refusal, generation, options);
  }
}

/** The catalog may list a log in a group before this node's replica has it, and that would report it as empty. */
export function hasArrived({ replicas }: Context, { name, home, moved }: Homed): boolean {
  return moved === undefined || replicas.logMoves.get(home)?.machine.hasReached(name, moved.count) === true;
}

export interface LogCommand {
  /** The log service, or another one of the same replica. */
  readonly service?: number;
  /** See `Command`. */
  readonly isAdmitted?: boolean | undefined;
  readonly trims?: TrimEnd;
  readonly encode: (log: Homed) => Uint8Array;
  /** For the fingerprint of a request whose command depends on the node or the time. Default: `encode`. */
  readonly identify?: (log: Homed) => Uint8Array;
  readonly what: () => string;
  readonly options: (IdempotentOptions & GenerationOptions) | undefined;
}

/** Orders a command for one log. Throws `unreachable` if this node lacks its group. */
export async function orderFor<R extends { readonly kind: string } = LogResult>(
  context: Context,
  name: string,
  command: LogCommand,
): Promise<{ readonly log: Found; readonly reply: Reply<Done<R>> }> {
  const { options } = command;
  for (let log = await findWanted(context, name, options?.generation, withoutConsistency(options));;) {
    const hosted = context.replicas.log(log.home);
    const reply = await orderIn<R>(context, log, command);
    if (!isRefusal(reply.result)) return { log: { ...log, ...hosted }, reply: reply as Reply<Done<R>> };
    log = await successor(context, log, reply.result, options?.generation, withoutConsistency(options));
  }
}

/**
 * Like `orderFor`, for an idempotent command in the middle of a call. It follows the log to a group that this node lacks,
 * because the call could no longer be repeated there.
 */
export async function orderAnywhere<R extends { readonly kind: string } = LogResult>(
  context: Context,
  name: string,
  command: LogCommand,
): Promise<Reply<Done<R>>> {
  const { options } = command;
  for (let log = await findWanted(context, name, options?.generation, withoutConsistency(options));;) {
    const reply = await orderIn<R>(context, log, command);
    if (!isRefusal(reply.result)) return reply as Reply<Done<R>>;
    log = await successor(context, log, reply.result, options?.generation, withoutConsistency(options));
  }
}

/** Orders the command in `log.home`. It must be idempotent if this node lacks that group. */
export function orderIn<R extends { readonly kind: string } = LogResult>(
  context: Context,
  log: Homed,
  { service = logService, encode, identify = encode, isAdmitted, trims, what, options }: LogCommand,
): Promise<Reply<Exclude<R, BadRequest>>> {
  const bytes = encode(log);
  const identity = log.moved === undefined && identify === encode || options?.idempotencyKey === undefined
    ? bytes
    : identify(asCreated(log));
  const command = { service, group: log.home, bytes, identity, isAdmitted, what, options };
  if (trims === undefined || firstStep(context, log, trims) === null) {
    return context.anywhere.orderForLog<R>(command);
  }
  return trimAhead(context, log, trims, command, withoutConsistency(options))
    .then(() => context.anywhere.orderForLog<R>({ ...command, options: forLaterSteps(options) }));
}

function isRefusal(result: { readonly kind: string }): result is Refusal {
  return result.kind === "gone" || result.kind === "moved";
}

type Done<R> = Exclude<R, Refusal | BadRequest>;

/**
 * Derives the options for looking up the log of a write. Without `consistency`, the lookup is linearizable.
 */
export function withoutConsistency(options: CallOptions | undefined): CallOptions | undefined {
  if (options === undefined) return undefined;
  const { signal, timeoutMs } = options;
  const rest = {
    ...(signal === undefined ? {} : { signal }),
    ...(timeoutMs === undefined ? {} : { timeoutMs }),
  };
  return withTimer(carrying(endingLike(rest, options), effectsOf(options)), timerOf(options));
}

export function notFound(name: string): never {
  throw new CarillonError("not-found", `Cannot find log "${name}": it does not exist`, {
    facts: { log: name },
  });
}

/** The error for a log that was deleted while in use. */
export function deleted(name: string): CarillonError {
  return new CarillonError("not-found", `Cannot continue with log "${name}": it has been deleted`, {
    facts: { log: name },
  });
}
