/** The operations of a log whose group this node replicates. It combines the records of log/ with the consumers of queue/. */
import { CarillonError } from "../core/errors.ts";
import { formatPosition } from "../core/position.ts";
import type {
  AppendOptions,
  AppendResult,
  CallOptions,
  Cancelled,
  ConsumerInfo,
  Delay,
  GenerationOptions,
  IdempotentOptions,
  JobChanged,
  JobLog,
  JobsOptions,
  JobsPage,
  JobsRestored,
  Log,
  LogInfo,
  LogPage,
  LogReadOptions,
  ReadOptions,
  Replayed,
  ReplayOptions,
  Value,
} from "./api.ts";
import { replayed } from "./call/idempotency/idempotency.ts";
import { logClaim } from "./machines/parking/claims.ts";
import { parseCount } from "./call/arguments/parse.ts";
import { declareSchedule, deleteSchedule, listSchedules } from "./queue/schedule/calls.ts";
import { appendDelayed, cancelJob, delayRecords } from "./queue/delays.ts";
import { restoreJobs } from "./queue/restore.ts";
import { changeJob } from "./queue/listing/change.ts";
import { listJobs } from "./queue/listing/list.ts";
import { replay } from "./queue/replay.ts";
import { infoOf } from "./queue/info.ts";
import { parseJobOptions } from "./queue/times.ts";
import { expectRecords } from "./queue/waiting.ts";
import { within } from "./call/ready.ts";
import { passedByAll } from "./call/ordering/strict.ts";
import { encodeAppend, encodeTrim, generationOf, type Homed } from "./machines/log/command.ts";
import { deleted, findToRead, type Found, orderFor } from "./log/find.ts";
import { type Logs, unexpectedResult } from "./log/logs.ts";
import { parseFrom, parseOffset, pastTail, resolveOffset, trimmed } from "./log/offsets.ts";
import { dated, OneRecord } from "./log/record.ts";
import { listedRetentions } from "./log/retain.ts";
import { refuseLostRecords, refuseRewrittenRecords } from "./log/reused_offsets.ts";
import { parseTimes } from "./log/arguments.ts";

/** The others also change the catalog, or consist of other calls: see dispatch/logs/log.ts and dispatch/objects.ts. */
export class OneLog implements Omit<Log, "create" | "retain" | "delete" | "tail" | "consume" | "consumer"> {
  readonly name: string;
  readonly #logs: Logs;

  constructor(logs: Logs, name: string) {
    this.#logs = logs;
    this.name = name;
  }

  async info(options?: ReadOptions): Promise<LogInfo> {
    const { context } = this.#logs;
    const what = () => `describe log "${this.name}"`;
    const [log] = await Promise.all([
      findToRead(context, this.name, options, what),
      listedRetentions(context, options, what),
    ]);
    return await this.#logs.info(log);
  }

  append(value: Value, options?: AppendOptions): Promise<AppendResult> {
    return this.appendAll([value], options);
  }

  async appendAll(values: readonly Value[], options?: AppendOptions): Promise<AppendResult> {
    const { context } = this.#logs;
    const records = this.#logs.parseBatch(values);
    const expect = options?.expect === undefined ? null : parseOffset(options.expect, "expect");
    const what = () => `append to log "${this.name}"`;
    const times = parseTimes(options?.appendedAtMs, records.length);
    const job = parseJobOptions(options, records.length);
    const encode = (log: Homed): Uint8Array => {
      if (job === undefined && expect === null) expectRecords(context, log);
      return encodeAppend([log], records, expect, times);
    };
    const { log, reply } =
      await (job === undefined
        ? orderFor(context, this.name, { encode, what, options })
        : appendDelayed(context, this.name, { job, records: records.length, encode, what, options }));
    const { result, position } = reply;
    if (result.kind === "unexpected") {
      return { ok: false, next: result.next, position: formatPosition(position), ...replayed(reply) };
    }
    if (result.kind !== "appended") throw unexpectedResult(what(), log.home, result);
    return {
      ok: true,
      log: this.name,
      ...result.parts[0]!,
      position: formatPosition(position),
      ...replayed(reply),
    };
  }

