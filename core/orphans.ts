/**
 * Journal records of groups that this node does not know after a restart: it voted in a new group
 * before it had stored the new cluster configuration. Its promises and votes must be restored when
 * it learns of the group again. The same goes for the base record of a group that it has left.
 */
import type { JournalRecord } from "./effects.ts";
import type { GroupId } from "./ids.ts";

type GroupRecord = Extract<JournalRecord, { readonly group: GroupId }>;

export class Orphans {
  readonly #records = new Map<GroupId, GroupRecord[]>();

  add(record: GroupRecord): void {
    const records = this.#records.get(record.group);
    if (records === undefined) this.#records.set(record.group, [record]);
    else records.push(record);
  }

  /** Removes and returns the records of a group that is now known. */
  take(group: GroupId): readonly GroupRecord[] {
    const records = this.#records.get(group) ?? [];
    this.#records.delete(group);
    return records;
  }

  /** The records that the next incarnation may need. */
  get all(): readonly GroupRecord[] {
    return [...this.#records.values()].flat();
  }
}
