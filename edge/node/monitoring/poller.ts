/** A node's periodic timer. It polls for events, and its own lateness measures the event loop delay. */
import type { Millis } from "../../../core/ids.ts";
import type { Clock } from "../../runtime.ts";

const intervalMs: Millis = 100;
/** The interval while nothing is ordered, so that an idle node is not woken just for this. */
const idleIntervalMs: Millis = 400;
const idleGraceMs: Millis = 250;

export interface PollerOptions {
  readonly clock: Clock;
  /** The number of journal records so far. The node is idle while it does not change. */
  readonly records: () => number;
  readonly onDelay: (lateMs: Millis) => void;
  /** `isFull` is set about as often as an idle node polls. */
  readonly poll: (isFull: boolean) => void;
}

export class Poller {
  readonly #options: PollerOptions;
  #cancel: (() => void) | null = null;
  #records = -1;
  #delayMs: Millis = 0;
  #fullPollAt: Millis = -Infinity;

  constructor(options: PollerOptions) {
    this.#options = options;
  }

  /** The worst recent event loop delay. It decays slowly, because metrics are read infrequently. */
  get delayMs(): Millis {
    return this.#delayMs;
  }

  start(): void {
    this.#tick(this.#options.clock.now().mono);
  }

  /** Does nothing before `start`: a node that cannot start reports no events. */
  pollNow(): void {
    if (this.#cancel !== null) this.#options.poll(true);
  }

  stop(): void {
    this.#cancel?.();
  }

  #tick(dueAt: Millis): void {
    const { clock, onDelay, poll } = this.#options;
    const now = clock.now().mono;
    const lateMs = Math.max(0, now - dueAt);
    onDelay(lateMs);
    this.#delayMs = Math.max(lateMs, this.#delayMs * 0.98);
    const isFull = now >= this.#fullPollAt;
    if (isFull) this.#fullPollAt = now + idleIntervalMs;
    poll(isFull);
    const records = this.#options.records();
    const [waitMs, graceMs] = records === this.#records ? [idleIntervalMs, idleGraceMs] : [intervalMs, 0];
    this.#records = records;
    this.#cancel = clock.wakeAt(now + waitMs, () => this.#tick(now + waitMs + graceMs), graceMs);
  }
}
