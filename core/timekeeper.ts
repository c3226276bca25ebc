/**
 * Keeps a wrong wall clock out of the hybrid clock. Timestamps spread to all nodes and never go back, so a wrong one has
 * to be stopped at its source. A node has three times, which are normally equal:
 *
 * - the *wall clock* of its machine;
 * - the *cluster's time*, its best estimate of the real time: the wall clock, unless the monotonic clock or the peers
 *   contradict it;
 * - the *steady time*, which drives the hybrid clock and measures durations. If timestamps are far from the cluster's
 *   time, it stays with them and runs at the real rate.
 *
 * Safety depends on none of them. See docs/operating/clocks.md.
 */
import type { Context } from "./context.ts";
import type { Micros, Millis, NodeId, Now, Stamp } from "./ids.ts";
import type { ClockReading, Heartbeat, Trust } from "./message.ts";
import { agrees, medianTime, toleranceMicros, type Witness, Witnesses } from "./witnesses.ts";

/** A crash leaves timestamps up to this far ahead. The hybrid clock makes up for that by running slowly. */
export const nearMicros: Micros = 5_000_000;
/** The steady time follows timestamps that are further ahead than this. */
const farMicros: Micros = 2 * nearMicros;
/** While it is ahead, the steady time loses this share. That exceeds the drift of clocks, so the shift never grows. */
const slew = 0.001;
/** How long all wall clocks must contradict the cluster's time before it follows them. */
const insistMs: Millis = 30_000;
/** The longest downtime that a node believes on the evidence of its own region alone. */
const downMicrosMax: Micros = 60_000_000;
/** Smaller timestamps were counted from 0, by nodes that have never known the time. */
const datedFrom: Stamp = 30 * 86_400_000_000;
const readingEveryMs: Millis = 1_000;
const reviewEveryMs: Millis = 250;
const leapsMax = 16;

/** The steady time has skipped from `from` to `to`, which would shorten the durations begun between `since` and then. */
export interface Leap {
  readonly since: Stamp;
  readonly from: Stamp;
  readonly to: Stamp;
  /** Timestamps were already this far ahead when the node started. They leapt at an unknown time before `from`. */
  readonly isInherited: boolean;
}

/** A node's times, as of its last step. */
export interface Times {
  readonly trust: Trust;
  /** The wall clock minus the cluster's time; exactly 0 while the node uses its wall clock. */
  readonly error: Micros;
  /** The steady time minus the cluster's time. Negative only while that is unconfirmed. */
  readonly shift: Micros;
  readonly steady: Micros;
  /** The hybrid clock minus the steady time, as after a crash. */
  readonly ahead: Micros;
  /** The latest leaps, oldest first. Replaced when one is added. */
  readonly leaps: readonly Leap[];
  /** The steady time when this incarnation first had one. It cannot tell an earlier leap from a downtime. */
  readonly knownSince: Stamp;
}

/** The times of a node that has no clock. */
export const noTimes: Times = {
  trust: "unknown",
  error: 0,
  shift: 0,
  steady: 0,
  ahead: 0,
  leaps: [],
  knownSince: Infinity,
};

export class Timekeeper implements Times {
  trust: Trust = "unknown";
  error: Micros = 0;
  shift: Micros = 0;
  leaps: readonly Leap[] = [];
  knownSince: Stamp = Infinity;
  readonly #context: () => Context;
  readonly #witnesses: Witnesses;
  readonly #sentAt = new Map<NodeId, Millis>();
  #wall: Micros = 0;
  #mono: Millis = 0;
  #startedAt: Millis = Infinity;
  #reviewAt: Millis = -Infinity;
  /** When a wall clock, here or at a peer, last showed the cluster's time. */
  #backedAt: Millis = 0;
  /** Timestamps from here on may omit a downtime; 0 if none do. */
  #blindSince: Stamp = 0;
  /** The last jump of the wall clock ahead, which is also how a suspension of the machine looks. */
  #jumped: { readonly at: Millis; readonly steady: Micros } = { at: -Infinity, steady: 0 };

