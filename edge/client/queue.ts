/** Consumers of a log over HTTP. */
import type { CarillonError } from "../../core/errors.ts";
import type {
  CallOptions,
  Consumer,
  ConsumerInfo,
  From,
  Job,
  JobNames,
  LogDeleted,
  ReadOptions,
  Revived,
  SeekOptions,
  Settled,
  Settlement,
  Sought,
  Taken,
  TakeOptions,
} from "../../services/api.ts";
import { parseConsumer } from "../../services/log/names.ts";
import { consumerOperations } from "../../services/operations/log.ts";
import type { WorkerHost } from "../../services/queue/consume.ts";
import { needsLevel6, olderSettlement } from "../../services/queue/older_settlement.ts";
import { takeRemotely, withRevival } from "../../services/queue/remote_take.ts";
import { type Batched, batchItem } from "./batch_item.ts";
import {
  deletedOf,
  type Document,
  documentsOf,
  maybeNumber,
  numberOf,
  recordOf,
  textOf,
  textsOf,
} from "./items.ts";
import { laneOfLog } from "./lanes.ts";
import { type DataRequest, jsonBody, polled, type Recorded, send, withQuery } from "./request.ts";
import type { Transport } from "./transport.ts";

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

  take(options: TakeOptions = {}): Promise<Taken> {
    return takeRemotely(
      { take: (one) => this.#take(one), settle: (one) => this.settle(one) },
      options,
      hostOf(this.#transport),
    );
  }

  #take(options: TakeOptions = {}): Promise<Taken> {
    const maxTries = options.maxTries === Infinity ? 0 : options.maxTries;
    let first: Taken | undefined;
    const ask = (waitMs: number, generation: number | undefined): Promise<Taken> => {
      const mustExist = !options.waitOnly && first !== undefined || options.mustExist;
      const fields = { ...options, maxTries, waitMs, generation, mustExist };
      // A long poll would hold a batch open, and only headers have the flags.
      const isPlain = waitMs === 0 && !options.waitOnly && !mustExist && !options.countCrashes;
      return this.#send(consumerOperations.take, options, {
        fields,
        method: "POST",
        path: "/take",
        waitMs,
        onlyReads: options.waitOnly === true,
        batched: isPlain ? this.#item(consumerOperations.take, fields) : undefined,
        result: (document) => {
          const taken = {
            jobs: documentsOf(document, "jobs").map((job) => jobOf(job, this.#log, this.name)),
            ...document.isolated === true && { isolated: true as const },
            ...document.revived !== undefined && { revived: revivedOf(document.revived as Document) },
            ...maybeNumber({ generation, ...document }, "generation"),
            position: textOf(document, "position"),
          };
          return withRevival(first ??= taken, taken);
        },
      });
    };
    return polled(this.#transport, options, ask, ({ jobs }) => jobs.length === 0 && !options.waitOnly);
  }

  async settle(settlement: Settlement): Promise<Settled> {
    try {
      return await this.#settle(settlement);
    } catch (error) {
      // Nodes before 0.5.0 refuse the whole request.
      const { stack, ...rest } = settlement;
      if (!(stack || needsLevel6(rest)) || (error as CarillonError).code !== "bad-request") throw error;
      return await this.#settle(olderSettlement(rest));
    }
  }

  #settle(settlement: Settlement): Promise<Settled> {
    const { done, retry, postpone, afterMs, release, extend, start, leaseMs, fail, reason, failures } =
      settlement;
    const stack = settlement.stack || undefined;
    const jobs = { done, retry, postpone, release, extend, start, fail, reason, stack };
    // In a query or a batch, `start` is otherwise the bound of a range.
    const body = start || stack || withQuery("", jobs).length > queryLengthMax ? jsonBody(jobs) : null;
    return this.#send(consumerOperations.settle, settlement, {
      fields: body === null ? settlement : { afterMs, leaseMs, failures },
      method: "POST",
      path: "/settle",
      content: () => body ?? {},
      expected: [412],
      batched: start || stack ? undefined : this.#item(consumerOperations.settle, settlement),
      result: (result) => ({
        lost: textsOf(result, "lost"),
        ...result["unknown"] !== undefined && { unknown: textsOf(result, "unknown") },
        position: textOf(result, "position"),
      }),
    });
  }

  async info(options: ReadOptions = {}): Promise<ConsumerInfo> {
    return await this.#send(consumerOperations.info, options, {
      method: "GET",
      path: "",
      result: consumerOf,
    });
  }

  async seek(from: From, options: SeekOptions = {}): Promise<Sought> {
    const { unfinished = [], delays = [] } = options;
    const open = { ...unfinished.length > 0 && { unfinished }, ...delays.length > 0 && { delays } };
    const body = unfinished.length + delays.length === 0 ? {} : jsonBody(open);
    return await this.#send(consumerOperations.seek, options, {
      method: "POST",
      path: withQuery("/seek", { from }),
      content: () => body,
      result: (result) => ({ next: numberOf(result, "next"), position: textOf(result, "position") }),
    });
  }

  async forget(options: CallOptions = {}): Promise<LogDeleted> {
    return await this.#send(consumerOperations.forget, options, {
      method: "DELETE",
      path: "",
      result: deletedOf,
    });
  }

  /** The path of the request follows that of the consumer. */
  #send<T>(operation: Recorded, options: object, request: Omit<DataRequest<T>, "lane">): Promise<T> {
    const log = String(this.#log);
    return send(this.#transport, operation, options, {
      ...request,
      path: this.#path + request.path,
      lane: laneOfLog(log),
      log,
    });
  }

  #item(operation: Recorded, options: object): Batched {
    const batched = batchItem(operation, this.#log, options);
    if (batched.item !== null) batched.item.consumer = this.name;
    return batched;
  }
}

export function hostOf(transport: Transport): WorkerHost {
  return {
    platform: transport.platform,
    mono: () => transport.clock.mono(),
    activities: transport.activities,
    get isClosed() {
      return transport.closed;
    },
  };
}

function jobOf(document: Document, log: string, consumer: string): Job {
  return Object.assign(
    recordOf(document),
    {
      log,
      consumer,
      id: textOf(document, "id"),
      tries: numberOf(document, "tries"),
    },
    namesIn(document),
    maybeNumber(document, "crashes"),
  );
}

export function namesIn({ key, appendedId, schedule }: Document): JobNames {
  return {
    ...typeof key === "string" && { key },
    ...typeof appendedId === "string" && { appendedId },
    ...typeof schedule === "string" && { schedule },
  };
}

export function revivedOf(document: Document): Revived {
  return {
    consumer: textOf(document, "consumer"),
    forgottenAtMs: numberOf(document, "forgottenAtMs"),
    text: textOf(document, "text"),
  };
}

export function consumerOf(document: Document): ConsumerInfo {
  const longest = document.longestRunning as Document | undefined;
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
    ...maybeNumber(document, "deadLetters"),
    ...maybeNumber(document, "oldestDueMs"),
    ...longest && { longestRunning: { offset: numberOf(longest, "offset"), ms: numberOf(longest, "ms") } },
    needed: numberOf(document, "needed"),
    position: textOf(document, "position"),
  };
}
