/**
 * The holders of a group's read leases, as its log names them (R21). A `roster` entry lists the holders that must acknowledge
 * the entries after it. group/read_leases has the protocol.
 */
import { type Entry, packCommands } from "./entry.ts";
import type { Instance, Millis, Origin } from "./ids.ts";

/** One term of one process as a holder. A restarted or returning node is another holder. */
export interface Holder {
  readonly origin: Origin;
  /** The entry that first named it. */
  readonly since: Instance;
}

export type Roster = readonly Holder[];

/** The length of a lease in real time. It is not a setting, because all nodes must agree on it. */
const readLeaseMs: Millis = 1_500;
/** How far the rate of a clock may differ from real time. */
export const driftMax = 0.1;
/** A holder serves this long by its clock, which may be slow. */
export const servesMs: Millis = readLeaseMs * (1 - driftMax);
/** An acceptor waits this long by its clock, which may be fast. */
export const lapsesMs: Millis = readLeaseMs * (1 + driftMax);
export const renewMs: Millis = readLeaseMs / 4;

const holderBytes = 16;
const nobody: Roster = [];

export function names(roster: Roster, { origin, since }: Holder): boolean {
  return roster.some((holder) => holder.origin === origin && holder.since === since);
}

/** The command of a `roster` entry: (origin u64 · since u64)… */
export function packRoster(roster: Roster): Uint8Array {
  const bytes = new Uint8Array(holderBytes * roster.length);
  const view = new DataView(bytes.buffer);
  roster.forEach(({ origin, since }, index) => {
    view.setBigUint64(holderBytes * index, BigInt(origin), true);
    view.setBigUint64(holderBytes * index + 8, BigInt(since), true);
  });
  return packCommands([bytes]);
}

/** `packed` must be a batch of one command. Returns null if that is malformed. */
export function readRoster(packed: Uint8Array): Roster | null {
  const view = new DataView(packed.buffer, packed.byteOffset + 4, packed.byteLength - 4);
  if (view.byteLength % holderBytes !== 0) return null;
  const roster = Array.from({ length: view.byteLength / holderBytes }, (_, index) => ({
    origin: Number(view.getBigUint64(holderBytes * index, true)),
    since: Number(view.getBigUint64(holderBytes * index + 8, true)),
  }));
  return roster.every(({ origin, since }) => origin < 2 ** 48 && since < 2 ** 52) ? roster : null;
}

export interface RosterChange {
  readonly instance: Instance;
  readonly roster: Roster;
}

/** The rosters of one log, including those that are not decided. */
export class Rosters {
  /** Ascending. The first is in force before the oldest entry in memory. */
  #changes: RosterChange[] = [{ instance: 0, roster: nobody }];

  get newest(): Roster {
    return this.#changes.at(-1)!.roster;
  }

  /** The holders that must acknowledge the entry after `instance`. */
  at(instance: Instance): Roster {
    return this.#changes[this.#indexAt(instance)]!.roster;
  }

  /** The change that is in force after `instance`, and all later ones. */
  from(instance: Instance): readonly RosterChange[] {
    return this.#changes.slice(this.#indexAt(instance));
  }

  /** Whether no entry after `instance` has a holder. */
  areEmptyFrom(instance: Instance): boolean {
    const newest = this.#changes[this.#changes.length - 1]!;
    return newest.roster.length === 0 && newest.instance <= instance;
  }

  append({ kind, instance, batches }: Entry): void {
    if (kind === "roster") this.#changes.push({ instance, roster: readRoster(batches[0]!.bytes)! });
    // No removal can be proposed after it, and the new acceptors know nothing of the old ones' grants.
    else if (kind === "epoch" && this.newest.length > 0) this.#changes.push({ instance, roster: nobody });
  }

  truncate(above: Instance): void {
    this.#changes.length = this.#indexAt(above) + 1;
  }

  /** Entries up to here have left memory. */
  evict(upTo: Instance): void {
    this.#changes.splice(0, this.#indexAt(upTo));
  }

  /** The log begins after a snapshot with this roster. */
  resetTo(roster: Roster = nobody): void {
    this.#changes = [{ instance: 0, roster }];
  }

  #indexAt(instance: Instance): number {
    let index = this.#changes.length - 1;
    while (index > 0 && this.#changes[index]!.instance > instance) index--;
    return index;
  }
}
