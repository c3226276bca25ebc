/**
 * The read and write sets of commands in one group, and their conflicts. Keys, logs and the group's messages share
 * one namespace, so that one table serves them all.
 */
import type { KeyRange } from "../keys.ts";

export interface Claim {
  readonly from: string;
  /** Exclusive. Null if the claim is on `from` alone. */
  readonly to: string | null;
  readonly writes: boolean;
  /**
   * Present if the write only changes a number by at most this much. For a log it is 0, and means that the write neither
   * deletes nor moves it.
   */
  readonly adds?: number;
  /** Present if the write is an update: the number of its rule. */
  readonly rule?: number;
  /** For a log: the only records whose running leases the write may end or shorten. If absent, any. */
  readonly settles?: readonly number[];
  /** While the command waits for this claim, it holds a range in another group. */
  readonly holdsRange?: boolean;
}

/** Whether a command with these claims has a range, in this group or in another. */
export function hasRange(claims: readonly Claim[]): boolean {
  return claims.some(({ to, holdsRange }) => to !== null || holdsRange === true);
}

export function keyClaim(key: string, writes: boolean = false): Claim {
  return { from: `k${key}`, to: null, writes };
}

export function rangeClaim({ from, to }: KeyRange, writes: boolean = false): Claim {
  return { from: `k${from}`, to: to === null ? "l" : `k${to}`, writes };
}

/** Covers the log's consumers too. `name`: see `storedName`. */
export function logClaim(name: string, writes: boolean = false): Claim {
  return { from: `l${name}`, to: null, writes };
}

/** For a read of all logs with this prefix. */
export function logsClaim(prefix: string): Claim {
  return { from: `l${prefix}`, to: `l${prefix}\xff`, writes: false };
}

/** For a write that neither deletes nor moves the log. */
export function logUpdateClaim(name: string): Claim {
  return { from: `l${name}`, to: null, writes: true, adds: 0 };
}

/** For a write that only adds records, or takes those that no worker holds. */
export function leaseKeepingClaim(name: string): Claim {
  return { from: `l${name}`, to: null, writes: true, adds: 0, settles: noRecords };
}

const noRecords: readonly number[] = [];

/** All messages of a group have one order. */
export const messagesClaim: Claim = { from: "m", to: null, writes: true };

/** Null for a claim that is not on keys. */
export function keysOf({ from, to }: Claim): KeyRange | null {
  if (from[0] !== "k") return null;
  return { from: from.slice(1), to: to === null ? `${from.slice(1)}\0` : to === "l" ? null : to.slice(1) };
}

/** Null for a claim that is not on a log. */
export function logOf({ from }: Claim): string | null {
  return from[0] === "l" ? from.slice(1) : null;
}

export function overlaps(a: Claim, b: Claim): boolean {
  return (b.to === null ? a.from <= b.from : a.from < b.to) &&
    (a.to === null ? b.from <= a.from : b.from < a.to);
}

/** Implies `overlaps`, also for an empty range. */
function covers(range: Claim, { from, to }: Claim): boolean {
  return range.from <= from && from < range.to! && (to === null || range.from < to && to <= range.to!);
}

interface Held<T> {
  readonly owner: T;
  readonly claim: Claim;
}

/** The claims on one name, with totals that save a search through a long queue. */
export interface Holders<T> {
  /** Earliest first. */
  readonly held: Held<T>[];
  writers: number;
  /** The writers that `added` does not cover. */
  irregular: number;
  /** The sum of `adds`, as far as it stays exact. */
  added: number;
  /** The first `rule` that a claim had, and the writers that have it. */
  rule: number | undefined;
  alike: number;
}

/** So large an `adds` for each of the commands that may be parked still has an exact sum. */
const regularMax = 2 ** 36;

function count(holders: Holders<unknown>, { writes, adds = Infinity, rule }: Claim, sign: 1 | -1): void {
  if (!writes) return;
  holders.writers += sign;
  if (rule !== undefined && rule === (holders.rule ??= rule)) holders.alike += sign;
  if (adds <= regularMax && Number.isInteger(adds)) holders.added += sign * adds;
  else holders.irregular += sign;
}

