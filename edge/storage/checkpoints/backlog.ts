/**
 * The key ranges of which a replica may have values or log records that must be erased, now or later. A range that has moved
 * within the region stays here until it leaves the region, however many moves that takes. See erasure.ts.
 */
import type { GroupId } from "../../../core/ids.ts";
import { comparePositions, type Position, start } from "../../../core/position.ts";
import type { Topology } from "../../../core/topology.ts";
import { partitionsOf } from "../../../services/call/partitions.ts";
import { leavesRegion } from "../../../services/erasure/residency.ts";
import { type KeyRange, overlap } from "../../../services/machines/keys.ts";
import { type ErasedRange, hullOf } from "../../../services/machines/kv/erased.ts";
import type { Remains } from "../../../services/machines/kv/history.ts";
import type { KvMachine } from "../../../services/machines/kv/machine.ts";
import { mayHaveHad, movingIn } from "../../../services/machines/log/named_in.ts";
import { LogBacklog } from "./log_backlog.ts";

export interface Pending extends KeyRange {
  cause: Remains["cause"];
  /** Its last change, once it is known to have left the region. */
  through?: Position | undefined;
  /** The major of the earliest purge that it stands for. 0 if that is unknown, or if it has another cause. */
  since: number;
  /** For a purged range: only the copies of the move with this number are left to erase. */
  afterMove?: number;
  /** The same for a batch of logs. */
  afterBatch?: number;
  /** Set with these two, but kept if the range is purged again. */
  hasCopies?: true;
}

/** The form in the file "erasure". */
export interface StoredBacklog {
  readonly ranges: readonly (readonly [from: string, to: string | null, cause: Remains["cause"]])[];
  /** The number of the last move, and the major of the last purge, that `ranges` accounts for. */
  readonly move: number;
  readonly purge: number;
}

/** What one erasure removes from one group. */
export interface Taken {
  readonly pending: readonly Pending[];
  /** Those of them that the history has yet to erase. */
  readonly inHistory: readonly ErasedRange[];
  /** From the backlog of logs. */
  readonly logs: readonly KeyRange[];
  /** Whether some range has just been found outside the region, even if it must be kept for now. */
  readonly isNew: boolean;
}

const rangesPerStep = 1_000;

export class Backlog {
  readonly machine: KvMachine;
  readonly logs: LogBacklog;
  /** What still keeps values that are due: a revert or `store.history`, of a range that has left the region, or a move of a purged one. */
  heldBy: "history" | "retention" | "moves" | null = null;
  /** Whether `stored` has other ranges than at its last call. */
  isChanged = false;
  readonly #topology: Topology;
  readonly #group: GroupId;
  readonly #pending = new Map<string, Pending>();
  /** Erasures are working on these. Their ranges may have been added again since. */
  readonly #taken = new Set<Pending>();

  constructor(
    topology: Topology,
    group: GroupId,
    machine: KvMachine,
    logs: LogBacklog = new LogBacklog(topology, group),
  ) {
    this.logs = logs;
    this.#topology = topology;
    this.#group = group;
    this.machine = machine;
  }

  get isEmpty(): boolean {
    return this.#pending.size === 0;
  }

  get hasPurged(): boolean {
    return this.#pending.values().some(({ cause }) => cause === "purged");
  }

