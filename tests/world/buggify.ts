/**
 * Fault injection points: rare behaviour that is within the runtime's contract. Each point is enabled in half of the
 * seeds, and then fires at random. Hits are counted, because a point that never fires tests nothing.
 */
import type { Prng } from "../sim/prng.ts";

/** The probability that each point fires when enabled. The names seed random streams, so renaming one changes runs. */
const points = {
  /** A timer fires late. */
  "late-alarm": 0.01,
  /** A node starts its next tick late. */
  "late-turn": 0.01,
  /** Received bytes are delivered in two chunks, split anywhere. */
  "split-chunk": 0.2,
  /** Received bytes are delayed until the next chunk. */
  "held-chunk": 0.1,
  /** A stream signals backpressure early. */
  "early-full": 0.05,
  /** A connection breaks as soon as it is open. */
  "stillborn-stream": 0.05,
  /** The response to a new stream is late. */
  "late-answer": 0.1,
  /** The socket buffer has room for only some datagrams of a call. */
  "full-socket": 0.01,
  /** A socket reports that a datagram was refused. */
  "told-refused": 0.3,
  /** A sync takes as long as on the worst disks. */
  "slow-sync": 0.005,
  "slow-read": 0.02,
  /** Preallocation finishes after the file is needed. */
  "slow-preallocate": 0.3,
} as const;

export type Point = keyof typeof points;

/** These delay by up to 500 ms. */
export const stalls: readonly Point[] = ["slow-sync", "late-answer", "stillborn-stream"];

export const pointNames = Object.keys(points) as readonly Point[];

const strikes = new Map<Point, number>(pointNames.map((name) => [name, 0]));

export class Buggify {
  readonly #on = new Map<Point, Prng>();

  constructor(prng: Prng, without: readonly Point[] = []) {
    for (const name of pointNames) {
      const own = prng.split(name);
      if (own.chance(0.5) && !without.includes(name)) this.#on.set(name, own);
    }
  }

  /** With slow preallocation, a disk creates about 20 files a second. A backlog of small files would outlast any deadline. */
  heal(): void {
    this.#on.delete("slow-preallocate");
  }

  /** Returns null, or a severity between 0 and 1 if the point fires. */
  strikes(name: Point): number | null {
    const own = this.#on.get(name);
    if (own === undefined || !own.chance(points[name])) return null;
    strikes.set(name, strikes.get(name)! + 1);
    return own.unit();
  }
}

export type Strikes = Readonly<Partial<Record<Point, number>>>;

/** Returns the hits since the last call. */
export function takeStrikes(): Strikes {
  const taken = Object.fromEntries(strikes);
  for (const name of strikes.keys()) strikes.set(name, 0);
  return taken;
}
