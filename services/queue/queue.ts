/** The implementation of `Consumer`. */
import { CarillonError } from "../../core/errors.ts";
import { mark } from "../../core/mark.ts";
import { comparePositions, formatPosition, type Position } from "../../core/position.ts";
import { noTimes } from "../../core/timekeeper.ts";
import type {
  CallOptions,
  Consumer,
  ConsumerInfo,
  DropOptions,
  From,
  Job,
  ReadOptions,
  SeekOptions,
  Settled,
  Settlement,
  Sought,
  Taken,
  TakeOptions,
} from "../api.ts";
import { endingAt, forLaterSteps } from "../call/deadline.ts";
import { isRedirect } from "../call/peers/redirects.ts";
import { generationOf, type Homed } from "../machines/log/command.ts";
import {
  findToRead,
  type Found,
  type LogCommand,
  orderAnywhere,
  orderFor,
  withoutConsistency,
} from "../log/find.ts";
import type { Logs } from "../log/logs.ts";
import { parseConsumer } from "../log/names.ts";
import { parseFrom, pastTail } from "../log/offsets.ts";
import { restoreConsumer } from "../machines/log/names.ts";
import type { Reply } from "../machines/machine.ts";
import { queueService } from "../machines/command.ts";
import {
  encodeForget,
  encodeSeek,
  encodeTake,
  opForget,
  opForgetV2,
  opSeekV2,
  opSeekV3,
  takeCountsCrashes,
  takeMustExist,
  takeMustNotRevive,
} from "../machines/queue/command.ts";
import { delayedMax, openMax } from "../machines/queue/consumer.ts";
import { findWithConsumer, noConsumer } from "./forgotten.ts";
import { infoOf } from "./info.ts";
import { parseDelays } from "./delays.ts";
import { leasesWithinQuotas } from "../call/quotas/log_demands.ts";
import { awaitsDeadLetterLog } from "./dead_letter_wait.ts";
import { namesOf, OneJob, parseJobId } from "./job.ts";
import { jobKeys } from "./job_key.ts";
import type { DispositionResult, LeasedRecord, QueueResult } from "../machines/queue/machine.ts";
import { parseSettlement, parseTake, parseUnfinished, type Taking } from "./options.ts";
import { QueuePostponement } from "./postponement.ts";
import { type ConsumerRef, deadLetter, orderSettlement } from "./settle.ts";
import { exhaustedReason } from "./times.ts";
import { checkForget, checkSeek } from "./unfinished.ts";
import { Wait } from "./waiting.ts";
import { dated } from "../log/record.ts";

/** A leap of timestamps makes a take late once or twice. */
const lateTriesMax = 4;
const skippingMsMax = 3_000;

interface Once {
  readonly log: Found;
  readonly jobs: readonly Job[];
  readonly isolated: boolean;
  /** It was late, or found records that were dead-lettered or trimmed. There may be more. */
  readonly hasSkipped: boolean;
  readonly position: Position;
}

export class OneConsumer implements Consumer {
  readonly name: string;
  readonly #ref: ConsumerRef;

  constructor(logs: Logs, log: string, name: string) {
    this.name = parseConsumer(name);
    this.#ref = { logs, log, consumer: this.name };
  }

