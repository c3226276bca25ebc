/** Sends requests to one of several nodes, and fails over to the next when `attempts.ts` allows a retry. */
import { CarillonError } from "../../core/errors.ts";
import { Activities } from "../../services/call/activities.ts";
import { effectsOf } from "../../services/call/effects.ts";
import { checkDuration } from "../../services/call/duration.ts";
import { isAmbiguous, pathOf } from "../formats/path.ts";
import { warnOnce } from "../warnings/check.ts";
import { Attempts } from "./attempts.ts";
import { type Call, defaultTimeoutMs, type FullAnswer, type Operation, timeoutOf, writes } from "./call.ts";
import { Closing } from "./closing.ts";
import { Deadline, Share } from "./deadline.ts";
import {
  cancelled,
  closed,
  failureOf,
  foreign,
  neverSent,
  NoResponse,
  reasonOf,
  unreachable,
} from "./failure.ts";
import { malformed } from "./items.ts";
import { Nearest } from "./nearest.ts";
import { forNode } from "./next_hop.ts";
import { type Node, Nodes } from "./nodes.ts";
import { passUntil } from "./passing.ts";
import { pause } from "./pause.ts";
import { Scheduler } from "./scheduler.ts";
import type { Answer, Pass, Send } from "./send.ts";
import { Throttle } from "./throttle.ts";

export type { Call, FullAnswer };

/** The options of the same names in `ConnectOptions` are off by default here. */
export interface TransportOptions {
  readonly urls: readonly string[];
  readonly send: Send;
  readonly pass: Pass;
  readonly token: string | null;
  /** A stream that receives nothing for this long, not even a heartbeat, is considered broken. */
  readonly quietMs: number;
  readonly batch?: boolean;
  readonly nearest?: boolean;
  readonly backOff?: boolean;
}

export class Transport {
  /** Must be closed before the transport. */
  readonly activities: Activities = new Activities(warnOnce);
  readonly #nodes: Nodes;
  /** Adds the token. */
  readonly #send: Send;
  readonly #sendPublic: Send;
  readonly #pass: Pass;
  readonly #token: string | null;
  readonly #quietMs: number;
  readonly #closing = new Closing();
  readonly #throttle: Throttle;
  readonly #scheduler: Scheduler;
  readonly #nearest: Nearest | null;

