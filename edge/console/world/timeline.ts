/**
 * The order as each region has delivered it, divided into short buckets so that regions can be compared. A
 * command's position determines its bucket, so a bucket has the same commands in every region that has
 * delivered it.
 */
import {
  type Command,
  formatMajor,
  majorOf,
  periodMs,
  secondsBefore,
  timeFrom,
  timeOf,
} from "../api/order.ts";

/** The commands of a bucket that one region has delivered, by position, with the last round that received them. */
type RegionCommands = Map<string, Received>;

interface Received {
  readonly command: Command;
  readonly round: number;
}

export interface Bucket {
  readonly number: number;
  /** When it was ordered, by the coordinators' clocks; null if positions are only counters. */
  readonly at: Date | null;
  /** When this page first received it, by the browser's clock. */
  readonly seenMs: number;
  readonly parts: Map<string, RegionCommands>;
}

/** A whole number of sampling periods. */
const bucketMicros = 250_000;
/** A minute. */
const bucketsMax = 240;
/** The lag tolerated for a region whose stream is read round-robin with others. */
const lateMs = 3_000;
export class Timeline {
  readonly #regions: readonly string[];
  /** The newest first. */
  readonly buckets: Bucket[] = [];
  /** The newest bucket that each region has reached in this round. */
  readonly #reached = new Map<string, number>();
  /** Where the streams of this round have begun. */
  #start: string;
  #round = 0;
  #comparedTo = -1;
  /** Commands that have been compared: all regions have delivered the same. */
  equal = 0;
  /** Buckets in which regions differed. Total order guarantees that this stays 0. */
  different = 0;

  /** Starts 20 seconds before `position`, to show recent commands. */
  constructor(regions: readonly string[], position: string) {
    this.#regions = regions;
    this.#start = secondsBefore(position, 20);
  }

  /**
   * Begins a round, in which the streams of all regions are reopened with the same groups. Returns the position
   * to start after: the start of the previous round, which may have excluded an unreachable group. After a long
   * pause it is instead near `present`, the cluster's current position.
   */
  begin(present: string): string {
    this.#round++;
    this.#reached.clear();
    const oldest = secondsBefore(present, bucketsMax * bucketMicros / 1e6);
    if (oldest > this.#start) this.#start = oldest;
    const first = numberOf(this.#start);
    const old = this.buckets.findIndex(({ number }) => number < first);
    if (old !== -1) this.buckets.splice(old);
    this.skip(this.#start);
    return this.#start;
  }

  /** Excludes everything up to this position from the comparison, because some region cannot deliver it. */
  skip(position: string): void {
    this.#comparedTo = Math.max(this.#comparedTo, numberOf(position));
  }

  deliver(region: string, commands: readonly Command[]): void {
    for (const command of commands) {
      const bucket = this.#bucket(command.position);
      let part = bucket.parts.get(region);
      if (part === undefined) bucket.parts.set(region, part = new Map());
      // A stream that resumes, or has fewer groups than the last one, repeats some commands with smaller counts.
      const known = part.get(command.position);
      if (known?.round !== this.#round) {
        const skipped = Math.max(known?.command.skipped ?? 0, command.skipped ?? 0);
        part.set(command.position, { command: { ...command, skipped }, round: this.#round });
      }
      this.#reached.set(region, bucket.number);
    }
    this.#compare();
  }

  /** Where to resume after an interruption: before the bucket of this position, so that the bucket is complete. */
  resume(position: string): string {
    const major = majorOf(position);
    return formatMajor(major < timeFrom ? major - 1 : major - major % bucketMicros - 1);
  }

  /** How many commands this region lags behind the most advanced one. */
  missing(region: string): number {
    let missing = 0;
    for (const { parts } of this.buckets) {
      const own = parts.get(region)?.size ?? 0;
      missing += Math.max(...[...parts.values()].map(({ size }) => size)) - own;
      if (own > 0) break;
    }
    return missing;
  }

  /** Whether a region still lacks something that another one delivered more than `lateMs` ago. */
  isLate(region: string, now: number = performance.now()): boolean {
    const reached = this.buckets.findIndex(({ parts }) => parts.has(region));
    const next = reached === -1 ? this.buckets.at(-1) : this.buckets[reached - 1];
    return next !== undefined && now - next.seenMs > lateMs;
  }

  /** The buckets that all of these regions have reached. */
  reachedBy(regions: readonly string[]): readonly Bucket[] {
    const newest = regions.map((region) => this.buckets.findIndex(({ parts }) => parts.has(region)));
    return this.buckets.slice(Math.max(0, ...newest));
  }

  #bucket(position: string): Bucket {
    const number = numberOf(position);
    const at = this.buckets.findIndex((bucket) => bucket.number <= number);
    const found = this.buckets[at];
    if (found?.number === number) return found;
    const time = majorOf(position) < timeFrom ? null : timeOf(formatMajor(number * bucketMicros));
    const bucket: Bucket = { number, at: time, seenMs: performance.now(), parts: new Map() };
    this.buckets.splice(at === -1 ? this.buckets.length : at, 0, bucket);
    if (this.buckets.length > bucketsMax) this.buckets.pop();
    return bucket;
  }

  /** Compares each bucket once, after every region has passed it. */
  #compare(): void {
    if (this.#regions.length < 2 || this.#reached.size < this.#regions.length) return;
    const complete = Math.min(...this.#reached.values());
    for (const { number, parts } of this.buckets) {
      if (number <= this.#comparedTo) break;
      if (number >= complete) continue;
      const all = this.#regions.map((region) => this.#delivered(parts.get(region)));
      // How many were left out before the first command depends on where the stream has begun.
      const texts = all.map((commands) =>
        JSON.stringify(commands, (name, value) => name === "skipped" ? 0 : value)
      );
      if (new Set(texts).size > 1) this.different++;
      else this.equal += all[0]!.reduce((sum, { skipped = 0 }) => sum + 1 + skipped, 0);
    }
    this.#comparedTo = Math.max(this.#comparedTo, complete - 1);
  }

  /** Only this round's commands, because only its streams have the same groups in every region. */
  #delivered(part: RegionCommands = new Map()): Command[] {
    return inOrder([...part.values()].filter(({ round }) => round === this.#round));
  }
}

/**
 * The commands of a part to display, in order. A period that was read in two rounds with different groups may have
 * two commands. The first is the one that a stream of all groups would return.
 */
export function commandsOf(part: RegionCommands): Command[] {
  const commands = inOrder([...part.values()]);
  return commands.filter(({ position }, at) =>
    periodOf(position) !== periodOf(commands[at - 1]?.position ?? "")
  );
}

function inOrder(received: readonly Received[]): Command[] {
  return received.map(({ command }) => command).sort((a, b) => a.position < b.position ? -1 : 1);
}

function periodOf(position: string): number | string {
  const major = majorOf(position);
  return major < timeFrom ? position : Math.floor(major / (periodMs * 1_000));
}

/** The number of the bucket that contains a position. */
function numberOf(position: string): number {
  const major = majorOf(position);
  return major < timeFrom ? major : Math.floor(major / bucketMicros);
}
