/** Logs over HTTP. A read is one request, and a tail is a stream that follows the log. */
import { CarillonError } from "../../core/errors.ts";
import type {
  Appended,
  AppendOptions,
  AppendResult,
  CallOptions,
  ConsumeOptions,
  Consumer,
  ConsumerInfo,
  Delay,
  GenerationOptions,
  IdempotentOptions,
  LeasedJob,
  Log,
  LogDeleted,
  LogInfo,
  LogPage,
  LogReadOptions,
  LogRecord,
  LogSettings,
  LogsOptions,
  ReadOptions,
  Retention,
  TailOptions,
  Value,
} from "../../services/api.ts";
import { parseOffset } from "../../services/log/offsets.ts";
import type { Content } from "../../services/memory/content.ts";
import { consume } from "../../services/queue/consume.ts";
import { parseDelay } from "../../services/queue/times.ts";
import { type Batched, batchItem } from "./batch_item.ts";
import { currentContext } from "./context.ts";
import { replayedIn, replayedOf, writeOf } from "./idempotency.ts";
import { follow } from "./follow.ts";
import {
  contentOf,
  type Document,
  documentOf,
  documentsOf,
  numberOf,
  parseDocument,
  recordOf,
  textOf,
  typeHeader,
  withContent,
} from "./items.ts";
import { callOf, documentIn, positionOf, readRequest } from "./kv.ts";
import { laneOfAll, laneOfLog } from "./lanes.ts";
import { delayRecords, listConsumers, RemoteConsumer } from "./queue.ts";
import type { FullAnswer, Transport } from "./transport.ts";
import { parseRetention, parseTimes } from "../../services/log/arguments.ts";
import { carillonOperations } from "../../services/operations/carillon.ts";
import { InvokedConsumer, InvokedLog, logOperations } from "../../services/operations/log.ts";
import { Runner } from "../../services/operations/operation.ts";
import { parseConsumers } from "../../services/log/names.ts";

/** The content type of a batch in JSON. */
const recordsType = "application/vnd.carillon.records+json";
/** A body of one of these types is not one record with its type, but a batch or a record without a type. */
const notAlone = /^application\/(x-ndjson|cbor-seq|vnd\.carillon\.records\+json|x-www-form-urlencoded)/i;
/** The longest time that a node waits in one request. */
const waitMsMax = 60_000;

interface Start extends GenerationOptions {
  readonly offset: number;
}

interface Body {
  readonly body: Uint8Array | string;
  readonly headers: Record<string, string>;
}

export class ClientLog extends InvokedLog {
  readonly #log: RemoteLog;

  constructor(transport: Transport, name: string) {
    const log = new RemoteLog(transport, name);
    super(name, new Runner(log));
    this.#log = log;
  }

  consumer(name: string): Consumer {
    return this.#log.consumer(name);
  }
}

class RemoteLog implements Log {
  readonly name: string;
  readonly #transport: Transport;
  readonly #path: string;

  constructor(transport: Transport, name: string) {
    // URL parsers resolve these as dot segments, and would request another path.
    if (name === "." || name === "..") {
      throw new CarillonError("bad-request", `Cannot use log "${name}" over HTTP: no URL can have this name`);
    }
    this.name = name;
    this.#transport = transport;
    this.#path = `/v1/logs/${encodeURIComponent(name)}`;
  }

