/**
 * Decides when a call is sent, and with which others. Calls that are made in the same tick share a batch; a lone call is
 * sent as an ordinary request. Each keeps its own result, timeout, signal and retries. Batched calls share one timer.
 * Requests to one node are sent in the order of their calls, unless a lane is full or a call waits for another node.
 * Calls for a busy node may wait for those of later ticks: see gathering.ts.
 */
import { CarillonError } from "../../core/errors.ts";
import { effectsOf } from "../../services/call/effects.ts";
import { type Sent, sentNow } from "../../services/call/idempotency/resends.ts";
import { cancelled, closed, errorOfProblem, NoResponse } from "../requests/failure.ts";
import type { Send } from "../requests/send.ts";
import type { Timers } from "../util/timer.ts";
import { Attempts, type Source } from "./attempts.ts";
import { type BatchFailure, checkBatches, failureBy, ResultSizes, sendBatch, stopBatches } from "./batch.ts";
import { Busy } from "./busy.ts";
import { type Call, type CallSettings, type FullAnswer, type Operation, timeoutOf } from "./call.ts";
import type { Closing } from "./closing.ts";
import { currentContext } from "./context.ts";
import { graceFor } from "./deadline.ts";
import { Detours } from "./detours.ts";
import { Gathering, isSimple } from "./gathering.ts";
import { asDocument, type Document, malformed, resultIn } from "./items.ts";
import { type Lane, Lanes } from "./lanes.ts";
import type { Node, Nodes } from "./nodes.ts";
import { fits, joins, split } from "./packing.ts";
import {
  type Batch,
  canFailOver,
  isKeyed,
  itemOf,
  joinsResends,
  leftMs,
  outcomeOf,
  type Pending,
  pollMs,
  resendOf,
  unreadable,
} from "./pending.ts";
import { type Pipeline, Pipelines } from "./pipelines.ts";
import type { Routes } from "./routes.ts";

/** A call stops counting towards the limit after this long, so that blocked calls cannot hold back the others. */
const slotMs = 500;
/** Calls wait this long, or an eighth of their timeout, for the check of a node or for the writes before them. */
const holdMs = 1_000;

export interface SchedulerOptions {
  readonly nodes: Nodes;
  /** Null if all calls go to the current node. */
  readonly routes: Routes | null;
  readonly backsOff: boolean;
  readonly closing: Closing;
  /** Returns a `Send` that adds the token of this call. */
  readonly sendFor: (settings: CallSettings, node: Node) => Send;
  /** Sends a request, with retries. `attempts`: those that the call has had so far. */
  readonly request: (call: Call, attempts: Attempts) => Promise<FullAnswer>;
  /** See `Liveness.pingBefore`. */
  readonly pingBefore: (node: Node, timeoutMs: number) => () => void;
}

export class Scheduler {
  readonly #clock: Timers;
  readonly #options: SchedulerOptions;
  readonly #pending = new Set<Pending>();
  readonly #lanes: Lanes<Pending>;
  readonly #pipelines = new Pipelines<Pending>();
  /** Null if the client does not route. */
  readonly #detours: Detours | null;
  /** The lanes in which calls wait. */
  readonly #full = new Set<Lane<Pending>>();
  /** The calls that wait for the check of their node. */
  readonly #held = new Map<Node, Pending[]>();
  readonly #behindHeld: (() => void)[] = [];
  readonly #gathering: Gathering;
  /** The calls of this tick, after those that wait for a larger batch. */
  #ready: Pending[] = [];
  #isFlushing = false;
  #timerAt = Infinity;
  #cancelTimer = (): void => {};
  readonly #resultSizes = new ResultSizes();
  readonly #busy: Busy;

  constructor(options: SchedulerOptions) {
    this.#clock = options.nodes.platform.clock;
    this.#options = options;
    this.#busy = new Busy(this.#clock, this.#pending);
    this.#detours = options.routes && new Detours(this.#enqueue);
    this.#lanes = new Lanes(options.backsOff);
    this.#gathering = new Gathering(this.#clock, () => this.#flushSoon());
  }

