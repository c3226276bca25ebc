/** Logs over HTTP. A read is one request, and a tail is a stream that follows the log. */
import { CarillonError } from "../../core/errors.ts";
import type {
  Appended,
  AppendOptions,
  AppendResult,
  CallOptions,
  Cancelled,
  ConsumeOptions,
  Consumer,
  ConsumerInfo,
  Delay,
  DropOptions,
  GenerationOptions,
  IdempotentOptions,
  JobChanged,
  JobLog,
  JobsOptions,
  JobsPage,
  JobsRestored,
  LeasedJob,
  LogDeleted,
  LogInfo,
  LogPage,
  LogReadOptions,
  LogRecord,
  LogSettings,
  LogsOptions,
  Queue,
  ReadOptions,
  Replayed,
  ReplayOptions,
  Retention,
  TailOptions,
  Value,
  Worker,
} from "../../services/api.ts";
import { parseOffset } from "../../services/log/offsets.ts";
import { parseId, parseJobOptions } from "../../services/queue/times.ts";
import { type Batched, batchItem } from "./batch_item.ts";
import { currentContext } from "./context.ts";
import {
  contentOf,
  deletedOf,
  type Document,
  documentOf,
  documentsOf,
  maybeNumber,
  numberOf,
  pageType,
  recordOf,
  replayedOf,
  textOf,
  typeHeader,
  withContent,
} from "./items.ts";
import { laneOfAll, laneOfLog } from "./lanes.ts";
import { iteratorIn, moduleOf, workerIn } from "./part.ts";
import type { Parts } from "./parts.ts";
import { consumerOf, hostOf, insisting, RemoteConsumer } from "./queue.ts";
import { type Body, type DataRequest, headersOf, jsonBody, polled, type Recorded, send } from "./request.ts";
import type { SendToLog } from "./schedules.ts";
import type { Transport } from "./transport.ts";
import { parseRetention, parseTimes } from "../../services/log/arguments.ts";
import { carillonOperations } from "../../services/operations/carillon.ts";
import { InvokedConsumer, InvokedLog, logOperations } from "../../services/operations/log.ts";
import { Runner } from "../../services/operations/operation.ts";
import { parseConsumers } from "../../services/log/names.ts";

/** The content type of a batch in JSON. */
const recordsType = "application/vnd.carillon.records+json";
/** A body of one of these types is not one record with its type, but a batch or a record without a type. */
const notAlone = /^application\/(x-ndjson|cbor-seq|vnd\.carillon\.records\+json|x-www-form-urlencoded)/i;

interface Start extends GenerationOptions {
  readonly offset: number;
}

export class ClientLog extends InvokedLog {
  readonly #log: RemoteLog;

  constructor(transport: Transport, parts: Parts, name: string) {
    const log = new RemoteLog(transport, parts, name);
    super(name, new Runner(log));
    this.#log = log;
  }

  consumer(name: string): Consumer {
    return this.#log.consumer(name);
  }

  work(...args: Parameters<Queue["work"]>): Worker {
    return this.#log.work(...args);
  }
}

class RemoteLog implements Queue {
  readonly name: string;
  readonly #transport: Transport;
  readonly #parts: Parts;
  readonly #path: string;

  constructor(transport: Transport, parts: Parts, name: string) {
    // URL parsers resolve these as dot segments, and would request another path.
    if (name === "." || name === "..") {
      throw new CarillonError("bad-request", `Cannot use log "${name}" over HTTP: no URL can have this name`);
    }
    this.name = name;
    this.#transport = transport;
    this.#parts = parts;
    this.#path = `/v1/logs/${encodeURIComponent(name)}`;
  }

