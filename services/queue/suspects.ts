/**
 * The gate for jobs that have crashed a process at least twice in a row (docs/design/services.md#crashes). They run in small
 * groups, and after a third crash alone, so that the fourth has one culprit. All other jobs bypass the gate.
 *
 * The culprit was in each of those crashes, so it is a suspect too, and new jobs need not wait. Stopping all other jobs for each
 * trial would also be exact with many culprits, but 200 suspects of a minute each would stall the queue for hours.
 */
import type { After } from "../call/activities.ts";
import type { RetryHost } from "../call/retry.ts";
import { fatalCrashes } from "../machines/queue/crashes.ts";

const aloneCrashes = fatalCrashes - 1;
const groupMin = 4;

export interface Suspect {
  readonly crashes: number;
  /** The concurrency of its worker, which bounds the number of jobs that have crashed with it. */
  readonly concurrency: number;
  readonly leaseMs: number;
  /** Whether its worker has a free slot. */
  canStart(): boolean;
  start(): void;
}

const gates: WeakMap<object, SuspectGate> = new WeakMap();

export class SuspectGate {
  readonly #after: After;
  /** With the functions that cancel their timers. */
  readonly #backingOff: Map<Suspect, () => void> = new Map();
  /** In the order of arrival. */
  readonly #waiting: Set<Suspect> = new Set();
  readonly #running: Set<Suspect> = new Set();

  /** A crash ends all queues and handles of a process. They share a timer function, and each simulated process has its own. */
  static of({ clock: { after } }: RetryHost): SuspectGate {
    if (!gates.has(after)) gates.set(after, new SuspectGate(after));
    return gates.get(after)!;
  }

  private constructor(after: After) {
    this.#after = after;
  }

  /**
   * It starts in a later call of `admit`. One that has crashed alone first backs off, for one more lease with each crash. Otherwise,
   * with unlimited attempts, it would return together with the other suspects, and always crash before their turn.
   */
  add(suspect: Suspect): void {
    if (suspect.crashes <= aloneCrashes) return void this.#waiting.add(suspect);
    const join = (): void => {
      this.#backingOff.delete(suspect);
      this.#waiting.add(suspect);
      this.admit();
    };
    this.#backingOff.set(suspect, this.#after((suspect.crashes - aloneCrashes) * suspect.leaseMs, join));
  }

  remove(suspect: Suspect): void {
    this.#backingOff.get(suspect)?.();
    this.#backingOff.delete(suspect);
    this.#waiting.delete(suspect);
    this.#running.delete(suspect);
  }

  /** Starts suspects in their order. Only those of a busy worker are overtaken, since one hung handler would block all queues. */
  admit(): void {
    for (const suspect of this.#waiting) {
      if (!suspect.canStart()) continue;
      if (!this.#hasRoomFor(suspect)) return;
      this.#waiting.delete(suspect);
      this.#running.add(suspect);
      suspect.start();
    }
  }

  #hasRoomFor(suspect: Suspect): boolean {
    return [suspect, ...this.#running].every((one) => this.#running.size < groupMaxOf(one));
  }
}

/** With the square root, there are about as many groups as there are jobs that must then run alone. */
function groupMaxOf({ crashes, concurrency }: Suspect): number {
  return crashes >= aloneCrashes ? 1 : Math.max(groupMin, Math.ceil(Math.sqrt(concurrency)));
}
