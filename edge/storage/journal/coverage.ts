/**
 * Tracks which units (segments or slabs) are still needed, by the highest instance of each group in them. Updated
 * together with the index.
 */
import type { GroupId, Instance } from "../../../core/ids.ts";

/** One group's entries in one unit. */
interface Held {
  highest: Instance;
  /** The lowest instance, if the unit holds only copies written by a rebase; otherwise 0. */
  firstCopy: Instance;
}

export class Coverage {
  readonly #units = new Map<number, Map<GroupId, Held>>();
  /** Caches the most recent unit, which nearly always receives the next entry too. */
  #last = { unit: -1, groups: new Map<GroupId, Held>() };

  note(unit: number, group: GroupId, instance: Instance, isCopy: boolean): void {
    if (unit !== this.#last.unit) {
      let groups = this.#units.get(unit);
      if (groups === undefined) this.#units.set(unit, groups = new Map());
      this.#last = { unit, groups };
    }
    const { groups } = this.#last;
    let held = groups.get(group);
    if (held === undefined) groups.set(group, held = { highest: instance, firstCopy: instance });
    held.highest = Math.max(held.highest, instance);
    held.firstCopy = Math.min(held.firstCopy, isCopy ? instance : 0);
  }

  /**
   * Records that the group's entries above `upTo` were rewritten to unit `before` or later, so older units need not
   * keep them.
   *
   * A group without a quorum is not trimmed, and every rebase copies its undecided entries. Units that hold only
   * such copies are released. Units with originals stay until the group is trimmed, because recovery drops
   * everything before a gap.
   */
  clamp(before: number, group: GroupId, upTo: Instance): void {
    for (const [unit, groups] of this.#units) {
      const held = groups.get(group);
      if (unit >= before || held === undefined) continue;
      if (held.firstCopy > upTo) groups.delete(group);
      else held.highest = Math.min(held.highest, upTo);
    }
  }

  /** Whether the unit holds an untrimmed entry of any group. */
  needed(unit: number, trimmedTo: (group: GroupId) => Instance): boolean {
    for (const [group, { highest }] of this.#units.get(unit) ?? []) {
      if (highest > trimmedTo(group)) return true;
    }
    return false;
  }

  forget(unit: number): void {
    this.#units.delete(unit);
    if (this.#last.unit === unit) this.#last = { unit: -1, groups: new Map() };
  }

  clear(): void {
    this.#units.clear();
    this.#last = { unit: -1, groups: new Map() };
  }
}