  constructor(context: () => Context) {
    this.#context = context;
    this.#witnesses = new Witnesses(context);
  }

  get steady(): Micros {
    return Math.round(this.#time + this.shift);
  }

  get ahead(): Micros {
    return this.#context().clock.aheadOfWall;
  }

  get #time(): Micros {
    return this.#wall - this.error;
  }

  /** The steady time resumes where the last incarnation ended, a little below its ceiling. */
  start({ wall, mono }: Now, ceiling: Stamp): void {
    this.#wall = wall;
    this.#mono = this.#startedAt = this.#backedAt = mono;
    this.shift = Math.max(0, ceiling - this.#context().limits.clockAheadMicros / 4) - wall;
    this.#review();
  }

  /** Advances the times and the hybrid clock. A jump of the wall clock moves neither the steady nor a confirmed time. */
  tick({ wall, mono }: Now): void {
    if (mono < this.#startedAt || mono === this.#mono && wall === this.#wall) return;
    const elapsed = (mono - this.#mono) * 1_000;
    const jump = wall - this.#wall - elapsed;
    this.#wall = wall;
    this.#mono = mono;
    if (this.error !== 0 || Math.abs(jump) > toleranceMicros) {
      if (this.trust === "confirmed") this.error += jump;
      else this.shift -= jump;
      if (jump > toleranceMicros) this.#jumped = { at: mono, steady: this.steady };
    }
    if (this.shift > 0) this.shift = Math.max(0, this.shift - elapsed * slew);
    this.#context().clock.tick(this.steady, mono);
  }

  /** The reading for a heartbeat to this peer, if one is due. */
  readingFor(peer: NodeId): ClockReading | null {
    const isSettled = this.trust === "confirmed" && this.#witnesses.isConfirmed(peer);
    if (isSettled && this.#mono < (this.#sentAt.get(peer) ?? -Infinity) + readingEveryMs) return null;
    this.#sentAt.set(peer, this.#mono);
    return this.#reading();
  }

  onHeartbeat(from: NodeId, { reading, echoIncarnation, echoSentAt, echoHeldMs }: Heartbeat): void {
    if (reading === undefined) return;
    const isEcho = echoIncarnation === this.#context().incarnation;
    const delayMs = isEcho ? Math.max(0, this.#mono - echoSentAt - Math.max(0, echoHeldMs)) : Infinity;
    this.#witnesses.hear(from, reading, delayMs, this.#mono);
    if (this.trust === "unknown") this.#review();
  }

  /** Call before each drain. */
  flush(): void {
    const isOutrun = this.#context().clock.last > this.steady + farMicros;
    if (isOutrun || this.#mono >= this.#reviewAt) this.#review();
  }

  /**
   * Whether this node may assign timestamps. It first gives its peers time to report their clocks, and then continues
   * with the best time that it has.
   */
  settle(): boolean {
    if (this.trust === "unknown") this.#review();
    if (this.trust !== "unknown") return true;
    const { limits, topology } = this.#context();
    const all = this.#all();
    const mayHearMore = all.length < topology.nodes.length;
    if (mayHearMore && this.#mono < this.#startedAt + 2 * limits.leaseMs) return false;
    const earliest = Math.min(...all.map(({ wall }) => wall));
    const isPlausible = this.steady < datedFrom || earliest <= this.steady + downMicrosMax;
    this.#raise(this.#witnesses.reached(all) ?? (isPlausible ? earliest : 0));
    this.#review("assumed");
    return true;
  }

  #review(trust: Trust = this.trust): void {
    const { steady: from, trust: before } = this;
    this.#reviewAt = this.#mono + reviewEveryMs;
    this.trust = trust;
    const all = this.#all();
    if (this.trust === "confirmed") this.#check(all);
    else this.#confirm(all);
    this.#align(all);
    const to = this.steady;
    if (before !== "unknown") this.#note({ since: this.#shortenedSince(to), from, to, isInherited: false });
    else if (this.trust !== "unknown") {
      this.#note({ since: 0, from: Math.round(this.#time), to, isInherited: true });
      this.#blindSince = to - toleranceMicros;
      this.knownSince = to;
    }
    if (this.trust === "confirmed" || this.shift === 0) this.#blindSince = 0;
    this.#context().clock.tick(to, this.#mono);
  }

  /**
   * The cluster follows a jump only after `insistMs`. If it has the new time much sooner, this machine was suspended, and
   * the durations from before have really aged.
   */
  #shortenedSince(to: Stamp): Stamp {
    const wasSuspended = this.#mono < this.#jumped.at + insistMs / 2 && to <= this.#wall + nearMicros;
    return this.#blindSince || (wasSuspended ? this.#jumped.steady - toleranceMicros : 0);
  }

  /** Takes the time from peers that have confirmed it, or else from wall clocks that agree. */
  #confirm(all: readonly Witness[]): void {
    const confirmed = all.filter(({ trust }) => trust === "confirmed");
    const time = confirmed.length > 0 ? medianTime(this.#wall, confirmed) : this.#witnesses.agreed(all);
    if (time === null) return;
    this.trust = "confirmed";
    this.#backedAt = this.#mono;
    this.#setTime(time);
  }

  /** Follows the nodes whose wall clocks show their time. If none has for long, the time itself must be wrong. */
  #check(all: readonly Witness[]): void {
    const confirmed = all.filter(({ trust }) => trust === "confirmed");
    const backed = confirmed.filter(({ wall, time }) => wall === time);
    if (backed.length > 0) {
      this.#backedAt = this.#mono;
      return this.#setTime(medianTime(this.#time, backed));
    }
    if (this.#mono < this.#backedAt + insistMs) return this.#setTime(this.#time);
    const isSeconded = confirmed.some(({ time, delay }) => agrees(this.#wall, time, delay));
    this.#setTime(isSeconded ? this.#wall : this.#witnesses.agreed(all) ?? this.#time);
  }

  /** Returns to the wall clock only well within the tolerance, so that a clock at its edge does not flap. */
  #setTime(time: Micros): void {
    const error = Math.abs(this.#wall - time) <= toleranceMicros / 2 ? 0 : this.#wall - time;
    this.shift += error - this.error;
    this.error = error;
  }

  /** Moves the steady time to the cluster's time if it can, and else to the timestamps that are in use. */
  #align(all: readonly Witness[]): void {
    const { last } = this.#context().clock;
    if (last > this.steady + farMicros) this.#raise(last);
    // A time that timestamps have reached anyway needs no confirmation.
    if (this.trust === "confirmed" || this.#time <= last + toleranceMicros) {
      this.shift = Math.max(0, this.shift);
    }
    const settled = all.slice(1).filter(({ trust }) => trust !== "unknown");
    if (this.shift < 0 || this.shift > nearMicros) { for (const { steady } of settled) this.#raise(steady); }
    if (this.shift > 0 && this.shift <= nearMicros) this.shift = 0;
    if (this.trust === "unknown" && (this.shift === 0 || settled.length > 0)) this.trust = "assumed";
  }

  #raise(steady: Micros): void {
    this.shift = Math.max(this.shift, steady - this.#time);
  }

  #note(leap: Leap): void {
    if (leap.to - leap.from > toleranceMicros) this.leaps = [...this.leaps.slice(1 - leapsMax), leap];
  }

  /** This node comes first. */
  #all(): Witness[] {
    return [{ ...this.#reading(), node: this.#context().self, delay: 0 }, ...this.#witnesses.all(this.#mono)];
  }

  #reading(): ClockReading {
    return {
      trust: this.trust,
      wall: Math.round(this.#wall),
      time: Math.round(this.#time),
      steady: this.steady,
    };
  }
}
