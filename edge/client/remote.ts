/**
 * A client for nodes over HTTP, with the same interface as a node in this process. Given several URLs, it
 * sends each call to a replica in the nearest region, and fails over to the next when the request can safely be retried.
 *
 *     const carillon = connect(["http://fra-1:4100", "http://iad-1:4100"], { token });
 *     await carillon.kv.put("user/ada", { json: { name: "Ada" } });
 */
import { CarillonError } from "../../core/errors.ts";
import type {
  CallOptions,
  Carillon,
  ClusterStatus,
  DeliveryEvent,
  Extensions,
  IdempotentOptions,
  Multicasted,
  Value,
} from "../../services/api.ts";
import { checkDuration } from "../../services/call/arguments/duration.ts";
import { tracked } from "../../services/call/effects.ts";
import { carillonOperations } from "../../services/operations/carillon.ts";
import type { Admin, CarillonWithAdmin } from "../admin/api.ts";
import { abandoning } from "./abandoning.ts";
import { refuseExposed } from "./clear_text.ts";
import {
  contentOf,
  documentIn,
  messageOf,
  numberOf,
  replayedOf,
  textOf,
  typeHeader,
  withContent,
} from "./items.ts";
import { clientKv } from "./kv.ts";
import { laneOfAll } from "./lanes.ts";
import { appendToSeveral, ClientLog, listLogs } from "./log.ts";
import { managementMethods } from "./management_methods.ts";
import { moduleOf } from "./part.ts";
import type { Parts } from "./parts.ts";
import { callOf, send } from "./request.ts";
import { parseToken, type TokenFunction } from "./token.ts";
import { Transport } from "./transport.ts";
import { RemoteTransaction, takeSnapshot } from "./txn.ts";
import { type Calls, TrackedSession } from "../library/sessions.ts";
import { globalPlatform, isFetchWrapped } from "../requests/platform.ts";
import { type Pass, passByFetch, type Send, sendBy } from "../requests/send.ts";
import type { Platform } from "../util/timer.ts";

export interface ConnectOptions<Token extends string | TokenFunction = string> {
  /**
   * Sent as `Authorization: Bearer …`, without surrounding white space. A function is called for every call and every
   * connection of a stream, in the caller's context, and again if a node refuses its token. It should cache the token.
   */
  readonly token?: Token;
  /**
   * Also send tokens to http:// URLs other than those of loopback, private addresses and internal names, such as `n1` or
   * `n1.internal`. Default: false.
   */
  readonly allowHttp?: boolean;
  /**
   * The CAs to trust for https:// URLs: the path of a PEM file, or its content. Default: the runtime's CAs. Not available
   * with `send`, or in `@carillon/carillon/client`.
   */
  readonly ca?: string | Uint8Array | undefined;
  /**
   * A stream that receives nothing for this many milliseconds, not even a heartbeat, resumes at the next node.
   * Default 40 000. Nodes send a heartbeat every 15 seconds.
   */
  readonly quietMs?: number;
  /** Sends all requests except those given to `fetch`. Default: the platform's `fetch`. */
  readonly send?: Send;
  /**
   * Concurrent calls share requests, which are sent from the context of any of their callers. Default: true, unless
   * `send` is given or the global `fetch` has been replaced.
   */
  readonly batch?: boolean;
  /**
   * Of several URLs, prefer a healthy node that is clearly nearer than those before it in the list. In its region, send
   * each call to a replica of its data. Default: true, unless `send` is given without `discover`.
   */
  readonly nearest?: boolean;
  /**
   * Also use the URLs that the replicas in the nearest region advertise, and send the token there. If one of the given URLs
   * is https://, only such URLs are added. Default: false.
   */
  readonly discover?: boolean;
  /** Limit the calls in flight, and retry those that an overloaded node refuses. Default: true. */
  readonly backOff?: boolean;
  /** Called by `close` once all requests have ended. */
  readonly onClose?: () => Promise<void>;
}

/** What `open` takes. The plain `ConnectOptions` has a text as its token, because programs also read that field. */
export type ClientOptions = ConnectOptions<string | TokenFunction>;

/** What the creator of a client knows about its `send` and `pass`, and about time. */
export interface Path {
  /** Default: the global clock, timers and randomness. */
  readonly platform?: Platform;
  /** Whether the program's own code sees the requests now. */
  readonly isObserved?: () => boolean;
  /** See `TransportOptions`. */
  readonly waitsForRate?: boolean;
  readonly newController?: (() => AbortController) | undefined;
}

