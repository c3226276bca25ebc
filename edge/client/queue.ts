/** Consumers of a log over HTTP. */
import { CarillonError } from "../../core/errors.ts";
import type {
  CallOptions,
  Consumer,
  ConsumerInfo,
  Delay,
  From,
  Job,
  ReadOptions,
  SeekOptions,
  Settled,
  Settlement,
  Sought,
  Taken,
  TakeOptions,
  Version,
} from "../../services/api.ts";
import { parseConsumer } from "../../services/log/names.ts";
import { consumerOperations } from "../../services/operations/log.ts";
import type { Operation } from "../../services/operations/operation.ts";
import { batchItem } from "./batch_item.ts";
import { type Document, documentsOf, numberOf, recordOf, textOf, textsOf } from "./items.ts";
import { callOf, documentIn, readRequest } from "./kv.ts";
import { laneOfLog } from "./lanes.ts";
import type { Call, Transport } from "./transport.ts";

/** The longest time that a node waits in one request. */
const waitMsMax = 60_000;
/** A take without a response after this long is waiting for records, so the node notices an abort in time. */
const responseMs = 500;
/** Longer parameters are sent in the body, because servers and proxies refuse long URLs. */
const queryLengthMax = 4_000;

export class RemoteConsumer implements Consumer {
  readonly name: string;
  readonly #transport: Transport;
  readonly #log: string;
  readonly #path: string;

  constructor(transport: Transport, log: string, logPath: string, name: string) {
    this.name = parseConsumer(name);
    this.#transport = transport;
    this.#log = log;
    this.#path = `${logPath}/consumers/${encodeURIComponent(name)}`;
  }

  /**
   * A request that has just been sent is not aborted with the signal: its response may be on the way, with records that
   * would lose an attempt. They are released instead.
   */
  async take(options: TakeOptions = {}): Promise<Taken> {
    const { signal, timeoutMs } = options;
    if (signal === undefined || signal.aborted) return await this.#take(options);
    const request = new AbortController();
    const sentAt = this.#transport.clock.mono();
    let cancel = (): void => {};
    const abort = (): void => {
      cancel = this.#transport.clock.after(
        Math.max(0, sentAt + responseMs - this.#transport.clock.mono()),
        () => request.abort(signal.reason),
      );
    };
    signal.addEventListener("abort", abort);
    try {
      const taken = await this.#take({ ...options, signal: request.signal });
      if (!signal.aborted) return taken;
      const release = taken.jobs.map(({ id }) => id);
      if (release.length > 0) {
        await this.settle({ release, ...(timeoutMs === undefined ? {} : { timeoutMs }) });
      }
      throw new CarillonError("cancelled", "Cannot take records: it was cancelled");
    } finally {
      signal.removeEventListener("abort", abort);
      cancel();
    }
  }

