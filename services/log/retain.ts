/** Sets retention policies, and trims the logs that exceed theirs. */
import { CarillonError } from "../../core/errors.ts";
import type { GroupId, Micros, NodeId } from "../../core/ids.ts";
import { groupById, groupsReaching, metaId } from "../../core/topology.ts";
import type { CallOptions, LogInfo, ReadOptions, Retention } from "../api.ts";
import type { Context } from "../call/context.ts";
import { order } from "../call/order.ts";
import { keptPerTrim, nextTrim, orderTrim } from "./keep_aside.ts";
import { ready } from "../call/ready.ts";
import { stampBefore } from "../call/time.ts";
import { catalogService, retentionService } from "../machines/command.ts";
import { retentionText } from "./amounts.ts";
import { encodeRetain, type Moved, type RetainResult } from "../machines/log/catalog.ts";
import { catalogGroup, hasLeftFirstGroup } from "./catalog_calls.ts";
import { generationOf, type Homed, plainName } from "../machines/log/command.ts";
import { type Found, orderAnywhere } from "./find.ts";
import type { LogMachine } from "../machines/log/machine.ts";
import { piecesPerTrim, sameRetention } from "../machines/log/retention.ts";
import { encodeSetRetention, type SetResult } from "../machines/log/retentions.ts";
import { logClaim } from "../machines/parking/claims.ts";
import { rowsPerStep } from "../machines/queue/jobs.ts";
import { pause } from "../call/ordering/move_steps.ts";
import { logsPerStep } from "../call/pacing/stepwise.ts";
import { logsToCheck } from "./retention_pass.ts";
import { isSweepDue, sweepTombstones } from "./sweep.ts";

const repeatsMax = 32;
const trimWithinMs = 2_000;
/**
 * Once the oldest record exceeds the maximum age by this factor, records are trimmed individually, not by
 * run.
 */
const lateRatio = 1.1;

/** The log's retention policy as known to this node; null if it keeps everything. */
export function retentionOf({ replicas }: Context, { name: stored, home }: Homed): Retention | null {
  const own = replicas.retentions.get(home)?.machine.all.get(stored);
  if (own !== undefined) return own;
  const catalog = replicas.catalog().machine;
  const name = plainName(stored);
  return catalog.find(name)?.name === stored ? catalog.retention(name) : null;
}

/** Resolves when this node's catalog has the policies that a read needs. A sealed catalog never changes. */
export async function listedRetentions(
  context: Context,
  options: ReadOptions | undefined,
  what: () => string,
): Promise<void> {
  if (!hasLeftFirstGroup(context)) await ready(context, context.replicas.catalog().replica, options, what);
}

/**
 * Orders a change of the retention policy; returns false if nothing changed. `ifUnset`: only if the log has
 * none.
 */
export async function orderRetention(
  context: Context,
  log: Homed,
  retention: Retention | null,
  ifUnset: boolean,
  options: CallOptions | undefined,
): Promise<boolean> {
  const name = plainName(log.name);
  const what = () => `change the retention of log "${name}"`;
  if (!hasLeftFirstGroup(context)) {
    const { result } = await order<RetainResult | Moved>(context, {
      service: catalogService,
      group: context.replicas.firstGroup!,
      bytes: encodeRetain(name, retention, ifUnset),
      what,
      options,
    });
    if (result.kind !== "moved") return result.kind === "retained";
  }
  // The log's group does not know about a policy stored in the catalog.
  if (ifUnset && retentionOf(context, log) !== null) return false;
  const reply = await orderAnywhere<SetResult>(context, name, {
    service: retentionService,
    encode: (found) => encodeSetRetention(found.name, retention, ifUnset),
    what,
    options: ifUnset ? { ...options, generation: generationOf(log.name) } : options,
  });
  return reply.result.kind === "retained";
}

/**
 * Applies the retention policy given to `create`. An existing log must have the same policy, unless it is
 * empty and has none. That makes `create` safe to retry after an unknown outcome. Throws
 * `exists-differently`. `describe` follows the log, which may have moved since it was found.
 */
export async function retainCreated(
  context: Context,
  name: string,
  retention: Retention,
  log: Found,
  isNew: boolean,
  options: CallOptions | undefined,
  describe: () => Promise<LogInfo>,
): Promise<void> {
  const isUnset = retentionOf(context, log) === null && (isNew || log.machine.extent(log.name).next === 0);
  if (isUnset && await orderRetention(context, log, retention, true, options)) return;
  if (sameRetention(retentionOf(context, log), retention)) return;
  // This node may have the records of a concurrent creator, and not yet its policy from the first group.
  await listedRetentions(context, options, () => `create log "${name}"`);
  const { group, retention: existing = null } = await describe();
  if (sameRetention(existing, retention)) return;
  throw new CarillonError(
    "exists-differently",
    `Cannot create log "${name}" that keeps ${retentionText(retention)}: it exists and keeps ${
      retentionText(existing ?? {})
    }. To change that, run: carillon log retain ${name}`,
    { facts: { log: name, group, retention: existing } },
  );
}

