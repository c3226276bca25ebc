/**
 * Decides when a call is sent, and with which others. Calls that are made in the same tick share a batch; a lone call is
 * sent as an ordinary request. Each keeps its own result, timeout, signal and retries. Batched calls share one timer.
 */
import { CarillonError } from "../../core/errors.ts";
import { effectsOf, withOutcome } from "../../services/call/effects.ts";
import { defaultServiceLimits } from "../../services/limits.ts";
import { later } from "../timer.ts";
import { Attempts } from "./attempts.ts";
import { Backlog } from "./backlog.ts";
import { type BatchFailure, failureBy, sendBatch } from "./batch.ts";
import { type Call, type FullAnswer, type Operation, timeoutOf } from "./call.ts";
import type { Closing } from "./closing.ts";
import { graceFor } from "./deadline.ts";
import { cancelled, closed, errorOfProblem, NoResponse } from "./failure.ts";
import { asDocument, type Document, malformed } from "./items.ts";
import type { Node, Nodes } from "./nodes.ts";
import { afterTick } from "./platform.ts";
import type { Send } from "./send.ts";
import type { Throttle } from "./throttle.ts";

/** Smaller than a node allows, so that the client and the node work on different batches at the same time. */
const callsPerBatch = 64;
const bytesPerBatch = 256 << 10;
/** A larger value gains little from a batch, and would delay the others. */
const itemBytesMax = 32 << 10;
/** A call stops counting towards the limit after this long, so that blocked calls cannot hold back the others. */
const slotMs = 500;
/** The least interval of the timer, and how long the error for refused calls is reused. */
const pollMs = 10;

export interface SchedulerOptions {
  readonly nodes: Nodes;
  readonly throttle: Throttle;
  readonly closing: Closing;
  readonly batches: boolean;
  /** Adds the token. */
  readonly send: Send;
  /** Sends a request, with retries. `attempts`: those that the call has had so far. */
  readonly request: (call: Call, attempts: Attempts | null) => Promise<FullAnswer>;
  /** Throws unless the node responds. */
  readonly probe: (node: Node, timeoutMs: number) => Promise<void>;
}

/** The calls of a batch. One that has ended or moved on is replaced by null. */
interface Batch {
  readonly node: Node;
  readonly calls: (Pending | null)[];
  readonly controller: AbortController;
  open: number;
  /** Some call no longer waits for its result, so the response may take long to end. */
  isAbandoned: boolean;
}

interface Pending {
  readonly operation: Operation<unknown>;
  readonly resolve: (value: unknown) => void;
  readonly reject: (error: unknown) => void;
  readonly timeoutMs: number;
  readonly endsAt: number;
  /** A call that is sent `alone` has its own timer, and listens to its signal itself. */
  state: "waiting" | "ready" | "batched" | "paused" | "alone" | "ended";
  /** When it ends its wait or pause, or its batch has had enough time. */
  dueAt: number;
  sentAt: number;
  hasSlot: boolean;
  /** Null until an attempt has failed. */
  attempts: Attempts | null;
  batch: Batch | null;
  index: number;
  onAbort: (() => void) | null;
}

export class Scheduler {
  readonly #options: SchedulerOptions;
  readonly #pending = new Set<Pending>();
  readonly #backlog = new Backlog<Pending>();
  #ready: Pending[] = [];
  readonly #refused: Pending["reject"][] = [];
  #isFlushing = false;
  #timerAt = Infinity;
  #cancelTimer = (): void => {};
  /** A moving average of the values in results, which bounds the reads in a batch. */
  #resultBytes = 0;
  #refusal: { readonly error: CarillonError; readonly until: number } | null = null;

  constructor(options: SchedulerOptions) {
    this.#options = options;
    options.closing.add(() => {
      for (const call of this.#pending) {
        if (call.state !== "alone") this.#fail(call, closed(outcomeOf(call)));
      }
    });
  }

