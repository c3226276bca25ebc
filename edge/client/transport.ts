/** Sends requests to one of several nodes, and fails over to the next when `attempts.ts` allows a retry. */
import { CarillonError } from "../../core/errors.ts";
import { type Activities, sleep } from "../../services/call/activities.ts";
import { checkDuration } from "../../services/call/arguments/duration.ts";
import { effectsOf } from "../../services/call/effects.ts";
import { sentNow } from "../../services/call/idempotency/resends.ts";
import {
  cancelled,
  closed,
  failureOf,
  foreign,
  neverSent,
  NoResponse,
  reasonOf,
  unreachable,
} from "../requests/failure.ts";
import { inWorkerd } from "../requests/platform.ts";
import { type Answer, type Pass, type Send, withHeaders } from "../requests/send.ts";
import type { Platform, Timers } from "../util/timer.ts";
import { warnOnce } from "../util/warnings.ts";
import { Attempts, type Source } from "./attempts.ts";
import {
  type Call,
  type CallSettings,
  defaultTimeoutMs,
  type FullAnswer,
  type Operation,
  remainderOf,
  type Subject,
  timeoutOf,
  writes,
} from "./call.ts";
import { Closing } from "./closing.ts";
import { type Connections, connectionsTo } from "./connections.ts";
import { CallersActivities, keepingContext } from "./context.ts";
import { Deadline, Share } from "./deadline.ts";
import { Discovery } from "./discovery.ts";
import { Liveness } from "./liveness.ts";
import { Nearest } from "./nearest.ts";
import { type Node, Nodes } from "./nodes.ts";
import { leftMs } from "./pending.ts";
import { Routes } from "./routes.ts";
import { Scheduler } from "./scheduler.ts";
import { Throttle } from "./throttle.ts";
import { askForToken, type TokenFunction, withRenewal } from "./token.ts";
import { UnreadyNodes } from "./unready.ts";
import { UnresolvedWrites } from "./unresolved.ts";

export type { Call, FullAnswer };

/** The options of the same names in `ConnectOptions` are off by default here. */
export interface TransportOptions {
  readonly platform: Platform;
  readonly urls: readonly string[];
  readonly send: Send;
  readonly pass: Pass;
  readonly token: string | TokenFunction | null;
  /** A stream that receives nothing for this long, not even a heartbeat, is considered broken. */
  readonly quietMs: number;
  /** Whether a call that is made now may be sent with others, and so from another caller's context. */
  readonly mayShare?: () => boolean;
  readonly nearest?: boolean;
  readonly discover?: boolean;
  readonly backOff?: boolean;
  /** A call that exceeds its credential's rate waits, until its timeout, instead of failing. */
  readonly waitsForRate?: boolean;
  /** See `HttpClient`. */
  readonly newController?: (() => AbortController) | undefined;
}

export interface Stream extends Answer {
  /** See `UnreadyNodes.leave`. */
  leaveUnready(ageMsMax: number): Promise<boolean>;
}

/** What the calls of one `getMany` share. */
interface Scope {
  readonly scheduler: Scheduler;
  token?: Promise<string | null>;
  renewed?: Promise<string | null>;
}

/** What decides whether a request may be sent again. */
interface Sending {
  readonly isWrite: boolean;
  readonly settings: CallSettings;
  readonly subject?: Subject | undefined;
}

/** One attempt of a request. */
interface Attempt {
  readonly node: Node;
  /** Where an error in the response comes from. */
  source: Source;
  /** See `Resends.token`. */
  readonly resend: string | undefined;
  /** When the call times out. */
  readonly endsAt: number;
  /** Whether a long poll ends when the client leaves this node. */
  readonly mayMove: boolean;
  /** That has happened. */
  isMoved?: true;
}

