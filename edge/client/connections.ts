/**
 * A browser opens at most six HTTP/1.1 connections to a host, and each stream occupies one. Further requests wait without a sign.
 * So the streams of a page leave one for calls, and watches take turns if they are too many (docs/design/calls.md).
 *
 * That delays changes, and opens up to ten connections a second. One stream for all watches would need a protocol to add and
 * remove ranges, with flow control for each. One watch of a covering range would need the right to read all of it.
 */
import { inBrowser } from "../requests/platform.ts";
import type { Timers } from "../util/timer.ts";
import { warnOnce } from "../util/warnings.ts";

const connectionsMax = 6;
const streamsMax = connectionsMax - 1;
const turnMs = 500;

/** A stream that can give its connection up, and resume later. */
export interface Resumable {
  /** Called after each period of a turn while others wait. `periods` counts these calls, from 1. */
  giveWay(periods: number): void;
}

export class Connections {
  readonly #origin: string;
  /** The streams that keep their connections. */
  #kept = 0;
  #turns = 0;
  readonly #waiting = new Set<() => void>();

  constructor(origin: string) {
    this.#origin = origin;
  }

  /** Counts a stream that takes no turns, until the returned function is called. */
  keep(): () => void {
    if (++this.#kept + Math.min(this.#turns, 1) >= connectionsMax) {
      this.#warn("its other calls wait until a tail or another stream ends");
    }
    return () => {
      this.#kept--;
      this.#admit();
    };
  }

  /** Resolves when the stream may connect, or the signal aborts. The turn lasts until the signal aborts. */
  turn(clock: Timers, signal: AbortSignal, stream: Resumable): Promise<void> {
    if (signal.aborted) return Promise.resolve();
    return new Promise((resolve) => {
      let cancel = (): void => {};
      const poll = (periods: number): void => {
        cancel = clock.after(turnMs, () => {
          const isWanted = this.#waiting.size > 0 || this.#turns > this.#turnsMax;
          poll(isWanted ? periods + 1 : 1);
          if (isWanted) stream.giveWay(periods);
        });
      };
      const begin = (): void => {
        this.#turns++;
        poll(1);
        resolve();
      };
      signal.addEventListener("abort", () => {
        if (!this.#waiting.delete(begin)) this.#turns--;
        cancel();
        resolve();
        this.#admit();
      }, { once: true });
      this.#waiting.add(begin);
      this.#admit();
      if (this.#waiting.size > 0) this.#warn("its watches and mirrors take turns, and see changes later");
    });
  }

  get #turnsMax(): number {
    return Math.max(streamsMax - this.#kept, 1);
  }

  #admit(): void {
    for (const begin of this.#waiting) {
      if (this.#turns >= this.#turnsMax) return;
      this.#waiting.delete(begin);
      begin();
    }
  }

  #warn(effect: string): void {
    warnOnce(
      `this page has more than ${streamsMax} streams to ${this.#origin}, and a browser opens only ${connectionsMax} ` +
        `HTTP/1.1 connections to a host, so ${effect}; use https://, which allows HTTP/2, or fewer streams`,
    );
  }
}

const byOrigin = new Map<string, Connections>();

/** Null outside browsers, and for https://, where a node offers HTTP/2. */
export function connectionsTo(url: string): Connections | null {
  if (!inBrowser || !url.startsWith("http:")) return null;
  const { origin } = new URL(url);
  if (!byOrigin.has(origin)) byOrigin.set(origin, new Connections(origin));
  return byOrigin.get(origin)!;
}