  run<T>(operation: Operation<T>): Promise<T> {
    return new Promise<T>((resolve, reject) => {
      const { throttle, closing } = this.#options;
      const { settings, settings: { signal } } = operation;
      const timeoutMs = timeoutOf(settings);
      if (closing.closed) return reject(closed("none"));
      if (signal?.aborted) return reject(cancelled("none", signal.reason));
      const now = performance.now();
      const waits = operation.isUrgent !== true && (this.#backlog.length > 0 || !throttle.hasRoom);
      if (waits && this.#backlog.isTooLong(timeoutMs, now, throttle.limit / slotMs)) {
        return this.#refuse(reject);
      }
      const call: Pending = {
        operation,
        resolve: resolve as (value: unknown) => void,
        reject,
        timeoutMs,
        endsAt: now + timeoutMs,
        state: "waiting",
        // The rest is left for the node.
        dueAt: now + timeoutMs * 0.75,
        sentAt: now,
        hasSlot: false,
        attempts: null,
        batch: null,
        index: 0,
        onAbort: null,
      };
      signal?.addEventListener(
        "abort",
        call.onAbort = () => this.#fail(call, cancelled(outcomeOf(call), signal.reason)),
      );
      this.#pending.add(call);
      if (!waits) return this.#makeReady(call);
      this.#backlog.push(call, now);
      this.#wakeAt(Math.min(call.dueAt, now + slotMs / 4));
    });
  }

  /** Waits until the caller has a handler: on Node, rejecting a promise without one costs more than the rest of the call. */
  #refuse(reject: Pending["reject"]): void {
    if (this.#refused.push(reject) > 1) return;
    queueMicrotask(() => {
      const error = this.#overloaded(performance.now());
      for (const reject of this.#refused.splice(0)) reject(error);
    });
  }

  #makeReady(call: Pending): void {
    call.state = "ready";
    call.dueAt = Infinity;
    if (!call.hasSlot) this.#options.throttle.inFlight++;
    call.hasSlot = true;
    this.#ready.push(call);
    this.#flushSoon();
  }

  /** A lone call waits only for the code that is running. Among others, it waits for the rest of the tick. */
  #flushSoon(): void {
    if (this.#isFlushing) return;
    this.#isFlushing = true;
    if (this.#pending.size > 1) afterTick(this.#flush);
    else queueMicrotask(this.#flush);
  }

  readonly #flush = (): void => {
    const { nodes, throttle, batches } = this.#options;
    const now = performance.now();
    while (this.#backlog.length > 0 && throttle.hasRoom) {
      const call = this.#backlog.shift();
      if (call.state !== "waiting") continue;
      if (call.dueAt > now) this.#makeReady(call);
      else this.#fail(call, this.#overloaded(now));
    }
    const ready = this.#ready;
    this.#ready = [];
    this.#isFlushing = false;
    const byNode = new Map<Node, Pending[]>();
    for (const call of ready) {
      if (call.state !== "ready") continue;
      call.sentAt = now;
      const node = call.attempts?.node ?? nodes.current;
      if (!batches || node.unbatchedUntil > now || !this.#fits(call)) this.#sendAlone(call);
      else if (byNode.get(node)?.push(call) === undefined) byNode.set(node, [call]);
    }
    for (const [node, calls] of byNode) {
      if (calls.length === 1) this.#sendAlone(calls[0]!);
      else for (const some of this.#split(calls)) void this.#sendBatch(node, some);
    }
  };

  #fits(call: Pending): boolean {
    return call.operation.item !== null && this.#bytesOf(call) <= itemBytesMax &&
      call.timeoutMs <= defaultServiceLimits.timeoutMsMax;
  }

  #bytesOf({ operation }: Pending): number {
    return operation.writes ? operation.bytes : operation.bytes + this.#resultBytes;
  }

  /** Into batches of similar size. */
  *#split(calls: readonly Pending[]): Generator<Pending[]> {
    const size = Math.ceil(calls.length / Math.ceil(calls.length / callsPerBatch));
    for (let from = 0, to = 0; from < calls.length; from = to) {
      for (let bytes = 0; to < calls.length && to - from < size && bytes < bytesPerBatch; to++) {
        bytes += this.#bytesOf(calls[to]!);
      }
      yield calls.slice(from, to);
    }
  }

  #sendAlone(call: Pending): void {
    const { operation } = call;
    this.#leaveBatch(call);
    this.#unlisten(call);
    call.state = "alone";
    call.dueAt = Infinity;
    const timeoutMs = leftMs(call, performance.now());
    const send = async (): Promise<unknown> => {
      const request = { ...operation.request(), ...operation.settings, timeoutMs };
      const reply = await this.#options.request(request, call.attempts);
      if (operation.item !== null && !operation.writes) this.#sawValue(reply.bytes.byteLength);
      try {
        return operation.fromReply(reply);
      } catch (error) {
        throw unreadable(operation, error);
      }
    };
    send().then((value) => this.#succeed(call, value), (error) => this.#fail(call, error));
  }

  async #sendBatch(node: Node, calls: Pending[]): Promise<void> {
    const { nodes, closing, send, probe } = this.#options;
    if (!nodes.isTrusted(node) && calls.some(({ operation }) => !canFailOver(operation))) {
      const { endsAt, sentAt } = calls.reduce((a, b) => a.endsAt <= b.endsAt ? a : b);
      const failure = await probe(node, Math.ceil(Math.max(1, endsAt - sentAt))).then(
        () => null,
        (error: unknown) => failureBy(node.url, error, false),
      );
      calls = calls.filter(({ state }) => state === "ready");
      if (failure !== null || calls.length === 0) {
        return calls.forEach((call) => this.#lost(call, node, failure!));
      }
    }
    const now = performance.now();
    const controller = new AbortController();
    const batch: Batch = { node, calls, controller, open: calls.length, isAbandoned: false };
    const shares = calls.map((call, index) => this.#enter(call, batch, index, now));
    const timeoutMs = Math.max(...shares);
    const abort = (): void => controller.abort();
    closing.add(abort);
    const failure = await sendBatch({
      url: node.url,
      items: calls.map((call, index) => itemOf(call.operation, shares[index]!, timeoutMs)),
      timeoutMs,
      signal: controller.signal,
      send,
      onResponse: () => nodes.responded(node),
      onResult: (index, result) => this.#onResult(batch, batch.calls[index] ?? null, result),
    });
    closing.delete(abort);
    if (batch.open === 0) return;
    const cause = failure ?? failureBy(node.url, new Error("its response lacks a result"), true);
    if (cause.kind === "refused" && cause.isLasting) nodes.refusesBatches(node);
    for (const call of batch.calls) {
      if (call === null) continue;
      this.#leaveBatch(call);
      this.#lost(call, node, cause);
    }
  }

  /** Returns the node's timeout. If the call can fail over, that is only a share, in case the node hangs. */
  #enter(call: Pending, batch: Batch, index: number, now: number): number {
    const nodes = canFailOver(call.operation) ? this.#options.nodes.all.length : 1;
    const left = leftMs(call, now);
    const shareMs = Math.min(left, Math.ceil(call.timeoutMs / nodes));
    call.state = "batched";
    call.batch = batch;
    call.index = index;
    call.dueAt = now + shareMs + graceFor(shareMs, 1 / nodes);
    this.#wakeAt(call.dueAt);
    return shareMs;
  }

  #onResult(batch: Batch, call: Pending | null, result: Document): void {
    if (call === null) return;
    const { operation } = call;
    this.#leaveBatch(call);
    try {
      if (result.error !== undefined) {
        const error = errorOfProblem(asDocument(result.error), operation.writes) ??
          malformed("it has an unknown error");
        const { valueBytes } = error.facts;
        if (error.code !== "too-large" || typeof valueBytes !== "number") {
          return this.#retry(call, batch.node, error, true);
        }
        // The response had no room left for the value.
        this.#sawValue(valueBytes);
        return this.#sendAlone(call);
      }
      if (!operation.writes) {
        this.#sawValue((result.entry as { bytes?: Uint8Array } | null)?.bytes?.length ?? 0);
      } else if (result.ok !== false) effectsOf(operation.settings)?.add();
      this.#succeed(call, operation.fromResult(result));
    } catch (error) {
      this.#fail(call, unreadable(operation, error));
    }
  }