export class Transport {
  /** Must be closed before the transport. */
  readonly activities: Activities = new CallersActivities(warnOnce, () => this.#needsContext);
  readonly platform: Platform;
  readonly clock: Timers;
  /** Until this time, streams are not requested as CBOR (follow.ts). */
  textOnlyUntil = -Infinity;
  /** A few bytes of a CBOR stream have arrived alone, so no proxy buffers them. */
  passesCbor = false;
  readonly #nodes: Nodes;
  readonly #sendPublic: Send;
  readonly #pass: Pass;
  readonly #newController: TransportOptions["newController"];
  readonly #token: string | null;
  readonly #tokenFunction: TokenFunction | null;
  readonly #mayShare: () => boolean;
  readonly #quietMs: number;
  readonly #closing = new Closing();
  readonly #unresolved = new UnresolvedWrites();
  /** For the requests that bypass the scheduler. */
  readonly #throttle: Throttle;
  /** Null in workerd, where each call gets its own. */
  readonly #scheduler: Scheduler | null;
  readonly #nearest: Nearest | null;
  readonly #unready: UnreadyNodes;
  readonly #liveness: Liveness;
  readonly #routes: Routes | null;
  #scope: Scope | null = null;
  /** See `inSession`. */
  #session: string | null = null;

  constructor(
    {
      platform,
      urls,
      send,
      pass,
      token,
      quietMs,
      mayShare,
      nearest,
      discover = false,
      backOff = false,
      waitsForRate,
      newController,
    }: TransportOptions,
  ) {
    this.platform = platform;
    this.clock = platform.clock;
    const nodes = this.#nodes = new Nodes(platform, urls, waitsForRate);
    this.#sendPublic = send;
    this.#pass = pass;
    this.#newController = newController;
    this.#token = typeof token === "function" ? null : token;
    this.#tokenFunction = typeof token === "function" ? token : null;
    this.#mayShare = mayShare ?? (() => false);
    this.#quietMs = quietMs;
    this.#throttle = new Throttle(backOff);
    this.#unready = new UnreadyNodes(nodes, send, this.#closing);
    this.#liveness = new Liveness(nodes, send, this.#closing);
    const hasChoice = nearest === true && (urls.length > 1 || discover);
    this.#nearest = hasChoice ? new Nearest(nodes, send, this.#closing) : null;
    this.#routes = this.#nearest && newRoutes(nodes, this.#nearest, discover);
    this.#scheduler = inWorkerd ? null : this.#newScheduler();
  }

  /** Null unless the connections to the current node are few. */
  get connections(): Connections | null {
    return connectionsTo(this.#nodes.current.url);
  }

  get renewsToken(): boolean {
    return this.#tokenFunction !== null;
  }

  /** Runs a call that may share a request with others. */
  run<T>(given: Operation<T>): Promise<T> {
    this.#nearest?.poll(true);
    // Alone, because a token from a program's user must not delay the writes of others.
    const operation = this.#session === null || !given.writes
      ? given
      : { ...given, item: null, settings: { ...given.settings, session: this.#session } };
    const scheduler = this.#scheduler ?? this.#scope?.scheduler ?? this.#newScheduler();
    if (this.#tokenFunction === null) return scheduler.run(operation, this.#mayShare());
    return this.#withToken(
      operation.settings,
      (settings) =>
        this.#unresolved.send(
          settings,
          operation.lane,
          () => scheduler.run({ ...operation, settings }, this.#mayShare()),
          () => operation.request(),
        ),
    );
  }

  /** The calls that `start` makes before it returns have one caller. They share a token, and even in workerd their requests. */
  together<T>(start: () => T): T {
    this.#scope = { scheduler: this.#scheduler ?? this.#newScheduler() };
    try {
      return start();
    } finally {
      this.#scope = null;
    }
  }

  /** The writes that `start` makes before it returns are ordered after the token. */
  inSession<T>(token: string, start: () => T): T {
    if (this.#nodes.seen.covers(token)) return start();
    this.#session = token;
    try {
      return start();
    } finally {
      this.#session = null;
    }
  }

  /** For the items of streams: later writes are ordered after this position. Ignores any other text. */
  saw(position: string): void {
    this.#nodes.seen.add(position);
  }

  /** Ties a stream to the context of the caller that has created it. */
  owned<S extends AsyncIterator<unknown>>(stream: S): S {
    return this.#needsContext ? keepingContext(stream) : stream;
  }

  /**
   * Sends a request and reads the whole response. Throws CarillonError for an unexpected error status. It never waits for
   * other calls to finish, so that operators can reach an overloaded node.
   */
  callNow(given: Call): Promise<FullAnswer> {
    this.#nearest?.poll(given.subject !== undefined);
    const call = this.#session === null ? given : { ...given, session: this.#session };
    if (this.#tokenFunction === null) return this.#request(call, null);
    return this.#withToken(
      call,
      (call) => this.#unresolved.send(call, "", () => this.#request(call, null), () => call),
    );
  }

  /** Whether the program's own code may run for a request. */
  get #needsContext(): boolean {
    return this.renewsToken || !this.#mayShare();
  }

  #newScheduler(): Scheduler {
    return new Scheduler({
      nodes: this.#nodes,
      routes: this.#routes,
      backsOff: this.#throttle.isEnabled,
      closing: this.#closing,
      sendFor: (settings, node) => this.#liveness.verifying(node, this.#sendFor(settings)),
      request: (call, attempts) => this.#request(call, attempts),
      pingBefore: (node, timeoutMs) => this.#liveness.pingBefore(node, timeoutMs),
    });
  }

  /** Adds the result of the token function, if there is one, to the settings. */
  #withToken<S extends CallSettings, T>(settings: S, attempt: (settings: S) => Promise<T>): Promise<T> {
    if (this.#tokenFunction === null) return attempt(settings);
    const scope = this.#scope;
    const ask = (): Promise<string | null> =>
      askForToken(this.clock, this.#tokenFunction!, settings, this.#closing);
    return withRenewal(
      this.clock,
      settings,
      scope === null ? ask() : scope.token ??= ask(),
      scope === null ? ask : () => scope.renewed ??= ask(),
      attempt,
    );
  }

  #sendFor({ token = this.#token }: CallSettings): Send {
    return withHeaders(this.#sendPublic, token === null ? undefined : { authorization: `Bearer ${token}` });
  }

  async #request(call: Call, attempts: Attempts | null): Promise<FullAnswer> {
    const timeoutMs = timeoutOf(call) +
      (call.waitMs === undefined ? 0 : checkDuration(call.waitMs, "waitMs"));
    const deadline = new Deadline(this.clock, call.signal, this.#closing, timeoutMs, this.#newController);
    let firstAt: number | undefined;
    try {
      return await this.#exchange(sendingOf(call), deadline, attempts, async (attempt) => {
        // At another node, a long poll waits only for the rest of its time.
        const waitedMs = isPoll(call) ? Math.floor(this.clock.mono() - (firstAt ??= this.clock.mono())) : 0;
        const answer = await this.#ask(
          attempt,
          waitedMs > 0 ? remainderOf(call, waitedMs) : call,
          deadline,
          call.waitMs,
        );
        const bytes = await answer.bytes();
        if (answer.status >= 300 && !call.expected?.includes(answer.status)) {
          throw failureOf(answer, bytes, writes(call));
        }
        const position = answer.header("carillon-position");
        if (position === null) throw foreign(attempt.node.url, writes(call));
        this.#nodes.seen.add(position);
        if (answer.status < 300 && writes(call)) effectsOf(call)?.add();
        return { status: answer.status, bytes, header: (name) => answer.header(name) };
      });
    } finally {
      deadline.clear();
    }
  }

  /** Opens a stream. The timeout covers only the headers; `signal` can end the stream at any time. */
  open(call: Call): Promise<Stream> {
    return this.#withToken(call, (call) => this.#open(call));
  }

  async #open(call: Call): Promise<Stream> {
    const deadline = new Deadline(this.clock, call.signal, this.#closing, timeoutOf(call));
    try {
      const { answer, node } = await this.#exchange(sendingOf(call), deadline, null, async (attempt) => {
        const answer = await this.#ask(attempt, call, deadline);
        if (answer.status >= 300) throw failureOf(answer, await answer.bytes(), writes(call));
        return { answer, node: attempt.node };
      });
      deadline.disarm();
      const leaveUnready = (ageMsMax: number): Promise<boolean> => this.#unready.leave(node, ageMsMax);
      return { ...answer, chunks: () => this.#chunks(answer, deadline, node), leaveUnready };
    } catch (error) {
      deadline.clear();
      throw error;
    }
  }

