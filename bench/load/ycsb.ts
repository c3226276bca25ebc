/** The core workloads of the Yahoo! Cloud Serving Benchmark (YCSB): their mixes, keys and distributions. */
import { Buffer } from "node:buffer";

export type YcsbOperation = "read" | "update" | "insert" | "scan" | "read-modify-write";

export const ycsbWorkloads = {
  A: { read: 0.5, update: 0.5 },
  B: { read: 0.95, update: 0.05 },
  C: { read: 1 },
  D: { read: 0.95, insert: 0.05 },
  E: { scan: 0.95, insert: 0.05 },
  F: { read: 0.5, "read-modify-write": 0.5 },
} as const satisfies Record<string, Partial<Record<YcsbOperation, number>>>;

export type YcsbWorkload = keyof typeof ycsbWorkloads;

/** Ten fields of 100 bytes. */
export const recordBytes = 1_000;
const scanLengthMax = 100;
const skew = 0.99;

/** The key at this share of the key space, from 0 to 1. */
export function keyAt(share: number): string {
  return `user${String(Math.floor(share * 2 ** 32)).padStart(10, "0")}`;
}

/** A one-to-one hash, which scatters popular and new records over the key space. */
export function keyOf(record: number): string {
  return keyAt((Math.imul(record, 2_654_435_761) >>> 0) / 2 ** 32);
}

const values = Array.from(
  { length: 1_024 },
  () => Buffer.from(crypto.getRandomValues(new Uint8Array(recordBytes))),
);

/** The value of a write. MariaDB neither logs nor syncs an update that leaves its row unchanged. */
export function anyValue(): Buffer {
  return values[Math.floor(Math.random() * values.length)]!;
}

export interface YcsbRequest {
  readonly operation: YcsbOperation;
  readonly record: number;
  /** The number of records to scan. */
  readonly length: number;
}

/** The requests to one table, which grows by inserts. */
export class YcsbRequests {
  /** All records below this exist. */
  #records: number;
  #nextInsert: number;
  readonly #insertedAhead = new Set<number>();
  /** The cumulative Zipf weights, by rank. */
  readonly #weights: number[] = [];
  readonly #random: () => number;

  constructor(records: number, random: () => number = Math.random) {
    this.#records = this.#nextInsert = records;
    this.#random = random;
  }

  next(workload: YcsbWorkload): YcsbRequest {
    let chance = this.#random();
    const mix = Object.entries(ycsbWorkloads[workload]) as [YcsbOperation, number][];
    const [operation] = mix.find(([, share]) => (chance -= share) < 0) ?? mix[0]!;
    if (operation === "insert") return { operation, record: this.#nextInsert++, length: 1 };
    const rank = this.#rank();
    return {
      operation,
      // D has the "latest" distribution.
      record: workload === "D" ? this.#records - 1 - rank : rank,
      length: operation === "scan" ? 1 + Math.floor(this.#random() * scanLengthMax) : 1,
    };
  }

  /** A record is requested only once it and all earlier ones are acknowledged. */
  inserted(record: number): void {
    this.#insertedAhead.add(record);
    while (this.#insertedAhead.delete(this.#records)) this.#records++;
  }

  /** Draws rank n, from 0, with a probability proportional to (n + 1)^−0.99. */
  #rank(): number {
    const weights = this.#weights;
    while (weights.length < this.#records) {
      weights.push((weights.at(-1) ?? 0) + (weights.length + 1) ** -skew);
    }
    const drawn = this.#random() * weights.at(-1)!;
    let [from, to] = [0, weights.length - 1];
    while (from < to) {
      const middle = (from + to) >> 1;
      if (weights[middle]! > drawn) to = middle;
      else from = middle + 1;
    }
    return from;
  }
}
