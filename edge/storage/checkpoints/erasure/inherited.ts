/**
 * Which purges the files that a node has started with may predate. It tells a disk that has returned with purged values from a
 * node that only repeats an erasure as a precaution (docs/design/store.md#knowing-that-it-is-complete).
 */
import type { GroupId } from "../../../../core/ids.ts";
import { type KeyRange, overlap } from "../../../../services/machines/keys.ts";

export class InheritedFiles {
  /** For each group that had data at the start: the major of the last purge that is erased, except for `unerased`. */
  readonly #groups = new Map<GroupId, { readonly through: number; readonly unerased: readonly KeyRange[] }>();

  add(group: GroupId, through: number, unerased: readonly KeyRange[]): void {
    this.#groups.set(group, { through, unerased });
  }

  /** An erasure of this process has covered the group's purges up to this major. */
  noteErased(group: GroupId, through: number): void {
    const known = this.#groups.get(group);
    if (known !== undefined) this.add(group, Math.max(through, known.through), []);
  }

  mayHave(group: GroupId, major: number, range: KeyRange): boolean {
    const known = this.#groups.get(group);
    return known !== undefined &&
      (known.through < major || known.unerased.some((one) => overlap(one, range)));
  }
}
