/**
 * The reconciler's part in key and log moves: decides whether this node drives a move, and performs its next stage.
 * Both kinds pass through the same stages, each of which is recorded in the configuration:
 *
 *   copying → committed → over, and the source's copies are cleared
 *   copying → cancelled → reclaimed, and the target's copies are discarded
 *
 * A move is cancelled by an operator, or because its copy differs from the source or does not fit into the target.
 */
import type { GroupId, NodeId } from "../../../core/ids.ts";
import { mark } from "../../../core/mark.ts";
import { errorFrom } from "../../../core/reasons.ts";
import { isNewGroup, metaId } from "../../../core/topology.ts";
import { lostIn, type NodeView } from "../../../core/view.ts";
import type { ReadOptions } from "../../../services/api.ts";
import { MoveFailure } from "../../../services/call/ordering/move_steps.ts";
import type { LogSelection } from "../../../services/log/selection.ts";
import { textBinary } from "../../../services/memory/text.ts";
import type { Services } from "../../../services/services.ts";
import type { Change } from "../document/change.ts";
import type { ConfigStore } from "../store/config_store.ts";
import {
  type ClusterDocument,
  groupsNeeded,
  isActive,
  type KeyMove,
  type LogMove,
  type MoveJob,
  type MoveProgress,
  movesOf,
} from "../document/document.ts";
import { advanceMove, endMove, moveIn, switchKeys } from "../changes/keys.ts";
import { advanceBatch, batchIn, endBatch, waitsForKeys } from "../changes/log_moves.ts";
import { failBatch, failMove } from "../changes/move_failures.ts";
import { jobsAtLogs, settleLogs } from "../changes/move_jobs.ts";
import { awaitsRecovery } from "../recovery/abandon.ts";
import { groupsAtSurvivors } from "../recovery/recovery.ts";

export interface MoveDriverOptions {
  readonly configStore: ConfigStore;
  readonly self: NodeId;
  /** Includes the configuration group. */
  readonly view: () => NodeView;
  readonly services: Pick<
    Services,
    "moveKeys" | "clearKeys" | "reclaimKeys" | "discardKeys" | "logMover"
  >;
  /** The groups that have some of these logs. */
  readonly homesOf?: (selection: LogSelection, options?: ReadOptions) => Promise<readonly GroupId[]>;
  /** Call this after the keys have moved, and before the last look for their logs. */
  readonly fencePrefix?: (prefix: string, movedIn: ClusterDocument) => Promise<ReadOptions>;
  /** Returns an unpredictable number from 1 to 2^32 - 1. */
  readonly newAttempt: () => number;
  readonly log: (sentence: string) => void;
}

/** What differs between the move of a key range and that of a batch of logs. */
interface Steps {
  find(document: ClusterDocument): KeyMove | LogMove | undefined;
  /** The change that records a stage. It does nothing unless the move is in the preceding one. */
  advance(stage: "committed" | "reclaimed"): Change;
  /** Records that the target serves the data. */
  switch(): Promise<unknown>;
  /** Copies the data, commits, and lets the target serve it. `over`: the source has nothing to move. */
  copy(signal: AbortSignal): Promise<"moved" | "over" | "cancelled">;
  /** The change that cancels the move after a `MoveFailure`. */
  fail(reason: string): Change;
  clear(document: ClusterDocument): Promise<void>;
  reclaim(): Promise<void>;
  discard(): Promise<void>;
  /** The change that ends the move, whose last stage was seen in `document`. */
  end(document: ClusterDocument): Change | Promise<Change>;
}

