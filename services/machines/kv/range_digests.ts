/**
 * Counts and hashes the entries of moving key ranges, in short steps. A range is hashed in segments, and a write only marks
 * its segment as changed. A move can therefore do most of the work before writers have to wait. Nothing here is replicated.
 */
import { Hash } from "../../memory/hash.ts";
import { contains, type KeyRange } from "../keys.ts";
import { rangeFrom } from "../sorted_ranges.ts";
import type { DataFiles } from "../store/data_files.ts";
import type { KeyIndex } from "../store/key_index.ts";

/** `hash` is a sum, so it does not depend on where segments end. */
export interface Digest {
  count: number;
  hash: number;
}

/** Covers keys, versions, types, values and deadlines. */
export interface RangeDigest {
  readonly permanent: Digest;
  readonly expiring: Digest;
}

interface Segment extends KeyRange {
  /** Null if it has to be hashed. */
  digest: RangeDigest | null;
}

interface Store {
  readonly index: KeyIndex;
  readonly files: DataFiles;
}

/** In units of one entry, or one KiB that has no stored checksum yet. A step takes a few milliseconds. */
const workPerSegment = 256;
const workPerStep = 16 * workPerSegment;
const hashModulus = 2 ** 52;

export class RangeDigests {
  readonly #store: Store;
  /** The segments of a range are in key order, and cover it. */
  #ranges: readonly (KeyRange & { readonly segments: Segment[] })[] = [];

  constructor(store: Store) {
    this.#store = store;
  }

  get isEmpty(): boolean {
    return this.#ranges.length === 0;
  }

  /** Call this for every change of an entry or its deadline. */
  touch(key: string): void {
    for (const range of this.#ranges) {
      if (contains(range, key)) range.segments[rangeFrom(range.segments, key)]!.digest = null;
    }
  }

  /** Hashes some changed segments from the key `from` on. Returns where to continue; null at the end of the range. */
  step(range: KeyRange, from: string): string | null {
    const segments = this.#segmentsOf(range);
    for (let at = rangeFrom(segments, from), work = 0; at < segments.length; at++) {
      if (segments[at]!.digest !== null) continue;
      if (work >= workPerStep) return segments[at]!.from;
      work += this.#hash(segments, at);
    }
    return null;
  }

  /** The digest of the current entries; null if more steps are needed. */
  of(range: KeyRange): RangeDigest | null {
    const whole = emptyDigest();
    for (const { digest } of this.#segmentsOf(range)) {
      if (digest === null) return null;
      add(whole.permanent, digest.permanent.count, digest.permanent.hash);
      add(whole.expiring, digest.expiring.count, digest.expiring.hash);
    }
    return whole;
  }

  /** Stops tracking the range. A later step starts over. */
  drop({ from, to }: KeyRange): void {
    this.#ranges = this.#ranges.filter((range) => range.from !== from || range.to !== to);
  }

  #segmentsOf({ from, to }: KeyRange): Segment[] {
    const known = this.#ranges.find((range) => range.from === from && range.to === to);
    if (known !== undefined) return known.segments;
    const segments = [{ from, to, digest: null }];
    this.#ranges = [...this.#ranges, { from, to, segments }];
    return segments;
  }

  /** Splits off the rest of a segment that is too large. Returns the work done. */
  #hash(segments: Segment[], at: number): number {
    const { index, files } = this.#store;
    const { from, to } = segments[at]!;
    const digest = emptyDigest();
    let [work, end] = [1, to];
    index.walk(from, to, false, () => {
      if (work > workPerSegment) {
        end = index.key;
        return false;
      }
      const { address, deadline } = index;
      const hash = new Hash().number(files.checksum(address) >>> 0).number(deadline ?? 0).integer();
      add(deadline === null ? digest.permanent : digest.expiring, 1, hash % hashModulus);
      work += 1 + (files.fileOf(address).stored === null ? files.size(address) >>> 10 : 0);
      return true;
    });
    segments[at] = { from, to: end, digest };
    if (end !== to) segments.splice(at + 1, 0, { from: end!, to, digest: null });
    return work;
  }
}

function emptyDigest(): RangeDigest {
  return { permanent: { count: 0, hash: 0 }, expiring: { count: 0, hash: 0 } };
}

function add(sum: Digest, count: number, hash: number): void {
  sum.count += count;
  sum.hash = (sum.hash + hash) % hashModulus;
}