  #sawValue(bytes: number): void {
    this.#resultBytes += (bytes - this.#resultBytes) / 16;
  }

  #lost(call: Pending, node: Node, failure: BatchFailure): void {
    if (failure.kind === "refused") return this.#sendAlone(call);
    this.#retry(call, node, call.operation.writes ? failure.ofWrite : failure.ofRead, failure.isReported);
  }

  #retry(call: Pending, node: Node, error: CarillonError, isReported: boolean): void {
    const { nodes, throttle } = this.#options;
    const isKeyed = call.operation.settings.idempotencyKey !== undefined;
    const attempts = call.attempts ??= new Attempts(nodes, throttle, node, isKeyed, call.endsAt);
    if (error instanceof NoResponse) nodes.leave(node);
    const next = attempts.failed(error, isReported, call.sentAt);
    if (next instanceof CarillonError) return this.#fail(call, next);
    const now = performance.now();
    if (next === 0 && now < call.endsAt) return this.#makeReady(call);
    this.#release(call);
    call.state = "paused";
    this.#wakeAt(call.dueAt = Math.min(now + next, call.endsAt));
  }

  #wakeAt(at: number): void {
    if (at >= this.#timerAt - pollMs) return;
    this.#cancelTimer();
    this.#timerAt = at;
    this.#cancelTimer = later(Math.max(pollMs, at - performance.now()), () => this.#poll());
  }

  #poll(): void {
    const now = performance.now();
    let next = this.#timerAt = Infinity;
    for (const call of this.#pending) {
      if (call.state !== "ready" && now - call.sentAt > slotMs) this.#release(call);
      if (call.dueAt <= now) this.#onDue(call, now);
      else next = Math.min(next, call.dueAt);
    }
    if (this.#pending.size === 0) return;
    this.#wakeAt(this.#backlog.length > 0 ? Math.min(next, now + slotMs / 4) : next);
  }

  #onDue(call: Pending, now: number): void {
    if (call.state === "waiting") return this.#fail(call, this.#overloaded(now));
    const node = call.batch?.node ?? call.attempts!.node;
    if (now >= call.endsAt) {
      const error = new NoResponse(node.url, call.timeoutMs, outcomeOf(call));
      this.#options.nodes.leave(node);
      return this.#fail(call, call.attempts?.ended(error) ?? error);
    }
    if (call.state === "paused") return this.#makeReady(call);
    const shareMs = Math.ceil(call.timeoutMs / this.#options.nodes.all.length);
    const error = new NoResponse(node.url, shareMs, call.operation.writes ? "unknown" : "none");
    this.#abandon(call);
    this.#retry(call, node, error, false);
  }

  #succeed(call: Pending, value: unknown): void {
    this.#options.throttle.succeeded(call.sentAt, this.#backlog.length > 0);
    this.#end(call);
    call.resolve(value);
  }

  #fail(call: Pending, error: unknown): void {
    this.#abandon(call);
    this.#end(call);
    call.reject(error);
  }

  #end(call: Pending): void {
    call.state = "ended";
    this.#unlisten(call);
    this.#pending.delete(call);
    this.#release(call);
    if (this.#pending.size > 0 || this.#timerAt === Infinity) return;
    // The timer would keep the process alive.
    this.#cancelTimer();
    this.#timerAt = Infinity;
  }

  #release(call: Pending): void {
    if (!call.hasSlot) return;
    call.hasSlot = false;
    this.#options.throttle.inFlight--;
    if (this.#backlog.length > 0) this.#flushSoon();
  }

  #unlisten(call: Pending): void {
    if (call.onAbort !== null) call.operation.settings.signal!.removeEventListener("abort", call.onAbort);
    call.onAbort = null;
  }

  #abandon(call: Pending): void {
    if (call.batch !== null) call.batch.isAbandoned = true;
    this.#leaveBatch(call);
  }

  #leaveBatch(call: Pending): void {
    const { batch } = call;
    if (batch === null) return;
    call.batch = batch.calls[call.index] = null;
    if (--batch.open === 0 && batch.isAbandoned) batch.controller.abort();
  }

  /** An error costs more than a call, and an overloaded client refuses many. */
  #overloaded(now: number): CarillonError {
    if (this.#refusal === null || now > this.#refusal.until) {
      const message =
        `Cannot send this request in time: ${this.#backlog.length} calls of this client are waiting ` +
        "for the cluster; nothing was sent, so reduce the load, or retry later";
      const error = new CarillonError("overloaded", message, { retryable: true, retryAfterMs: 1_000 });
      this.#refusal = { error, until: now + pollMs };
    }
    return this.#refusal.error;
  }
}