export class MoveDriver {
  readonly #options: MoveDriverOptions;
  /** The copies that this node is making, each with a test of whether it is still wanted. */
  readonly #copying = new Map<AbortController, (document: ClusterDocument) => boolean>();
  /** The moves whose new owner this node is recording. */
  readonly #switching = new Set<KeyMove>();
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
    return hasSteps(document);
  }

  /**
   * What this node has to do. Any task may fail, or race with another node; the next poll then starts over. Their names
   * include the groups, so that a cancel does not wait for a step that hangs in a lost group.
   */
  *tasks(document: ClusterDocument): Generator<readonly [name: string, run: () => Promise<void>]> {
    if (!hasSteps(document)) return;
    const view = this.#options.view();
    const forced = groupsAtSurvivors(document, view);
    const chosen = new Map<string, boolean>();
    const drives = (needed: readonly GroupId[]): boolean => {
      const key = needed.join();
      if (!chosen.has(key)) chosen.set(key, this.#drives(document, view, needed));
      return chosen.get(key)!;
    };
    // A stage that this node has just ended is not repeated while it has yet to adopt its own change.
    const newest = this.#options.configStore.newest ?? document;
    const [keyStages, logStages] = [movesOf(newest), newest.logMoves ?? []].map((all) =>
      new Set(all.map(stageOf))
    );
    for (const move of movesOf(document)) {
      const needed = groupsNeeded(move);
      if (!drives(needed) || !keyStages!.has(stageOf(move))) continue;
      if (awaitsRecovery(move, forced)) continue;
      yield [`move ${move.number} in ${needed}`, () => this.#drive(document, this.#keySteps(document, move))];
    }
    for (const move of document.logMoves ?? []) {
      const needed = groupsNeeded(move);
      if (!drives(needed) || !logStages!.has(stageOf(move)) || waitsForKeys(document, move)) continue;
      if (awaitsRecovery(move, forced)) continue;
      yield [
        `log move ${move.number} in ${needed}`,
        () => this.#drive(document, this.#logSteps(document, move)),
      ];
    }
    for (const job of jobsAtLogs(newest)) {
      // The node that cleans up after its keys commits both changes together.
      const near = [job.lastSource ?? job.target, metaId].find((id) => coordinatorIn(view, id) !== 0);
      if (near !== undefined && drives([near])) yield [`job ${job.id}`, () => this.#findLogs(job, newest)];
    }
  }

  async #findLogs(job: MoveJob, document: ClusterDocument): Promise<void> {
    const { configStore, fencePrefix, homesOf, view } = this.#options;
    const afterFence = await fencePrefix?.(job.logs!, document);
    const homes = await homesOf?.({ prefix: job.logs! }, afterFence) ?? [];
    MARK: mark?.("job: has listed its logs", true, job.target);
    await configStore.change(settleLogs(job, homes, lostIn(view())), { actor: "reconciler" });
  }

  /**
   * One node is chosen, because two would duplicate the work. It has a replica of the first group, so that the data
   * reaches no third node, and if possible of the second.
   */
  #drives(document: ClusterDocument, view: NodeView, needed: readonly GroupId[]): boolean {
    const { self } = this.#options;
    // Without the configuration group, a move could hand its data over but not commit.
    if (coordinatorIn(view, metaId) === 0) return false;
    // A new group may still be replaced.
    if (needed.length > 1 && needed.some((id) => isNewGroup(document, id))) return false;
    const [first] = needed as [GroupId];
    return (chosenAmong(document, view, needed, first) ?? chosenAmong(document, view, [first], first)) ===
      self;
  }

  async #drive(document: ClusterDocument, steps: Steps): Promise<void> {
    const { configStore } = this.#options;
    const move = steps.find(document)!;
    if (move.stage === "cancelled") {
      MARK: mark?.("move: cancelled", true, move.source);
      // The source goes first: a backup finds handed-over data through the target's record of the move.
      await steps.reclaim();
      await configStore.change(steps.advance("reclaimed"), { actor: "reconciler" });
      return;
    }
    if (isActive(move)) {
      const outcome = await this.#copy(steps);
      if (outcome === "cancelled") return;
      if (outcome === "moved") {
        await steps.switch();
        MARK: mark?.("move: the configuration names the new owner", true, move.target);
        // The cleanup needs only the source, and is a task of its own.
        return;
      }
    }
    if (move.stage === "reclaimed") await steps.discard();
    else if (steps.find(document)!.isOver) await steps.clear(document);
    MARK: mark?.("move: about to end", true, move.source);
    await configStore.change(await steps.end(document), { actor: "reconciler" });
  }

  /** The copy is aborted when the move ends. */
  async #copy(steps: Steps): ReturnType<Steps["copy"]> {
    const copying = new AbortController();
    this.#copying.set(copying, (document) => isActive(steps.find(document) ?? { isOver: true }));
    if (this.#isClosed) copying.abort();
    try {
      return await steps.copy(copying.signal);
    } catch (error) {
      if (!(error instanceof MoveFailure)) throw error;
      MARK: mark?.("move: the copy differs from the source");
      const { configStore, log } = this.#options;
      let isRecorded = false;
      const changed = await configStore.change((document) => {
        const next = steps.fail(error.reason)(document);
        isRecorded = next !== document;
        return next;
      }, { actor: "reconciler" });
      if (isRecorded) log(changed.failedMoves!.at(-1)!.message);
      // A committed move starts over. After the end of a move, the groups differ because one deletes its copies.
      if (isActive(steps.find(changed) ?? { isOver: true })) throw error;
      return "cancelled";
    } finally {
      this.#copying.delete(copying);
    }
  }

  /** Records that the move can no longer be cancelled. False if it has been cancelled, or completed. */
  async #commit(steps: Steps): Promise<boolean> {
    const { configStore } = this.#options;
    const commit: Change = (document, down) => {
      this.#checkNotHeld(steps, document);
      return steps.advance("committed")(document, down);
    };
    return steps.find(await configStore.change(commit, { actor: "reconciler" }))?.stage === "committed";
  }

  /** A copy may have begun before the force. */
  #checkNotHeld(steps: Steps, document: ClusterDocument = this.#options.configStore.document!): void {
    const move = steps.find(document);
    if (move === undefined || !awaitsRecovery(move, groupsAtSurvivors(document, this.#options.view()))) {
      return;
    }
    throw errorFrom("no-quorum", {
      action: "continue the move yet",
      text: "a recovery is not finished",
      next: "carillon recover",
    }, { retryable: true });
  }

  /** The first such change of a batch also makes the others, because each would copy all ranges of two groups. */
  async #switchKeys(move: KeyMove): Promise<void> {
    this.#switching.add(move);
    try {
      await this.#options.configStore.change(
        (document) =>
          isActive(moveIn(document, move.number) ?? { isOver: true })
            ? switchKeys(...this.#switching)(document)
            : document,
        { actor: "reconciler" },
      );
    } finally {
      this.#switching.delete(move);
    }
  }

  #keySteps(document: ClusterDocument, move: KeyMove): Steps {
    const { services, newAttempt } = this.#options;
    const concurrent = {
      settled: movesOf(document)[0]!.number - 1,
      isCommitted: move.stage === "committed",
      beforeHandOver: (): void => this.#checkNotHeld(steps),
      commit: (): Promise<boolean> => this.#commit(steps),
    };
    const task = {
      ...move,
      from: textBinary(move.from),
      to: move.to === null ? null : textBinary(move.to),
      attempt: newAttempt(),
      ...move.stage !== undefined && { concurrent },
    };
    const steps: Steps = {
      find: (now) => moveIn(now, move.number),
      advance: (stage) => advanceMove(move, stage),
      switch: () => this.#switchKeys(move),
      // If the move was cancelled, `switchKeys` does nothing.
      copy: (signal) => services.moveKeys(task, signal).then(() => "moved"),
      fail: (reason) => failMove(move, reason),
      async clear({ groups }) {
        // There is none if the keys have moved on, or the target has been given up.
        const owner = groups.find(({ arrivals }) => arrivals?.some((one) => one.move === move.number));
        const cleared = { ...task, owner: owner?.id };
        if (!move.isSourceLost) await services.clearKeys(move.source, cleared);
      },
      reclaim: () => services.reclaimKeys(task),
      discard: () => services.discardKeys(task),
      end: () => endMove(move),
    };
    return steps;
  }

  #logSteps(document: ClusterDocument, move: LogMove): Steps {
    const { services: { logMover }, view, configStore, fencePrefix } = this.#options;
    const { number, selection, source, target } = move;
    const task = {
      number,
      selection,
      source,
      target,
      settled: Math.min(...document.logMoves!.map((one) => one.number)) - 1,
      epoch: view().groups.find(({ group }) => group === source)?.epoch ?? 0,
      isCommitted: move.stage === "committed",
      beforeHandOver: (): void => this.#checkNotHeld(steps),
      commit: (): Promise<boolean> => this.#commit(steps),
    };
    const steps: Steps = {
      find: (now) => batchIn(now, number),
      advance: (stage) => advanceBatch(move, stage),
      switch: () => configStore.change(advanceBatch(move, "moved"), { actor: "reconciler" }),
      copy: (signal) => logMover.move(task, signal),
      fail: (reason) => failBatch(move, reason),
      clear: () => logMover.clear(task),
      reclaim: () => logMover.reclaim(task),
      discard: () => logMover.discard(task),
      async end(seen) {
        // Unless its job looks for the logs afterwards, this is the last look.
        const isFinal = !seen.moveJobs?.some(({ id, logs }) => id === move.job && logs !== undefined);
        if (move.withKeys && !move.isLast && isFinal && "prefix" in selection) {
          await fencePrefix?.(selection.prefix, seen);
        }
        const hasMore = move.stage !== "reclaimed" &&
          (await logMover.list(selection, { group: source, limit: 1 })).length > 0;
        return endBatch(batchIn(seen, number)!, hasMore);
      },
    };
    return steps;
  }
}

function hasSteps(document: ClusterDocument): boolean {
  return movesOf(document).length + (document.logMoves?.length ?? 0) + (document.moveJobs?.length ?? 0) > 0;
}

function stageOf({ number, stage, isOver }: MoveProgress): string {
  return `${number} ${isOver ? "over" : stage}`;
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
