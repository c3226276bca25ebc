/** The reconciler's part in key and log moves: decides whether this node drives a move, and performs its next stage. */
import type { GroupId, NodeId } from "../../core/ids.ts";
import { metaId } from "../../core/topology.ts";
import type { NodeView } from "../../core/view.ts";
import type { LogMoveTask } from "../../services/log/mover.ts";
import { textBinary } from "../../services/memory/text.ts";
import type { Services } from "../../services/services.ts";
import type { ConfigStore } from "./config_store.ts";
import { type ClusterDocument, isActive, type KeyMove, type LogMove, movesOf } from "./document.ts";
import { advanceMove, endMove, groupsNeeded, moveIn, switchKeys } from "./keys.ts";
import { advanceBatch, batchIn, endBatch, waitsForKeys } from "./log_moves.ts";

export interface MoveDriverOptions {
  readonly configStore: ConfigStore;
  readonly self: NodeId;
  /** Includes the configuration group. */
  readonly view: () => NodeView;
  readonly services: Pick<
    Services,
    "moveKeys" | "clearKeys" | "reclaimKeys" | "discardKeys" | "logMover" | "isUpgraded"
  >;
  /** Returns an unpredictable number from 1 to 2^32 - 1. */
  readonly newAttempt: () => number;
}

export class MoveDriver {
  readonly #options: MoveDriverOptions;
  /** The copies that this node is making, each with a test of whether it is still wanted. */
  readonly #copying = new Map<AbortController, (document: ClusterDocument) => boolean>();
  #isClosed = false;

  constructor(options: MoveDriverOptions) {
    this.#options = options;
  }

  close(): void {
    this.#isClosed = true;
    for (const copying of this.#copying.keys()) copying.abort();
  }

  /** Stops the copies of moves that have ended. Returns whether any move has steps left. */
  review(document: ClusterDocument): boolean {
    for (const [copying, isWanted] of this.#copying) if (!isWanted(document)) copying.abort();
    return movesOf(document).length + (document.logMoves?.length ?? 0) > 0;
  }

  /**
   * What this node has to do. Any task may fail, or race with another node; the next poll then starts over. Their names
   * include the groups, so that a cancel does not wait for a step that hangs in a lost group.
   */
  *tasks(document: ClusterDocument): Generator<readonly [name: string, run: () => Promise<void>]> {
    for (const move of movesOf(document)) {
      const needed = groupsNeeded(move);
      if (!this.#drives(document, needed)) continue;
      yield [`move ${move.number} in ${needed}`, () => this.#moveKeys(document, move)];
    }
    for (const move of document.logMoves ?? []) {
      const needed = groupsNeeded(move);
      if (waitsForKeys(document, move) || !this.#drives(document, needed)) continue;
      yield [`log move ${move.number} in ${needed}`, () => this.#moveLogs(document, move)];
    }
  }

  /**
   * One node is chosen, because two would duplicate the work. It has a replica of the first group, so that the data
   * reaches no third node, and if possible of the second.
   */
  #drives(document: ClusterDocument, needed: readonly GroupId[]): boolean {
    const { self, services } = this.#options;
    const view = this.#options.view();
    // Earlier releases choose in this way, and need both groups on one node.
    if (!services.isUpgraded()) return chosenAmong(document, view, needed, metaId) === self;
    // Without the configuration group, a move could hand its data over but not commit.
    if (coordinatorIn(view, metaId) === 0) return false;
    const [first] = needed as [GroupId];
    return (chosenAmong(document, view, needed, first) ?? chosenAmong(document, view, [first], first)) ===
      self;
  }

  async #moveKeys(document: ClusterDocument, move: KeyMove): Promise<void> {
    const { configStore, services, newAttempt } = this.#options;
    const { number, stage } = move;
    const range = { from: textBinary(move.from), to: move.to === null ? null : textBinary(move.to) };
    const concurrent = {
      settled: movesOf(document)[0]!.number - 1,
      commit: async () =>
        moveIn(await configStore.change(advanceMove(move, "committed")), number)?.stage === "committed",
    };
    const task = { ...move, ...range, attempt: newAttempt(), ...stage !== undefined && { concurrent } };
    if (stage === "cancelled") {
      // The source goes first: a backup finds handed-over keys through the target's record of the move.
      await services.reclaimKeys(task);
      await configStore.change(advanceMove(move, "reclaimed"));
      return;
    }
    if (isActive(move)) {
      await this.#copy((now) => moveIn(now, number), (signal) => services.moveKeys(task, signal));
      if (!moveIn(await configStore.change(switchKeys(move)), number)?.isOver) return;
    }
    if (stage === "reclaimed") await services.discardKeys(task);
    else if (!move.isSourceLost) await services.clearKeys(move.source, task);
    await configStore.change(endMove(move));
  }

  async #moveLogs(document: ClusterDocument, move: LogMove): Promise<void> {
    const { configStore, services: { logMover }, view } = this.#options;
    const { number, selection, source, target, stage } = move;
    const task: LogMoveTask = {
      number,
      selection,
      source,
      target,
      settled: Math.min(...document.logMoves!.map((one) => one.number)) - 1,
      epoch: view().groups.find(({ group }) => group === source)?.epoch ?? 0,
      commit: async () =>
        batchIn(await configStore.change(advanceBatch(move, "committed")), number)?.stage === "committed",
    };
    if (stage === "cancelled") {
      await logMover.reclaim(task);
      await configStore.change(advanceBatch(move, "reclaimed"));
      return;
    }
    if (stage === "reclaimed") {
      await logMover.discard(task);
      await configStore.change(endBatch(move, false));
      return;
    }
    let seen: LogMove | undefined = move;
    if (!move.isOver) {
      const outcome = await this.#copy(
        (now) => batchIn(now, number),
        (signal) => logMover.move(task, signal),
      );
      if (outcome === "cancelled") return;
      if (outcome === "moved") seen = batchIn(await configStore.change(advanceBatch(move, "moved")), number);
      if (seen === undefined) return;
    }
    if (seen.isOver) await logMover.clear(task);
    const left = await logMover.list(selection, { group: source, limit: 1 });
    await configStore.change(endBatch(seen, left.length > 0));
  }

  /** Runs a copy, whose signal aborts when the move that `find` returns has ended. */
  async #copy<T>(
    find: (document: ClusterDocument) => KeyMove | LogMove | undefined,
    run: (signal: AbortSignal) => Promise<T>,
  ): Promise<T> {
    const copying = new AbortController();
    this.#copying.set(copying, (document) => isActive(find(document) ?? { isOver: true }));
    if (this.#isClosed) copying.abort();
    return await run(copying.signal).finally(() => this.#copying.delete(copying));
  }
}

export function coordinatorIn({ groups }: NodeView, id: GroupId): NodeId {
  return groups.find(({ group }) => group === id)?.coordinator ?? 0;
}

/**
 * A reachable node with replicas of all `needed` groups: the coordinator of `leading` if it qualifies, otherwise the first
 * that does. Undefined if there is none, or no coordinator.
 */
export function chosenAmong(
  { nodes, groups }: ClusterDocument,
  view: NodeView,
  needed: readonly GroupId[],
  leading: GroupId,
): NodeId | undefined {
  const silent = view.peers.filter(({ suspected }) => suspected).map(({ node }) => node);
  const specs = groups.filter(({ id }) => needed.includes(id));
  const able = nodes.map(({ id }) => id).filter((id) =>
    !silent.includes(id) && specs.every(({ learners }) => learners.includes(id))
  );
  const leader = coordinatorIn(view, leading);
  return leader === 0 ? undefined : able.includes(leader) ? leader : able[0];
}
