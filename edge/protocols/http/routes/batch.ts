/** POST /v1/batch runs independent calls concurrently, and streams each result as soon as it is ready. */
import type { Consumer, Kv, Taken } from "../../../../services/api.ts";
import { withOutcome } from "../../../../services/call/effects.ts";
import { callOn } from "../../../../services/operations/operation.ts";
import { PhaseTimer, withTimer } from "../../../../services/phases.ts";
import { needsOf } from "../../../access/intents.ts";
import type { Session } from "../../../access/session.ts";
import { type BatchCall, callsOfCbor, callsOfJson, parseCall } from "../../../formats/batch_body.ts";
import { verbs } from "../../../formats/batch_verbs.ts";
import { asCarillonError, problemDocument, problems } from "../../../formats/problems.ts";
import type { TxnSteps } from "../../../formats/txn_body.ts";
import { batchDescription } from "../api/batch.ts";
import { isCborBody, readBody } from "../body.ts";
import type { Method, ServerContext } from "../context.ts";
import { isNegligible, leftMs } from "../deadline.ts";
import { accepted, type Format } from "../negotiate.ts";
import { followClient } from "../order.ts";
import { type Attempt, attemptOf, withAttempt, writeOptions } from "../params.ts";
import type { Reply } from "../reply.ts";
import { route, type RouteCall, type Routes } from "../route.ts";
import { admittedOf, sessionOf } from "../sessions.ts";
import { BatchResults } from "../streams/batch_results.ts";
import { BatchData, type Data } from "./batch_data.ts";

const verbNames = [...verbs.map(({ name }) => name), "session"].join(",");

type Counted = readonly [method: Method, route: string, status: number];

/**
 * The metrics count a call as the request that it replaces, with this status unless the result implies another. A verb
 * that is not listed replaces `POST /v1/VERB`, with 200.
 */
const replaced: Readonly<Record<string, Counted>> = {
  get: ["GET", "/v1/kv/{key}", 200],
  put: ["PUT", "/v1/kv/{key}", 204],
  insert: ["PUT", "/v1/kv/{key}", 204],
  update: ["PUT", "/v1/kv/{key}", 204],
  delete: ["DELETE", "/v1/kv/{key}", 204],
  add: ["POST", "/v1/add", 201],
  append: ["POST", "/v1/logs/{log}/records", 201],
  appendAll: ["POST", "/v1/logs/{log}/records", 201],
  appendTo: ["POST", "/v1/append", 201],
  multicast: ["POST", "/v1/multicast", 201],
  scan: ["GET", "/v1/kv", 200],
  count: ["GET", "/v1/count", 200],
  take: ["POST", "/v1/logs/{log}/consumers/{consumer}/take", 200],
  settle: ["POST", "/v1/logs/{log}/consumers/{consumer}/settle", 200],
};

export const batchRoutes: Routes = { "POST /v1/batch": route({ ...batchDescription, isBatch: true, serve }) };

async function serve({ server, limits, request, query }: RouteCall): Promise<Reply> {
  const { timeoutMs = limits.timeoutMs, strict = false } = writeOptions(request, query, limits, true);
  const isCbor = isCborBody(request);
  const body = await readBody(request, limits.batchBodyBytesMax);
  const calls = isCbor ? callsOfCbor(body) : callsOfJson(body);
  const formats: readonly Format[] = isCbor ? ["cbor-seq", "ndjson"] : ["ndjson", "cbor-seq"];
  const format = accepted(request.headers.get("accept"), formats);
  const results = new BatchResults(server.access.clock, format, calls.length);
  const batch = new Batch(
    server,
    request,
    format,
    { timeoutMs, strict, attempt: attemptOf(request) },
    followClient(server, request, query),
    calls,
    results,
  );
  batch.start();
  const reply = await results.reply;
  reply.headers!["carillon-batch-calls"] = verbNames;
  return { ...reply, timer: batch.lastEnded };
}

/** What the headers specify for all calls. */
interface Defaults {
  readonly timeoutMs: number;
  readonly strict: boolean;
  readonly attempt: Attempt;
}

class Batch {
  /** The phases of the call that has ended last. The headers of the response have waited for no other. */
  lastEnded: PhaseTimer | undefined;
  readonly #server: ServerContext;
  readonly #request: Request;
  readonly #calls: readonly unknown[];
  readonly #results: BatchResults;
  readonly #data: BatchData;
  readonly #defaults: Defaults;
  /** It authorizes and admits each call separately. */
  readonly #session: Session;
  readonly #kv: Kv;
  readonly #since: number;
  /** What its writes wait for. It stays if it has rejected. */
  #following: Promise<unknown> | undefined;
  #waitedMs = 0;
  #started = 0;
  /** The calls that have not ended: those that need room, and those that wait for other groups. */
  #running = 0;
  #aside = 0;

  constructor(
    server: ServerContext,
    request: Request,
    format: Format,
    defaults: Defaults,
    following: Promise<unknown> | undefined,
    calls: readonly unknown[],
    results: BatchResults,
  ) {
    const session = sessionOf(request)!;
    this.#calls = calls;
    this.#results = results;
    this.#server = server;
    this.#request = request;
    this.#data = new BatchData(format);
    this.#defaults = defaults;
    this.#session = session.forCalls();
    this.#kv = this.#session.service.kv;
    this.#since = session.timer!.startedMs - (session.admitted?.transitMs ?? 0);
    this.#following = following;
    following?.then(() => {
      this.#following = undefined;
      this.#waitedMs = server.access.clock.mono() - this.#since;
    }, () => {});
  }

