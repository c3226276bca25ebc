/** Orders the settlement of jobs, and moves failed ones to the dead-letter log. */
import { CarillonError } from "../../core/errors.ts";
import type { GroupId } from "../../core/ids.ts";
import { formatPosition } from "../../core/position.ts";
import { errorFrom, extended, reasonOf, reworded } from "../../core/reasons.ts";
import { groupName, groupsReaching } from "../../core/topology.ts";
import type { CallOptions, Version } from "../api.ts";
import type { Context } from "../call/context.ts";
import { forLaterSteps } from "../call/deadline.ts";
import { type PeerCall, peerCall } from "../call/peers/operations.ts";
import { followingRedirects } from "../call/peers/redirects.ts";
import { areShards } from "../erasure/residency.ts";
import { find, findToRead, type Found, knownLog, orderAnywhere, withoutConsistency } from "../log/find.ts";
import type { Logs } from "../log/logs.ts";
import type { Content } from "../memory/content.ts";
import { queueService } from "../machines/command.ts";
import { generationOf, type Homed, plainName } from "../machines/log/command.ts";
import type { StoredRecord } from "../machines/log/tail_run.ts";
import { deadLettersOf, type Disposition, encodeSettle } from "../machines/queue/command.ts";
import { failureOf, formatJobId, type JobId, type JobIdentity, namesOf } from "./job.ts";
import { jobKeys } from "./job_key.ts";
import type { DeadLetterLog } from "./options.ts";
import type { DispositionResult, QueueResult } from "../machines/queue/machine.ts";
import { removeFromCatalog } from "../log/catalog_calls.ts";
import { withOldAcceptors } from "../call/ordering/synced.ts";

/** A consumer and its log, as users name them. */
export interface ConsumerRef {
  readonly logs: Logs;
  readonly log: string;
  readonly consumer: string;
}

export interface SettleResult {
  readonly results: readonly DispositionResult[];
  readonly position: Version;
}

/** With `failures`, the dead-letter log, the results are empty if the queue is no longer in that log's group. */
export async function orderSettlement(
  { logs, log, consumer }: ConsumerRef,
  dispositions: readonly Disposition[],
  options: CallOptions | undefined,
  failures?: Homed,
): Promise<SettleResult> {
  const { result, position } = await orderAnywhere<QueueResult>(logs.context, log, {
    service: queueService,
    // A group would take a log that it has never had for an empty one.
    encode: ({ name, home }) =>
      encodeSettle(
        name,
        consumer,
        failures?.name ?? "",
        home === (failures?.home ?? home) ? dispositions : [],
      ),
    what: () => `settle records of log "${log}"`,
    options: withoutConsistency(options),
  });
  return { results: result.kind === "settled" ? result.results : [], position: formatPosition(position) };
}

/** Moves the jobs to the dead-letter log `failures`, with one command each because records may be large. */
export async function deadLetter(
  ref: ConsumerRef,
  from: Found,
  jobs: readonly JobId[],
  { reason, stack, failures }: {
    readonly reason: (job: JobId) => string | Promise<string>;
    readonly stack?: string | undefined;
    readonly failures: DeadLetterLog;
  },
  options: CallOptions | undefined,
): Promise<SettleResult> {
  const { logs: { context }, log, consumer } = ref;
  const bytesMax = context.limits.valueBytesMax;
  let rest = withoutConsistency(options);
  const results: DispositionResult[] = [];
  let position = "";
  for (const job of jobs) {
    let failed = await failedJobOf(context, from, consumer, job.offset);
    if (failed.content === null && from.machine.isElsewhere(from.name)) {
      failed = await inspect(ref, from, job, rest);
    }
    const { content, identity } = failed;
    const letter = failureOf(job, {
      log,
      consumer,
      reason: await reason(job),
      stack,
      content,
      identity,
      bytesMax,
    });
    const settled = await fail(
      ref,
      job,
      { kind: "fail", offset: job.offset, lease: job.lease, ...letter },
      failures,
      rest,
    ).catch((error: CarillonError) => {
      // For `awaitsDeadLetterLog`.
      const isBlocked = reasonOf(error)?.kind === "blocked" && error.facts["log"] === failures.name;
      throw isBlocked ? reworded(error, {}, { facts: { failures: failures.name } }) : error;
    });
    results.push(settled.results[0]!);
    position = settled.position;
    rest = forLaterSteps(rest);
  }
  return { results, position };
}