  async read(options?: LogReadOptions): Promise<LogPage> {
    const { context } = this.#logs;
    const { limits } = context;
    const limit = parseCount(options?.limit, limits.pageItems, limits.pageItemsMax, "limit");
    const bytes = parseCount(options?.bytes, limits.pageBytes, limits.pageBytesMax, "bytes");
    const waitMs = options?.waitMs === undefined || options.waitMs === 0
      ? 0
      : parseCount(Math.ceil(options.waitMs), 0, limits.timeoutMsMax, "waitMs");
    const wanted = parseFrom(options?.from ?? 0);
    // Without an offset, the read starts at the oldest retained record.
    const clamp = options?.clamp ?? options?.from === undefined;
    const log = await findToRead(context, this.name, options, () => `read log "${this.name}"`);
    const { replica, machine } = log;
    // A peer's checkpoint may have another history, so the offset and the session must be checked again after one.
    const { restoredAt } = replica;
    const isRestored = (): boolean => replica.restoredAt !== restoredAt;
    if (
      options?.consistency === "session" && options.after !== undefined && options.generation !== undefined
    ) {
      refuseLostRecords(context, log.home, this.name, options.after);
      const checked = typeof options.from === "number" &&
        refuseRewrittenRecords(context, log, options.from, options.after, options);
      if (checked) await checked;
    }

    const from = resolveOffset(this.name, machine.extent(log.name), wanted, clamp);
    const readAgain = (): Promise<LogPage> =>
      this.read({ ...options, from, clamp, generation: generationOf(log.name), waitMs: 0 });
    if (waitMs > 0 && from === machine.extent(log.name).next) {
      const before = formatPosition(replica.parking.executedUpTo(replica.applied, logClaim(log.name)));
      await this.#arrival(log, from, waitMs, options?.signal);
      // The wait ends early, because it could outlast the caller's deadline if it began again in the new group.
      if (machine.isElsewhere(log.name)) {
        if (options?.strict) return await readAgain();
        return { records: [], next: from, tail: from, generation: generationOf(log.name), position: before };
      }
    }
    const { first: oldest, next } = machine.extent(log.name);
    const meanBytes = machine.roughBytes(log.name) / Math.max(next - oldest, 1);
    const usualBytes = Math.min(bytes, Math.min(limit, next - from) * meanBytes);
    // A page may exceed its size by one record.
    const turn = context.readGate.pass(Math.max(usualBytes, machine.largeBytesAt(log.name, from)));
    if (turn !== null) await turn;
    // While this waited, the log may have been deleted, or trimmed beyond `from`.
    if (machine.isDeleted(log.name)) throw deleted(this.name);
    if (isRestored()) return await readAgain();
    const { first } = machine.extent(log.name);
    const at = from < first && clamp ? first : from;
    if (at < first) throw trimmed(this.name, at, first);
    const records = await within(
      context,
      () => `read log "${this.name}"`,
      options,
      machine.read(log.name, at, limit, bytes),
    );
    if (machine.isDeleted(log.name)) throw deleted(this.name);
    if (machine.isElsewhere(log.name) || isRestored()) return await readAgain();
    const position = replica.parking.executedUpTo(replica.applied, logClaim(log.name));
    await passedByAll(context, position, "none", () => `read log "${this.name}"`, options);
    return {
      records: records.map((record) =>
        new OneRecord(options?.rawTimes ? record : dated(record, context.times()), context.cbor)
      ),
      next: at + records.length,
      tail: machine.extent(log.name).next,
      generation: generationOf(log.name),
      position: formatPosition(position),
    };
  }