  async create(settings: LogSettings & CallOptions = {}): ReturnType<JobLog["create"]> {
    const { group, retention, first, consumers } = settings;
    if (first !== undefined) parseOffset(first, "first");
    parseConsumers(consumers ?? []);
    return await this.#send(logOperations.create, settings, {
      method: "PUT",
      path: retention === undefined ? "" : queryOf(retention),
      content: () => jsonBody({ group }),
      result: (info) => ({
        ...infoOf(info),
        created: info.created === true,
      }),
    });
  }

  async retain(retention: Retention | null, options: CallOptions = {}): Promise<LogInfo> {
    return await this.#send(logOperations.retain, options, {
      method: retention === null ? "DELETE" : "PUT",
      path: `/retention${retention === null ? "" : queryOf(retention)}`,
      result: infoOf,
    });
  }

  async delete(options: IdempotentOptions & DropOptions = {}): Promise<LogDeleted> {
    return await insisting(
      options,
      "",
      (path) => this.#send(logOperations.delete, options, { method: "DELETE", path, result: deletedOf }),
    );
  }

  async info(options: ReadOptions = {}): Promise<LogInfo> {
    return await this.#send(logOperations.info, options, { method: "GET", path: "", result: infoOf });
  }

  async append(value: Value, options: AppendOptions = {}): Promise<AppendResult> {
    const content = contentOf(value);
    if (notAlone.test(content.type) || options.appendedAtMs !== undefined) {
      return await this.appendAll([content], options);
    }
    const { item, bytes } = batchItem(logOperations.append, this.name, options);
    const batched = { item: item && withContent(item, content), bytes: bytes + content.bytes.byteLength };
    return await this.#append(
      options,
      batched,
      () => ({ body: content.bytes, headers: typeHeader(content) }),
    );
  }

  async appendAll(values: readonly Value[], options: AppendOptions = {}): Promise<AppendResult> {
    const contents = values.map(contentOf);
    const times = parseTimes(options.appendedAtMs, contents.length);
    const batched = options.appendedAtMs === undefined
      ? batchItem(logOperations.appendAll, this.name, options, contents)
      : undefined;
    return await this.#append(options, batched, () => {
      const records = contents.map((content, index) => ({
        ...documentOf(content),
        appendedAtMs: times?.[index],
      }));
      return jsonBody({ records }, recordsType);
    });
  }

  async read(options: LogReadOptions = {}): Promise<LogPage> {
    const ask = (waitMs: number, generation: number | undefined): Promise<LogPage> =>
      this.#send(logOperations.read, options, {
        fields: { ...options, generation, ...options.waitMs !== undefined && { waitMs } },
        method: "GET",
        path: "/records",
        content: () => ({ headers: { accept: pageType(options) } }),
        waitMs,
        result: (page) => ({
          records: documentsOf(page, "records").map(recordOf),
          next: numberOf(page, "next"),
          tail: numberOf(page, "tail"),
          ...maybeNumber(page, "generation"),
          position: textOf(page, "position"),
        }),
      });
    return await polled(this.#transport, options, ask, ({ records }) => records.length === 0);
  }

  tail(options: TailOptions = {}): AsyncGenerator<LogRecord> {
    return this.#transport.owned(this.#tail(options));
  }

  async *#tail(options: TailOptions): AsyncGenerator<LogRecord> {
    const { signal } = options;
    // `tail-N` is resolved to an offset up front. Otherwise a reconnect before the first record could start later.
    const first: Start = typeof options.from === "number"
      ? { offset: options.from }
      : await this.#startOf(options.from ?? "tail-0", signal);
    // Every reconnect sends the generation, so that the stream cannot continue in a recreated log.
    let generation = options.generation ?? first.generation;
    // Nor after a recovery or a restore that has lost records which it has seen, and whose offsets are used again.
    let after: string | undefined;
    let from = first.offset;
    const { follow } = this.#parts.streams.loaded ??
      await moduleOf(this.#parts.streams, this.#transport, signal);
    const chunks = follow(this.#transport, {
      hasPosition: () => true,
      path: () =>
        `${this.#path}/records?from=${from}&follow=1` +
        (after === undefined ? "" : "&consistency=session"),
      headers: () => headersOf({ generation, after }),
      onOpen(response) {
        const text = response.header("carillon-generation");
        if (text !== null) generation ??= Number(text);
        after = response.header("carillon-position") ?? after;
      },
      signal,
    });
    for await (const events of chunks) {
      for (const { data } of events) {
        const record = recordOf(data);
        from = record.offset + 1;
        if (after !== undefined && record.position > after) after = record.position;
        this.#transport.saw(record.position);
        yield record;
      }
    }
  }

  schedule(...args: Parameters<JobLog["schedule"]>): ReturnType<JobLog["schedule"]> {
    return this.#parts.schedules.use(
      this.#transport,
      args[3] ?? {},
      ({ schedule }) => schedule(this.#sender(), ...args),
    );
  }

  schedules(options: ReadOptions = {}): ReturnType<JobLog["schedules"]> {
    return this.#parts.schedules.use(
      this.#transport,
      options,
      ({ schedules }) => schedules(this.#sender(), options),
    );
  }

  unschedule(name: string, options: CallOptions = {}): ReturnType<JobLog["unschedule"]> {
    return this.#parts.schedules.use(
      this.#transport,
      options,
      ({ unschedule }) => unschedule(this.#sender(), name, options),
    );
  }

  async trim(
    offset: number,
    options: IdempotentOptions & GenerationOptions & DropOptions = {},
  ): Promise<LogInfo & { readonly replayed?: true }> {
    return await insisting(
      options,
      `/trim?before=${offset}`,
      (path) =>
        this.#send(logOperations.trim, options, {
          method: "POST",
          path,
          result: (info) => ({ ...infoOf(info), ...replayedOf(info) }),
        }),
    );
  }

  consume(consumer: string, options: ConsumeOptions = {}): AsyncIterableIterator<LeasedJob> {
    const transport = this.#transport;
    const calls = this.#callsOf(consumer);
    return transport.owned(
      iteratorIn(
        this.#parts.workers,
        transport,
        options?.signal,
        ({ consume }) => consume(calls, this.name, options, hostOf(transport)),
      ),
    );
  }

  work(...[consumer, handler, given]: Parameters<Queue["work"]>): Worker {
    const [transport, calls, options] = [this.#transport, this.#callsOf(consumer), given ?? {}];
    return workerIn(
      this.#parts.workers,
      transport,
      options,
      ({ work }) =>
        work(
          { ...calls, jobs: (wanted) => this.jobs(wanted) },
          this.name,
          handler,
          options,
          hostOf(transport),
        ),
    );
  }

  async cancel(id: string, options: IdempotentOptions = {}): Promise<Cancelled> {
    return await this.#send(logOperations.cancel, options, {
      method: "DELETE",
      path: `/jobs?id=${encodeURIComponent(parseId(id))}`,
      result: (result) => ({
        cancelled: result.cancelled === true,
        position: textOf(result, "position"),
        ...replayedOf(result),
      }),
    });
  }

  restoreJobs(page: Uint8Array, options: CallOptions = {}): Promise<JobsRestored> {
    return this.#parts.schedules.use(
      this.#transport,
      options,
      ({ restoreJobs }) => restoreJobs(this.#sender(), page, options),
    );
  }

  async delay(delays: readonly Delay[], options: CallOptions = {}): Promise<{ readonly position: string }> {
    const content = jsonBody({ delays });
    return await this.#send(logOperations.delay, options, {
      method: "POST",
      path: "/delays",
      content: () => content,
      result: (result) => ({ position: textOf(result, "position") }),
    });
  }

  consumer(name: string): Consumer {
    return new InvokedConsumer(
      name,
      new Runner(new RemoteConsumer(this.#transport, this.#parts, this.name, this.#path, name)),
    );
  }

  replay(consumer: string, options: ReplayOptions = {}): Promise<Replayed> {
    return this.#parts.schedules.use(
      this.#transport,
      options,
      ({ replay }) => replay(this.#sender(), consumer, options),
    );
  }

  jobs(options: JobsOptions = {}): Promise<JobsPage> {
    return this.#parts.jobs.use(
      this.#transport,
      options,
      ({ jobs }) => jobs(this.#sender(), this.name, options),
    );
  }

  runJob(key: string, options: CallOptions = {}): Promise<JobChanged> {
    return this.#changeJob("runJob", key, options);
  }

  replayJob(key: string, options: CallOptions = {}): Promise<JobChanged> {
    return this.#changeJob("replayJob", key, options);
  }

  cancelJob(key: string, options: CallOptions = {}): Promise<JobChanged> {
    return this.#changeJob("cancelJob", key, options);
  }

  #changeJob(
    call: "runJob" | "replayJob" | "cancelJob",
    key: string,
    options: CallOptions,
  ): Promise<JobChanged> {
    return this.#parts.jobs.use(
      this.#transport,
      options,
      ({ changeJob }) => changeJob(this.#sender(), call, key, options),
    );
  }

  async consumers(options: ReadOptions = {}): Promise<readonly ConsumerInfo[]> {
    const result = (list: Document): ConsumerInfo[] => documentsOf(list, "consumers").map(consumerOf);
    return await this.#send(logOperations.consumers, options, { method: "GET", path: "/consumers", result });
  }

  #sender(): SendToLog {
    return (method, options, request) => this.#send(logOperations[method], options, request);
  }

  #callsOf(consumer: string): Pick<Consumer, "take" | "settle"> {
    const remote = this.consumer(consumer);
    // One settlement may cover the jobs of several callers.
    const inContext = currentContext();
    return {
      take: (options) => remote.take(options),
      settle: (settlement) => inContext(() => remote.settle(settlement)),
    };
  }

  async #startOf(from: `tail-${number}`, signal: AbortSignal | undefined): Promise<Start> {
    const back = /^tail-(\d{1,15})$/.exec(from);
    if (back === null) {
      throw new CarillonError("bad-request", `Cannot use from "${from}": it must be an offset or tail-N`);
    }
    const { first, next, generation } = await this.info(signal === undefined ? {} : { signal });
    return { offset: Math.max(first, next - Number(back[1])), generation };
  }

  #append(options: AppendOptions, batched: Batched | undefined, content: () => Body): Promise<AppendResult> {
    return this.#send<AppendResult>(logOperations.append, options, {
      fields: { ...options, delayMs: undefined, ...parseJobOptions(options) },
      method: "POST",
      path: "/records",
      content,
      expected: [412],
      batched,
      result: (result) =>
        result.ok === false
          ? {
            ok: false,
            next: numberOf(result, "next"),
            position: textOf(result, "position"),
            ...replayedOf(result),
          }
          : { ok: true, ...appendedOf(result, result) },
    });
  }

  /** The path of the request follows that of the log. */
  #send<T>(operation: Recorded, options: object, request: Omit<DataRequest<T>, "lane">): Promise<T> {
    const log = String(this.name);
    return send(this.#transport, operation, options, {
      ...request,
      path: this.#path + request.path,
      lane: laneOfLog(log),
      log,
    });
  }
}