  async #take(options: TakeOptions): Promise<Taken> {
    const { limit, leaseMs, failures } = options;
    const maxTries = options.maxTries === Infinity ? 0 : options.maxTries;
    let { generation } = options;
    const until = this.#transport.clock.mono() + (options.waitMs ?? 0);
    for (;;) {
      const left = Math.max(0, Math.round(until - this.#transport.clock.mono()));
      const waitMs = Math.min(left, waitMsMax);
      const query = queryOf({
        limit,
        lease: milliseconds(leaseMs),
        "max-tries": maxTries,
        failures,
        wait: milliseconds(waitMs),
      });
      const request: Call = {
        method: "POST",
        path: `${this.#path}/take${query}`,
        headers: generation === undefined ? {} : { "carillon-generation": String(generation) },
      };
      const taking = { limit, leaseMs, maxTries, failures, generation };
      // A long poll would hold a batch open, and a node learns of a cancellation only by the end of the request.
      const document = waitMs !== 0 || options.signal !== undefined
        ? documentIn(await this.#transport.call({ ...request, waitMs, ...callOf(options) }))
        : await this.#run(consumerOperations.take, taking, options, () => request);
      const jobs = documentsOf(document, "jobs").map(jobOf);
      if (document.generation !== undefined) generation = numberOf(document, "generation");
      if (jobs.length === 0 && left > waitMsMax) continue;
      return {
        jobs,
        ...(document.isolated === true ? { isolated: true } : {}),
        ...(generation === undefined ? {} : { generation }),
        position: textOf(document, "position"),
      };
    }
  }

  async settle(settlement: Settlement): Promise<Settled> {
    const { done, retry, afterMs, release, extend, leaseMs, fail, reason, failures } = settlement;
    const jobs = { done, retry, release, extend, fail, reason };
    const options = { delay: milliseconds(afterMs), lease: milliseconds(leaseMs), failures };
    const query = queryOf({ ...jobs, ...options });
    const isLong = query.length > queryLengthMax;
    const body = isLong ? { body: new TextEncoder().encode(JSON.stringify(jobs)) } : {};
    const document = await this.#run(consumerOperations.settle, settlement, settlement, () => ({
      method: "POST",
      path: `${this.#path}/settle${isLong ? queryOf(options) : query}`,
      ...body,
      expected: [412],
    }));
    return { lost: textsOf(document, "lost"), position: textOf(document, "position") };
  }

  /** A call that may share a batch. Its result has the same fields in both forms. */
  #run(
    operation: Pick<Operation, "verb">,
    fields: object,
    options: CallOptions,
    request: () => Call,
  ): Promise<Document> {
    const batched = batchItem(operation, this.#log, fields);
    if (batched.item !== null) batched.item.consumer = this.name;
    return this.#transport.run({
      ...batched,
      lane: laneOfLog(String(this.#log)),
      writes: true,
      settings: callOf(options),
      fromResult: (result) => result,
      request,
      fromReply: documentIn,
    });
  }

  async info(options: ReadOptions = {}): Promise<ConsumerInfo> {
    const request = readRequest(this.#path, options);
    return consumerOf(
      documentIn(await this.#transport.call({ method: "GET", ...request, ...callOf(options) })),
    );
  }

  async seek(from: From, options: SeekOptions = {}): Promise<Sought> {
    const { unfinished = [], delays = [] } = options;
    const body = { ...unfinished.length > 0 && { unfinished }, ...delays.length > 0 && { delays } };
    const reply = await this.#transport.call({
      method: "POST",
      path: `${this.#path}/seek${queryOf({ from })}`,
      ...unfinished.length + delays.length === 0
        ? {}
        : { body: new TextEncoder().encode(JSON.stringify(body)) },
      ...callOf(options),
    });
    const document = documentIn(reply);
    return { next: numberOf(document, "next"), position: textOf(document, "position") };
  }

  async forget(options: CallOptions = {}): Promise<{ readonly existed: boolean; readonly position: string }> {
    const reply = await this.#transport.call({ method: "DELETE", path: this.#path, ...callOf(options) });
    const document = documentIn(reply);
    return { existed: document.existed === true, position: textOf(document, "position") };
  }
}

/** All consumers of the log with this path. */
export async function listConsumers(
  transport: Transport,
  log: string,
  options: ReadOptions,
): Promise<readonly ConsumerInfo[]> {
  const request = readRequest(`${log}/consumers`, options);
  const reply = await transport.call({ method: "GET", ...request, ...callOf(options) });
  return documentsOf(documentIn(reply), "consumers").map(consumerOf);
}

/** See `Log.delay`. `log`: the path of the log. */
export async function delayRecords(
  transport: Transport,
  log: string,
  delays: readonly Delay[],
  options: CallOptions,
): Promise<{ readonly position: Version }> {
  const body = new TextEncoder().encode(JSON.stringify({ delays }));
  const reply = await transport.call({ method: "POST", path: `${log}/delays`, body, ...callOf(options) });
  return { position: textOf(documentIn(reply), "position") };
}

function jobOf(document: Document): Job {
  return Object.assign(recordOf(document), {
    id: textOf(document, "id"),
    tries: numberOf(document, "tries"),
  });
}

function consumerOf(document: Document): ConsumerInfo {
  return {
    log: textOf(document, "log"),
    name: textOf(document, "name"),
    waiting: numberOf(document, "waiting"),
    // Nodes of an earlier release do not report it.
    delayed: document.delayed === undefined ? 0 : numberOf(document, "delayed"),
    leased: numberOf(document, "leased"),
    done: numberOf(document, "done"),
    retried: numberOf(document, "retried"),
    failed: numberOf(document, "failed"),
    needed: numberOf(document, "needed"),
    position: textOf(document, "position"),
  };
}

function milliseconds(ms: number | undefined): string | undefined {
  return ms === undefined ? undefined : `${Math.ceil(ms)}ms`;
}

/** Omits empty parameters. Lists are separated by commas. */
function queryOf(
  parameters: Readonly<Record<string, string | number | readonly string[] | undefined>>,
): string {
  const texts = Object.entries(parameters).map(([name, value]) => [name, String(value ?? "")]);
  const query = new URLSearchParams(texts.filter(([, text]) => text !== ""));
  return query.size === 0 ? "" : `?${query}`;
}