  /** Whether a move's copies of purged values have yet to be erased. */
  get hasCopies(): boolean {
    return [...this.#pending.values()].some(({ hasCopies }) => hasCopies);
  }

  /** The last move and purge that the replica has applied. */
  get applied(): Pick<StoredBacklog, "move" | "purge"> {
    const { moves, history } = this.machine;
    const purge = Math.max(0, ...history.changes.erased.purges.map(({ through }) => through.major));
    return { move: moves.last, purge };
  }

  stored(): StoredBacklog {
    this.isChanged = false;
    const ranges = Array.from(this.#pending.values(), ({ from, to, cause }) => [from, to, cause] as const);
    return { ranges, ...this.applied };
  }

  restore({ ranges, move, purge }: StoredBacklog): void {
    for (const [from, to, cause] of ranges) this.add({ from, to, cause });
    // The node has crashed right after it installed a checkpoint.
    const { applied } = this;
    if (applied.move > move || applied.purge > purge) this.addAll();
  }

  add({ from, to, cause, since = 0 }: Remains): Pending {
    const name = nameOf({ from, to, cause });
    const known = this.#pending.get(name);
    const pending: Pending = { from, to, cause: known?.cause === "moved" ? "moved" : cause, since };
    if (known !== undefined && !this.#taken.has(known)) pending.since = Math.min(since, known.since);
    if (known?.hasCopies) pending.hasCopies = true;
    this.#pending.set(name, pending);
    this.isChanged = true;
    return pending;
  }

  /** For a replica that has skipped commands: adds all that has ever left it. */
  addAll(): void {
    const { moves, history } = this.machine;
    for (const range of moves.moving) if (!range.isComing) this.add({ ...range, cause: "moved" });
    for (const range of history.changes.erased.purges) this.add({ ...range, cause: "purged" });
  }

  /** Whether an erasure is certain to follow. */
  isDue(range: Remains): boolean {
    return range.cause === "purged" ||
      range.cause === "moved" && this.#partsOf(range).some(({ group }) => this.#isOutside(group));
  }

  /** What is left of the purges of a range up to a major, and of the moves that have given its keys to `owners`. */
  unerased(
    range: KeyRange,
    upTo: number,
    owners: readonly (KeyRange & { readonly group: GroupId })[],
  ): Pending[] {
    const left = owners.filter(({ group }) => this.#isOutside(group));
    return [...this.#taken, ...this.#pending.values()].filter((one) =>
      overlap(one, range) &&
      (one.cause === "purged" ? one.since <= upTo : left.some((part) => overlap(one, part)))
    );
  }

  /** Why an erasure has passed over the range, if one has. */
  holderOf({ from, to, through, hasCopies }: Pending): Backlog["heldBy"] {
    if (hasCopies) return "moves";
    const keeper = through && this.machine.history.keeperOf({ from, to, through });
    return keeper === "time" ? "retention" : keeper === "hold" ? "history" : null;
  }

  /** Takes the ranges that can be erased now. Yields between short steps. */
  *take(): Generator<void, Taken> {
    yield* this.#dropEmpty();
    const purged: Pending[] = [];
    const left: Pending[] = [];
    let steps = 0;
    const outside = new Set(this.#topology.groups.map(({ id }) => id).filter((id) => this.#isOutside(id)));
    for (const one of [...this.#pending.values()]) {
      if (++steps % rangesPerStep === 0) yield;
      if (this.#taken.has(one) || !this.#has(one)) continue;
      if (one.cause === "purged") purged.push(one);
      else if (one.cause === "moved") { for (const part of this.#gone(one, outside)) left.push(part); }
    }
    const found = left.filter(({ through }) => through === undefined);
    for (const [one, through] of yield* this.#lastChanges(found)) one.through = through;
    const holders = left.map((one) => this.holderOf(one));
    const erasable = left.filter((_, at) => holders[at] === null);
    const { due, awaitsMove } = yield* this.#deferCopies(purged);
    this.heldBy = holders.includes("history")
      ? "history"
      : awaitsMove
      ? "moves"
      : holders.find(Boolean) ?? null;
    const taken = [...due, ...erasable];
    for (const one of taken) this.#taken.add(one);
    const inHistory = erasable.map(({ from, to, through }) => ({ from, to, through: through! }))
      .filter(({ through }) => comparePositions(through, start) > 0);
    return { pending: taken, inHistory, logs: this.logs.take(), isNew: found.length > 0 };
  }

  /** Ends what `take` has begun. */
  release({ pending, logs }: Taken, isErased: boolean): void {
    this.logs.release(logs, isErased);
    for (const one of pending) {
      this.#taken.delete(one);
      if (isErased) this.#remove(one);
      else if (!this.#has(one)) this.add(one);
    }
  }

  /**
   * During a move, a value that its owner has replaced may still be a live entry in the other group. So the moving parts
   * of purged ranges are erased once more when the move has ended.
   */
  *#deferCopies(purged: readonly Pending[]): Generator<void, { due: Pending[]; awaitsMove: boolean }> {
    const { machine } = this;
    const due: Pending[] = [];
    let [steps, awaitsMove] = [0, false];
    for (const one of purged) {
      if (++steps % rangesPerStep === 0) yield;
      let isDue = true;
      for (const { number = 0, ...part } of machine.moves.foreignIn(one)) {
        if (++steps % rangesPerStep === 0) yield;
        // A later move copies no purged value. Keys that are moving back still have the number of their departure.
        if (number > (one.afterMove ?? Infinity)) continue;
        if (!machine.moves.areComing(part) && machine.keys(part, 1).length === 0) continue;
        awaitsMove = true;
        if (one.afterMove !== undefined || one.afterBatch !== undefined) isDue = false;
        else Object.assign(this.add({ ...part, cause: "purged" }), { afterMove: number, hasCopies: true });
      }
      const copies = (this.logs.moves ? movingIn(this.logs.moves, one) : [])
        .filter(({ number }) => number <= (one.afterBatch ?? Infinity));
      if (copies.length > 0) {
        awaitsMove = true;
        const afterBatch = copies.reduce((last, { number }) => Math.max(last, number), 0);
        if (one.afterBatch !== undefined || one.afterMove !== undefined) isDue = false;
        else Object.assign(this.add({ ...hullOf(copies), cause: "purged" }), { afterBatch, hasCopies: true });
      }
      if (isDue) due.push(one);
    }
    return { due, awaitsMove };
  }

  /** A range without entries never had any, if the history is complete and has no change of it. */
  *#dropEmpty(): Generator<void, void> {
    const empty = [...this.#pending.values()].filter(({ cause }) => cause === "moved empty");
    for (const [one, last] of yield* this.#lastChanges(empty)) {
      const isBlank = [last, this.machine.history.oldest].every((at) => comparePositions(at, start) === 0);
      if (isBlank && !mayHaveHad(this.logs.machine, undefined, one)) this.#remove(one);
      else one.cause = "moved";
    }
  }

  /** The parts of a range that have left the region and are cleared. It is split into its parts if there are any. */
  #gone(range: Pending, outside: ReadonlySet<GroupId>): readonly Pending[] {
    const { machine } = this;
    const parts = this.#partsOf(range);
    const isGone = parts.map((part) =>
      outside.has(part.group) && !machine.moves.areComing(part) && machine.keys(part, 1).length === 0
    );
    if (!isGone.includes(true)) {
      range.through = undefined;
      return [];
    }
    if (parts.length === 1) return [range];
    this.#remove(range);
    return parts.map(({ from, to }) => this.add({ from, to, cause: "moved" })).filter((_, at) => isGone[at]);
  }

  /** `start` for a range without changes. Ranges that overlap get the same result. */
  *#lastChanges(ranges: readonly Pending[]): Generator<void, [Pending, Position][]> {
    const joined: (KeyRange & { readonly members: Pending[] })[] = [];
    for (const range of ranges.toSorted((a, b) => a.from < b.from ? -1 : a.from > b.from ? 1 : 0)) {
      const last = joined.at(-1);
      if (last === undefined || !overlap(last, range)) {
        joined.push({ from: range.from, to: range.to, members: [range] });
      } else Object.assign(last, hullOf([last, range])).members.push(range);
    }
    const changes = yield* this.machine.history.lastChanges(joined);
    return joined.flatMap((range) =>
      range.members.map((one): [Pending, Position] => [one, changes.get(range) ?? start])
    );
  }

  #partsOf({ from, to }: KeyRange): readonly (KeyRange & { readonly group: GroupId })[] {
    return partitionsOf(this.#topology).within(from, to, false);
  }

  #isOutside(owner: GroupId): boolean {
    return owner !== this.#group && leavesRegion(this.#topology, this.#group, owner);
  }

  /** False once the same range has been added again. */
  #has(pending: Pending): boolean {
    return this.#pending.get(nameOf(pending)) === pending;
  }

  #remove(pending: Pending): void {
    if (this.#has(pending)) this.isChanged = this.#pending.delete(nameOf(pending));
  }
}

function nameOf({ from, to, cause }: Remains): string {
  return JSON.stringify([from, to, cause === "purged"]);
}
