/**
 * Resolves a log name for reads and writes. This node's catalog may be stale, in which case the log's group
 * reports the deletion. The log may have been recreated since, possibly in another group.
 */
import { CarillonError } from "../../core/errors.ts";
import { metaId } from "../../core/topology.ts";
import type { CallOptions, GenerationOptions, IdempotentOptions, ReadOptions } from "../api.ts";
import type { Context } from "../call/context.ts";
import { carrying, effectsOf } from "../call/effects.ts";
import { order } from "../call/order.ts";
import { readable } from "../call/blocked.ts";
import { logClaim } from "../machines/parking/claims.ts";
import { ready } from "../call/ready.ts";
import { logService } from "../machines/command.ts";
import type { Hosted } from "../replica/replicas.ts";
import { readCatalog } from "./catalog_calls.ts";
import { generationOf, type Homed, plainName } from "../machines/log/command.ts";
import type { LogMachine } from "../machines/log/machine.ts";
import type { LogResult } from "../machines/log/outcome.ts";
import type { Reply } from "../machines/machine.ts";

/** A log, and this node's replica of its group. */
export interface Found extends Homed, Hosted<LogMachine> {}

/**
 * Finds a log in the catalog. An entry stays valid until the log is deleted, which its group detects, so only
 * an unknown name has to wait for the catalog to catch up.
 */
export async function find(context: Context, name: string, options: ReadOptions | undefined): Promise<Homed> {
  return context.replicas.catalog().machine.find(name) ?? await lookUp(context, name, options) ??
    notFound(name);
}

/** The log as this node's catalog lists it now. Undefined also if this node has no catalog. */
export function knownLog(
  { replicas: { catalogs, firstGroup = 0 } }: Context,
  name: string,
): Homed | undefined {
  const own = catalogs.get(metaId)?.machine;
  return (own?.hasMoved ? own : catalogs.get(firstGroup)?.machine)?.find(name);
}

async function lookUp(
  context: Context,
  name: string,
  options: ReadOptions | undefined,
): Promise<Homed | undefined> {
  return (await readCatalog(context, options, () => `find log "${name}"`)).find(name);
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
  let log = context.replicas.catalog().machine.find(name);
  // The caller may have learned the generation from a node that is ahead of this one.
  if (log === undefined || generationOf(log.name) < generation) {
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

/** Returns the log once this node's replica may serve a read of this consistency. */
export async function findToRead(
  context: Context,
  name: string,
  options: (ReadOptions & GenerationOptions) | undefined,
  what: () => string,
): Promise<Found> {
  const generation = options?.generation;
  let log =
    await (generation === undefined
      ? find(context, name, options)
      : findGeneration(context, name, generation, options));
  for (;;) {
    const hosted = context.replicas.log(log.home);
    await ready(context, hosted.replica, options, what);
    await readable(context, hosted.replica, logClaim(log.name), options, what);
    if (!hosted.machine.isDeleted(log.name)) return { ...log, ...hosted };
    if (generation !== undefined) throw deleted(name);
    log = await findAgain(context, log, options);
  }
}

/** Orders a command for one log. `service`: the log service, or another one of the same replica. */
export async function orderFor<R extends { readonly kind: string } = LogResult>(
  context: Context,
  name: string,
  { service = logService, encode, what, options }: {
    readonly service?: number;
    readonly encode: (log: Homed) => Uint8Array;
    readonly what: () => string;
    readonly options: (IdempotentOptions & GenerationOptions) | undefined;
  },
): Promise<{ readonly log: Found; readonly reply: Reply<Done<R>> }> {
  const generation = options?.generation;
  let log =
    await (generation === undefined
      ? find(context, name, withoutConsistency(options))
      : findGeneration(context, name, generation, options));
  for (;;) {
    const hosted = context.replicas.log(log.home);
    const reply = await order<R>(context, { service, group: log.home, bytes: encode(log), what, options });
    if (reply.result.kind !== "gone") return { log: { ...log, ...hosted }, reply: reply as Reply<Done<R>> };
    if (generation !== undefined) throw deleted(name);
    log = await findAgain(context, log, withoutConsistency(options));
  }
}

type Done<R> = Exclude<R, { readonly kind: "gone" | "bad-request" }>;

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
  return carrying(rest, effectsOf(options));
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
