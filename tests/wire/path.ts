/**
 * One direction of a network path, in virtual time and by a seed: distance, rate and queue, loss, duplicates,
 * reordering, damage, a largest datagram, and black-outs. It does not look into datagrams.
 */
import type { Millis } from "../../core/ids.ts";
import type { Prng } from "../sim/prng.ts";
import type { EventQueue } from "../sim/queue.ts";

export interface Conditions {
  /** One way. */
  readonly delayMs: Millis;
  /**
   * Bits per millisecond are kilobits per second: 10 Mbit/s is 1 250 bytes per millisecond.
   * Infinity: no queue ever forms.
   */
  readonly bytesPerMs: number;
  /** The most datagrams that may wait for their turn. Further ones are dropped. */
  readonly queue: number;
  /** A token bucket in front of the queue, which drops what exceeds its rate without delaying anything. */
  readonly policer: { readonly bytesPerMs: number; readonly burstBytes: number } | null;
  readonly loss: number;
  /** The most datagrams that `loss` may take in a row. */
  readonly burstMax: number;
  readonly duplicate: number;
  /** Share of the datagrams that arrive up to `reorderMs` later, and are overtaken. */
  readonly reorder: number;
  readonly reorderMs: Millis;
  /** The delay grows by up to this much, drawn anew every `jitterEveryMs`, as between busy hosts. Order is kept. */
  readonly jitterMs: Millis;
  readonly corrupt: number;
  /** Longer datagrams never come through. */
  readonly bytesMax: number;
  /** Nothing leaves during the last `darkMs` of every `everyMs`. */
  readonly blackOut: { readonly everyMs: Millis; readonly darkMs: Millis } | null;
  /** Numbers of datagrams that are lost, counted from 1 in the order of sending. */
  readonly drop: readonly number[];
}

export const clear: Conditions = {
  delayMs: 15,
  bytesPerMs: 1_250,
  queue: 25,
  policer: null,
  loss: 0,
  burstMax: Infinity,
  duplicate: 0,
  reorder: 0,
  reorderMs: 0,
  jitterMs: 0,
  corrupt: 0,
  bytesMax: 1_472,
  blackOut: null,
  drop: [],
};

/** Headers of IP and UDP. */
const headerBytes = 28;
const jitterEveryMs = 150;

export class Path {
  readonly counts = {
    sent: 0,
    sentBytes: 0,
    lost: 0,
    overflowed: 0,
    tooLong: 0,
    corrupted: 0,
    duplicated: 0,
    arrived: 0,
    arrivedBytes: 0,
  };
  conditions: Conditions;
  readonly #queue: EventQueue;
  readonly #prng: Prng;
  #lostInARow = 0;
  readonly #jitter = { ms: 0, until: 0, lastDue: 0 };
  /** The tokens that are missing from the policer's bucket, and when. */
  #policed = { bytes: 0, at: 0 };
  /** When the datagrams that wait, and the one that is leaving, have left; in order. */
  readonly #leaving: Millis[] = [];

  constructor(queue: EventQueue, prng: Prng, conditions: Conditions) {
    this.#queue = queue;
    this.#prng = prng;
    this.conditions = conditions;
  }

  /** The caller may reuse the bytes after this call. `arrive` may be called never, once, or twice. */
  send(bytes: Uint8Array, arrive: (bytes: Uint8Array) => void): void {
    const { counts, conditions } = this;
    counts.sent++;
    counts.sentBytes += bytes.byteLength;
    if (bytes.byteLength > conditions.bytesMax) return void counts.tooLong++;
    if (this.#isLost()) return void counts.lost++;
    if (!this.#conforms(bytes.byteLength + headerBytes)) return void counts.overflowed++;
    const left = this.#leave(bytes.byteLength + headerBytes);
    if (left === null) return void counts.overflowed++;
    const late = this.#prng.chance(conditions.reorder) ? this.#prng.range(0, conditions.reorderMs) : 0;
    const due = this.#jittered(left + conditions.delayMs);
    const carried = this.#carried(bytes);
    this.#queue.at(due + late, () => this.#arrive(carried, arrive));
    if (!this.#prng.chance(conditions.duplicate)) return;
    counts.duplicated++;
    this.#queue.at(due + this.#prng.range(0, 10), () => this.#arrive(carried.slice(), arrive));
  }

  get dark(): boolean {
    const { blackOut } = this.conditions;
    return blackOut !== null && this.#queue.now % blackOut.everyMs >= blackOut.everyMs - blackOut.darkMs;
  }

  /** How long a datagram that is sent now waits for its turn. */
  get queueMs(): Millis {
    return Math.max(0, (this.#leaving.at(-1) ?? 0) - this.#queue.now);
  }

  #conforms(bytes: number): boolean {
    const { policer } = this.conditions;
    if (policer === null) return true;
    const { now } = this.#queue;
    const missing = Math.max(0, this.#policed.bytes - (now - this.#policed.at) * policer.bytesPerMs) + bytes;
    if (missing > policer.burstBytes) return false;
    this.#policed = { bytes: missing, at: now };
    return true;
  }

  #jittered(due: Millis): Millis {
    const jitter = this.#jitter;
    if (this.conditions.jitterMs === 0) return due;
    if (due >= jitter.until) {
      jitter.ms = this.#prng.range(0, this.conditions.jitterMs);
      jitter.until = due + jitterEveryMs;
    }
    return jitter.lastDue = Math.max(jitter.lastDue, due + jitter.ms);
  }

  #isLost(): boolean {
    const { loss, burstMax, drop } = this.conditions;
    if (this.dark || drop.includes(this.counts.sent)) return true;
    const lost = this.#prng.chance(loss) && this.#lostInARow < burstMax;
    this.#lostInARow = lost ? this.#lostInARow + 1 : 0;
    return lost;
  }

  /** Returns when the last bit has left; null if there is no room to wait. */
  #leave(bytes: number): Millis | null {
    const { now } = this.#queue;
    while (this.#leaving.length > 0 && this.#leaving[0]! <= now) this.#leaving.shift();
    if (this.#leaving.length > this.conditions.queue) return null;
    const left = Math.max(now, this.#leaving.at(-1) ?? 0) + bytes / this.conditions.bytesPerMs;
    if (left > now) this.#leaving.push(left);
    return left;
  }

  #carried(bytes: Uint8Array): Uint8Array {
    const carried = bytes.slice();
    if (carried.byteLength === 0 || !this.#prng.chance(this.conditions.corrupt)) return carried;
    this.counts.corrupted++;
    carried[this.#prng.int(carried.byteLength)]! ^= 1 << this.#prng.int(8);
    return carried;
  }

  #arrive(bytes: Uint8Array, arrive: (bytes: Uint8Array) => void): void {
    this.counts.arrived++;
    this.counts.arrivedBytes += bytes.byteLength;
    arrive(bytes);
  }
}
