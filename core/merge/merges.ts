/** The subscriptions of a node, each with the merge that feeds it. */
import { assert } from "../assert.ts";
import type { Context } from "../context.ts";
import type { Cursor, Input, Resume } from "../effects.ts";
import type { Group } from "../group/group.ts";
import type { GroupId } from "../ids.ts";
import { releaseBarriers } from "./legacy/barrier.ts";
import { Merge } from "./merge.ts";

export class Merges {
  readonly #context: Context;
  readonly #groups: ReadonlyMap<GroupId, Group>;
  readonly #all = new Map<number, Merge>();

  constructor(context: Context, groups: ReadonlyMap<GroupId, Group>) {
    this.#context = context;
    this.#groups = groups;
  }

  get(subscription: number): Merge | undefined {
    return this.#all.get(subscription);
  }

  [Symbol.iterator](): IterableIterator<Merge> {
    return this.#all.values();
  }

  step(input: Input & { kind: "subscribe" | "demand" | "inform" }): void {
    if (input.kind === "subscribe") return this.#subscribe(input);
    const merge = this.#all.get(input.subscription);
    if (input.kind === "demand") merge?.more(input.commands);
    else merge?.inform(input.upTo);
  }

  #subscribe(input: Input & { kind: "subscribe" }): void {
    const { subscription } = input;
    assert(!this.#all.has(subscription), `Cannot subscribe: ${subscription} is taken`);
    const learned = (id: GroupId): Group => {
      const group = this.#groups.get(id);
      assert(group?.isLearner, `Cannot subscribe: this node does not learn group ${id}`);
      return group;
    };
    const waitFor = input.waitFor?.map(learned) ?? [];
    this.#all.set(
      subscription,
      new Merge(this.#context, subscription, input.groups.map(learned), { ...input, waitFor }),
    );
  }

  /** Returns the merge that has ended; undefined if there was none. */
  unsubscribe(subscription: number): Merge | undefined {
    const merge = this.#all.get(subscription);
    merge?.close();
    this.#all.delete(subscription);
    return merge;
  }

  /** Where a subscription is. Null if it has ended, or is too far behind to tell just now. */
  cursor(subscription: number): Cursor | null {
    const cursor = this.#all.get(subscription)?.cursor() ?? null;
    if (cursor === null) return null;
    const groups: Resume[] = [];
    for (const { group, instance } of cursor.groups) {
      const from = group.restart.snapshotMetadata(instance);
      if (!from) return null;
      groups.push(from);
    }
    return { position: cursor.position, groups };
  }

  /**
   * Delivers what is deliverable, and calls `pumped` after each merge. A merge that ends meanwhile
   * still holds its barrier until the next tick: its replica does not know yet that it lacks
   * commands, and must not be asked for its state at their position.
   */
  pump(pumped: (merge: Merge) => void): void {
    const all = [...this.#all.values()];
    for (let next: readonly Merge[] = all; next.length > 0;) {
      for (const merge of next) {
        merge.pump();
        pumped(merge);
      }
      next = releaseBarriers(all);
    }
  }

  /** A group is about to discard its metadata about old entries. */
  remember(): void {
    for (const merge of this.#all.values()) merge.remember();
  }
}