  /** The token for a forwarded request to which it is lent. */
  ownToken(signal: AbortSignal): Promise<string | null> | string | null {
    return this.#tokenFunction === null
      ? this.#token
      : askForToken(this.clock, this.#tokenFunction, { signal }, this.#closing);
  }

  /** See passing.ts. A read is repeated after a broken connection, a write only if it was not sent. */
  async forward(
    { signal, isWrite, search }: { signal: AbortSignal; isWrite: boolean; search: string },
    send: (url: string, pass: Pass, closing: Closing) => Promise<Response>,
  ): Promise<Response> {
    this.#nearest?.poll();
    this.#routes?.loop.onRequest(search);
    // Only the caller limits the request. The timeout is that of a probe.
    const deadline = new Deadline(this.clock, signal, this.#closing, defaultTimeoutMs);
    deadline.disarm();
    try {
      return await this.#exchange({ isWrite, settings: {} }, deadline, null, async ({ node }) => {
        const response = await send(node.url, this.#pass, this.#closing);
        this.#nodes.responded(node);
        return response;
      });
    } finally {
      deadline.clear();
    }
  }

  get closed(): boolean {
    return this.#closing.closed;
  }

  /** For a wait that is not a request. The caller must clear it. */
  deadline(signal: AbortSignal | undefined, ms: number): Deadline {
    return new Deadline(this.clock, signal, this.#closing, ms);
  }

  /** Resolves after `ms`, or as soon as the signal aborts or this client is closed. */
  async pause(ms: number, signal: AbortSignal | undefined): Promise<void> {
    const deadline = this.deadline(signal, Infinity);
    await sleep(this.clock.after, ms, deadline.signal);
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
      if (deadline.ended === "timeout") {
        this.#nodes.timedOut(node, this.clock.mono() - deadline.ms, deadline.ms);
      }
    }
    // On some runtimes the body of an aborted request ends as if it were complete.
    const ended = this.#ended(deadline, node, false);
    if (ended !== null) throw ended;
  }

  /** Tries the nodes in turn. `earlier`: the attempts that the call has had in batches; null if it bypasses the scheduler. */
  async #exchange<T>(
    { isWrite, settings, subject }: Sending,
    deadline: Deadline,
    earlier: Attempts | null,
    send: (attempt: Attempt) => Promise<T>,
  ): Promise<T> {
    const held = earlier === null ? this.#scheduler?.flush(deadline.signal) : undefined;
    if (held !== undefined) await held;
    const nodes = this.#nodes;
    const endsAt = this.clock.mono() + deadline.ms;
    const begin = (): Attempts => {
      const first = subject && this.#routes?.nodeOf(this.#routes.shardOf(subject));
      return new Attempts(nodes, this.#throttle, first ?? nodes.current, settings, endsAt);
    };
    // Moves are limited, since polls that fail at all nodes would keep moving each other.
    for (let attempts = earlier ?? begin(), moves = 0;;) {
      const { node } = attempts;
      const before = this.#ended(deadline, node, attempts.mayHaveApplied);
      if (before !== null) throw attempts.ended(before);
      const began = sentNow(this.clock, nodes.seen.position, attempts.resends !== null);
      let sent = false;
      const attempt: Attempt = {
        node,
        source: "node",
        resend: attempts.resends?.token,
        endsAt,
        mayMove: moves < nodes.all.length,
      };
      try {
        const isFinal = isWrite && attempts.resends === null;
        if (isFinal && !nodes.isTrusted(node) || !this.#liveness.mayUse(node)) {
          await this.#liveness.probe(node, deadline, isFinal);
        }
        sent = isWrite;
        const result = await send(attempt);
        attempts.succeeded();
        return result;
      } catch (error) {
        const unknown = sent && !neverSent(error);
        const ended = this.#ended(deadline, node, unknown || attempts.mayHaveApplied);
        // A late attempt may have had only a moment.
        if (ended instanceof NoResponse && this.clock.mono() - began.monoMs > ended.ms / 2) {
          nodes.timedOut(node, began.monoMs, ended.ms);
        }
        if (ended !== null) throw attempts.ended(ended, began);
        if (attempt.isMoved) {
          // Its node has not failed this call, and may be the only one that works. So all get another attempt.
          [attempts, moves] = [begin(), moves + 1];
          continue;
        }
        const next = error instanceof CarillonError
          ? attempts.failed(error, attempt.source, began)
          : attempts.failed(unreachable(node.url, error, unknown), "connection", began);
        if (next instanceof CarillonError) throw next;
        if (next > 0) await sleep(this.clock.after, next, deadline.signal);
      }
    }
  }

  /** If the request can fail over, this node gets only a share of the timeout, in case it hangs. `wholeWaitMs`: the part of the deadline that is a long poll. */
  async #ask(attempt: Attempt, call: Call, deadline: Deadline, wholeWaitMs: number = 0): Promise<Answer> {
    const { node, node: { url } } = attempt;
    const { method, path, body, idempotencyKey, timeoutMs = defaultTimeoutMs, waitMs = 0 } = call;
    const nodes = !writes(call) || idempotencyKey !== undefined ? this.#nodes.shares : 1;
    const share = nodes === 1 ? null : new Share(deadline, nodes, waitMs, wholeWaitMs);
    // A node that waited longer than the client would leave the outcome of a retry unknown.
    const nodeMs = leftMs({ timeoutMs, endsAt: attempt.endsAt - waitMs }, this.clock.mono());
    const headers: Record<string, string> = {
      "carillon-timeout": `${Math.ceil(Math.min(timeoutMs / nodes, nodeMs))}ms`,
      ...call.headers,
    };
    this.#routes?.loop.onRequest(path);
    this.#routes?.addTo(headers);
    if (writes(call)) this.#nodes.seen.addTo(headers);
    if (writes(call) && call.session !== undefined) headers["carillon-session"] = call.session;
    if (call.strict === true) headers["carillon-strict"] = "true";
    if (idempotencyKey !== undefined) {
      headers["carillon-resend"] = attempt.resend ?? "no";
      headers["idempotency-key"] = `"${idempotencyKey.replace(/["\\]/g, "\\$&")}"`;
    }
    const { signal, ms } = share ?? deadline;
    const cancelPing = this.#liveness.pingBefore(node, ms, waitMs);
    const move = share !== null && isPoll(call) && attempt.mayMove && !writes(call) && ((): void => {
      attempt.isMoved = true;
      share.abort();
    });
    if (move) this.#nodes.waits.set(move, node);
    try {
      const outgoing = body === undefined ? { method, headers, signal } : { method, headers, signal, body };
      const answer = await this.#sendFor(call)(`${url}${path}`, outgoing);
      this.#nodes.responded(node);
      this.#routes?.learn(answer);
      if (answer.header("carillon-via") !== null) attempt.source = "cluster";
      return answer;
    } catch (error) {
      if (!share?.over) throw error;
      const outcome = !writes(call) || neverSent(error) ? "none" : "unknown";
      throw new NoResponse(url, share.ms, outcome, error);
    } finally {
      share?.disarm();
      cancelPing();
      if (move) this.#nodes.waits.delete(move);
    }
  }

  /** Returns the error if this client has aborted the request to the node, otherwise null. */
  #ended(deadline: Deadline, node: Node, write: boolean): CarillonError | null {
    const outcome = write ? "unknown" : "none";
    switch (deadline.ended) {
      case "timeout":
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

/** Whether it waits for the records of a log, which any node can deliver. */
function isPoll({ waitMs = 0, subject }: Call): boolean {
  return waitMs > 0 && subject !== undefined;
}

function sendingOf(call: Call): Sending {
  return { isWrite: writes(call), settings: call, subject: call.subject };
}

function newRoutes(nodes: Nodes, nearest: Nearest, discovers: boolean): Routes {
  const discovery = discovers ? new Discovery(nodes, nearest) : null;
  return new Routes({
    nodes,
    wantsUrls: discovers,
    onUnusable(hint): void {
      nearest.lookFor(hint.nodes);
      discovery?.add(hint);
    },
  });
}
