/** Creates a log: first in the catalog, and then its consumers, retention and first offset in its group. */
import { CarillonError } from "../../../core/errors.ts";
import type { GroupId } from "../../../core/ids.ts";
import { groupName, isOpen } from "../../../core/topology.ts";
import type { CallOptions, Log, LogInfo, LogSettings } from "../../api.ts";
import type { Context } from "../../call/context.ts";
import { forLaterSteps } from "../../call/deadline.ts";
import { carrying, Effects } from "../../call/effects.ts";
import { indexFull } from "../../call/memory/key_space.ts";
import { parseGroup } from "../../call/group_names.ts";
import { checkConsumers, createConsumers, refuseForgotten } from "../../log/consumers.ts";
import { ready } from "../../call/ready.ts";
import { areShards } from "../../erasure/residency.ts";
import { closedSuccessor } from "../../call/restore/restoring.ts";
import type { BadRequest } from "../../machines/machine.ts";
import { beginAt } from "../../log/begin.ts";
import type { CatalogResult } from "../../machines/log/catalog.ts";
import { readCatalog, removeFromCatalog } from "../../log/catalog_calls.ts";
import { generationOf, type Homed, plainName, storedName } from "../../machines/log/command.ts";
import { unreachableGroup } from "../../replica/replicas.ts";
import { type Found, hasArrived, isLost, knownLog, withoutConsistency } from "../../log/find.ts";
import { tombstoneOffset } from "../../machines/log/tombstone.ts";
import { parseOffset } from "../../log/offsets.ts";
import { defaultGroup, isPlacedLikeKey } from "../../log/placement.ts";
import { retainCreated, retentionOf } from "../../log/retain.ts";
import { relocated } from "./relocation.ts";
import { Logs } from "../../log/logs.ts";
import { infoAfterChange } from "./describe.ts";
import { raiseCatalogFloor } from "../../log/sweep.ts";

/** Throws `exists-differently`, with the log's group, if the caller requires a different one. */
export async function createLog(
  context: Context,
  name: string,
  options: (LogSettings & CallOptions) | undefined,
): ReturnType<Log["create"]> {
  const logs = new Logs(context);
  const retention = options?.retention === undefined ? null : logs.parseRetention(options.retention);
  const first = parseOffset(options?.first ?? 0, "first");
  if (first >= tombstoneOffset) {
    throw new CarillonError(
      "bad-request",
      `Cannot start log "${name}" at offset ${first}: the offset is too large`,
    );
  }
  const what = () => `create log "${name}"`;
  const lost = knownLog(context, name);
  // It returns to the group that has lost it, also if it was in another at the time of the backup.
  if (isLost(context, lost, what)) {
    options = { ...options, group: closedSuccessor(context.orderer.topology, lost!.home)!.name };
  }
  options = inOwnShard(context, name, options);
  const home = options?.group === undefined
    ? defaultGroup(context, name)
    : ordinaryGroup(context, options.group);
  // A log that exists is served by its own group, wherever a new one would be placed.
  const asksOwnGroup = options?.group === undefined || context.peers.isReady;
  const known = asksOwnGroup ? context.replicas.catalog().machine.home(name) : undefined;
  context.replicas.catalog();
  context.replicas.log(known !== undefined && isOpen(context.orderer.topology, known) ? known : home);
  const consumers = options?.consumers ?? [];
  checkConsumers(context, consumers);
  if (context.keySpace.isShort) await refuseNewLog(context, name, home, what, options);
  const result = await listedElsewhere(context, name, home, what, options) ??
    await logs.list(name, home, what, options);
  if (result === null) return await createLog(context, name, options);
  const isNew = result.kind === "found" && result.created;
  if (isNew && options?.group === undefined && isPlacedLikeKey(name)) {
    for (const listener of context.onLogPlaced) listener(name, home);
  }
  const stored = storedName(name, result.generation);
  const now = knownLog(context, name);
  const listed = now?.name === stored && now.home === result.home ? now : { name: stored, home: result.home };
  const rest = forLaterSteps(withoutConsistency(options));
  // Only a replica knows whether the log still exists.
  if (context.peers.isReady && !context.replicas.logs.has(result.home)) context.replicas.log(result.home);
  const there = context.replicas.logs.get(result.home);
  if (there !== undefined && (!isNew || result.generation < there.machine.floor)) {
    await ready(context, there.replica, rest, what);
    if (there.machine.isDeleted(listed.name)) {
      const isSwept = there.machine.extent(listed.name).next === 0;
      if (isSwept && !hasArrived(context, listed)) await refuseLostMove(context, listed, what, rest);
      // Another client is deleting the log, or was interrupted while doing so.
      // The removal changes nothing that callers see, so it must not keep the call from continuing on another node.
      const uncounted = carrying({ ...rest }, new Effects());
      // A recovery may have taken the floor from the catalog.
      if (isNew) await raiseCatalogFloor(context, there.machine.floor, "", uncounted);
      await removeFromCatalog(context, listed, what, uncounted);
      return await createLog(context, name, options);
    }
    if (there.machine.isElsewhere(listed.name)) {
      await relocated(context, listed, rest);
      return await createLog(context, name, options);
    }
  }
  if (result.kind === "differs") {
    const group = groupName(context.orderer.topology, result.home);
    throw new CarillonError(
      "exists-differently",
      `Cannot create log "${name}" in group "${options?.group}": it is in "${group}"`,
      { facts: { log: name, group } },
    );
  }
  const log: Found = { ...listed, ...context.replicas.log(result.home) };
  refuseForgotten(context, log, consumers);
  const describe = (): Promise<LogInfo> => infoAfterChange(context, log, rest);
  // Consumers must exist before a new retention policy applies. An existing policy is only compared.
  const hadRetention = retentionOf(context, log) !== null;
  if (!hadRetention) await createConsumers(context, log, consumers, rest, isNew);
  if (retention !== null) {
    await retainCreated(context, name, retention, log, isNew, rest, describe).catch((error) => {
      throw isNew ? halfCreated(name, error) : error;
    });
  }
  if (hadRetention) await createConsumers(context, log, consumers, rest);
  // A log that has already reached `first` needs no command.
  if (log.machine.extent(log.name).next < first) await beginAt(context, log, first, rest);
  return { ...await describe(), created: isNew };
}