/**
 * Creates a client without connecting. `pass` sends the requests given to `fetch`. Throws CarillonError `config` for
 * an invalid URL or token, or for a token that would travel unencrypted.
 */
export function connectWith(
  parts: Parts,
  urls: string | URL | readonly (string | URL)[],
  options: ClientOptions = {},
  pass?: Pass,
  path: Path = {},
): CarillonWithAdmin & Extensions {
  const bases = [urls].flat().map((url) => baseOf(String(url)));
  if (bases.length === 0) throw new CarillonError("config", "Cannot connect: no URL is given");
  if (options.ca !== undefined) {
    throw new CarillonError(
      "config",
      'Cannot use the option ca: the standard fetch cannot be given a CA, nor can the option send; import open from "@carillon/carillon" ' +
        "on Bun, Deno or Node, or add the CA to the platform's trust store",
    );
  }
  if (options.discover === true && options.nearest === false) {
    throw new CarillonError(
      "config",
      "Cannot use discover with nearest: false, which keeps the client at its first URL; leave one of them out",
    );
  }
  if (options.token && options.allowHttp !== true) refuseExposed(bases);
  const hasSend = options.send !== undefined;
  const isObserved = (): boolean => hasSend || pass === undefined && isFetchWrapped();
  return new RemoteCarillon(parts, bases, options, pass ?? passByFetch(), {
    platform: globalPlatform,
    isObserved,
    waitsForRate: false,
    ...path,
  });
}

class RemoteCarillon extends TrackedSession implements CarillonWithAdmin, Extensions {
  readonly admin: Admin;
  readonly usage: Extensions["usage"];
  readonly largest: Extensions["largest"];
  readonly queues: Extensions["queues"];
  readonly place: Extensions["place"];
  readonly locate: Extensions["locate"];
  readonly erasure: Extensions["erasure"];
  readonly erase: Extensions["erase"];
  readonly #transport: Transport;
  readonly #parts: Parts;
  /** The URLs to check before a caller's token is forwarded. */
  readonly #guardedUrls: readonly string[];
  readonly #onClose: (() => Promise<void>) | undefined;
  #closing: Promise<void> | null = null;

  constructor(
    parts: Parts,
    bases: readonly string[],
    options: ClientOptions,
    pass: Pass,
    path: Path & Required<Omit<Path, "newController">>,
  ) {
    const { token, send, quietMs, onClose, backOff = true } = options;
    // A program's own transport may expect exactly one request for each call.
    const { batch, discover = false, nearest = send === undefined || discover } = options;
    const plain = send ?? sendBy(pass);
    const guarded = abandoning(path.platform.clock, plain);
    const transport = new Transport({
      platform: path.platform,
      urls: bases,
      send: (url, outgoing) => (path.isObserved() ? guarded : plain)(url, outgoing),
      pass,
      token: typeof token === "function" ? token : parseToken(token),
      quietMs: checkDuration(quietMs ?? 40_000, "quietMs", { minMs: 1, maxMs: Infinity }),
      mayShare: () => batch ?? !path.isObserved(),
      nearest,
      discover,
      backOff,
      waitsForRate: path.waitsForRate,
      newController: path.newController,
    });
    const calls: Calls = {
      callers: transport,
      kv: clientKv(transport, parts),
      txn: () => new RemoteTransaction(transport),
      snapshot: (...args) => takeSnapshot(transport, ...args),
      log: (name) => new ClientLog(transport, parts, name),
      logs: (options = {}) => listLogs(transport, options),
      append: (logs, values, options = {}) =>
        tracked(options, (options) => appendToSeveral(transport, logs, values, options)),
      multicast: (groups, value, options) =>
        tracked(options, (options) => multicast(transport, groups, value, options)),
    };
    super(calls, path.platform, "client");
    this.#transport = transport;
    this.#parts = parts;
    this.#guardedUrls = options.allowHttp === true ? [] : bases;
    const { place, locate, erasure, erase, prefixUsage, largest, queues, ...admin } = managementMethods(
      transport,
      parts,
    );
    this.admin = admin;
    this.usage = prefixUsage;
    this.largest = largest;
    this.queues = queues;
    this.place = place;
    this.locate = locate;
    this.erasure = erasure;
    this.erase = erase;
    this.#onClose = onClose;
  }