  async take(options: TakeOptions = {}): Promise<Taken> {
    const { logs: { context }, log: name } = this.#ref;
    const taking = parseTake(name, options, context);
    const what = () => `take records of log "${name}"`;
    const wait = new Wait(context, taking.waitMs, what);
    // Skipping very many records may take longer than the caller waits. Its next take continues.
    const skipsUntil = context.mono() + taking.waitMs +
      Math.min(skippingMsMax, (options.timeoutMs ?? Infinity) / 2);
    const waiter = { consumer: this.name, limit: taking.limit, mustExist: true, signal: options.signal };
    try {
      if (options.waitOnly) {
        const { mustExist } = taking;
        const found = mustExist ? await findWithConsumer(this.#ref, options, what) : undefined;
        return await wait.only(name, { ...waiter, mustExist }, options, found);
      }
      // This node may not know of the newest records yet, so the first attempt always orders a command.
      let once = await this.#takeOnce(taking, options.generation, options, what);
      const generation = generationOf(once.log.name);
      const again = (): Promise<Once | null> =>
        this.#takeOnce({ ...taking, mustExist: true }, generation, options, what).catch((error: unknown) => {
          // The log has moved to a group that this node lacks. The caller's next request goes there.
          if (isRedirect(error)) return null;
          throw error;
        });
      while (once.jobs.length === 0 && (once.hasSkipped || !wait.isOver)) {
        if (once.hasSkipped && context.mono() > skipsUntil) break;
        const { log } = once;
        const next = once.hasSkipped ? await again() : await wait.enqueue(log, waiter, again);
        if (next === null) {
          return { jobs: [], generation, position: formatPosition(log.replica.applied) };
        }
        once = next;
      }
      const { jobs, isolated, position } = once;
      return {
        jobs,
        ...(isolated ? { isolated } : {}),
        generation,
        position: formatPosition(position),
      };
    } finally {
      wait.end();
    }
  }

  async settle(settlement: Settlement): Promise<Settled> {
    const { logs: { context }, log: name } = this.#ref;
    const { dispositions, fail, reason, failures } = parseSettlement(name, settlement);
    const what = () => `settle records of log "${name}"`;
    // Before the first command, so that the call can still be redirected.
    const log = fail.length > 0
      ? await findToRead(context, name, withoutConsistency(settlement), what)
      : null;
    const [lost, unknown]: [string[], string[]] = [[], []];
    const note = (id: string, result: DispositionResult | undefined): void => {
      if (result === "lost") lost.push(id);
      else if (result === "unknown") unknown.push(id);
    };
    let position = "";
    if (dispositions.length > 0) {
      const all = dispositions.map(({ disposition }) => disposition);
      const settled = await orderSettlement(this.#ref, all, settlement);
      dispositions.forEach(({ id }, index) => note(id, settled.results[index]));
      position = settled.position;
    }
    if (log !== null) {
      const why = { reason: () => reason, stack: settlement.stack, failures };
      const settled = await deadLetter(this.#ref, log, fail.map(parseJobId), why, settlement);
      fail.forEach((id, index) => note(id, settled.results[index]));
      position = settled.position;
    }
    return { lost, ...unknown.length > 0 && { unknown }, position };
  }

  async info(options?: ReadOptions): Promise<ConsumerInfo> {
    const { logs: { context }, log: name } = this.#ref;
    const log = await findToRead(context, name, options, () => `describe a consumer of log "${name}"`);
    const state = context.replicas.queue(log.home).machine.of(log.name).get(this.name);
    if (state !== undefined) return infoOf(context, log, name, this.name, state);
    throw new CarillonError(
      "not-found",
      `Cannot find consumer "${this.name}" of log "${name}": nothing was taken under this name`,
      { facts: { log: name, consumer: this.name } },
    );
  }

  async seek(from: From, options: SeekOptions = {}): Promise<Sought> {
    const what = () => `move consumer "${this.name}" of log "${name}"`;
    const { logs: { context }, log: name } = this.#ref;
    const wanted = parseFrom(from);
    const unfinished = parseUnfinished(options.unfinished);
    const delays = parseDelays(options.delays ?? [], openMax + delayedMax, context.times());
    const dues = [...new Map([...unfinished.map((offset) => [offset, 0] as const), ...delays])];
    parseUnfinished(dues.map(([offset]) => offset));
    if (!options.insist) {
      const log = await findToRead(context, name, withoutConsistency(options), what);
      checkSeek(context, log, { name: this.name, from, spared: dues.map(([offset]) => offset) }, what);
    }
    const op = delays.length > 0 ? opSeekV3 : opSeekV2;
    const { result, position } = await this.#orderWhole({
      service: queueService,
      encode: (log) => encodeSeek(log.name, this.name, wanted, dues, op),
      what,
      options: withoutConsistency(options),
    });
    if (result.kind === "past-tail") throw pastTail(name, `${what()} to`, Number(from), result.next);
    return { next: result.kind === "sought" ? result.next : 0, position: formatPosition(position) };
  }

  async forget(
    options?: CallOptions & DropOptions,
  ): Promise<{ readonly existed: boolean; readonly position: string }> {
    const { logs: { context }, log: name } = this.#ref;
    const what = () => `forget consumer "${this.name}" of log "${name}"`;
    if (!options?.insist && this.name !== restoreConsumer) {
      checkForget(
        context,
        await findToRead(context, name, withoutConsistency(options), what),
        this.name,
        what,
      );
    }
    const op = this.name === restoreConsumer ? opForget : opForgetV2;
    const { result, position } = await this.#orderWhole({
      service: queueService,
      encode: (log) => encodeForget(log.name, this.name, op),
      what,
      options,
    });
    return { existed: result.kind === "forgotten" && result.existed, position: formatPosition(position) };
  }

  /** Repeats a command that ends only some of the waiting jobs at a time. */
  async #orderWhole(command: LogCommand): Promise<Reply<QueueResult>> {
    const { logs: { context }, log: name } = this.#ref;
    let { log, reply } = await orderFor<QueueResult>(context, name, command);
    const options = { ...forLaterSteps(command.options), generation: generationOf(log.name) };
    while (reply.result.kind === "partial") {
      reply = await orderAnywhere<QueueResult>(context, name, { ...command, options });
    }
    return reply;
  }

  /**
   * The signal does not interrupt the command, which would lease its records anyway. If the caller has
   * cancelled or cannot receive them, they are released, so that no attempt is counted.
   */
  async #takeOnce(
    taking: Taking,
    generation: number | undefined,
    given: CallOptions,
    what: () => string,
    tries = 1,
  ): Promise<Once> {
    const { logs: { context }, log: name } = this.#ref;
    const { signal, ...options } = withoutConsistency(given)!;
    const checkSignal = (): void => {
      if (signal?.aborted) throw new CarillonError("cancelled", `Cannot ${what()}: it was cancelled`);
    };
    const existence = taking.mustExist ? takeMustExist : takeMustNotRevive;
    const flags = existence | (taking.countsCrashes ? takeCountsCrashes : 0);
    checkSignal();
    const postponement = ({ home }: Homed): QueuePostponement =>
      QueuePostponement.of(context, context.replicas.queue(home));
    const fitting = (log: Homed): Taking =>
      context.keySpace.isShort && context.keySpace.fullIndexOf(log.home, "leases")
        ? { ...taking, limit: 1 }
        : { ...taking, limit: leasesWithinQuotas(context, log, this.name, taking.limit) };
    const { log, reply: { result, position } } = await orderFor<QueueResult>(context, name, {
      service: queueService,
      encode: (log) =>
        encodeTake(
          log.name,
          this.name,
          fitting(log),
          context.times() === noTimes ? null : postponement(log).takeBy(log),
          flags,
        ),
      what,
      options: generation === undefined ? options : { ...options, generation },
    });
    if (result.kind === "late") {
      await postponement(log).send(log.name, options);
      if (tries < lateTriesMax) return await this.#takeOnce(taking, generation, given, what, tries + 1);
      const why = "its group orders commands too slowly; no record was taken, so try again";
      throw new CarillonError("timeout", `Cannot ${what()}: ${why}`, { retryable: true });
    }
    if (result.kind === "no-consumer") throw noConsumer(this.#ref);
    if (result.kind !== "taken") return { log, jobs: [], isolated: false, hasSkipped: false, position };
    const { lease, records, spent, isolated = false } = result;
    // A checkpoint may have another history, in which these offsets are other records, and this lease does not exist.
    const isRestored = (): boolean =>
      comparePositions(log.replica.restoredAt, position) >= 0 ||
      (context.replicas.queues.get(log.home)?.replica ?? log.replica) !== log.replica;
    let jobs: readonly Job[] = [];
    try {
      const reason = async ({ offset, tries, crashes = 0 }: LeasedRecord): Promise<string> => {
        // An error that cannot be read must not keep its job in the queue.
        const last = await context.replicas.queues.get(log.home)?.machine.lastError(
          log.name,
          this.name,
          offset,
        ).catch(() => undefined);
        const crashed = crashes < 2
          ? ""
          : `; its worker ended or its lease expired ${crashes} times in a row`;
        return exhaustedReason(tries, last) + crashed;
      };
      const dead = spent.map((handed) => ({ ...handed, lease }));
      await deadLetter(this.#ref, log, dead, { reason, failures: taking.failures }, options).catch(
        (error) => {
          // A later take reports these records again.
          if (!awaitsDeadLetterLog(error)) throw error;
        },
      );
      const read = await this.#read(log, records, lease);
      if (isRestored()) throw restoredMeanwhile(what());
      // Release the records that did not fit into the response.
      const last = read.at(-1)?.offset ?? -1;
      await this.#release(records.filter(({ offset }) => offset > last), lease, options);
      checkSignal();
      jobs = read;
    } catch (error) {
      if (isRestored()) {
        MARK: mark?.("queue: a replica is restored during a take");
        // The replica may be far behind now, and the caller should not wait for it. If this fails, the leases expire.
        void Promise.allSettled([this.#release(records, lease, options)]);
        throw restoredMeanwhile(what());
      }
      // A record that cannot be read has to use up its attempts, or it would block the queue.
      const isCorrupt = error instanceof CarillonError && error.code === "corrupt";
      // The caller gets the first error. If the release fails too, the leases expire.
      if (!isCorrupt) await Promise.allSettled([this.#release(records, lease, options)]);
      throw error;
    }
    return {
      log,
      jobs,
      isolated,
      hasSkipped: spent.length + records.length > 0 || result.isPartial === true,
      position,
    };
  }

  async #release(records: readonly LeasedRecord[], lease: number, options: CallOptions): Promise<void> {
    const dispositions = records.map(({ offset }) => ({ kind: "release" as const, offset, lease }));
    if (dispositions.length === 0) return;
    // It is needed most when the caller has stopped waiting.
    await orderSettlement(this.#ref, dispositions, endingAt({ ...options }, Infinity));
  }

  /** Loads the records, up to the size limit of one response. */
  async #read(
    log: Found,
    records: readonly LeasedRecord[],
    lease: number,
  ): Promise<readonly Job[]> {
    const { context } = this.#ref.logs;
    const jobs: Job[] = [];
    const keyOf = jobKeys(this.#ref.log, this.name);
    let left = context.limits.pageBytesMax;
    let at = 0;
    while (at < records.length && left > 0) {
      const { offset } = records[at]!;
      let count = 1;
      while (records[at + count]?.offset === offset + count) count++;
      // Records may have been trimmed, or the log deleted or moved, in the meantime.
      const { first, next } = log.machine.extent(log.name);
      const read = offset < first
        ? [await context.replicas.queues.get(log.home)?.machine.kept(log.name, offset) ?? []].flat()
        : offset >= next
        ? []
        : await log.machine.read(log.name, offset, count, left);
      for (const record of read) {
        const { tries, crashes, names } = records[at + record.offset - offset]!;
        const job = new OneJob(
          dated(record, context.times()),
          { lease, tries, key: keyOf(record) },
          context.cbor,
        );
        if (crashes !== undefined) Object.assign(job, { crashes });
        jobs.push(names === undefined ? job : Object.assign(job, namesOf(names)));
        left -= record.bytes.byteLength;
      }
      at += Math.max(read.length, 1);
    }
    return jobs;
  }
}

function restoredMeanwhile(what: string): CarillonError {
  const why = "this node has replaced its replica meanwhile; no record was handed out, so try again";
  return new CarillonError("joining", `Cannot ${what}: ${why}`, { retryable: true });
}