  schedule(...args: Parameters<JobLog["schedule"]>): ReturnType<JobLog["schedule"]> {
    return declareSchedule(this.#logs.context, this.name, ...args);
  }

  schedules(options?: ReadOptions): ReturnType<JobLog["schedules"]> {
    return listSchedules(this.#logs.context, this.name, options);
  }

  unschedule(name: string, options?: CallOptions): ReturnType<JobLog["unschedule"]> {
    return deleteSchedule(this.#logs.context, this.name, name, options);
  }

  async trim(
    offset: number,
    options?: IdempotentOptions & GenerationOptions,
  ): Promise<LogInfo & { readonly replayed?: true }> {
    const { context } = this.#logs;
    parseOffset(offset, "offset");
    const what = () => `trim log "${this.name}"`;
    const encode = (log: Homed) => encodeTrim(log, offset);
    const { log, reply } = await orderFor(context, this.name, { encode, trims: offset, what, options });
    const { result, position } = reply;
    if (result.kind === "past-tail") {
      throw pastTail(this.name, `trim log "${this.name}" to`, offset, result.tail, {
        position: formatPosition(position),
        ...replayed(reply),
      });
    }
    if (result.kind !== "trimmed") throw unexpectedResult(what(), log.home, result);
    return {
      ...await this.#logs.info(log),
      ...result.extent,
      position: formatPosition(position),
      ...replayed(reply),
    };
  }

  async cancel(id: string, options?: IdempotentOptions): Promise<Cancelled> {
    return await cancelJob(this.#logs.context, this.name, id, options);
  }

  async restoreJobs(page: Uint8Array, options?: CallOptions): Promise<JobsRestored> {
    return await restoreJobs(this.#logs.context, this.name, page, options);
  }

  async delay(delays: readonly Delay[], options?: CallOptions): Promise<{ readonly position: string }> {
    return await delayRecords(this.#logs.context, this.name, delays, options);
  }

  replay(consumer: string, options?: ReplayOptions): Promise<Replayed> {
    return replay(this.#logs.context, this.name, consumer, options);
  }

  jobs(options?: JobsOptions): Promise<JobsPage> {
    return listJobs(this.#logs.context, this.name, options);
  }

  runJob(key: string, options?: CallOptions): Promise<JobChanged> {
    return changeJob(this.#logs.context, this.name, key, "run", options);
  }

  replayJob(key: string, options?: CallOptions): Promise<JobChanged> {
    return changeJob(this.#logs.context, this.name, key, "replay", options);
  }

  cancelJob(key: string, options?: CallOptions): Promise<JobChanged> {
    return changeJob(this.#logs.context, this.name, key, "cancel", options);
  }

  async consumers(options?: ReadOptions): Promise<readonly ConsumerInfo[]> {
    const { context } = this.#logs;
    const what = () => `list the consumers of log "${this.name}"`;
    const log = await findToRead(context, this.name, options, what);
    return [...context.replicas.queue(log.home).machine.of(log.name)]
      .sort(([a], [b]) => a < b ? -1 : 1)
      .map(([name, state]) => infoOf(context, log, this.name, name, state));
  }

  /** Resolves when the record at `offset` exists, the log has moved or become shorter, or after `waitMs`. */
  async #arrival(
    { name, machine }: Found,
    offset: number,
    waitMs: number,
    signal: AbortSignal | undefined,
  ): Promise<void> {
    let cancel = () => {};
    const options = signal === undefined ? { timeoutMs: waitMs } : { timeoutMs: waitMs, signal };
    try {
      await this.#logs.context.requests.ask<void>({
        what: () => `read log "${this.name}"`,
        write: false,
        options,
      }, (request) => {
        cancel = machine.watch(name, () => {
          if (machine.extent(name).next !== offset || machine.isElsewhere(name)) {
            this.#logs.context.requests.settle(request, undefined);
          }
        });
      });
    } catch (error) {
      if (!(error instanceof CarillonError) || error.code !== "timeout") throw error;
    } finally {
      cancel();
    }
  }
}
