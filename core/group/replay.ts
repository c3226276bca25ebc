/**
 * Counts the entries that this node's replicas must still apply to reach the state at startup: what
 * its journal held, and what peers had decided at first contact. Until then, the replicas serve
 * stale state.
 */
import type { Instance, NodeId } from "../ids.ts";
import type { Beat } from "../message.ts";
import type { Group } from "./group.ts";

export class Replay {
  readonly #group: Group;
  /** The last entry that the journal held at the start. The newest ones may never be decided. */
  #held: Instance = 0;
  /** Each member's decided prefix at first contact. */
  readonly #decided = new Map<NodeId, Instance>();
  /** The other members may have lost their disks too, and have fetched only the start of the log. */
  #hasHeardVoter = false;
  #hasCaughtUp = false;

  constructor(group: Group) {
    this.#group = group;
  }

  restored(): void {
    this.#held = this.#group.log.last;
  }

  onBeat(from: NodeId, { decided, voting }: Beat): void {
    const isFirstVoter = voting && !this.#hasHeardVoter && this.#group.context.standing !== "trusted";
    if (isFirstVoter || !this.#decided.has(from)) this.#decided.set(from, decided);
    this.#hasHeardVoter ||= voting;
  }

  /** Whether the node may have lost its replicas with its disk, and has yet to catch up. */
  get isBlank(): boolean {
    const { context, log, voting, isAcceptor } = this.#group;
    if (context.standing === "trusted") return false;
    this.#hasCaughtUp ||= log.decided > 0 && this.left === 0 && (isAcceptor ? voting : this.#hasHeardVoter);
    return !this.#hasCaughtUp;
  }

  /** Number of entries left. */
  get left(): number {
    const { isLearner, log, lease, learner: { readers } } = this.#group;
    if (!isLearner) return 0;
    // Without a coordinator, no node decides anything more.
    let goal = Math.min(this.#held, lease.holder === 0 ? log.decided : log.last);
    // A member that has rolled back now reports a lower instance.
    for (const [node, decided] of this.#decided) {
      goal = Math.max(goal, Math.min(decided, this.#group.beatOf(node)?.decided ?? 0));
    }
    // Only merges of this group alone count. A merge of several groups may wait for one that has no members
    // left, and then no node would ever be ready.
    const alone = [...readers].filter(({ isAlone }) => isAlone);
    let passed = alone.length === 0 ? 0 : Infinity;
    for (const { next, head } of alone) passed = Math.min(passed, next - (head === null ? 1 : 2));
    return Math.max(0, goal - passed);
  }
}