/** If the dead-letter log shares the queue's group, one command appends the record and finishes the job. */
async function fail(
  ref: ConsumerRef,
  job: JobId,
  disposition: Disposition,
  { name: failures, mustExist }: DeadLetterLog,
  options: CallOptions | undefined,
): Promise<SettleResult> {
  const { logs, log } = ref;
  const { context } = logs;
  for (;;) {
    const obtain = mustExist ? existingDeadLetters : createDeadLetters;
    const target = knownLog(context, failures) ??
      await obtain(ref, await find(context, log, options), failures, options);
    // It may have moved during the creation.
    const queue = await find(context, log, options);
    if (target.home === queue.home) {
      const settled = await orderSettlement(ref, [disposition], options, target);
      if (settled.results[0] === "no-dead-letter-log") await exists(context, target, options);
      else if (settled.results.length > 0) return settled;
    } else if (await exists(context, target, options)) {
      const { topology } = context.orderer;
      const homes = [queue.home, target.home] as const;
      // No transaction reaches the logs of a spanned group. They never move, so only the caller can have separated the two.
      const canTransact = homes.every((home) => groupsReaching(topology, home).length === 1);
      if (canTransact && ((queue.moved ?? target.moved) || areShards(topology, ...homes))) {
        return await failApart(ref, homes, job, disposition, failures, options);
      }
      const group = groupName(topology, queue.home);
      throw new CarillonError(
        "exists-differently",
        `Cannot dead-letter records of log "${log}" to log "${failures}": it is not in group "${group}"; name another one`,
        { facts: { log: failures, group } },
      );
    }
  }
}

/** For a caller that may not create the log. This node's catalog may only be behind. */
async function existingDeadLetters(
  { logs: { context }, log }: ConsumerRef,
  { home }: Homed,
  name: string,
  options: CallOptions | undefined,
): Promise<Homed> {
  try {
    return await find(context, name, options);
  } catch (error) {
    if (!(error instanceof CarillonError) || error.code !== "not-found") throw error;
    const group = groupName(context.orderer.topology, home);
    throw errorFrom("forbidden", {
      action: `dead-letter records of log "${log}"`,
      text: `log "${name}" does not exist, and the caller lacks the right "manage" to create it. ` +
        "The jobs stay in the queue",
      next: `carillon log create ${name} --group ${group}`,
    }, { facts: { resource: "log", right: "manage", log: name } });
  }
}

/** The only step of a queue that needs the catalog's group. `awaitsDeadLetterLog` recognizes its error. */
async function createDeadLetters(
  { logs, log }: ConsumerRef,
  { home }: Homed,
  name: string,
  options: CallOptions | undefined,
): Promise<Homed> {
  try {
    return await logs.listIn(name, home, log, options);
  } catch (error) {
    if (!(error instanceof CarillonError) || error.code !== "no-quorum") throw error;
    const group = groupName(logs.context.orderer.topology, home);
    throw extended(error, {
      remark:
        `. Until then, failed jobs stay in log "${log}". To avoid this, create dead-letter logs in advance: ` +
        `carillon log create ${name} --group ${group}`,
    }, { retryable: true, retryAfterMs: 1_000, facts: { failures: name } });
  }
}

/** False if the log has been deleted or has moved. The catalog then shows that. */
async function exists(context: Context, log: Homed, options: CallOptions | undefined): Promise<boolean> {
  try {
    const { name, home } = await context.anywhere.checked(log, options);
    return name === log.name && home === log.home;
  } catch (error) {
    if (!(error instanceof CarillonError) || error.code !== "not-found") throw error;
    await removeFromCatalog(context, log, () => `create log "${plainName(log.name)}"`, options);
    return false;
  }
}

