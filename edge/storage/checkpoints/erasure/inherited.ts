/**
 * Which purges the files that a node has started with may predate. It tells a disk that has returned with purged values from a
 * node that only repeats an erasure as a precaution (docs/design/store.md#knowing-that-it-is-complete).
 */
import type { GroupId } from "../../../../core/ids.ts";
import { type KeyRange, overlap } from "../../../../services/machines/keys.ts";

/**
 * A backlog's ranges may be there for a peer's checkpoint, or for a later purge. They are no sign of values from a purge up to the
 * major `through`, if its receipt is at most the position `receipts` of the configuration group.
 */
export type Settled = { readonly through: number; readonly receipts: string };
type Inherited = Readonly<{ through: number; unerased: readonly KeyRange[]; settled: Settled | undefined }>;

export class InheritedFiles {
  /** For each group that had data at the start: the major of the last purge that is erased, except for `unerased`. */
  readonly #groups = new Map<GroupId, Inherited>();

  add(group: GroupId, through: number, unerased: readonly KeyRange[], settled?: Settled): void {
    this.#groups.set(group, { through, unerased, settled });
  }

  /** An erasure of this process has covered the group's purges up to this major. */
  noteErased(group: GroupId, through: number): void {
    const known = this.#groups.get(group);
    if (known !== undefined) this.add(group, Math.max(through, known.through), []);
  }

  /** What the next process may rely on. `applied` does not cover inherited files, which may be an old snapshot of the volume. */
  settled(group: GroupId, applied: Settled): Settled | undefined {
    const { through = applied.through, unerased = [], settled } = this.#groups.get(group) ?? {};
    return unerased.length > 0 ? settled : { ...applied, through };
  }

  mayHave(group: GroupId, major: number, query: KeyRange & { readonly receipt?: string }): boolean {
    const { through = Infinity, unerased = [], settled } = this.#groups.get(group) ?? {};
    const isSettled = settled !== undefined && query.receipt !== undefined &&
      major <= settled.through && query.receipt <= settled.receipts;
    return through < major || !isSettled && unerased.some((one) => overlap(one, query));
  }
}
