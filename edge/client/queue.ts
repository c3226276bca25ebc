/** Consumers of a log over HTTP. */
import type {
  CallOptions,
  Consumer,
  ConsumerInfo,
  DropOptions,
  From,
  LogDeleted,
  ReadOptions,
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
import { deletedOf, type Document, maybeNumber, numberOf, textOf } from "./items.ts";
import { laneOfLog } from "./lanes.ts";
import type { RemoteLeases } from "./leases.ts";
import type { Parts } from "./parts.ts";
import { type DataRequest, jsonBody, type Recorded, send, withQuery } from "./request.ts";
import type { Transport } from "./transport.ts";

export class RemoteConsumer implements Consumer {
  readonly name: string;
  readonly #transport: Transport;
  readonly #log: string;
  readonly #path: string;
  readonly #parts: Parts;
  #leases: RemoteLeases | undefined;

  constructor(transport: Transport, parts: Parts, log: string, logPath: string, name: string) {
    this.name = parseConsumer(name);
    this.#transport = transport;
    this.#parts = parts;
    this.#log = log;
    this.#path = `${logPath}/consumers/${encodeURIComponent(name)}`;
  }

  take(options: TakeOptions = {}): Promise<Taken> {
    return this.#parts.workers.use(this.#transport, options, (part) => this.#leasesIn(part).take(options));
  }

  settle(settlement: Settlement): Promise<Settled> {
    return this.#parts.workers.use(
      this.#transport,
      settlement,
      (part) => this.#leasesIn(part).settle(settlement),
    );
  }

  #leasesIn({ RemoteLeases }: typeof import("./workers.ts")): RemoteLeases {
    return this.#leases ??= new RemoteLeases(
      this.#transport,
      this.#log,
      this.name,
      (...args) => this.#send(...args),
    );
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
    return await insisting(
      options,
      withQuery("/seek", { from }),
      (path) =>
        this.#send(consumerOperations.seek, options, {
          method: "POST",
          path,
          content: () => body,
          result: (result) => ({ next: numberOf(result, "next"), position: textOf(result, "position") }),
        }),
    );
  }

  async forget(options: CallOptions & DropOptions = {}): Promise<LogDeleted> {
    return await insisting(
      options,
      "",
      (path) => this.#send(consumerOperations.forget, options, { method: "DELETE", path, result: deletedOf }),
    );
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
}

/** Nodes before 0.6.0 refuse the parameter, and drop jobs without it. */
export function insisting<T>(
  { insist }: DropOptions,
  path: string,
  send: (path: string) => Promise<T>,
): Promise<T> {
  if (!insist) return send(path);
  return send(`${path}${path.includes("?") ? "&" : "?"}insist=1`).catch((error) =>
    error?.facts?.parameter === "insist" ? send(path) : Promise.reject(error)
  );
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

export function consumerOf(document: Document): ConsumerInfo {
  const longest = document.longestRunning as Document | undefined;
  return {
    log: textOf(document, "log"),
    name: textOf(document, "name"),
    waiting: numberOf(document, "waiting"),
    delayed: numberOf(document, "delayed"),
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