  /** Unless the call `mayShare` a request, all of its requests are sent from the caller's context. */
  run<T>(operation: Operation<T>, mayShare: boolean): Promise<T> {
    return new Promise<T>((resolve, reject) => {
      const { closing, routes } = this.#options;
      const { settings, settings: { signal } } = operation;
      const timeoutMs = timeoutOf(settings);
      if (closing.closed) return reject(closed("none"));
      if (signal?.aborted) return reject(cancelled("none", signal.reason));
      if (!mayShare && this.#gathering.hasWaiting) this.#flush(false);
      const now = this.#clock.mono();
      routes?.loop.onCall(operation, closing.isIdle, now);
      const detour = this.#detours?.allows(operation) ? routes!.followersFor(operation) : undefined;
      const isBehind = this.#detours?.mustWait(operation) === true;
      const shard = detour ?? routes?.shardOf(operation);
      const name = routes !== null && operation.writes ? operation.key ?? operation.log : undefined;
      const pipeline = name === undefined ? null : this.#pipelines.enter(name, shard?.lane || operation.lane);
      const lane = this.#lanes.enter(pipeline?.lane ?? (shard?.lane || operation.lane), now);
      const { backlog, throttle } = lane;
      const waits = operation.isUrgent !== true && (backlog.length > 0 || !throttle.hasRoom);
      const waitedMs = now - (backlog.oldest?.sentAt ?? now);
      if (waits && backlog.isTooLong(timeoutMs, now, throttle.share / slotMs, waitedMs)) {
        this.#lanes.leave(lane);
        if (pipeline !== null) this.#pipelines.leave(pipeline, false);
        return this.#busy.refuse(reject);
      }
      // Writes that have just stopped waiting go first.
      const isNow = !waits && !isBehind && !mayShare && (routes === null || this.#ready.length === 0);
      const call: Pending = {
        operation,
        resolve: resolve as (value: unknown) => void,
        reject,
        lane,
        inContext: isNow || mayShare ? null : currentContext(),
        shard,
        pipeline,
        node: null,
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
      if (this.#pending.add(call).size === 1) closing.add(this.#onClose);
      this.#detours?.enter(call, detour !== undefined, isBehind);
      if (detour !== undefined) this.#wakeAt(now + holdMs);
      if (isBehind) this.#wakeAt(call.dueAt);
      else if (waits) this.#enqueue(call);
      else if (!isNow) this.#makeReady(call);
      else if (this.#route(call, now) !== null) this.#sendAlone(call);
      else call.inContext = currentContext();
    });
  }

  /**
   * Sends the calls of this tick now, so that a request that bypasses the scheduler does not overtake them. Returns a
   * promise if they have to wait for the check of their node. The signal resolves it early.
   */
  flush(signal: AbortSignal): Promise<void> | undefined {
    if (this.#ready.length > 0) this.#flush(false);
    if (this.#held.size === 0 || signal.aborted) return;
    return new Promise((resolve) => {
      const end = (): void => {
        cancel();
        resolve();
      };
      // A hold whose calls have been cancelled lasts as long as its check.
      const cancel = this.#clock.after(holdMs, end);
      this.#behindHeld.push(end);
      signal.addEventListener("abort", end, { once: true });
    });
  }

  readonly #onClose = (): void => {
    for (const call of this.#pending) {
      if (call.state !== "alone") this.#fail(call, closed(outcomeOf(call)));
    }
  };

  readonly #enqueue = (call: Pending): void => {
    const { lane } = call;
    if (lane.backlog.length === 0 && lane.throttle.hasRoom) return this.#makeReady(call);
    const now = this.#clock.mono();
    lane.backlog.push(call, now);
    this.#full.add(lane);
    this.#wakeAt(Math.min(call.dueAt, now + slotMs / 4));
  };

  #makeReady(call: Pending): void {
    call.state = "ready";
    call.dueAt = Infinity;
    this.#takeSlot(call);
    this.#ready.push(call);
    this.#flushSoon();
  }

  /** A lone call waits only for the code that is running. Among others, it waits for the rest of the tick. */
  #flushSoon(): void {
    if (this.#isFlushing) return;
    this.#isFlushing = true;
    if (this.#pending.size > 1) this.#clock.soon(this.#onTickEnd);
    else queueMicrotask(this.#onTickEnd);
  }

  readonly #onTickEnd = (): void => this.#flush(true);

  /** `mayWait`: for larger batches. If one call cannot, none does, so that it overtakes none. */
  #flush(mayWait: boolean): void {
    const now = this.#clock.mono();
    for (const lane of this.#full) {
      while (lane.backlog.length > 0 && lane.throttle.hasRoom) {
        const call = lane.backlog.shift();
        if (call.state !== "waiting") continue;
        if (call.dueAt > now) this.#makeReady(call);
        else this.#fail(call, this.#busy.error(now));
      }
      if (lane.backlog.length === 0) this.#full.delete(lane);
    }
    const ready = this.#ready;
    this.#ready = [];
    this.#isFlushing = false;
    const byNode = new Map<Node, Pending[]>();
    for (const call of ready) {
      if (call.state !== "ready") continue;
      call.sentAt = now;
      const node = call.attempts?.node ?? this.#route(call, now);
      mayWait &&= node !== null && isSimple(call) && fits(call, this.#resultSizes);
      if (node === null) continue;
      if (call.inContext !== null) this.#sendAlone(call);
      else if (byNode.get(node)?.push(call) === undefined) byNode.set(node, [call]);
    }
    const nodes = byNode.size;
    this.#ready.unshift(...this.#gathering.take(byNode, mayWait, now));
    for (const [node, calls] of byNode) {
      if (!this.#holds(node, calls, now)) this.#send(node, calls, nodes);
    }
  }

  /** Chooses the node of the first attempt. Null if the call has to wait for earlier writes at another node. */
  #route(call: Pending, now: number): Node | null {
    const { nodes, routes } = this.#options;
    // A write that has waited for a larger batch already counts in its pipeline.
    if (call.pipeline !== null && call.node !== null) return call.node;
    const node = routes?.nodeOf(call.shard) ?? nodes.current;
    if (call.pipeline === null || this.#pipelines.admits(call.pipeline, call, node)) return call.node = node;
    call.state = "behind";
    this.#wakeAt(call.dueAt = now + Math.min(holdMs, call.timeoutMs / 8));
    return null;
  }

  /** The writes that have waited precede those that are ready. */
  #resume(pipeline: Pipeline<Pending>): void {
    const calls = this.#pipelines.release(pipeline).filter(({ state }) => state === "behind");
    if (calls.length === 0) return;
    const later = this.#ready.splice(0);
    for (const call of calls) this.#makeReady(call);
    this.#ready = this.#ready.concat(later);
  }

  /** Starts a check of the node if a batch needs one. Returns whether the calls wait for it. */
  #holds(node: Node, calls: readonly Pending[], now: number): boolean {
    const { nodes, sendFor, closing } = this.#options;
    let held = this.#held.get(node);
    if (held === undefined) {
      const isDue = node.hasBatches === false ? now >= node.recheckAt : node.hasBatches === null ||
        !nodes.isTrusted(node) && calls.some(({ operation }) => !canFailOver(operation));
      if (!isDue || !calls.some((call, at) => joins(call, calls[at + 1], this.#resultSizes))) {
        return false;
      }
      const checked = checkBatches(nodes, node, sendFor(calls[0]!.operation.settings, node), closing);
      if (node.hasBatches === false) {
        stopBatches(this.#clock, node, false);
        return false;
      }
      this.#held.set(node, held = []);
      void checked.then((failure) => this.#held.get(node) === held && this.#endHold(node, failure));
    }
    for (const call of calls) {
      call.state = "held";
      held.push(call);
      this.#wakeAt(call.dueAt = now + Math.min(holdMs, call.timeoutMs / 8));
    }
    return true;
  }

  #endHold(node: Node, failure: BatchFailure | null): void {
    const calls = this.#held.get(node)!.filter(({ state }) => state === "held");
    this.#held.delete(node);
    if (failure === null) this.#send(node, calls);
    else {for (const call of calls) {
        this.#lost(call, node, failure, {
          ...sentNow(this.#clock, undefined, isKeyed(call)),
          monoMs: call.sentAt,
        });
      }}
    for (const resolve of this.#behindHeld.splice(0)) resolve();
  }

  /** Only consecutive calls share a batch, so that none overtakes another. `nodes`: how many get calls in this tick. */
  #send(node: Node, calls: readonly Pending[], nodes = 1): void {
    const sizes = this.#resultSizes;
    const hasResends = calls.some((call) => resendOf(call) !== undefined);
    const isJoined = (a: Pending, b: Pending | undefined): boolean =>
      joins(a, b, sizes) && (!hasResends || joinsResends(a) && joinsResends(b!));
    for (let from = 0, to = 1; from < calls.length; from = to++) {
      while (node.hasBatches === true && isJoined(calls[to - 1]!, calls[to])) to++;
      if (to - from === 1) this.#sendAlone(calls[from]!);
      else for (const some of split(calls.slice(from, to), nodes, sizes)) void this.#sendBatch(node, some);
    }
  }

  #sendAlone(call: Pending): void {
    const { operation } = call;
    this.#leaveBatch(call);
    this.#unlisten(call);
    this.#takeSlot(call);
    call.state = "alone";
    call.dueAt = Infinity;
    const timeoutMs = leftMs(call, this.#clock.mono());
    const send = async (): Promise<unknown> => {
      const request = { ...operation.request(), ...operation.settings, timeoutMs };
      const reply = await this.#options.request(request, this.#attemptsOf(call, this.#firstNode(call)));
      this.#resultSizes.add(operation, reply.bytes.byteLength);
      try {
        return operation.fromReply === undefined
          ? operation.fromResult(resultIn(reply))
          : operation.fromReply(reply);
      } catch (error) {
        throw unreadable(operation, error);
      }
    };
    (call.inContext?.(send) ?? send()).then(
      (value) => this.#succeed(call, value),
      (error) => this.#fail(call, error),
    );
  }

  async #sendBatch(node: Node, calls: Pending[]): Promise<void> {
    const { nodes, routes, closing, sendFor, pingBefore } = this.#options;
    const now = this.#clock.mono();
    const controller = new AbortController();
    const batch: Batch = {
      node,
      calls,
      controller,
      sent: sentNow(this.#clock, nodes.seen.position, calls.some(isKeyed)),
      open: calls.length,
      isAbandoned: false,
      isDraining: false,
    };
    const answered = this.#gathering.sent(node, calls.length, now);
    const shares = calls.map((call, index) => this.#enter(call, batch, index, now));
    const timeoutMs = Math.max(...shares);
    const abort = (): void => controller.abort();
    closing.add(abort);
    const pings = [...new Set(shares)].map((shareMs) => pingBefore(node, shareMs));
    const headers: Record<string, string> = {};
    routes?.addTo(headers);
    if (calls.some(({ operation }) => operation.writes)) nodes.seen.addTo(headers);
    const [resend] = calls.filter((call) => resendOf(call) !== undefined).map(resendOf).sort();
    if (calls.some(({ operation }) => operation.settings.idempotencyKey)) {
      headers["carillon-resend"] = resend ?? "no";
    }
    const failure = await sendBatch({
      node,
      headers,
      items: calls.map((call, index) => itemOf(call.operation, shares[index]!, timeoutMs)),
      timeoutMs,
      signal: controller.signal,
      send: sendFor(calls[0]!.operation.settings, node),
      onResponse(isDraining, answer): void {
        batch.isDraining = isDraining;
        nodes.responded(node);
        routes?.learn(answer);
      },
      onResult: (index, result, bytes) => {
        const call = batch.calls[index] ?? null;
        answered(result.error === undefined ? call : null);
        this.#onResult(batch, call, result, bytes);
      },
    });
    closing.delete(abort);
    answered(null);
    for (const cancel of pings) cancel();
    if (batch.open === 0) return;
    const cause = failure ?? failureBy(node.url, new Error("its response lacks a result"));
    if (cause.kind === "refused" && cause.isLasting) stopBatches(this.#clock, node, true);
    if (cause.kind === "failed" && cause.isForeign && node.hasBatches) node.hasBatches = null;
    for (const call of batch.calls) {
      if (call === null) continue;
      this.#leaveBatch(call);
      this.#lost(call, node, cause, batch.sent);
    }
  }

  /** Returns the node's timeout. If the call can fail over, that is only a share, in case the node hangs. */
  #enter(call: Pending, batch: Batch, index: number, now: number): number {
    const nodes = canFailOver(call.operation) ? this.#options.nodes.shares : 1;
    const left = leftMs(call, now);
    const shareMs = Math.min(left, Math.ceil(call.timeoutMs / nodes));
    call.state = "batched";
    call.batch = batch;
    call.index = index;
    call.sentAt = now;
    call.dueAt = now + shareMs + graceFor(shareMs, 1 / nodes);
    this.#wakeAt(call.dueAt);
    return shareMs;
  }

  #onResult(batch: Batch, call: Pending | null, result: Document, bytes: number): void {
    if (call === null) return;
    const { operation } = call;
    this.#leaveBatch(call);
    try {
      if (result.error !== undefined) {
        const error = errorOfProblem(asDocument(result.error), operation.writes) ??
          malformed("it has an unknown error");
        const { valueBytes } = error.facts;
        if (error.code !== "too-large" || typeof valueBytes !== "number") {
          return this.#retry(call, batch.node, error, batch.isDraining ? "node" : "cluster", batch.sent);
        }
        // The response had no room left for the value.
        this.#resultSizes.add(operation, valueBytes);
        return this.#sendAlone(call);
      }
      this.#resultSizes.add(operation, bytes);
      if (operation.writes && result.ok !== false) effectsOf(operation.settings)?.add();
      batch.node.failingSince = Infinity;
      this.#options.nodes.seen.add(result.position ?? result.version);
      call.attempts?.succeeded();
      this.#succeed(call, operation.fromResult(result));
    } catch (error) {
      this.#fail(call, unreadable(operation, error));
    }
  }

  #lost(call: Pending, node: Node, failure: BatchFailure, sent: Sent): void {
    if (failure.kind === "refused") return this.#sendAlone(call);
    const error = call.operation.writes ? failure.ofWrite : failure.ofRead;
    // A node that refuses batches still has room for a renewal.
    if (call.operation.isUrgent === true && error.code === "overloaded" && error.outcome === "none") {
      return this.#sendAlone(call);
    }
    // A proxy has stopped passing on batches, but may pass on this call.
    if (failure.isForeign && !error.retryable && error.outcome === "none") return this.#sendAlone(call);
    this.#retry(call, node, error, failure.source, sent);
  }

  /**
   * The node may have failed while the call waited, or was in a batch that got no result. If the client has merely moved
   * to another, a write still follows the earlier ones of its pipeline.
   */
  #firstNode({ node, shard, pipeline }: Pending): Node {
    const { nodes, routes } = this.#options;
    const follows = pipeline !== null && pipeline.sent > 1 && node?.avoidedUntil === 0;
    return node?.isChosen || follows ? node! : routes?.nodeOf(shard) ?? nodes.current;
  }

  #attemptsOf(call: Pending, first: Node): Attempts {
    return call.attempts ??= new Attempts(
      this.#options.nodes,
      call.lane.throttle,
      first,
      call.operation.settings,
      call.endsAt,
    );
  }

  #retry(call: Pending, node: Node, error: CarillonError, source: Source, sent: Sent): void {
    const next = this.#attemptsOf(call, node).failed(error, source, sent);
    if (next instanceof CarillonError) return this.#fail(call, next);
    const now = this.#clock.mono();
    if (next === 0 && now < call.endsAt) return this.#makeReady(call);
    // It keeps its slot. A refusal is quick, so the whole backlog would otherwise pass through that slot, and be refused.
    call.state = "paused";
    this.#wakeAt(call.dueAt = Math.min(now + next, call.endsAt));
  }

  #wakeAt(at: number): void {
    if (at >= this.#timerAt - pollMs) return;
    this.#cancelTimer();
    this.#timerAt = at;
    this.#cancelTimer = this.#clock.after(Math.max(pollMs, at - this.#clock.mono()), () => this.#poll());
  }

  #poll(): void {
    const now = this.#clock.mono();
    this.#timerAt = Infinity;
    let next = this.#detours?.poll(now) ?? Infinity;
    for (const [node, calls] of this.#held) {
      if (!calls.some(({ state, dueAt }) => state === "held" && dueAt <= now)) continue;
      stopBatches(this.#clock, node, false);
      this.#endHold(node, null);
    }
    for (const call of this.#pending) {
      if (call.state !== "ready" && now - call.sentAt > slotMs) this.#release(call);
      if (call.dueAt <= now) this.#onDue(call, now);
      else next = Math.min(next, call.dueAt);
    }
    if (this.#pending.size === 0) return;
    this.#wakeAt(this.#full.size > 0 ? Math.min(next, now + slotMs / 4) : next);
  }

  #onDue(call: Pending, now: number): void {
    if (call.state === "waiting") return this.#fail(call, this.#busy.error(now));
    if (call.state === "behind") return this.#resume(call.pipeline!);
    const node = call.batch?.node ?? call.attempts!.node;
    if (now >= call.endsAt) {
      const error = new NoResponse(node.url, call.timeoutMs, outcomeOf(call));
      if (call.batch !== null) this.#options.nodes.timedOut(node, call.sentAt, call.endsAt - call.sentAt);
      return this.#fail(call, call.attempts?.ended(error) ?? error);
    }
    if (call.state === "paused") return this.#endPause(call, now);
    const shareMs = Math.ceil(call.timeoutMs / this.#options.nodes.shares);
    const error = new NoResponse(node.url, shareMs, call.operation.writes ? "unknown" : "none");
    const { sent } = call.batch!;
    this.#abandon(call);
    this.#retry(call, node, error, "connection", sent);
  }

  /** Refused calls that all returned at once would be refused again, and each time lower the limit. */
  #endPause(call: Pending, now: number): void {
    const { lane, attempts, operation } = call;
    call.dueAt = call.endsAt - call.timeoutMs / 4;
    const mayWait = call.dueAt > now && !attempts!.mayHaveApplied && operation.isUrgent !== true;
    if (!mayWait || lane.throttle.hasRoom) return this.#makeReady(call);
    call.state = "waiting";
    lane.backlog.unshift(call, now);
    this.#full.add(lane);
  }

  #succeed(call: Pending, value: unknown): void {
    call.lane.throttle.succeeded(call.sentAt, call.lane.backlog.length > 0);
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
    if (this.#pending.delete(call)) {
      const { lane, pipeline, node } = call;
      if (call.operation.writes) this.#options.routes?.loop.onWritten();
      this.#lanes.leave(lane);
      if (pipeline !== null && this.#pipelines.leave(pipeline, node !== null)) this.#resume(pipeline);
      this.#detours?.leave(call);
    }
    this.#release(call);
    if (this.#pending.size > 0) return;
    this.#options.closing.delete(this.#onClose);
    if (this.#timerAt === Infinity) return;
    // The timer would keep the process alive.
    this.#cancelTimer();
    this.#timerAt = Infinity;
  }

  #takeSlot(call: Pending): void {
    if (!call.hasSlot) call.lane.throttle.count(1);
    call.hasSlot = true;
  }

  #release(call: Pending): void {
    if (!call.hasSlot) return;
    call.hasSlot = false;
    call.lane.throttle.count(-1);
    if (this.#full.size > 0) this.#flushSoon();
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
}
