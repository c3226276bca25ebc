/**
 * Keeps one holder's writes from evicting the idempotency records of the others (docs/design/services.md#evicted-records).
 *
 * A record enters the reserve when it leaves the newest ones, unless its holder has the most records. Deciding when it is written
 * would not work, since a tenant may be the largest holder until another's flood begins. The reserve has gaps, so the horizon
 * ignores it. A spanning group has none, because its replicas may store the records of parked commands in different orders.
 *
 * The reserve is whatever a table has besides its newest `countMax` records. So everything here is derived from the records, and
 * a checkpoint only marks that the table has a reserve.
 */
import { mark } from "../../../core/mark.ts";
import type { Position } from "../../../core/position.ts";
import type { Writer } from "../../memory/bytes.ts";
import type { State } from "../machine.ts";
import { corrupt, type Loader } from "../restore.ts";
import type { Items } from "../snapshot.ts";
import { type Holding, Holdings } from "./holdings.ts";
import { Repacker } from "./repacker.ts";
import type { RecordStore } from "./store.ts";
import { holderNumber, subjectNumber } from "./tenant.ts";

export class Reserve {
  /** The greatest major that it has evicted. */
  evictedUpTo = -1;
  readonly #store: RecordStore;
  readonly #countMax: number;
  readonly #repacker: Repacker;
  readonly #all = new Holdings();
  readonly #reserved = new Holdings();
  /** The store's oldest records, this many, are in the reserve. */
  #size: number;

  constructor(store: RecordStore, countMax: number) {
    const { index } = this.#store = store;
    this.#countMax = countMax;
    this.#repacker = new Repacker(store, countMax);
    this.#size = Math.max(0, index.size - countMax);
    for (const id of index.ids) this.#all.add(index.holder(id), index.subject(id));
    for (let rank = 0; rank < this.#size; rank++) this.#reserve(index.at(rank));
  }

  get heldBytes(): number {
    return this.#all.heldBytes + this.#reserved.heldBytes;
  }

  /** Of the whole table. */
  get largest(): Readonly<Holding> | undefined {
    return this.#all.largest;
  }

  /** Evicts the records before `majorMin`. */
  expire(majorMin: number): void {
    const { index } = this.#store;
    while (index.size > 0 && index.major(index.oldest) < majorMin) this.#evict(0);
  }

  /** Call it before a record is added. */
  makeRoom(majorMin: number): void {
    const { index } = this.#store;
    this.expire(majorMin);
    if (index.size - this.#size < this.#countMax) return;
    const id = index.at(this.#size);
    if (this.#all.isLargest(index.holder(id), index.subject(id))) return this.#evict(this.#size);
    MARK: mark?.("idempotency: a record enters the reserve");
    this.#reserve(id);
    this.#size++;
  }

  added(key: string, position: Position): void {
    const { index } = this.#store;
    const holder = holderNumber(key);
    const subject = subjectNumber(key);
    this.#all.add(holder, subject);
    if (this.#size === 0) return;
    // A moved record, or that of a parked command, can be older than the newest one in the reserve. They then change places.
    if (index.addedAt < this.#size) {
      const next = index.at(this.#size);
      this.#reserved.remove(index.holder(next), index.subject(next), index.position(next));
      this.#reserved.add(holder, subject, position);
    }
    if (this.#size > Math.ceil(this.#countMax / 4)) {
      MARK: mark?.("idempotency: the reserve is full");
      this.#evict(index.countBefore(this.#reserved.largest!.positions![0]!));
    }
    this.#repacker.step(this.#size);
  }

  /** Its store has been replaced. */
  close(): void {
    this.#repacker.close();
  }

  #reserve(id: number): void {
    const { index } = this.#store;
    this.#reserved.add(index.holder(id), index.subject(id), index.position(id));
  }

  #evict(rank: number): void {
    const { index } = this.#store;
    const id = index.at(rank);
    this.#all.remove(index.holder(id), index.subject(id));
    if (rank < this.#size) {
      this.#reserved.remove(index.holder(id), index.subject(id), index.position(id));
      this.#size--;
    }
    this.evictedUpTo = Math.max(this.evictedUpTo, this.#store.evictAt(rank));
  }
}

interface Reserving {
  readonly hasReserve: boolean;
  openReserve(): void;
}

/** The checkpoint section that marks a table with a reserve: 0 u8. It must finish after the table, which is restored without one. */
export class ReserveSection implements State {
  readonly #table: Reserving;

  constructor(table: Reserving) {
    this.#table = table;
  }

  get isBlank(): boolean {
    return !this.#table.hasReserve;
  }

  clear(): void {}

  snapshot(): Items {
    let left = 1;
    return {
      next: () => left,
      write(writer: Writer): void {
        writer.u8(0);
        left = 0;
      },
      close: () => left = 0,
    };
  }

  restore(): Loader {
    return {
      measure: () => 1,
      take(bytes, at): boolean {
        if (bytes[at] !== 0) throw corrupt("its reserve of idempotency records is invalid");
        return false;
      },
      finish: () => this.#table.openReserve(),
    };
  }
}
