/**
 * One request and its response: the steps before the handler, and how its result or error becomes a `Response`. The
 * middleware and the shortcut in `app.ts` run the same steps.
 */
import { bodyOf, connectionOf } from "#runtime";
import type { CarillonError } from "../../../core/errors.ts";
import { isPosition } from "../../../services/call/arguments/moment.ts";
import { kvOperations } from "../../../services/operations/kv.ts";
import { PhaseTimer } from "../../../services/phases.ts";
import { AbandonedBody, type Arrival } from "../../access/admission.ts";
import type { StreamKind } from "../../access/open_streams.ts";
import { insteadOf } from "../../access/pipeline.ts";
import type { Session } from "../../access/session.ts";
import { hintsHeader } from "../../formats/hints.ts";
import { asCarillonError } from "../../formats/problems.ts";
import type { Connection } from "../../runtime.ts";
import { markStreamed } from "../../runtime/streamed.ts";
import { refuseBody } from "./api/check.ts";
import { announcedBytes } from "./body.ts";
import type { Result, Route, ServerContext } from "./context.ts";
import { authenticate } from "./guard.ts";
import { largeBytes, noRoomFor } from "./large_responses.ts";
import { countTransit, forwardToNode } from "./named_node.ts";
import { followClient } from "./order.ts";
import { none, type Query } from "./params.ts";
import { problemReply, type Reply } from "./reply.ts";
import { serverTiming } from "./server_timing.ts";
import { attachSession } from "./sessions.ts";
import { errorAsEvent } from "./streams/event_source.ts";
import { withTokenInHeader } from "./url_token.ts";

const utf8 = new TextEncoder();

/** A proxy opens another connection when one is full, so it never queues a request behind streams. */
const proxyHeaders: readonly string[] = ["x-forwarded-for", "x-forwarded-proto", "forwarded", "via"];

export class Exchange implements Arrival {
  /** What `run` has produced. */
  reply: Reply | Response | undefined;
  readonly #server: ServerContext;
  readonly #route: Route;
  /** The object that the server knows. `#request` may be a copy without `?access_token=`. */
  readonly #received: Request;
  readonly #method: string;
  readonly #reads: boolean;
  readonly #timer: PhaseTimer;
  #request: Request;
  #session: Session | undefined;
  #query: Query = none;
  /** The node that `?node=` names, if that is another one. */
  #otherNode: string | undefined;
  /** Whether the request ends with its stream, and not when its response begins. */
  #isStreaming = false;

  constructor(server: ServerContext, route: Route, request: Request) {
    this.#server = server;
    this.#timer = new PhaseTimer(server.access.clock);
    this.#route = route;
    this.#received = this.#request = request;
    this.#method = request.method;
    this.#reads = this.#method === "GET" || this.#method === "HEAD";
  }

