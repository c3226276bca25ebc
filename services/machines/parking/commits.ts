/**
 * The commands that a group has committed and other groups may still query. Most aborts are not stored (presumed abort): a
 * group that has passed a position and has no record of its command has aborted or missed it. A commit is dropped
 * once all other groups of the command have logged their decision. An abort with all votes is kept in the same way if
 * the command has an idempotency key, to tell it from a void attempt. This is part of the replicated state.
 */
import type { GroupId } from "../../../core/ids.ts";
import { comparePositions, type Position, start } from "../../../core/position.ts";
import { multicastService } from "../command.ts";
import { isTxnWithMessage } from "../txn_message.ts";
import { type CommandId, nameOf, type Parked } from "./parked.ts";

export interface Commit extends CommandId {
  readonly service: number;
  /** All but this group. */
  readonly others: readonly GroupId[];
  readonly isAbort?: boolean;
}

/** The log of `group` has the decisions of all commands of this service up to a position, except those at `open`. */
export interface Progress {
  readonly group: GroupId;
  readonly service: number;
  readonly upTo: Position;
  /** Ascending. */
  readonly open: readonly Position[];
}

/** While `group` is closed, this group refuses messages to both, because it could not query that group's vote. */
export interface Fence {
  readonly group: GroupId;
  /** Of the configuration in which the group is closed, or open again: see log/fences.ts. */
  readonly rank: number;
  readonly isClosed: boolean;
}

export class Commits {
  /** The position of the group's last recovery. Of earlier commands, it may have forgotten any step. */
  recoveredAt: Position = start;
  readonly #commits = new Map<string, Commit>();
  readonly #progress = new Map<number, Progress>();
  readonly #fences = new Map<GroupId, Fence>();

  get size(): number {
    return this.#commits.size;
  }

  get isEmpty(): boolean {
    return this.#commits.size + this.#progress.size + this.#fences.size === 0 && this.recoveredAt === start;
  }

  get all(): readonly Commit[] {
    return [...this.#commits.values()];
  }

  get progress(): readonly Progress[] {
    return [...this.#progress.values()];
  }

  get fences(): readonly Fence[] {
    return [...this.#fences.values()];
  }

  /** That of the latest configuration applies. */
  addFence(fence: Fence): void {
    if (fence.rank > (this.#fences.get(fence.group)?.rank ?? -1)) this.#fences.set(fence.group, fence);
  }

  /** The fence that refuses this command, if any. */
  fenceBefore(
    { service, participants, bytes }: Pick<Parked, "service" | "participants" | "bytes">,
  ): Fence | undefined {
    if (this.#fences.size === 0 || service !== multicastService && !isTxnWithMessage(bytes)) return undefined;
    return participants.map((group) => this.#fences.get(group)).find((fence) => fence?.isClosed);
  }

  get(name: string): Commit | undefined {
    return this.#commits.get(name);
  }

  add(commit: Commit, name: string = nameOf(commit)): void {
    this.#commits.set(name, commit);
  }

  /** Records other groups' progress, and drops the commits that no group needs any more. */
  advance(news: readonly Progress[]): void {
    for (const progress of news) {
      const key = progress.group * 256 + progress.service;
      const before = this.#progress.get(key);
      if (before === undefined || comparePositions(before.upTo, progress.upTo) < 0) {
        this.#progress.set(key, progress);
      }
    }
    for (const [name, { position, service, others }] of this.#commits) {
      if (others.every((group) => this.hasDecided(group, service, position))) this.#commits.delete(name);
    }
  }

  /** Like `advance`, for a restore, which must not drop commits. */
  restoreProgress(progress: Progress): void {
    this.#progress.set(progress.group * 256 + progress.service, progress);
  }

  /**
   * Whether that group's log is known to contain the decision. If so, the commit may have been dropped here, and a
   * replica of that group that still queries it is lagging.
   */
  hasDecided(group: GroupId, service: number, position: Position): boolean {
    const progress = this.#progress.get(group * 256 + service);
    if (progress === undefined || comparePositions(position, progress.upTo) > 0) return false;
    const { open } = progress;
    let [low, high] = [0, open.length];
    while (low < high) {
      const middle = (low + high) >>> 1;
      if (comparePositions(open[middle]!, position) < 0) low = middle + 1;
      else high = middle;
    }
    return low === open.length || comparePositions(open[low]!, position) !== 0;
  }
}