/** Programs create their logs at every start, so one that exists passes on a full node. */
async function refuseNewLog(
  context: Context,
  name: string,
  home: GroupId,
  what: () => string,
  options: CallOptions | undefined,
): Promise<void> {
  const full = context.keySpace.fullIndexOf(home) ?? context.keySpace.fullIndexOf(home, "catalog");
  if (full === null || knownLog(context, name) !== undefined) return;
  const catalog = await readCatalog(context, withoutConsistency(options), what);
  if (catalog.find(name) === undefined) throw indexFull(what(), full);
}

/** The balancer and a restore choose among the shards of a region, so a log in any of them satisfies `group`. */
function inOwnShard<Options extends LogSettings | undefined>(
  context: Context,
  name: string,
  options: Options,
): Options {
  const { topology } = context.orderer;
  const home = knownLog(context, name)?.home;
  if (options?.group === undefined || home === undefined) return options;
  const fits = areShards(topology, ordinaryGroup(context, options.group), home);
  return fits ? { ...options, group: groupName(topology, home) } : options;
}

/**
 * A node that lacks the chosen group gets the call if its catalog lists the log in another. It must not create the log,
 * because the call could then no longer be redirected. Returns null in all other cases.
 */
async function listedElsewhere(
  context: Context,
  name: string,
  home: GroupId,
  what: () => string,
  options: (LogSettings & CallOptions) | undefined,
): Promise<Exclude<CatalogResult, BadRequest> | null> {
  const { peers } = context;
  const fits = (log: Homed | undefined): boolean => log?.home === home || log?.moved?.origin === home;
  if (options?.group === undefined || peers.has(home) || fits(knownLog(context, name))) return null;
  const log = (await readCatalog(context, withoutConsistency(options), what)).find(name);
  if (log === undefined) throw unreachableGroup(context.orderer, home);
  return fits(log) ? null : { kind: "differs", home: log.home, generation: generationOf(log.name) };
}

/** A group that has lost the arrival of a log takes it for swept, although its source may still have the records. */
async function refuseLostMove(
  context: Context,
  log: Homed,
  what: () => string,
  options: CallOptions | undefined,
): Promise<void> {
  await readCatalog(context, options, what);
  if (knownLog(context, plainName(log.name))?.name !== log.name) return;
  const why = `group "${groupName(context.orderer.topology, log.home)}" has lost its move`;
  throw new CarillonError("in-progress", `Cannot ${what()}: ${why}; run: carillon recover --repair`, {
    retryable: true,
  });
}

function ordinaryGroup(context: Context, name: string): GroupId {
  const group = parseGroup(context, name);
  if (group.spans.length === 0) return group.id;
  throw new CarillonError("bad-request", `Cannot create a log in group "${name}": it spans others`, {
    facts: { group: name },
  });
}

/** The log exists, but its retention could not be set. */
function halfCreated(name: string, cause: unknown): CarillonError {
  const { code, message, retryable } = cause instanceof CarillonError
    ? cause
    : new CarillonError("internal", String(cause));
  return new CarillonError(
    code,
    `${message}. Log "${name}" exists now and keeps everything; create it again, or run: carillon log retain ${name}`,
    { outcome: "unknown", retryable, cause },
  );
}
