/**
 * Counts the commands that change etcd's keys, whichever API they come from (docs/design/adapters.md). The first such change of a
 * command is preceded by a write of the counter's entry, and each written key gets the revision in its content type.
 *
 * No ordinary write starts the counter, since the writes in stored journals did not. One write of the counter for a
 * whole batch would save little, and the positions within the batch would have no revision.
 *
 * The entry may be on disk, so its value is also kept here, and in a checkpoint section: counter · heldFrom u53.
 */
import type { Micros } from "../../../core/ids.ts";
import { comparePositions, type Position, start } from "../../../core/position.ts";
import { Reader } from "../../memory/bytes.ts";
import { type KeyRange, overlap } from "../keys.ts";
import type { State } from "../machine.ts";
import { type Claim, keyClaim, keysOf } from "../parking/claims.ts";
import { corrupt, type Loader } from "../restore.ts";
import type { Items } from "../snapshot.ts";
import {
  type Counter,
  counterBytes,
  counterKey,
  decodeCounter,
  encodeCounter,
  etcdKeys,
  jumpFrom,
  jumpMax,
  keysPrefix,
  lossGap,
  stamped,
  storedKeys,
} from "./etcd_layout.ts";

const sectionBytes = counterBytes + 7;
const counterClaim = keyClaim(counterKey, true);
const counterRange: KeyRange = { from: counterKey, to: `${counterKey}\0` };

export interface CounterEntry {
  /** The timestamp of its version. Undefined once it has moved to another group, and while it is being copied here. */
  writtenAt(): Micros | undefined;
  write(position: Position, value: Uint8Array): void;
}

export class EtcdRevisions implements State {
  /** Whether a parked command touches these keys. */
  isHeld: (range: KeyRange) => boolean = () => false;
  /** While a parked command executes, the timestamp that the log has reached. */
  releasedAt: () => Micros = () => 0;
  /** The highest result of `skipLost`, which the announced losses keep. */
  afterLosses: () => number = () => 0;
  onRevision: (revision: number) => void = () => {};
  readonly #entry: CounterEntry;
  /** Null until the group has had the counter. */
  #counter: Counter | null = null;
  /** When it first had it. The claims of a parked command must not change, so only later ones include the counter. */
  #heldFrom: Micros = 0;
  /** The command that has the current revision. */
  #counted: Position = start;

  constructor(entry: CounterEntry) {
    this.#entry = entry;
  }

  /** Null unless this group counts. After a move, a restored copy may have taken the place of the entry. */
  get counter(): Counter | null {
    return this.#counter !== null && this.#entry.writtenAt() === this.#counter.writtenAt
      ? this.#counter
      : null;
  }

  /** The same without a lookup, for a command that has found `counter` to be there. */
  get validated(): Counter {
    return this.#counter!;
  }

  get isBlank(): boolean {
    return this.#counter === null;
  }

  /** Whether a write of this key has to pass `beforeWrite` or `beforeErase`. */
  concerns(key: string): boolean {
    return this.#counter !== null && (key.startsWith(keysPrefix) || key === counterKey);
  }

