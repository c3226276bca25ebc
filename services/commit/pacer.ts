/**
 * When a busy node sends to other regions, and logs. A packet, an entry and a sync cost about the same for one command as for
 * many, so the node does each once per period (docs/design/transactions.md#sharing-packets-and-syncs):
 *
 *   start of a period    the parts are due, and the steps are proposed: one sync
 *   its middle           parts, votes, steps, results and probes are sent: one packet for each node
 *
 * Periods are a tick times a power of two, and begin at their multiples on the clock, so those of all nodes begin together.
 * A period depends only on this node's load, so regions stay independent.
 */
import type { Micros, Millis } from "../../core/ids.ts";
import { mark } from "../../core/mark.ts";
import { tickMicros } from "../../core/multi_group.ts";
import type { Orderer } from "../replica/orderer.ts";

const periodMax: Micros = 8 * tickMicros;
/** With this many commands under way, a node is busy. Fewer never wait, so sequential callers do not. */
const busyCommands = 3;
/** A period is this many times as long as work queues. The delay is then of the order of what the load causes anyway. */
const timesQueued = 2;
const queuedMsMax: Millis = 400;
const riseMs: Millis = 6_000;
/** A load that was measured longer ago says nothing. */
const recentMs: Millis = 2_000;

export function periodOf(queuedMs: Millis): Micros {
  let period = tickMicros;
  while (2 * period <= Math.min(timesQueued * queuedMs * 1_000, periodMax)) period *= 2;
  return period;
}

export interface PacerOptions {
  readonly orderer: Orderer;
  readonly after: (ms: number, callback: () => void) => () => void;
  /** The commands whose entry node or delegate this node is. */
  readonly underWay: () => number;
}

/** What waits for one moment of the period. */
interface Phase {
  readonly share: number;
  readonly callbacks: Set<() => void>;
  cancel: (() => void) | null;
}

export class Pacer {
  readonly #options: PacerOptions;
  readonly #logging: Phase = { share: 0, callbacks: new Set(), cancel: null };
  readonly #sending: Phase = { share: 0.5, callbacks: new Set(), cancel: null };
  readonly #ticking: Phase = { share: 0.5, callbacks: new Set(), cancel: null };
  /** The one whose callbacks are running. */
  #current: Phase | null = null;
  /** The least time that a step takes to be logged, and the mean excess. A node may first measure under load, so it begins low. */
  #leastMs: Millis = 2;
  #queuedMs: Millis = 0;
  #measuredMs: Millis = -Infinity;

  constructor(options: PacerOptions) {
    this.#options = options;
  }

  get isBusy(): boolean {
    return this.#options.underWay() >= busyCommands;
  }

  /** This node is, or a coordinator that it proposes to. */
  get isSaturated(): boolean {
    return this.period > tickMicros;
  }

  /** How long this node's steps wait for their turn, at this node and at the coordinator. */
  get queuedMs(): Millis {
    return this.#now() - this.#measuredMs > recentMs ? 0 : this.#queuedMs;
  }

  get period(): Micros {
    return periodOf(this.queuedMs);
  }

  /**
   * Whether a busy stream or route, which has last sent at `sentMs`, has to wait. It is then called back. One within the region
   * waits at most a tick.
   */
  holds(sentMs: Millis, callback: () => void, isDistant = true): boolean {
    const phase = isDistant ? this.#sending : this.#ticking;
    const isHeld = phase !== this.#current &&
      ((this.#now() - sentMs) * 1_000 < tickMicros || isDistant && this.isSaturated);
    if (isHeld) this.#wait(phase, callback);
    return isHeld;
  }

  /** This node's steps have taken so long to be logged in a group of its region. */
  onLogged(tookMs: Millis): void {
    // A queue varies, and a slow disk does not. So the least time rises within seconds, and falls at once.
    const weight = Math.min((this.#now() - this.#measuredMs) / riseMs, 0.25);
    this.#leastMs = Math.min(tookMs, this.#leastMs + weight * (tookMs - this.#leastMs));
    this.#queuedMs = this.queuedMs;
    // One stall is no queue.
    const excess = Math.min(tookMs - this.#leastMs, 4 * this.#queuedMs + 12, queuedMsMax);
    this.#queuedMs += (excess - this.#queuedMs) / 5;
    this.#measuredMs = this.#now();
  }

  beforeLogging(callback: () => void): void {
    this.#wait(this.#logging, callback);
  }

  beforeSending(callback: () => void): void {
    this.#wait(this.#sending, callback);
  }

  close(): void {
    for (const phase of [this.#logging, this.#sending, this.#ticking]) {
      phase.cancel?.();
      phase.cancel = () => {};
    }
  }

  #wait(phase: Phase, callback: () => void): void {
    phase.callbacks.add(callback);
    if (phase.cancel !== null) return;
    const period = phase === this.#ticking ? tickMicros : this.period;
    const { orderer: { multiGroup }, after } = this.#options;
    MARK: mark?.("commit: a saturated node waits for a longer period", period > tickMicros);
    MARK: mark?.("commit: a node waits for the longest period", period === periodMax);
    const wait = period - (multiGroup.clock().stamp + phase.share * period) % period;
    phase.cancel = after(Math.ceil(wait / 1_000), () =>
      multiGroup.beforeTick(() => {
        const callbacks = [...phase.callbacks];
        phase.callbacks.clear();
        phase.cancel = null;
        this.#current = phase;
        try {
          for (const one of callbacks) one();
        } finally {
          this.#current = null;
        }
      }));
  }

  #now(): Millis {
    return this.#options.orderer.multiGroup.clock().mono;
  }
}