/** Appends one batch to several logs. */
export async function appendToSeveral(
  transport: Transport,
  logs: readonly string[],
  values: readonly Value[],
  options: IdempotentOptions,
): Promise<readonly Appended[]> {
  const contents = values.map(contentOf);
  const names = Array.isArray(logs) ? [...logs] : logs;
  const all = String(logs).split(",");
  return await send(transport, carillonOperations.append, options, {
    method: "POST",
    path: "/v1/append",
    content: () => jsonBody({ logs: names, records: contents.map(documentOf) }),
    // The route has its own rules for repeated names.
    batched: new Set(names).size === names.length
      ? batchItem(carillonOperations.append, names, options, contents)
      : undefined,
    lane: laneOfAll(all.map(laneOfLog)),
    log: all[0],
    others: all.slice(1).map((log) => ({ log })),
    result: (result) => documentsOf(result, "results").map((extent) => appendedOf(extent, result)),
  });
}

export async function listLogs(transport: Transport, options: LogsOptions): Promise<readonly LogInfo[]> {
  return await send(transport, carillonOperations.logs, options, {
    method: "GET",
    path: "/v1/logs",
    lane: "",
    result: (list) => documentsOf(list, "logs").map((log) => infoOf({ position: list.position, ...log })),
  });
}

/** `extent`: the new offsets in one log, which `result` has at its top or in a list. */
function appendedOf(extent: Document, result: Document): Appended {
  return {
    log: textOf(extent, "log"),
    first: numberOf(extent, "first"),
    next: numberOf(extent, "next"),
    position: textOf(result, "position"),
    ...replayedOf(result),
  };
}

/** Throws `bad-request`. Only the node knows whether positions have timestamps. */
function queryOf(retention: Retention): string {
  const { ageMs, bytes, records } = parseRetention(retention, true);
  return `?${new URLSearchParams({
    ...(ageMs === undefined ? {} : { "max-age": `${ageMs}ms` }),
    ...(bytes === undefined ? {} : { "max-bytes": String(bytes) }),
    ...(records === undefined ? {} : { "max-records": String(records) }),
  })}`;
}

function infoOf(document: Document): LogInfo {
  return {
    name: textOf(document, "name"),
    ...maybeNumber(document, "generation"),
    group: textOf(document, "group"),
    first: numberOf(document, "first"),
    next: numberOf(document, "next"),
    bytes: numberOf(document, "bytes"),
    ...(document.retention === undefined ? {} : { retention: document.retention as Retention }),
    ...maybeNumber(document, "firstAtMs"),
    ...document.awaitsConsumer === true && { awaitsConsumer: true },
    position: textOf(document, "position"),
  };
}