  /** No parked command may touch etcd's keys. */
  begin(position: Position, origin: number): void {
    if (this.#counter === null) this.#heldFrom = position.major;
    this.#write(position, origin, { first: origin, origin, beganAt: position.major });
  }

  /** Returns the type with which to store the entry; null if it has been stored. */
  beforeWrite(position: Position, key: string, type: string, value: Uint8Array): string | null {
    if (key !== counterKey) return this.#count(position) ? stamped(type, this.#counter!.revision) : type;
    const { counter } = this;
    if (counter === null) return type;
    // A restore or an import. Clients may hold any revision of the store that it comes from.
    const copied = decodeCounter(value)?.revision ?? 0;
    const first = Math.max(counter.revision + 1, jumpFrom(Math.max(counter.revision, copied)));
    this.#write(position, first, { ...counter, first });
    return null;
  }

  /**
   * Returns the revision from which counting must continue after a loss, at least `least`. Jumps there, unless that would
   * overtake a parked command: then the next revision does.
   */
  skipLost(position: Position, least: number): number {
    const { counter } = this;
    if (counter === null) return least;
    const first = Math.max(
      counter.revision + 1,
      jumpFrom(counter.revision, lossGap),
      Math.min(least, jumpMax),
    );
    if (!this.isHeld(etcdKeys)) this.#write(position, first, { ...counter, first });
    return first;
  }

  /** For a key that exists. Returns whether it may be deleted. */
  beforeErase(position: Position, key: string): boolean {
    if (key === counterKey) return !this.isPinned(key);
    this.#count(position);
    return true;
  }

  /** Deletions skip the counter, because revisions must never start over. */
  isPinned(key: string): boolean {
    return key === counterKey && this.counter !== null;
  }

  /** A move has copied an entry here. */
  adopt(position: Position, key: string, version: Position, entry: Uint8Array): void {
    const counter = key === counterKey ? decodeCounter(entry.subarray(-counterBytes)) : null;
    if (counter?.writtenAt !== version.major) return;
    // If this step was parked, so are later commands, with the claims that they got without a counter.
    if (this.#counter === null) this.#heldFrom = Math.max(position.major, this.releasedAt());
    this.#counter = counter;
  }

  /** Adds the counter to the claims of a command that writes etcd's keys, so that revisions follow the positions. */
  claims(position: Position, claims: readonly Claim[]): readonly Claim[] {
    if (this.#counter === null || position.major <= this.#heldFrom) return claims;
    const counts = claims.some((claim) => {
      const keys = claim.writes ? keysOf(claim) : null;
      return keys !== null && overlap(keys, storedKeys);
    });
    return counts ? [...claims, counterClaim] : claims;
  }

  /** An expiry has no claims, and would take its revision ahead of a parked command. */
  delaysExpiry(key: string): boolean {
    return this.concerns(key) && this.isHeld(counterRange);
  }

  snapshot(): Items {
    let [counter, heldFrom] = [this.#counter, this.#heldFrom];
    return {
      next: () => counter === null ? 0 : sectionBytes,
      write(writer): void {
        writer.bytes(encodeCounter(counter!)).u53(heldFrom);
        counter = null;
      },
      close: () => counter = null,
    };
  }

  restore(): Loader {
    let [counter, heldFrom]: [Counter | null, Micros] = [null, 0];
    return {
      measure: () => sectionBytes,
      take(bytes, at, end): boolean {
        counter = decodeCounter(bytes.subarray(at, at + counterBytes));
        if (counter === null) throw corrupt("etcd's revision is invalid");
        heldFrom = new Reader().reset(bytes, at + counterBytes, end).u53();
        return false;
      },
      finish: () => this.#replace(counter, heldFrom),
    };
  }

  clear(): void {
    this.#replace(null, 0);
  }

  #replace(counter: Counter | null, heldFrom: Micros): void {
    [this.#counter, this.#heldFrom, this.#counted] = [counter, heldFrom, start];
  }

  /** Returns whether the command has a revision. */
  #count(position: Position): boolean {
    if (comparePositions(this.#counted, position) === 0) return true;
    const { counter } = this;
    if (counter === null) return false;
    const first = this.afterLosses();
    // No watch can get an event of the first revision.
    if (counter.revision < first) this.#write(position, first + 1, { ...counter, first });
    else this.#write(position, counter.revision + 1, counter);
    return true;
  }

  #write(
    position: Position,
    revision: number,
    { first, origin, beganAt }: Omit<Counter, "revision" | "writtenAt">,
  ): void {
    this.#counter = { revision, writtenAt: position.major, first, origin, beganAt };
    this.#counted = position;
    this.#entry.write(position, encodeCounter(this.#counter));
    this.onRevision(revision);
  }
}