function canFailOver({ writes, settings }: Operation<unknown>): boolean {
  return !writes || settings.idempotencyKey !== undefined;
}

/** The error for a result that cannot be parsed. */
function unreadable({ writes }: Operation<unknown>, error: unknown): unknown {
  return writes && error instanceof CarillonError ? withOutcome(error, "unknown") : error;
}

/** For a call that ends without a result. */
function outcomeOf({ operation, state, attempts }: Pending): "unknown" | "none" {
  return operation.writes && state === "batched" || attempts?.mayHaveApplied === true ? "unknown" : "none";
}

/** A short wait is not subtracted, because a node serves calls with the same timeout with one timer. */
function leftMs({ timeoutMs, endsAt }: Pending, now: number): number {
  const left = endsAt - now;
  return timeoutMs - left < Math.max(pollMs, timeoutMs / 16) ? timeoutMs : Math.max(1, Math.floor(left));
}

function itemOf({ item, settings }: Operation<unknown>, timeoutMs: number, defaultMs: number): Document {
  const { strict, idempotencyKey } = settings;
  if (strict === true) item!.strict = true;
  if (idempotencyKey !== undefined) item!.idempotencyKey = idempotencyKey;
  return timeoutMs === defaultMs ? item! : { ...item, timeout: timeoutMs / 1_000 };
}