  /** Starts the next calls, in order, as far as the batch's share of the node allows. */
  start(): void {
    const { callsPerBatch } = this.#server.access.admission;
    this.#waitedMs = this.#server.access.clock.mono() - this.#since;
    while (this.#started < this.#calls.length && this.#running < callsPerBatch) {
      void this.#run(this.#started++);
    }
    this.#updateRoom();
  }

  readonly #onAside = (isAside: boolean): void => {
    this.#aside += isAside ? 1 : -1;
    this.#running -= isAside ? 1 : -1;
    this.#continue();
  };

  #continue(): void {
    // Not directly, because a call may end or step aside inside `start`.
    if (this.#started < this.#calls.length) queueMicrotask(() => this.start());
    else this.#updateRoom();
  }

  #updateRoom(): void {
    admittedOf(this.#request)?.setAside(this.#running === 0 && this.#aside > 0);
  }

  /** Never rejects. */
  async #run(index: number): Promise<void> {
    let call: BatchCall | undefined;
    let data: Data;
    let status: number;
    const { access } = this.#server;
    const timer = new PhaseTimer(access.clock, this.#since);
    timer.onAside = this.#onAside;
    this.#running++;
    try {
      call = parseCall(this.#calls[index], this.#server.limits);
      withTimer(call.options, timer);
      if (this.#following !== undefined && call.verb.operation.effect !== "read") await this.#following;
      const result = await this.#start(call);
      data = call.verb.name === "take"
        ? await this.#taken(call, index, result as Taken)
        : this.#dataOf(call, index, result);
      status = data["ok"] === false ? 412 : data["entry"] === null ? 404 : data["created"] ? 201 : 0;
    } catch (thrown) {
      const error = asCarillonError(thrown, call !== undefined && call.verb.operation.effect !== "read");
      if (error.code === "internal" || error.code === "corrupt") {
        this.#server.options.report?.(thrown, "POST /v1/batch");
      }
      data = { index, error: problemDocument(error) };
      status = problems[error.code].status;
    }
    this.lastEnded = timer;
    this.#results.add(data);
    this.#running--;
    this.#continue();
    if (call === undefined) return;
    const [method, route, usual] = replaced[call.verb.name] ?? ["POST", `/v1/${call.verb.name}`, 200];
    const totalMs = access.clock.mono() - this.#since;
    this.#server.observe(method, route, status || usual, totalMs / 1_000);
    if (status >= 500) access.latency.observeFailure(timer, status === 504 ? totalMs : null);
    if (!access.latency.observe(timer, totalMs)) return;
    access.latency.log(timer, totalMs, {
      request: `${call.verb.name} in POST /v1/batch`,
      status: String(status || usual),
      traceparent: this.#request.headers.get("traceparent"),
    });
  }

  #start(call: BatchCall): Promise<unknown> {
    const { verb: { operation, owner }, log, args, options } = call;
    const { service } = this.#session;
    const timeoutMs = options.timeoutMs ?? this.#defaults.timeoutMs;
    // A call's own timeout includes the upload.
    const spentMs = options.timeoutMs === undefined ? undefined : this.#waitedMs;
    // Calls with the same timeout share a timer, so a negligible wait is not subtracted.
    options.timeoutMs = isNegligible(this.#waitedMs, timeoutMs)
      ? timeoutMs
      : leftMs(this.#request, timeoutMs, spentMs);
    if (this.#defaults.strict) options.strict ??= true;
    if ("idempotencyKey" in options) withAttempt(options, this.#defaults.attempt);
    if (owner === "kv") return callOn(this.#kv, operation, args);
    if (owner === "log") return callOn(service.log(log), operation, args);
    if (owner === "consumer") {
      // A take releases its records if the client has left.
      if (operation.method === "take") options.signal = this.#request.signal;
      return callOn(this.#consumerOf(call), operation, args);
    }
    if (operation.scope !== "steps") return callOn(service, operation, args);
    const txn = service.txn();
    (args[0] as TxnSteps)(txn);
    return txn.commit(options);
  }

  #consumerOf({ log, consumer }: BatchCall): Consumer {
    return this.#session.service.log(log).consumer(consumer);
  }

  #dataOf(call: BatchCall, index: number, result: unknown): Data {
    const { verb: { operation }, log, args } = call;
    // The read may have waited while its token was revoked.
    if (operation.effect === "read") this.#session.recheck(() => needsOf(operation, args, log));
    return this.#data.of(call, index, result);
  }

  /** Releases jobs that do not fit into the response, so that they lose no attempt. */
  async #taken(call: BatchCall, index: number, taken: Taken): Promise<Data> {
    try {
      return this.#dataOf(call, index, taken);
    } catch (error) {
      await this.#consumerOf(call).settle({ release: taken.jobs.map(({ id }) => id) }).catch((cause) => {
        throw withOutcome(asCarillonError(cause, true), "unknown");
      });
      throw error;
    }
  }
}