  deliveries(...given: Parameters<Carillon["deliveries"]>): AsyncGenerator<DeliveryEvent> {
    return this.#transport.owned(this.#deliveries(...given));
  }

  async *#deliveries(
    groups: readonly string[],
    { after, signal, onBegin }: NonNullable<Parameters<Carillon["deliveries"]>[1]> = {},
  ): AsyncGenerator<DeliveryEvent> {
    const base = `/v1/deliveries?groups=${namesOf(groups)}`;
    const path = (opened: boolean): string | null => {
      // Without `after`, deliveries start at a position that only the node knows. If the connection breaks before the
      // node has reported it, a new one would start later and miss messages.
      if (after === undefined) return opened ? null : base;
      return `${base}&after=${encodeURIComponent(after)}`;
    };
    const begin = (position: string): void => {
      if (after !== undefined) return;
      after = position;
      onBegin?.(position);
    };
    const { follow } = this.#parts.streams.loaded ??
      await moduleOf(this.#parts.streams, this.#transport, signal);
    const chunks = follow(this.#transport, {
      path,
      signal,
      hasPosition: () => after !== undefined,
      onOpen: () => after === "start" && onBegin?.("0".repeat(20)),
      onBegin: begin,
    });
    for await (const events of chunks) {
      for (const { event, data } of events) {
        if (event === "stalled") {
          yield { kind: event, group: textOf(data, "group"), forMs: numberOf(data, "forMs") };
        }
        // A node that reports a stall first finds the start position only after it has sent the headers.
        if (event === "caught-up") begin(textOf(data, "position"));
        if (event !== "message" && event !== "caught-up") continue;
        this.#transport.saw(after = textOf(data, "position"));
        yield event === "message" ? messageOf(data) : { kind: event, position: after };
      }
    }
  }

  async status(options: CallOptions = {}): Promise<ClusterStatus> {
    const reply = await this.#transport.callNow({ method: "GET", path: "/v1/cluster", ...callOf(options) });
    const document = documentIn(reply);
    textOf(document, "cluster");
    return document as unknown as ClusterStatus;
  }

  /** Sends a request to a node, whatever host its URL names. It has only the rights of its own token. */
  readonly fetch = (request: Request): Promise<Response> =>
    this.#parts.passing.use(
      this.#transport,
      {},
      ({ forward }) => forward(this.#transport, request, this.#guardedUrls),
    );

  close(): Promise<void> {
    return this.#closing ??= this.#close();
  }

  async #close(): Promise<void> {
    const { activities, clock } = this.#transport;
    const released = activities.close(clock.after);
    if (!activities.isEmpty) await released;
    this.#transport.close();
    await this.#onClose?.();
  }

  async [Symbol.asyncDispose](): Promise<void> {
    await this.close();
  }
}

async function multicast(
  transport: Transport,
  groups: readonly string[],
  value: Value,
  options: IdempotentOptions,
): Promise<Multicasted> {
  const content = contentOf(value);
  const path = `/v1/multicast?groups=${namesOf(groups)}`;
  // The route has its own rules for an empty list and for repeated names.
  const isPlain = groups.length > 0 && new Set(groups).size === groups.length;
  const item = isPlain ? withContent({ multicast: [...groups] }, content) : null;
  return await send(transport, carillonOperations.multicast, options, {
    method: "POST",
    path,
    content: () => ({ headers: typeHeader(content), body: content.bytes }),
    batched: { item, bytes: path.length + content.bytes.byteLength },
    lane: laneOfAll(groups),
    result: (result) => ({ position: textOf(result, "position"), ...replayedOf(result) }),
  });
}

function namesOf(groups: readonly string[]): string {
  return groups.map(encodeURIComponent).join(",");
}

/** The URL to which the client appends paths. Throws `config`. */
export function baseOf(url: string): string {
  if (!URL.canParse(url) || !/^https?:$/.test(new URL(url).protocol)) {
    throw new CarillonError(
      "config",
      `Cannot connect to ${JSON.stringify(url)}: it is not an http:// or https:// URL`,
    );
  }
  const { origin, pathname } = new URL(url);
  return origin + pathname.replace(/\/+$/, "");
}
