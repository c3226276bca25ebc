/**
 * Recognises the one state in which an unvoted command of 0.1.x blocks a group for good, an open finding: none of the
 * group's replicas knows its outcome, and every node has trimmed the copy in another group, which would decide it.
 */
import type { Entry } from "../../../core/entry.ts";
import type { Group } from "../../../core/group/group.ts";
import { MultiGroupTracker } from "../../../core/group/legacy/tracker.ts";
import type { GroupId, Instance, NodeId } from "../../../core/ids.ts";
import { multiGroupBatch, readMultiGroup } from "../../../core/multi_group.ts";
import type { NodeView } from "../../../core/view.ts";

/** A command in the log of one group. */
interface Copy {
  readonly instance: Instance;
  /** As each node has last learned it. */
  readonly learned: Map<NodeId, { readonly group: Group; readonly entry: Entry }>;
}

/** Observes all nodes of this process until it is disposed of. */
export class TrimmedCopies implements Disposable {
  readonly #commands = new Map<string, Map<GroupId, Copy>>();
  readonly #learned = MultiGroupTracker.prototype.learned;

  constructor() {
    const learned = this.#learned;
    const note = this.#note.bind(this);
    MultiGroupTracker.prototype.learned = function (group, entry) {
      note(group, entry);
      learned.call(this, group, entry);
    };
  }

  [Symbol.dispose](): void {
    MultiGroupTracker.prototype.learned = this.#learned;
  }

  /** `views` has every node that could still help. */
  blocksGroup(views: ReadonlyMap<NodeId, NodeView>): boolean {
    const isTrimmed = (id: GroupId, { instance }: Copy): boolean =>
      views.values().flatMap(({ groups }) => groups)
        .every(({ group, trimmed }) => group !== id || trimmed >= instance);
    return this.#commands.values().some((copies) =>
      copies.entries().some(([id, { learned }]) => {
        const merges = [...views].flatMap(([node, { subscriptions }]) =>
          subscriptions.filter(({ groups }) => groups.length === 1 && groups[0] === id)
            .map((merge) => ({ ...merge, own: learned.get(node) }))
        );
        return merges.some(({ isDraining }) => isDraining) && merges.every(({ blockedOn, own }) => {
          const other = copies.get(blockedOn);
          return own?.group.node.multiGroup.awaited(own.entry) === blockedOn && other !== undefined &&
            isTrimmed(blockedOn, other);
        });
      })
    );
  }

  #note(group: Group, entry: Entry): void {
    const batch = multiGroupBatch(entry)!;
    const { parts, hasCommitVotes } = readMultiGroup(batch.bytes)!;
    if (hasCommitVotes) return;
    const name = `${batch.origin} ${parts[0]!.group} ${parts[0]!.sequence}`;
    this.#commands.getOrInsert(name, new Map())
      .getOrInsert(group.id, { instance: entry.instance, learned: new Map() })
      .learned.set(group.context.self, { group, entry });
  }
}