/**
 * Trims the logs of the groups that this node coordinates, and sweeps their tombstones. If a coordinator lacks the necessary replicas,
 * every node that has them trims instead, which is safe because trims are monotonic. Throws the first error
 * after trying all logs of the pass.
 */
export async function applyRetention(
  context: Context,
  coordinatorOf: (group: GroupId) => NodeId,
  now: Micros,
): Promise<void> {
  const { replicas, orderer } = context;
  const errors: unknown[] = [];
  /** Groups that cannot order anything at the moment. */
  const stuck = new Set<GroupId>();
  const isTrimmer = (home: GroupId): boolean => {
    const coordinator = coordinatorOf(home);
    if (!replicas.logs.has(home) || coordinator === 0 || stuck.has(home)) return false;
    if (coordinator === orderer.self) return true;
    const groups = [catalogGroup(context) ?? metaId, ...groupsReaching(orderer.topology, home)];
    return !groups.every((id) => groupById(orderer.topology, id).learners.includes(coordinator));
  };
  let checked = 0;
  /** Logs that may have more to trim than one command frees. */
  const again: Homed[] = [];
  function* all(): Generator<Homed, void> {
    yield* logsToCheck(context, isTrimmer);
    yield* again;
  }
  for (const limited of all()) {
    if (++checked % logsPerStep === 0) await pause(context);
    const { name: stored, home } = limited;
    if (!isTrimmer(home)) continue;
    const hosted = replicas.logs.get(home)!;
    if (hosted.machine.isElsewhere(stored)) continue;
    const name = plainName(stored);
    try {
      const retention = retentionOf(context, limited);
      if (retention === null) continue;
      const age = (retention.ageMs ?? 0) * 1_000;
      const asOf = stampBefore(now, age, context.times()) + age;
      const { restoredAt } = hosted.replica;
      const wanted = await firstKept(hosted.machine, stored, retention, asOf);
      // Records that a consumer has not finished are kept.
      const step = nextTrim(context, limited, wanted, now);
      // The first offset of a deleted log is greater than any other.
      if (step.to <= hosted.machine.extent(stored).first) continue;
      // The policy may have changed without this node knowing yet.
      const options = { timeoutMs: trimWithinMs };
      const what = () => `trim log "${name}"`;
      await listedRetentions(context, options, what);
      if (hasLeftFirstGroup(context)) await ready(context, hosted.replica, options, what);
      if (!sameRetention(retentionOf(context, limited), retention)) continue;
      // A checkpoint may have another history, with newer records at these offsets.
      if (hosted.replica.restoredAt !== restoredAt) continue;
      const { first } = hosted.machine.extent(stored);
      const hasRows = replicas.queue(home).machine.rows.hasJobs(stored);
      await orderTrim(context, limited, step, options);
      const isLarge = step.to - first >= piecesPerTrim || step.waiting.length >= keptPerTrim ||
        hasRows && (step.to - first >= rowsPerStep || hosted.machine.extent(stored).first < step.to);
      if (isLarge && again.length < repeatsMax) again.push(limited);
    } catch (error) {
      const isOutage = error instanceof CarillonError && ["timeout", "no-quorum"].includes(error.code);
      // A trim that has waited for a parked command says nothing about its group.
      if (isOutage && !hosted.replica.parking.touches(logClaim(stored))) stuck.add(home);
      // Its group may lack a quorum, or a record may be corrupt. That must not delay the other logs.
      errors.push(error);
    }
  }
  for (const home of [...replicas.logs.keys()]) {
    if (
      !replicas.catalogs.has(catalogGroup(context) ?? metaId) || !isTrimmer(home) ||
      !isSweepDue(context, home)
    ) continue;
    await sweepTombstones(context, home).catch((error) => errors.push(error));
  }
  if (errors.length > 0) throw errors[0];
}

async function firstKept(
  machine: LogMachine,
  name: string,
  retention: Retention,
  now: Micros,
): Promise<number> {
  const { first } = machine.extent(name);
  const offset = machine.firstKept(name, retention, now);
  const [run] = machine.runs(name);
  if (offset > first || retention.ageMs === undefined || run === undefined) return offset;
  // In a rarely written log, one run may span many days.
  const allowed = retention.ageMs * 1_000;
  await machine.bytes(name);
  if ((machine.begin(name) ?? now) >= now - allowed * lateRatio) return offset;
  const from = machine.extent(name).first;
  const records = await machine.read(name, from, run.first + run.count - from, Infinity);
  return records.find(({ position }) => position.major >= now - allowed)?.offset ?? offset;
}