/** A move, or a boundary between shards, has separated the queue from its dead-letter log. One transaction changes both. */
async function failApart(
  ref: ConsumerRef,
  homes: readonly GroupId[],
  job: JobId,
  disposition: Disposition,
  failures: string,
  options: CallOptions | undefined,
): Promise<SettleResult> {
  const { offset, lease } = job;
  const { logs: { context }, log, consumer } = ref;
  // Acceptors of 0.5.0 with `async` may lose one part of the transaction. The job stays, and a take must not wait for it.
  if (withOldAcceptors(context, homes).length > 0) {
    const what = (): string => `dead-letter records of log "${log}" to log "${failures}" in another group`;
    await context.upgraded.check(what, { timeoutMs: 0 })?.catch((error: CarillonError) => {
      // Workers postpone the job after this code. Those of 0.5.0 would repeat the call after `joining`, and run no other job.
      throw new CarillonError("no-quorum", `${error.message}. Until then, failed jobs stay in the queue`, {
        retryable: error.retryable,
        facts: { nodes: error.facts["nodes"], failures },
      });
    });
  }
  const failure = { log, consumer, job: formatJobId(job), failures, records: deadLettersOf(disposition) };
  const position = await context.anywhere.deadLetter(failure, options);
  if (position !== null) return { results: ["fine"], position };
  // After a refused transaction, this only tells a repeat from a lost lease.
  const record = { type: "", bytes: new Uint8Array(0) };
  return await orderSettlement(ref, [{ kind: "fail", offset, lease, record }], options);
}

interface FailedJob {
  readonly content: Content | null;
  readonly identity: JobIdentity;
}

interface Inspected extends FailedJob {
  /** The job is unfinished, and has not been delivered again. Callers of 0.5.0 write no dead letter without it. */
  readonly isHeld: boolean;
}

const inspectCall: PeerCall<{ stored: string; consumer: string; job: JobId }, Inspected> = peerCall(
  "queue.job",
  async (context, args, options) => {
    const { stored, consumer, job: { offset, lease } } = args;
    const wanted = { ...options, generation: generationOf(stored) };
    const log = await findToRead(context, plainName(stored), wanted, reading(stored));
    const queues = context.replicas.queue(log.home).machine;
    const state = queues.consumer(stored, consumer);
    const open = state && (state.open.get(offset) ?? queues.jobs(stored).waiting(consumer, state, offset));
    const failed = await failedJobOf(context, log, consumer, offset);
    if (log.machine.isElsewhere(stored)) return await inspectCall.run(context, args, options);
    return { ...failed, isHeld: open?.lease === lease };
  },
);

/** Reads a job in whichever group has its log now. */
function inspect(
  { logs: { context }, log, consumer }: ConsumerRef,
  { name: stored }: Homed,
  job: JobId,
  options: CallOptions | undefined,
): Promise<Inspected> {
  const what = reading(stored);
  return followingRedirects(context, what, options, async () => {
    const { home } = await find(context, log, options);
    return await context.peers.call(inspectCall, [home], { stored, consumer, job }, { what, options });
  });
}

function reading(stored: string): () => string {
  return () => `read a record of log "${plainName(stored)}"`;
}

async function failedJobOf(
  context: Context,
  log: Found,
  consumer: string,
  offset: number,
): Promise<FailedJob> {
  // Before the read, during which the log may move.
  const jobs = context.replicas.queues.get(log.home)?.machine.jobs(log.name);
  const names = namesOf(jobs?.namesOf(offset));
  const record = await contentOf(context, log, offset);
  if (record === null) return { content: null, identity: { ...names } };
  const { type, bytes, appendedAtMs } = record;
  const key = jobKeys(plainName(log.name), consumer)(record);
  return {
    content: { type, bytes },
    identity: { ...appendedAtMs !== undefined && { appendedAtMs }, ...names, key },
  };
}

/**
 * Null if the record is trimmed, has moved or is corrupt. Other errors are thrown, so that the record stays in the queue
 * intact.
 */
async function contentOf(context: Context, log: Found, offset: number): Promise<StoredRecord | null> {
  const { restoredAt } = log.replica;
  const content = await storedContent(context, log, offset);
  // A checkpoint may have another history.
  return log.replica.restoredAt === restoredAt ? content : await contentOf(context, log, offset);
}

async function storedContent(
  { replicas }: Context,
  { name, home, machine }: Found,
  offset: number,
): Promise<StoredRecord | null> {
  const { first, next } = machine.extent(name);
  if (offset >= next) return null;
  try {
    if (offset < first) return await replicas.queues.get(home)?.machine.kept(name, offset) ?? null;
    return (await machine.read(name, offset, 1, Infinity))[0] ?? null;
  } catch (error) {
    const isTrimmed = offset >= first && offset < machine.extent(name).first || machine.isElsewhere(name);
    if (isTrimmed || error instanceof CarillonError && error.code === "corrupt") return null;
    throw error;
  }
}
