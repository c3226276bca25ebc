/**
 * The logs of which a replica must erase records although no range of its keys has moved or was purged: those that have moved
 * themselves, and deleted ones whose names belong to the keys of another group. See backlog.ts.
 */
import type { GroupId } from "../../../core/ids.ts";
import type { Topology } from "../../../core/topology.ts";
import { partitionsOf } from "../../../services/call/partitions.ts";
import { leavesRegion } from "../../../services/erasure/residency.ts";
import { contains, type KeyRange, overlap } from "../../../services/machines/keys.ts";
import { hullOf } from "../../../services/machines/kv/erased.ts";
import { plainName } from "../../../services/machines/log/command.ts";
import type { LogMachine } from "../../../services/machines/log/machine.ts";
import type { LogMoves } from "../../../services/machines/log/moves.ts";

/** The form in the file "erasure". */
export interface StoredLogBacklog {
  readonly due: readonly (readonly [from: string, to: string | null])[];
  readonly deleted: readonly (readonly [name: string, owner: GroupId])[];
  /** The last batch of a move that it accounts for. */
  readonly batch: number;
}

/** With more, erasing their records is cheaper than remembering them. */
export const deletedMax = 4_096;

export class LogBacklog {
  readonly machine: LogMachine | undefined;
  readonly moves: LogMoves | undefined;
  isChanged = false;
  readonly #topology: Topology;
  readonly #group: GroupId;
  /** Ranges of names, and whether an erasure is working on each. */
  readonly #due = new Map<KeyRange, boolean>();
  /** By name, the group that had its key at the deletion. It becomes due when that key leaves for another region. */
  readonly #deleted = new Map<string, GroupId>();

  constructor(topology: Topology, group: GroupId, machine?: LogMachine, moves?: LogMoves) {
    this.#topology = topology;
    this.#group = group;
    this.machine = machine;
    this.moves = moves;
  }

  /** Whether a new erasure is needed. */
  get isDue(): boolean {
    return this.#due.size > 0 && [...this.#due.values()].includes(false);
  }

  get batch(): number {
    const { done = 0, finished = [] } = this.moves?.state ?? {};
    return Math.max(done, ...finished);
  }

  /** Undefined if there is nothing to store. */
  stored(): StoredLogBacklog | undefined {
    this.isChanged = false;
    const { batch } = this;
    if (batch + this.#due.size + this.#deleted.size === 0) return undefined;
    return {
      due: Array.from(this.#due.keys(), ({ from, to }) => [from, to]),
      deleted: [...this.#deleted],
      batch,
    };
  }

  restore({ due, deleted, batch }: StoredLogBacklog = { due: [], deleted: [], batch: 0 }): void {
    for (const [from, to] of due) this.#add({ from, to });
    for (const [name, owner] of deleted) this.#deleted.set(name, owner);
    // The node has crashed right after it installed a checkpoint.
    if (this.batch > batch) this.addAll();
  }

  /** For a replica that has skipped commands. */
  addAll(): void {
    const { tombstones = 0, floor = 0 } = this.machine ?? {};
    if (this.moves?.isBlank === false || tombstones + floor > 0 && this.#topology.groups.length > 1) {
      this.#add({ from: "", to: null });
    }
  }

  /** Takes over what the machines have noted. `hasLeft`: whether this group has handed a key over. */
  collect(hasLeft: (key: string) => boolean): void {
    for (const logs of this.moves?.departed.splice(0) ?? []) {
      this.#add(hullOf(logs.map(({ name }) => rangeOf(plainName(name)))));
    }
    for (const name of this.machine?.deleted.splice(0).map(plainName) ?? []) {
      const owner = this.#ownerOf(name);
      if (owner === this.#group) continue;
      if (hasLeft(name) && leavesRegion(this.#topology, this.#group, owner)) this.#add(rangeOf(name));
      else this.#deleted.set(name, owner);
      this.isChanged = true;
    }
    if (this.#deleted.size > deletedMax) this.#makeDue(() => true);
  }

  /** For a node without a disk. */
  discard(): void {
    this.moves?.departed.splice(0);
    this.machine?.deleted.splice(0);
  }

  get awaitsMoves(): boolean {
    return this.#deleted.size > 0;
  }

  /** The logs of this range have left the region. A replica that applied a deletion late cannot see that by itself. */
  onLeft(range: KeyRange): void {
    this.#makeDue((name) => contains(range, name));
  }

  has(range: KeyRange): boolean {
    return [...this.#due.keys()].some((one) => overlap(one, range));
  }

  take(): readonly KeyRange[] {
    this.#makeDue((name, before) => {
      const owner = this.#ownerOf(name);
      return owner !== before && owner !== this.#group && leavesRegion(this.#topology, this.#group, owner);
    });
    const taken = [...this.#due].filter(([, isTaken]) => !isTaken).map(([range]) => range);
    for (const range of taken) this.#due.set(range, true);
    return taken;
  }

  /** Ends what `take` has begun. */
  release(taken: readonly KeyRange[], isErased: boolean): void {
    for (const range of taken) {
      if (isErased) this.isChanged = this.#due.delete(range);
      else this.#due.set(range, false);
    }
  }

  #makeDue(isDue: (name: string, owner: GroupId) => boolean): void {
    for (const [name, owner] of this.#deleted) {
      if (isDue(name, owner) && this.#deleted.delete(name)) this.#add(rangeOf(name));
    }
  }

  #add(range: KeyRange): void {
    this.#due.set(range, false);
    this.isChanged = true;
  }

  #ownerOf(name: string): GroupId {
    return partitionsOf(this.#topology).within(name, `${name}\0`, false)[0]?.group ?? this.#group;
  }
}

function rangeOf(name: string): KeyRange {
  return { from: name, to: `${name}\0` };
}