export const nobody: ReadonlySet<never> = new Set();

/** The claims of the commands that are parked. They must be added in the order of their positions. */
export class ClaimTable<T> {
  readonly #single = new Map<string, Holders<T>>();
  #ranges: Held<T>[] = [];

  add(owner: T, claims: readonly Claim[]): void {
    for (const claim of claims) {
      if (claim.to !== null) {
        this.#ranges.push({ owner, claim });
        continue;
      }
      let holders = this.#single.get(claim.from);
      if (holders !== undefined) holders.held.push({ owner, claim });
      else {this.#single.set(
          claim.from,
          holders = {
            held: [{ owner, claim }],
            writers: 0,
            irregular: 0,
            added: 0,
            rule: undefined,
            alike: 0,
          },
        );}
      count(holders, claim, 1);
    }
  }

  remove(owner: T, claims: readonly Claim[]): void {
    for (const claim of claims) {
      if (claim.to !== null) continue;
      const holders = this.#single.get(claim.from)!;
      const { held } = holders;
      if (held[0]!.owner === owner) held.shift();
      else held.splice(held.findIndex((one) => one.owner === owner), 1);
      count(holders, claim, -1);
      if (held.length === 0) this.#single.delete(claim.from);
    }
    if (claims.some(({ to }) => to !== null)) {
      this.#ranges = this.#ranges.filter((held) => held.owner !== owner);
    }
  }

  /** The owners that these claims must wait for. Some transitive dependencies are omitted. */
  conflicts(claims: readonly Claim[]): ReadonlySet<T> {
    if (!claims.some(this.touches)) return nobody;
    const found = new Set<T>();
    for (const claim of claims) {
      for (const { held: list, writers } of this.#holdersOf(claim)) {
        for (let at = claim.writes || writers > 0 ? list.length - 1 : -1; at >= 0; at--) {
          const { owner, claim: { writes } } = list[at]!;
          if (writes || claim.writes) found.add(owner);
          if (writes) break;
        }
      }
      const ranges = this.#ranges;
      // The last writer of the whole claim waits for the earlier ones. Otherwise a queue would cost its square.
      const last = ranges.findLastIndex((held) => held.claim.writes && covers(held.claim, claim));
      for (let at = Math.max(last, 0); at < ranges.length; at++) {
        const held = ranges[at]!;
        if ((claim.writes || held.claim.writes) && overlaps(claim, held.claim)) found.add(held.owner);
      }
    }
    return found;
  }

  /** Owners that write part of the claim, including the earliest. */
  writers(claim: Claim): T[] {
    const found = this.#holdersOf(claim).map(({ held }) => held.find(({ claim }) => claim.writes));
    return [...found.flatMap((held) => held === undefined ? [] : [held.owner]), ...this.rangeWriters(claim)];
  }

  /** Owners that write a range with part of the claim, earliest first. */
  rangeWriters(claim: Claim): T[] {
    return this.#ranges.filter((held) => held.claim.writes && overlaps(claim, held.claim))
      .map(({ owner }) => owner);
  }

  /** Without the claims on ranges. */
  on(name: string): Readonly<Holders<T>> | undefined {
    return this.#single.get(name);
  }

  /** Whether any part of the claim is read or written. */
  readonly touches = (claim: Claim): boolean =>
    (claim.to === null ? this.#single.has(claim.from) : this.#holdersOf(claim).length > 0) ||
    this.#ranges.length > 0 && this.#ranges.some((held) => overlaps(claim, held.claim));

  #holdersOf({ from, to }: Claim): readonly Holders<T>[] {
    if (to === null) {
      const holders = this.#single.get(from);
      return holders === undefined ? [] : [holders];
    }
    const found: Holders<T>[] = [];
    for (const [name, holders] of this.#single) if (name >= from && name < to) found.push(holders);
    return found;
  }
}
