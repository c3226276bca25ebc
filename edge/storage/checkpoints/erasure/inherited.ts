/**
 * Which purges the files of an earlier process or replica may predate. It tells a disk that has returned with purged values from a
 * node that only repeats an erasure as a precaution (docs/design/store.md#knowing-that-it-is-complete).
 */
import type { GroupId } from "../../../../core/ids.ts";
import { type KeyRange, overlap } from "../../../../services/machines/keys.ts";

/**
 * A backlog's range may be there for a peer's checkpoint, or for a later purge. It is no sign of values from a purge up to the
 * major `through`, if its receipt is at most the position `receipts` of the configuration group.
 */
type Settled = { readonly through: number; readonly receipts: string };

/** One group's files. `through` is the major of the last purge that is erased, except for `unerased`. */
export interface Inherited {
  through: number;
  unerased: readonly (KeyRange & { readonly settled?: Settled })[];
}

export class InheritedFiles {
  /** The groups that had data at the start, or whose replica this process has dropped. */
  readonly groups = new Map<GroupId, Inherited>();

  add(group: GroupId, files: Inherited): void {
    this.groups.set(group, files);
  }

  /**
   * What a successor inherits from a replica with these purged ranges in its backlog. `applied` does not cover the files that
   * the replica has itself inherited, which may be an old snapshot of the volume.
   */
  leftBy(group: GroupId, purged: readonly KeyRange[], applied: Settled): Inherited {
    const { through = applied.through, unerased = [] } = this.groups.get(group) ?? {};
    const settled = { ...applied, through };
    const known = new Set(unerased.map(nameOf));
    const added = purged.filter((one) => !known.has(nameOf(one))).map((one) => ({ ...one, settled }));
    return { through: Math.max(through, applied.through), unerased: [...unerased, ...added] };
  }

  /**
   * Call this when an erasure begins that covers the groups' purges up to these majors. Call the result when it is complete, with
   * the groups that the node still has.
   */
  erasing(majors: readonly (readonly [GroupId, number])[]): (kept: readonly GroupId[]) => void {
    const covered = [...this.groups];
    return (kept) => {
      for (const [group, files] of covered) {
        // The erasure has left the logs of the other groups as they were.
        for (const [one, major] of majors) {
          if (one === group) Object.assign(files, { through: Math.max(files.through, major), unerased: [] });
        }
        if (!kept.includes(group) && this.groups.get(group) === files) this.groups.delete(group);
      }
    };
  }

  mayHave(group: GroupId, major: number, query: KeyRange & { readonly receipt?: string }): boolean {
    const { through = Infinity, unerased = [] } = this.groups.get(group) ?? {};
    const isSettled = (settled: Settled | undefined): boolean =>
      settled !== undefined && query.receipt !== undefined &&
      major <= settled.through && query.receipt <= settled.receipts;
    return through < major || unerased.some((one) => overlap(one, query) && !isSettled(one.settled));
  }
}

function nameOf({ from, to }: KeyRange): string {
  return JSON.stringify([from, to]);
}
