/**
 * What the undelivered entries of a lease holder's log will write (R22). Other nodes may have applied them, so a read of those
 * keys or logs waits. Entries are marked by the first read that finds them, so writes alone cost nothing here.
 */
import type { Entry } from "../../core/entry.ts";
import type { Undelivered } from "../../core/group/read_leases/holding.ts";
import type { Ballot, GroupId, Instance } from "../../core/ids.ts";
import { commandPosition, type Order, type Position } from "../../core/position.ts";
import {
  eachDelivered,
  headerBytes,
  keyedBit,
  kvService,
  multicastService,
  parkingService,
  readKey,
} from "../machines/command.ts";
import { opExpire } from "../machines/kv/command.ts";
import { etcdKeys } from "../machines/kv/etcd_layout.ts";
import type { Machine } from "../machines/machine.ts";
import { type Claim, ClaimTable, overlaps, rangeClaim } from "../machines/parking/claims.ts";
import type { Parking } from "../machines/parking/parking.ts";
import { Reader } from "../memory/bytes.ts";

interface Mark {
  readonly instance: Instance;
  readonly ballot: Ballot;
  /** The position of the entry's last command. */
  readonly end: Position;
  readonly claims: readonly Claim[];
}

export const everything: Claim = { from: "", to: "~", writes: true };
/** An expiry names no keys, and may delete any that has a TTL. */
const expiry: Claim = { from: "x", to: null, writes: true };
const expired: Claim = { ...expiry, writes: false };
/** Every response of etcd has a revision, which stands for all its keys. */
const etcd = rangeClaim(etcdKeys);

export interface MarksOptions {
  readonly group: GroupId;
  readonly order: Order;
  readonly machines: readonly (Machine | null)[];
  readonly parking: Parking;
}

export class Marks {
  readonly #options: MarksOptions;
  readonly #reader = new Reader();
  /** One for each of some consecutive instances. */
  readonly #marks: Mark[] = [];
  readonly #table = new ClaimTable<Mark>();

  constructor(options: MarksOptions) {
    this.#options = options;
  }

  /** The position that the replica must pass before it reads these claims; null if it need not wait. */
  awaited(undelivered: Undelivered, reads: readonly Claim[]): Position | null {
    this.#follow(undelivered);
    if (this.#marks.length === 0) return null;
    const claims = reads.some((claim) => overlaps(claim, etcd)) ? [...reads, etcd] : reads;
    const writers = [...this.#table.conflicts(claims)];
    // A marked or parked write may set a TTL.
    if (this.#table.on(expiry.from) && (writers.length > 0 || claims.some((one) => this.#mayExpire(one)))) {
      writers.push(...this.#table.conflicts([expired]));
    }
    return writers.length === 0 ? null : writers.reduce((a, b) => a.instance > b.instance ? a : b).end;
  }

  #mayExpire(claim: Claim): boolean {
    const { machines, parking } = this.#options;
    return machines[kvService]?.mayExpire?.(claim) === true || parking.touches(claim);
  }

  #follow({ first, log }: Undelivered): void {
    const marks = this.#marks;
    // A replica that was restored may begin earlier than before.
    const isAhead = marks.length > 0 && marks[0]!.instance > first;
    while (marks.length > 0 && (isAhead || marks[0]!.instance < first)) this.#drop(marks.shift()!);
    // A new ballot may have replaced entries.
    while (marks.length > 0 && log.get(marks.at(-1)!.instance)?.ballot !== marks.at(-1)!.ballot) {
      this.#drop(marks.pop()!);
    }
    for (let instance = first + marks.length; instance <= log.last; instance++) this.#add(log.get(instance)!);
  }

  #drop(mark: Mark): void {
    this.#table.remove(mark, mark.claims);
  }

  #add(entry: Entry): void {
    const { group, order } = this.#options;
    const { instance, ballot, kind, count } = entry;
    const claims: Claim[] = [];
    if (kind === "batch") {
      const all = { subscription: 0, group, entry, from: 0, to: count, repeated: null };
      eachDelivered(all, order, (position, bytes, at, end) => {
        for (const claim of this.#claimsOf(position, bytes, at, end)) if (claim.writes) claims.push(claim);
      });
    }
    const mark = { instance, ballot, end: commandPosition(order, group, entry, count - 1), claims };
    this.#marks.push(mark);
    this.#table.add(mark, claims);
  }

  #claimsOf(position: Position, bytes: Uint8Array, at: number, end: number): readonly Claim[] {
    if (end - at < headerBytes) return [];
    const service = bytes[at]! % keyedBit;
    const machine = this.#options.machines[service];
    // A decision executes a parked command, for which reads wait anyway.
    if (!machine || service === multicastService || service === parkingService) return [];
    const reader = this.#reader.reset(bytes, at + headerBytes, end);
    if (bytes[at]! >= keyedBit && readKey(reader) === null) return [];
    if (service === kvService && bytes[end - reader.left] === opExpire) return [expiry];
    const claims = machine.claims?.(position, reader, false) ?? [];
    return claims.length === 0 ? [everything] : claims;
  }
}