  constructor(
    { urls, send, pass, token, quietMs, batch = false, nearest, backOff = false }: TransportOptions,
  ) {
    const nodes = this.#nodes = new Nodes(urls);
    this.#send = token === null
      ? send
      : (url, outgoing) =>
        send(url, { ...outgoing, headers: { ...outgoing.headers, authorization: `Bearer ${token}` } });
    this.#sendPublic = send;
    this.#pass = pass;
    this.#token = token;
    this.#quietMs = quietMs;
    this.#throttle = new Throttle(backOff);
    this.#nearest = nearest === true && urls.length > 1 ? new Nearest(nodes, send, this.#closing) : null;
    this.#scheduler = new Scheduler({
      nodes,
      throttle: this.#throttle,
      closing: this.#closing,
      batches: batch,
      send: this.#send,
      request: (call, attempts) => this.#request(call, attempts),
      probe: (node, timeoutMs) => {
        const deadline = new Deadline(undefined, this.#closing, timeoutMs);
        return this.#probe(node, deadline).finally(() => deadline.clear());
      },
    });
  }

  /** Runs a call that may share a request with others. */
  run<T>(operation: Operation<T>): Promise<T> {
    this.#nearest?.poll();
    return this.#scheduler.run(operation);
  }

  /** Sends a request and reads the whole response. Throws CarillonError for an unexpected error status. */
  call(call: Call): Promise<FullAnswer> {
    // A long poll does no work at the node while it waits.
    if (!this.#throttle.isEnabled || call.waitMs) return this.callNow(call);
    return this.run({
      item: null,
      bytes: 0,
      writes: writes(call),
      settings: call,
      fromResult: () => malformed("it has a result for a call that was not sent"),
      request: () => call,
      fromReply: (reply) => reply,
    });
  }

  /** Like `call`, but it never waits behind other calls, so that operators can reach an overloaded node. */
  callNow(call: Call): Promise<FullAnswer> {
    this.#nearest?.poll();
    return this.#request(call, null);
  }

  async #request(call: Call, attempts: Attempts | null): Promise<FullAnswer> {
    const timeoutMs = timeoutOf(call) +
      (call.waitMs === undefined ? 0 : checkDuration(call.waitMs, "waitMs"));
    const deadline = new Deadline(call.signal, this.#closing, timeoutMs);
    try {
      return await this.#exchange(call, deadline, attempts, async (answer, node) => {
        const bytes = await answer.bytes();
        if (answer.status >= 300 && !call.expected?.includes(answer.status)) {
          throw failureOf(answer, bytes, writes(call));
        }
        if (answer.header("carillon-position") === null) throw foreign(node.url, writes(call));
        if (answer.status < 300 && writes(call)) effectsOf(call)?.add();
        return { status: answer.status, bytes, header: (name) => answer.header(name) };
      });
    } finally {
      deadline.clear();
    }
  }

  /** Opens a stream. The timeout covers only the headers; `signal` can end the stream at any time. */
  async open(call: Call): Promise<Answer> {
    const deadline = new Deadline(call.signal, this.#closing, timeoutOf(call));
    try {
      const { answer, node } = await this.#exchange(call, deadline, null, async (answer, node) => {
        if (answer.status >= 300) throw failureOf(answer, await answer.bytes(), writes(call));
        return { answer, node };
      });
      deadline.disarm();
      return { ...answer, chunks: () => this.#chunks(answer, deadline, node) };
    } catch (error) {
      deadline.clear();
      throw error;
    }
  }

  /** Forwards a caller's request. It fails over only if no connection was established. */
  async forward(request: Request): Promise<Response> {
    if (this.closed) throw closed("none");
    const path = pathOf(request.url);
    if (isAmbiguous(path)) throw ambiguous(path);
    const { pathname, search } = new URL(request.url);
    const { method } = request;
    const write = method !== "GET" && method !== "HEAD";
    const outgoing = {
      method,
      headers: Object.fromEntries(forNode(request, this.#token)),
      ...(write ? { body: new Uint8Array(await request.arrayBuffer()) } : {}),
    };
    this.#nearest?.poll();
    const order = this.#nodes.from(this.#nodes.current);
    for (let tried = 1;; tried++) {
      const node = order[tried - 1]!;
      const { url } = node;
      try {
        return await passUntil(
          request.signal,
          this.#closing,
          (signal) => this.#pass(`${url}${pathname}${search}`, { ...outgoing, signal }),
        );
      } catch (error) {
        const unknown = write && !neverSent(error);
        if (this.closed) throw closed(unknown ? "unknown" : "none");
        const last = tried === order.length || request.signal.aborted || !neverSent(error);
        if (last) throw unreachable(url, error, unknown);
        this.#nodes.leave(node);
      }
    }
  }

  get closed(): boolean {
    return this.#closing.closed;
  }

  /** Resolves after `ms`, or as soon as the signal aborts or this client is closed. */
  async pause(ms: number, signal: AbortSignal | undefined): Promise<void> {
    const deadline = new Deadline(signal, this.#closing, Infinity);
    await pause(ms, deadline.signal);
    deadline.clear();
  }

  /** Ends all requests. */
  close(): void {
    this.#closing.close();
  }

  async *#chunks(answer: Answer, deadline: Deadline, node: Node): AsyncIterable<Uint8Array> {
    try {
      deadline.arm(this.#quietMs);
      for await (const chunk of answer.chunks()) {
        // The time that the reader takes does not count against the node.
        deadline.disarm();
        yield chunk;
        deadline.arm(this.#quietMs);
      }
    } catch (cause) {
      throw this.#ended(deadline, node, false) ??
        new CarillonError(
          "unreachable",
          `Cannot continue the stream from ${node.url}: ${reasonOf(cause)}`,
          { retryable: true, cause },
        );
    } finally {
      deadline.clear();
    }
    // On some runtimes the body of an aborted request ends as if it were complete.
    const ended = this.#ended(deadline, node, false);
    if (ended !== null) throw ended;
  }

  /** Tries the nodes in turn. `earlier`: the attempts that the call has had in batches. */
  async #exchange<T>(
    call: Call,
    deadline: Deadline,
    earlier: Attempts | null,
    read: (answer: Answer, node: Node) => Promise<T>,
  ): Promise<T> {
    const nodes = this.#nodes;
    const write = writes(call);
    const keyed = call.idempotencyKey !== undefined;
    const attempts = earlier ??
      new Attempts(nodes, this.#throttle, nodes.current, keyed, performance.now() + deadline.ms);
    for (;;) {
      const { node } = attempts;
      const before = this.#ended(deadline, node, attempts.mayHaveApplied);
      if (before !== null) throw before;
      const sentAt = performance.now();
      let sent = false;
      try {
        if (write && !keyed && !nodes.isTrusted(node)) await this.#probe(node, deadline);
        sent = write;
        const answer = await this.#ask(node.url, call, deadline);
        nodes.responded(node);
        return await read(answer, node);
      } catch (error) {
        const unknown = sent && !neverSent(error);
        const ended = this.#ended(deadline, node, unknown || attempts.mayHaveApplied);
        if (ended !== null) throw attempts.ended(ended);
        const isReported = error instanceof CarillonError;
        const next = attempts.failed(
          isReported ? error : unreachable(node.url, error, unknown),
          isReported,
          sentAt,
        );
        if (next instanceof CarillonError) throw next;
        if (next > 0) await pause(next, deadline.signal);
      }
    }
  }

  /** If the request can fail over, this node gets only a share of the timeout, in case it hangs. */
  async #ask(url: string, call: Call, deadline: Deadline): Promise<Answer> {
    const { method, path, body, idempotencyKey, timeoutMs = defaultTimeoutMs, waitMs = 0 } = call;
    const nodes = !writes(call) || idempotencyKey !== undefined ? this.#nodes.all.length : 1;
    const share = nodes === 1 ? null : new Share(deadline, nodes, waitMs);
    const headers: Record<string, string> = {
      "carillon-timeout": `${Math.ceil(timeoutMs / nodes)}ms`,
      ...call.headers,
    };
    if (call.strict === true) headers["carillon-strict"] = "true";
    if (idempotencyKey !== undefined) {
      headers["idempotency-key"] = `"${idempotencyKey.replace(/["\\]/g, "\\$&")}"`;
    }
    const { signal } = share ?? deadline;
    try {
      return await this.#send(`${url}${path}`, {
        method,
        headers,
        signal,
        ...(body === undefined ? {} : { body }),
      });
    } catch (error) {
      if (!share?.over) throw error;
      const outcome = !writes(call) || neverSent(error) ? "none" : "unknown";
      throw new NoResponse(url, share.ms, outcome, error);
    } finally {
      share?.disarm();
    }
  }

  /**
   * Checks that a node responds before sending it a write without an idempotency key. Such a write cannot fail over,
   * so a hanging node would leave its outcome unknown.
   */
  async #probe({ url }: Node, deadline: Deadline): Promise<void> {
    const share = new Share(deadline, this.#nodes.all.length);
    try {
      const answer = await this.#sendPublic(`${url}/livez`, {
        method: "GET",
        headers: {},
        signal: share.signal,
      });
      await answer.discard();
      // A container's address disappears when its node stops. A write sent there would time out with outcome
      // `unknown`.
      if (answer.header("carillon-draining") !== null) {
        const message =
          `Cannot write at ${url}: the node is stopping; nothing was written, so send it to another node`;
        throw new CarillonError("draining", message, { retryable: true });
      }
    } catch (error) {
      throw share.over ? new NoResponse(url, share.ms, "none") : error;
    } finally {
      share.disarm();
    }
  }

  /** Returns the error if this client has aborted the request to the node, otherwise null. */
  #ended(deadline: Deadline, node: Node, write: boolean): CarillonError | null {
    const outcome = write ? "unknown" : "none";
    switch (deadline.ended) {
      case "timeout":
        this.#nodes.leave(node);
        return new NoResponse(node.url, deadline.ms, outcome);
      case "cancelled":
        return cancelled(outcome, deadline.reason);
      case "closed":
        return closed(outcome);
      default:
        return null;
    }
  }
}

/** A node refuses such a path too, but URL normalization would turn it into another key's path first. */
function ambiguous(path: string): CarillonError {
  return new CarillonError(
    "bad-key",
    `Cannot forward the path ${
      JSON.stringify(path.slice(0, 100))
    }: URL parsers would normalize it to another path; ` +
      `send the key as ?key64= on /v1/kv, or a "\\" as %5C`,
  );
}