  async create(settings: LogSettings & CallOptions = {}): Promise<LogInfo & { readonly created: boolean }> {
    const body = JSON.stringify(settings.group === undefined ? {} : { group: settings.group });
    const query = new URLSearchParams(settings.retention === undefined ? "" : queryOf(settings.retention));
    if (settings.first !== undefined) query.set("first", String(parseOffset(settings.first, "first")));
    const consumers = parseConsumers(settings.consumers ?? []);
    if (consumers.length > 0) query.set("consumers", consumers.join(","));
    const reply = await this.#transport.call({
      method: "PUT",
      path: `${this.#path}${query.size === 0 ? "" : `?${query}`}`,
      headers: jsonHeaders,
      body,
      ...callOf(settings),
    });
    return { ...infoOf(documentIn(reply), reply), created: reply.status === 201 };
  }

  async retain(retention: Retention | null, options: CallOptions = {}): Promise<LogInfo> {
    const reply = await this.#transport.call({
      method: retention === null ? "DELETE" : "PUT",
      path: `${this.#path}/retention${retention === null ? "" : queryOf(retention)}`,
      ...callOf(options),
    });
    return infoOf(documentIn(reply), reply);
  }

  async delete(options: IdempotentOptions = {}): Promise<LogDeleted> {
    const reply = await this.#transport.call({ method: "DELETE", path: this.#path, ...writeOf(options) });
    const document = documentIn(reply);
    return {
      existed: document.existed === true,
      position: textOf(document, "position"),
      ...replayedIn(reply),
    };
  }

  async info(options: ReadOptions = {}): Promise<LogInfo> {
    const reply = await this.#transport.call({
      method: "GET",
      ...readRequest(this.#path, options),
      ...callOf(options),
    });
    return infoOf(documentIn(reply), reply);
  }

  async append(value: Value, options: AppendOptions = {}): Promise<AppendResult> {
    const content = contentOf(value);
    if (notAlone.test(content.type) || options.appendedAtMs !== undefined) {
      return await this.appendAll([content], options);
    }
    const { item, bytes } = batchItem(logOperations.append, this.name, options);
    const batched = { item: item && withContent(item, content), bytes: bytes + content.bytes.byteLength };
    return await this.#append(
      batched,
      () => ({ body: content.bytes, headers: typeHeader(content) }),
      options,
    );
  }

  async appendAll(values: readonly Value[], options: AppendOptions = {}): Promise<AppendResult> {
    const contents = values.map(contentOf);
    const times = parseTimes(options.appendedAtMs, contents.length);
    const batched = options.appendedAtMs === undefined
      ? batchItem(logOperations.appendAll, this.name, options, contents)
      : { item: null, bytes: 0 };
    return await this.#append(batched, () => batchOf(contents, times), options);
  }

  async read(options: LogReadOptions = {}): Promise<LogPage> {
    const query = new URLSearchParams();
    if (options.from !== undefined) query.set("from", String(options.from));
    if (options.limit !== undefined) query.set("limit", String(options.limit));
    if (options.bytes !== undefined) query.set("bytes", String(options.bytes));
    if (options.clamp) query.set("clamp", "1");
    const until = this.#transport.clock.mono() + (options.waitMs ?? 0);
    let { generation } = options;
    for (;;) {
      const left = Math.max(0, Math.round(until - this.#transport.clock.mono()));
      const waitMs = Math.min(left, waitMsMax);
      if (options.waitMs !== undefined) query.set("wait", `${waitMs}ms`);
      const { path, headers } = readRequest(`${this.#path}/records?${query}`, options);
      const document = documentIn(
        await this.#transport.call({
          method: "GET",
          path,
          headers: { ...headers, ...generationHeaders(generation) },
          waitMs,
          ...callOf(options),
        }),
      );
      generation ??= generationOf(document).generation;
      const records = documentsOf(document, "records").map(recordOf);
      if (records.length === 0 && left > waitMsMax) continue;
      return {
        records,
        next: numberOf(document, "next"),
        tail: numberOf(document, "tail"),
        ...generationOf(document),
        position: textOf(document, "position"),
      };
    }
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
    const events = follow(this.#transport, {
      path: (last) => `${this.#path}/records?from=${last === null ? first.offset : Number(last) + 1}`,
      headers: () => generationHeaders(generation),
      onOpen(response) {
        const text = response.header("carillon-generation");
        if (text !== null) generation ??= Number(text);
      },
      signal,
    });
    for await (const event of events) {
      yield recordOf(parseDocument(event.data));
    }
  }

  async trim(
    offset: number,
    options: IdempotentOptions & GenerationOptions = {},
  ): Promise<LogInfo & { readonly replayed?: true }> {
    const reply = await this.#transport.call({
      method: "POST",
      path: `${this.#path}/trim?before=${offset}`,
      headers: generationHeaders(options.generation),
      ...writeOf(options),
    });
    return { ...infoOf(documentIn(reply), reply), ...replayedIn(reply) };
  }

  consume(consumer: string, options: ConsumeOptions = {}): AsyncIterableIterator<LeasedJob> {
    const transport = this.#transport;
    const remote = this.consumer(consumer);
    // One settlement may cover the jobs of several callers.
    const inContext = currentContext();
    const calls: Pick<Consumer, "take" | "settle"> = {
      take: (options) => remote.take(options),
      settle: (settlement) => inContext(() => remote.settle(settlement)),
    };
    return transport.owned(consume(calls, this.name, options, {
      after: transport.clock.after,
      activities: transport.activities,
      get isClosed() {
        return transport.closed;
      },
    }));
  }

  delay(delays: readonly Delay[], options: CallOptions = {}): Promise<{ readonly position: string }> {
    return delayRecords(this.#transport, this.#path, delays, options);
  }

  consumer(name: string): Consumer {
    return new InvokedConsumer(
      name,
      new Runner(new RemoteConsumer(this.#transport, this.name, this.#path, name)),
    );
  }

  consumers(options: ReadOptions = {}): Promise<readonly ConsumerInfo[]> {
    return listConsumers(this.#transport, this.#path, options);
  }

  async #startOf(from: `tail-${number}`, signal: AbortSignal | undefined): Promise<Start> {
    const back = /^tail-(\d{1,15})$/.exec(from);
    if (back === null) {
      throw new CarillonError("bad-request", `Cannot use from "${from}": it must be an offset or tail-N`);
    }
    const { first, next, generation } = await this.info(signal === undefined ? {} : { signal });
    return { offset: Math.max(first, next - Number(back[1])), generation };
  }

  async #append(batched: Batched, bodyOf: () => Body, options: AppendOptions): Promise<AppendResult> {
    const { expect, generation } = options;
    const delayMs = parseDelay(options.delayMs, "delayMs");
    return await this.#transport.run<AppendResult>({
      ...batched,
      lane: laneOfLog(String(this.name)),
      writes: true,
      settings: writeOf(options),
      fromResult: (result) => ({
        ...appendResult(result.ok !== false, result, textOf(result, "position")),
        ...replayedOf(result),
      }),
      request: () => {
        const { body, headers } = bodyOf();
        return {
          method: "POST",
          path: `${this.#path}/records${delayMs === 0 ? "" : `?delay=${delayMs}ms`}`,
          headers: {
            ...headers,
            ...expect !== undefined && { "carillon-expect-offset": String(expect) },
            ...generationHeaders(generation),
          },
          body,
          expected: [412],
        };
      },
      fromReply: (reply) => ({
        ...appendResult(reply.status !== 412, documentIn(reply), positionOf(reply)),
        ...replayedIn(reply),
      }),
    });
  }
}

