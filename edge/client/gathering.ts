/**
 * Keeps batches large when a client's calls divide among several busy nodes (docs/design/calls.md). As in Nagle's
 * algorithm, calls wait for the response to an earlier batch, but only while responses show a queue in the cluster.
 *
 * A fixed delay would slow an idle cluster, and be too short for a saturated one. Always waiting for the response would add
 * half a round trip for distant clients. The drawback is that a lasting rise in latency looks like a queue.
 */
import type { Timers } from "../util/timer.ts";
import type { Lane } from "./lanes.ts";
import type { Node } from "./nodes.ts";
import { callsPerBatch } from "./packing.ts";
import type { Pending } from "./pending.ts";

/** A client with fewer calls at a node has little to gather. */
const unansweredMin = 8;
/** A shorter delay is the jitter of an idle node. */
const queuedMsMin = 5;
/** A call also waits at most a sixteenth of its timeout. */
const waitMsMax = 500;
/** An older measurement says nothing about the current load. */
const validMs = 1_000;

/** The batches of a client to one node. */
class Flow {
  /** Counts of calls. A response also answers for earlier batches, which are blocked rather than queued. */
  sent = 0;
  answered = 0;
  /** How much longer than the least the last two responses have taken. One slow response is no queue. */
  #lastMs = 0;
  #previousMs = 0;
  #measuredAt = -Infinity;
  /** The least response time, by lane and kind of call. It is due to distance and disks, and not to load. */
  readonly #leastMs = new WeakMap<Lane<Pending>, Map<string, number>>();

  queuedMs(now: number): number {
    return now - this.#measuredAt < validMs ? Math.min(this.#lastMs, this.#previousMs) : 0;
  }

  measure(call: Pending, now: number): void {
    let least = this.#leastMs.get(call.lane);
    if (least === undefined) this.#leastMs.set(call.lane, least = new Map());
    const [kind, ms] = [kindOf(call), now - call.sentAt];
    const leastMs = Math.min(ms, least.get(kind) ?? Infinity);
    least.set(kind, leastMs);
    this.#previousMs = call.sentAt - this.#measuredAt < validMs ? this.#lastMs : 0;
    this.#lastMs = ms - leastMs;
    this.#measuredAt = now;
  }
}

export class Gathering {
  readonly #clock: Timers;
  readonly #onDue: () => void;
  readonly #flows = new WeakMap<Node, Flow>();
  #lastFlow: Flow | null = null;
  /** When two successive batches last went to different nodes. */
  #spreadAt = -Infinity;
  #dueAt = Infinity;
  #cancelTimer = (): void => {};

  /** `onDue`: the calls that wait have to be offered again. */
  constructor(clock: Timers, onDue: () => void) {
    this.#clock = clock;
    this.#onDue = onDue;
  }

  get hasWaiting(): boolean {
    return this.#dueAt !== Infinity;
  }

  /** Removes the calls that should wait from `byNode`, and returns them. The caller offers them again, before later ones. */
  take(byNode: Map<Node, Pending[]>, mayWait: boolean, now: number): Pending[] {
    const waiting: Pending[] = [];
    let dueAt = Infinity;
    if (mayWait && now - this.#spreadAt < validMs) {
      for (const [node, calls] of byNode) {
        const until = this.#waitEnd(node, calls, now);
        if (until <= now) continue;
        dueAt = Math.min(dueAt, until);
        waiting.push(...calls);
        byNode.delete(node);
      }
    }
    if (dueAt !== this.#dueAt) this.#wakeAt(dueAt, now);
    return waiting;
  }

  /**
   * Records a batch. The function that it returns has to be called with each call that succeeds, and with null after a
   * failure and at the end. Only the first time counts, because later calls may have been blocked.
   */
  sent(node: Node, calls: number, now: number): (call: Pending | null) => void {
    const flow = this.#flows.get(node) ?? new Flow();
    this.#flows.set(node, flow);
    if (this.#lastFlow !== null && this.#lastFlow !== flow) this.#spreadAt = now;
    this.#lastFlow = flow;
    const sent = flow.sent += calls;
    let isAnswered = false;
    return (call) => {
      if (isAnswered) return;
      isAnswered = true;
      flow.answered = Math.max(flow.answered, sent);
      if (call !== null && isSimple(call)) flow.measure(call, this.#clock.mono());
      if (this.hasWaiting) this.#onDue();
    };
  }

  #waitEnd(node: Node, calls: readonly Pending[], now: number): number {
    const flow = this.#flows.get(node);
    if (flow === undefined || flow.sent - flow.answered < unansweredMin) return now;
    const queuedMs = flow.queuedMs(now);
    if (queuedMs < queuedMsMin || calls.length >= callsPerBatch) return now;
    // Twice, so that the response usually comes first. A batch that is sent before it divides the callers again.
    const waitMs = Math.min(2 * queuedMs, waitMsMax);
    let end = Infinity;
    for (const { endsAt, timeoutMs } of calls) {
      end = Math.min(end, endsAt - timeoutMs + Math.min(waitMs, timeoutMs / 16));
    }
    return end;
  }

  #wakeAt(at: number, now: number): void {
    this.#cancelTimer();
    this.#dueAt = at;
    if (at === Infinity) return;
    this.#cancelTimer = this.#clock.after(Math.ceil(at - now), () => {
      // A timer may fire a little early, and `take` then has to set it again.
      this.#dueAt = -Infinity;
      this.#onDue();
    });
  }
}

/** A first attempt for one key or log. Any other call is urgent, or may concern the data of calls for another node. */
export function isSimple({ operation, attempts }: Pending): boolean {
  const { item, verb, key, log, others, isUrgent } = operation;
  return item !== null && verb === undefined && (key ?? log) !== undefined && others === undefined &&
    isUrgent !== true && attempts === null;
}

/** Calls of one kind take the same path through the cluster. */
function kindOf({ operation: { writes, item, settings } }: Pending): string {
  const mayBeLocal = (item!.session ?? item!.maxStaleness ?? item!.at) !== undefined;
  return `${writes} ${settings.strict} ${item!.consistency} ${mayBeLocal}`;
}