  /** Returns a promise only if the token has to be verified first. */
  authenticate(): Promise<void> | undefined {
    if (this.#route.isPublic) return;
    this.#request = withTokenInHeader(this.#request);
    const session = authenticate(this.#server, this.#request, this.#received);
    if (session instanceof Promise) return session.then((session) => void (this.#session = session));
    this.#session = session;
  }

  /** Checks the query and the headers against the route's description. */
  validate(): void {
    const { check } = this.#route;
    if (check === null) return;
    this.#query = check(this.#request);
    const name = this.#query.get("node");
    if (name !== this.#server.access.nodeName) this.#otherNode = name;
  }

  admit(): void {
    const session = this.#session;
    if (session === undefined) return;
    attachSession(this.#request, session);
    session.timer = this.#timer;
    const hints = this.#received.headers.get(hintsHeader);
    if (hints !== null) session.collectHints(hints);
    // Forwarding is work like any other, and takes as long as the other node likes.
    if (this.#route.exempt === true && this.#otherNode === undefined) return session.charge();
    const { responses, access, limits } = this.#server;
    // The response to a write cannot be refused afterwards.
    if (this.#route.returnsData === true && !responses.hasRoom(0)) {
      throw access.admission.refuse("other clients have not read their large responses yet");
    }
    const writes = !this.#reads && this.#route.isBatch !== true;
    const bytes = announcedBytes(this.#request, limits.batchBodyBytesMax);
    session.admit(writes, bytes, this.#route.runs?.isRenewal).arrival = this;
  }

  get streamKind(): StreamKind {
    return this.#route.runs === kvOperations.watch || this.#route.watches === true ? "watch" : "stream";
  }

  connection(): Connection | null {
    const connection = connectionOf(this.#received);
    const isProxied = proxyHeaders.some((name) => this.#received.headers.has(name));
    return connection !== null && isProxied ? { ...connection, streamsMax: Infinity } : connection;
  }

  handle(): Result {
    if (this.#otherNode !== undefined) {
      return forwardToNode(this.#server, this.#request, this.#otherNode);
    }
    const reading = this.#route.ignoresBody === true ? refuseBody(this.#request) : undefined;
    return reading === undefined ? this.#serve() : reading.then(() => this.#serve());
  }

  #serve(): Result {
    const { handle, runs, isBatch } = this.#route;
    const writes = runs !== undefined && runs.effect !== "read";
    const refusal = writes || isBatch ? countTransit(this.#server, this.#request) : undefined;
    if (refusal !== undefined) return refusal;
    const following = writes ? followClient(this.#server, this.#request, this.#query) : undefined;
    if (following === undefined) return handle!(this.#request, this.#query, this.#session);
    return following.then(() => handle!(this.#request, this.#query, this.#session));
  }

  async run(): Promise<void> {
    this.reply = await this.handle();
  }

  /** The last step that may fail. */
  complete(reply: Reply | Response): Reply | Response {
    // A read may have waited while its token was removed. A write still gets its result.
    if (this.#reads) this.#recheck(reply);
    this.#isStreaming = typeof reply.body === "function" && this.#method !== "HEAD";
    return reply;
  }

  /** The reply for whatever a step or the handler has thrown. Never rejects. */
  fail(thrown: unknown): Result {
    const error = this.#errorOf(thrown);
    if (error.code === "internal" || error.code === "corrupt") this.#report(thrown);
    const isRefusal = error.code === "unauthenticated" || error.code === "overloaded";
    if (isRefusal && this.#session === undefined) return this.#refuseToken(error);
    if (!(error instanceof AbandonedBody)) return errorAsEvent(this.#request, error) ?? problemReply(error);
    const late = { status: 408, title: "Request timed out" };
    return problemReply(error, { connection: "close" }, error.code === "timeout" ? late : undefined);
  }

  /** Records the request in the metrics, and releases its admission unless a stream follows. Never throws. */
  finish(reply: Reply | Response): Response {
    const admitted = this.#session?.admitted;
    const isForData = admitted !== undefined && this.#route.runs?.isStream === false;
    // It may have failed before its call, such as with a body that never arrived. A named node measures its own.
    if (isForData && this.#timer.kind === null && this.#otherNode === undefined) {
      this.#timer.onCall(!this.#reads);
    }
    const totalMs = this.#server.access.clock.mono() - this.#timer.startedMs;
    this.#server.observe(this.#method, this.#route.name, reply.status, totalMs / 1_000);
    if (admitted?.isLingering === false) this.#observeLatency(reply.status, totalMs);
    if (!this.#isStreaming) admitted?.leave();
    if (reply instanceof Response) return markStreamed(this.#received), reply;
    // Only a transaction that has changed nothing may be treated like a read.
    const wrote = !this.#reads && reply.status < 400 &&
      !(this.#route.returnsData === true && admitted?.effects.none === true);
    try {
      return this.respond(reply, totalMs, wrote);
    } catch (thrown) {
      // The runtime has refused a header, or a stream could not begin.
      admitted?.leave();
      this.#report(thrown);
      return this.respond(problemReply(this.#errorOf(thrown)), totalMs);
    }
  }

  /** Adds the headers that all responses have. `wrote`: the result of a write is sent even if there is no room for it. */
  respond(reply: Reply, totalMs: number, wrote = false): Response {
    const { access, responses } = this.#server;
    const hasBody = this.#method !== "HEAD";
    const headers = reply.headers ?? {};
    const trail = this.#session?.trail;
    const position = headers["carillon-position"] = reply.position ?? trail?.position ?? access.position();
    // The headers of a batch precede its results, and a refusal may be reused for other clients.
    if (this.#session !== undefined && this.#route.isBatch !== true) {
      const token = this.#received.headers.get("carillon-session");
      if (token !== null) {
        headers["carillon-session"] = isPosition(token) && token > position ? token : position;
      }
    }
    // The reply of a named node has these already.
    headers["carillon-served-by"] ??= trail?.servedBy === undefined
      ? access.nodeName
      : access.nameOf(trail.servedBy);
    if (trail?.servedBy !== undefined) headers["carillon-via"] = access.nodeName;
    const hints = this.#session?.hints;
    if (hints) headers[hintsHeader] = hints;
    headers["server-timing"] = serverTiming(totalMs, reply.timer ?? this.#timer);
    headers["x-content-type-options"] = "nosniff";
    headers["cache-control"] ??= "no-store";
    // The node will be gone when the next request arrives on this connection.
    if (access.isDraining()) {
      headers["connection"] = "close";
      // HTTP/2 drops that header.
      headers["carillon-draining"] = "true";
    }
    let body: BodyInit | null = null;
    if (typeof reply.body === "function") {
      markStreamed(this.#received);
      if (hasBody) body = reply.body(() => this.#session?.admitted?.leave());
    } else if (reply.body !== undefined && reply.body !== null) {
      const bytes = typeof reply.body === "string" ? utf8.encode(reply.body) : reply.body;
      // Also for HEAD: a response without a length counts as a stream, whose connection may be idle for long.
      headers["content-length"] = String(bytes.byteLength);
      if (hasBody && bytes.byteLength >= largeBytes) {
        if (!responses.hasRoom(bytes.byteLength) && !wrote) {
          return this.respond(
            problemReply(this.#errorOf(access.admission.refuse(noRoomFor(bytes.byteLength)))),
            totalMs,
          );
        }
        markStreamed(this.#received);
        body = responses.send(bytes, this.#received);
      } else if (hasBody) body = bodyOf(bytes as Uint8Array<ArrayBuffer>);
    }
    return new Response(body, { status: reply.status, headers });
  }

  #observeLatency(status: number, totalMs: number): void {
    const { access } = this.#server;
    if (status >= 500) access.latency.observeFailure(this.#timer, status === 504 ? totalMs : null);
    if (!access.latency.observe(this.#timer, totalMs)) return;
    const { servedBy } = this.#session!.trail;
    access.latency.log(this.#timer, totalMs, {
      request: `${this.#method} ${this.#route.name}`,
      status: String(status),
      traceparent: this.#received.headers.get("traceparent"),
      servedBy: servedBy === undefined ? undefined : access.nameOf(servedBy),
    });
  }

  #refuseToken(error: CarillonError): Result {
    const { access, refusals } = this.#server;
    const event = errorAsEvent(this.#request, error);
    const refusal = (): Reply | Response => {
      if (event !== null || this.#method === "HEAD" || access.isDraining()) {
        return event ?? problemReply(error);
      }
      return refusals.response(error, access.clock.mono(), () => {
        const reply = problemReply(error);
        return [this.respond(reply, 0), reply.body as string];
      });
    };
    const delay = refusals.delay(this.#request, access.clock.mono());
    return delay === null ? refusal() : delay.then(refusal);
  }

  #recheck(reply: Reply | Response): void {
    try {
      this.#session?.recheck();
    } catch (error) {
      // Nothing will read the stream that has been opened.
      if (reply instanceof Response) reply.body?.cancel().catch(() => {});
      else if (typeof reply.body === "function") reply.body(() => {}).cancel().catch(() => {});
      throw error;
    }
  }

  /** Its outcome takes into account what the request has written. */
  #errorOf(thrown: unknown): CarillonError {
    const interruption = this.#session?.interruption ?? null;
    const error = interruption === null
      ? asCarillonError(thrown, !this.#reads)
      : insteadOf(thrown, interruption);
    return this.#session?.admitted?.effects.correct(error) ?? error;
  }

  #report(thrown: unknown): void {
    this.#server.options.report?.(thrown, `${this.#method} ${this.#route.name}`);
  }
}
