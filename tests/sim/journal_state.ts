/**
 * The state that a sequence of journal records describes, computed independently of the core. The disk serves reads
 * from it, and the oracles compare votes with it.
 */
import { assert } from "../../core/assert.ts";
import type { JournalRecord } from "../../core/effects.ts";
import type { Entry } from "../../core/entry.ts";
import type { Ballot, GroupId, Instance, Stamp } from "../../core/ids.ts";
import { demand } from "./oracle/violation.ts";

export class GroupState {
  promised: Ballot = 0;
  logBallot: Ballot = 0;
  start: Instance = 0;
  /** Entries up to here have been trimmed. Only their last timestamp and slot count remain. */
  floor: Instance = 0;
  #floorStamp: Stamp = 0;
  #floorSlots = 0;
  /** Dense: entry of instance i at index i − floor − 1. */
  entries: Entry[] = [];

  get last(): Instance {
    return this.floor + this.entries.length;
  }

  get(instance: Instance): Entry | undefined {
    return this.entries[instance - this.floor - 1];
  }

  /** Drops everything above `above` and appends. */
  replace(above: Instance, entries: readonly Entry[]): void {
    assert(above <= this.last, `Cannot replace the log above ${above}: it ends at ${this.last}`);
    assert(above >= this.floor, `Cannot replace the log above ${above}: it begins at ${this.floor + 1}`);
    this.entries.length = above - this.floor;
    for (const entry of entries) this.append(entry);
  }

  append(entry: Entry): void {
    const before = this.entries.at(-1);
    const stamp = before === undefined ? this.#floorStamp : before.stamp + before.count - 1;
    const slots = before === undefined ? this.#floorSlots : before.slotBase + before.slots;
    assert(
      entry.instance === this.last + 1,
      `Cannot append instance ${entry.instance}: the log ends at ${this.last}`,
    );
    demand(
      entry.stamp > stamp,
      "stamps",
      () => `instance ${entry.instance} is appended and its timestamp is not above the one before (I3)`,
    );
    demand(
      entry.slotBase === slots,
      "slots",
      () => `instance ${entry.instance} is appended and its slots do not continue (I7)`,
    );
    this.entries.push(entry);
  }

  trim(upTo: Instance): void {
    if (upTo <= this.floor) return;
    const top = this.get(upTo);
    assert(top !== undefined, `Cannot trim to ${upTo}: the log ends at ${this.last}`);
    this.#floorStamp = top.stamp + top.count - 1;
    this.#floorSlots = top.slotBase + top.slots;
    this.entries = this.entries.slice(upTo - this.floor);
    this.floor = upTo;
  }

  /** A base record either matches this state or replaces it. */
  rest({ snapshotMetadata, trimmed, ballot, start, entries }: JournalRecord & { kind: "base" }): void {
    this.logBallot = ballot;
    this.start = start;
    if (trimmed !== snapshotMetadata.instance && snapshotMetadata.instance <= this.last) {
      const known = entries.filter(({ instance }) => instance > this.floor);
      demand(
        snapshotMetadata.instance + entries.length === this.last &&
          known.every((entry) => this.get(entry.instance)?.ballot === entry.ballot),
        "base",
        () =>
          `a base holds the log up to ${snapshotMetadata.instance + entries.length}; it goes to ${this.last}`,
      );
      // An incarnation that needs entries for multi-group commands may restore entries that the previous one trimmed.
      if (snapshotMetadata.instance >= this.floor) return;
    }
    this.floor = snapshotMetadata.instance;
    this.#floorStamp = snapshotMetadata.stamp;
    this.#floorSlots = snapshotMetadata.slots;
    this.entries = [...entries];
  }
}

export class JournalState {
  readonly groups = new Map<GroupId, GroupState>();
  ceiling = 0;

  group(id: GroupId): GroupState {
    let state = this.groups.get(id);
    if (state === undefined) this.groups.set(id, state = new GroupState());
    return state;
  }

  apply(record: JournalRecord): void {
    switch (record.kind) {
      case "ceiling":
        this.ceiling = Math.max(this.ceiling, record.stamp);
        return;
      case "decided":
      case "rejoins":
      case "settled":
        return;
      case "promise":
        return this.#promise(this.group(record.group), record.ballot);
      case "accept": {
        const state = this.group(record.group);
        this.#promise(state, record.ballot);
        assert(
          record.ballot === state.logBallot,
          `Cannot accept in ballot ${record.ballot}: the log is of ${state.logBallot}`,
        );
        return state.append(record.entry);
      }
      case "install": {
        const state = this.group(record.group);
        this.#promise(state, record.ballot);
        assert(
          record.ballot >= state.logBallot,
          `Cannot install ballot ${record.ballot}: the log is of ${state.logBallot}`,
        );
        state.logBallot = record.ballot;
        state.start = record.start;
        return state.replace(record.above, record.entries);
      }
      case "learn": {
        const state = this.group(record.group);
        this.#promise(state, record.promised);
        // Entries of another ballot have come in, or a suffix was dropped. So this is no longer the log of
        // any ballot, only a decided prefix.
        if (record.above < state.last || record.entries.some((entry) => entry.ballot !== state.logBallot)) {
          state.logBallot = 0;
          state.start = 0;
        }
        return state.replace(record.above, record.entries);
      }
      case "base": {
        const state = this.group(record.group);
        this.#promise(state, record.promised);
        return state.rest(record);
      }
    }
  }

  /** A record promises at least its own ballot. The highest promise never falls. */
  #promise(state: GroupState, ballot: Ballot): void {
    if (ballot > state.promised) state.promised = ballot;
  }
}