function appendResult(ok: boolean, document: Document, position: string): AppendResult {
  return ok ? { ok, ...appendedOf(document, position) } : { ok, next: numberOf(document, "next"), position };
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
  const appended = (document: Document, position: string, replayed: object): readonly Appended[] =>
    documentsOf(document, "results").map((result) => ({ ...appendedOf(result, position), ...replayed }));
  return await transport.run({
    ...batchItem(carillonOperations.append, names, options, contents),
    // The route has its own rules for repeated names.
    ...new Set(names).size !== names.length && { item: null },
    lane: laneOfAll(String(logs).split(",").map(laneOfLog)),
    writes: true,
    settings: writeOf(options),
    fromResult: (result) => appended(result, textOf(result, "position"), replayedOf(result)),
    request: () => ({
      method: "POST",
      path: "/v1/append",
      headers: jsonHeaders,
      body: JSON.stringify({ logs: names, records: contents.map(documentOf) }),
    }),
    fromReply: (reply) => appended(documentIn(reply), positionOf(reply), replayedIn(reply)),
  });
}

export async function listLogs(transport: Transport, options: LogsOptions): Promise<readonly LogInfo[]> {
  const { limit, cursor } = options;
  const page = [
    ...limit === undefined ? [] : [`limit=${limit}`],
    ...cursor === undefined ? [] : [`cursor=${encodeURIComponent(cursor)}`],
  ];
  const path = page.length === 0 ? "/v1/logs" : `/v1/logs?${page.join("&")}`;
  const reply = await transport.call({ method: "GET", ...readRequest(path, options), ...callOf(options) });
  return documentsOf(documentIn(reply), "logs").map((log) => infoOf(log, reply));
}

const jsonHeaders = { "content-type": "application/json" };

function generationHeaders(generation: number | undefined): Record<string, string> {
  return generation === undefined ? {} : { "carillon-generation": String(generation) };
}

function generationOf(document: Document): { readonly generation?: number } {
  return document.generation === undefined ? {} : { generation: numberOf(document, "generation") };
}

function batchOf(
  contents: readonly Content[],
  times: ReturnType<typeof parseTimes>,
): Body {
  const records = contents.map((content, index) => ({
    ...documentOf(content),
    appendedAtMs: times?.[index],
  }));
  return {
    body: JSON.stringify({ records }),
    headers: { "content-type": recordsType },
  };
}

function appendedOf(document: Document, position: string): Appended {
  return {
    log: textOf(document, "log"),
    first: numberOf(document, "first"),
    next: numberOf(document, "next"),
    position,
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

function infoOf(document: Document, reply: FullAnswer): LogInfo {
  return {
    name: textOf(document, "name"),
    ...generationOf(document),
    group: textOf(document, "group"),
    first: numberOf(document, "first"),
    next: numberOf(document, "next"),
    bytes: numberOf(document, "bytes"),
    ...(document.retention === undefined ? {} : { retention: document.retention as Retention }),
    ...(document.firstAtMs === undefined ? {} : { firstAtMs: numberOf(document, "firstAtMs") }),
    position: typeof document.position === "string" ? document.position : positionOf(reply),
  };
}
