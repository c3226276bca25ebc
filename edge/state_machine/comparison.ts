/**
 * Compares the states of replicas with one version, after each snapshot and each replay. Rules can differ without giving other
 * results. It also tracks the replayed commands that nothing has checked yet.
 */
import { CarillonError } from "../../core/errors.ts";
import { mark } from "../../core/mark.ts";
import { sleep } from "../../services/call/activities.ts";
import type { Machine } from "./api.ts";
import type { CommandReader } from "./commands.ts";
import { appendNote, type Context, persistently, postNotice, withHeartbeats } from "./context.ts";
import { areComparable } from "./evidence.ts";
import { diverged, Interruption, uncheckedReplay } from "./failures.ts";
import { digestOfItems, listItems } from "./items.ts";
import type { Left, Statement } from "./notes.ts";
import { parseObject } from "./records.ts";
import type { ResultRecorder } from "./results.ts";
import { readLatest } from "./snapshots.ts";
import type { Snapshotter } from "./snapshotter.ts";
import type { Start } from "./start.ts";
import { agree, untilStated } from "./statements.ts";

export interface Compared {
  readonly machine: Machine;
  readonly start: Start;
  readonly reader: CommandReader;
  readonly results: ResultRecorder;
  readonly snapshotter: Snapshotter;
  /** Aborts the context's signal. */
  end(reason: unknown): void;
}

/** Commands that other replicas have completed, and whose effects were not compared. */
interface Unchecked {
  /** The offset of the first. */
  readonly from: number;
  /** Another build that has completed one of them, under this replica's version. */
  build?: string;
  /** This replica was running then, so another's snapshot is no better than its state. */
  readonly isFollowed?: boolean;
}

/** A standby leaves the first statement to the replica whose results callers have seen, and an unconfirmed state to both. */
const deferMs = 1_000;
/** A replica whose `snapshot` fails never responds. */
const asksMax = 4;
const lostNoteMs = 5_000;

/** Its methods resolve when commands may continue. A comparison may end later, but before this replica takes a snapshot. */
export class Comparison {
  hasDiffered = false;
  /** The state was never checked, and a new snapshot replaces it. */
  startsOver = false;
  /** See `Progress.unchecked`. */
  uncheckedUntil: number;
  /** The offsets at which the state is being compared. */
  readonly #open = new Set<number>();
  /** The offset of the latest note that asks to compare the outcome of the replay. */
  #askedAt = -1;
  #asks = 0;
  #isReplaying: boolean;
  /** The state comes from a replay, perhaps by changed code, and has not been compared since. */
  #isUnconfirmed = false;
  /** Null once a state's digest has confirmed them, or no replica is left to do so. */
  #unchecked: Unchecked | null = null;
  /** Like `#unchecked`, for the commands since its start. They delay nothing while their replica may still compare its state. */
  #followed: Unchecked | null = null;
  #isTakingOver = false;
  #hasWarned = false;
  readonly #context: Context;
  readonly #replica: Compared;

  constructor(context: Context, replica: Compared) {
    const { cursor, results } = replica.start;
    this.#context = context;
    this.#replica = replica;
    this.uncheckedUntil = cursor.unchecked ?? 0;
    this.#isReplaying = cursor.next < results.next;
  }

  /** The lowest offset at which the state is being compared. */
  get at(): number {
    return Math.min(...this.#open);
  }

  /** Whether the state before `next` has unchecked commands, which a record or a running replica may yet contradict. */
  isUnchecked(next: number): boolean {
    if (this.#unchecked === null || !this.#isEnabled) return false;
    // The note may follow a long backlog, and the replica that completes it must be able to save its progress.
    return this.#isReplaying || this.#open.size > 0 ||
      next <= this.#askedAt && (this.#replica.results.isStandby || this.#asks > 1);
  }

  delaysSnapshot(next: number): boolean {
    return this.#open.size > 0 || this.#isReplaying && this.#isEnabled || this.isUnchecked(next);
  }

  /** Call it for each command that was completed before this replica started. The recorder compares the effects. */
  onReplayed(offset: number, version: number, effects: string | undefined): void {
    const { start, results } = this.#replica;
    if (offset < (start.accepted?.until ?? 0)) return void (this.uncheckedUntil = offset + 1);
    const { effects: recorded, build } = results.outcomeAt(offset) ?? {};
    this.#isUnconfirmed = true;
    if (areComparable(effects, recorded)) return;
    this.#unchecked ??= { from: offset };
    const own = this.#context.build;
    if (version === this.#context.version && (build ?? own) !== (own ?? build)) {
      this.#unchecked.build = build!;
    }
  }

  onFollowed(offset: number, build: string | undefined): void {
    if (offset < this.#replica.start.results.next) return;
    this.#followed ??= { from: offset, isFollowed: true };
    if (build !== undefined) this.#followed.build = build;
  }

  /** If this replica has taken over from another build, it asks whether that one is still there to compare states. */
  onAppend(): void {
    if (this.#followed?.build === undefined || this.#isTakingOver) return;
    const { version, signal, platform: { clock } } = this.#context;
    this.#isTakingOver = true;
    sleep(clock.after, deferMs, signal).then(async () => {
      this.#isTakingOver = false;
      if (signal.aborted || this.#replica.results.isStandby || !this.#doubtFollowed()) return;
      await (version > 0 ? this.#ask() : this.continueUnchecked());
    }).catch(this.#replica.end);
  }

  /** `hasPeers`: replicas of this version have run, and one may still be running. */
  async afterReplay(hasPeers: boolean): Promise<void> {
    await this.#replica.results.settle();
    this.#isReplaying = false;
    this.#isUnconfirmed &&= hasPeers && this.#context.version > 0;
    await (this.#isUnconfirmed ? this.#ask() : this.continueUnchecked());
  }

  /** Call it before the state is saved or stated. Throws an `Interruption` if a new snapshot makes the replay unnecessary. */
  async continueUnchecked(): Promise<void> {
    if (this.#unchecked === null) return;
    if (await this.#isSuperseded(this.#context)) this.#startOver();
    this.#giveUp();
  }

  /** What a replica that ends before `next` may do with its state. `rebuild`: replay it again, from the newest snapshot. */
  async atEnd(context: Context, next: number, bytes: number): Promise<"save" | "discard" | "rebuild"> {
    const { start, reader, results } = this.#replica;
    if (this.startsOver) return "rebuild";
    const hasFollowed = this.#doubtFollowed();
    if (this.#unchecked !== null && this.#isEnabled) {
      if (this.#isReplaying || reader.firstOf(this.#statementAt(next, bytes)) !== undefined) return "discard";
      // If another replica is running, and has completed every command, it leaves the snapshot.
      if (!results.hasAppended) {
        if (hasFollowed) await appendNote(context, { note: "snapshot", next: 0 });
        if (await results.awaitResult(hasFollowed ? next : start.results.next, deferMs / 2)) return "discard";
      }
      if (await this.#isSuperseded(context)) return "rebuild";
    }
    this.#giveUp();
    return "save";
  }

  /** `bytes`: the size of the records before `at`, since a rollback reuses offsets. */
  async withReplicas(at: number, bytes: number, timeMs: number | undefined): Promise<void> {
    const { signal } = this.#context;
    const { start, reader, results } = this.#replica;
    const subject = this.#statementAt(at, bytes);
    const isStated = (): boolean => reader.firstOf(subject) !== undefined;
    if (at < start.tail) await reader.search(() => isStated() || reader.hasReachedTail, signal);
    if (at < start.results.next && !isStated()) return;
    await this.#withDigest(at, isStated(), async (digest, listedInMs, resume) => {
      const own: Statement = { ...subject, digest };
      const rank = this.#isUnconfirmed ? 2 : results.isStandby ? 1 : 0;
      const waitMs = rank * (deferMs + listedInMs);
      // It may be the only replica.
      if (this.#isUnconfirmed && !isStated()) resume();
      if (this.#unchecked !== null) {
        if (!await this.#awaitPeer(own, waitMs, timeMs)) return;
      } else if (waitMs > 0) await untilStated(this.#context, reader, [own], waitMs);
      const isOwn = !isStated();
      await agree(this.#context, reader, [own], 0);
      MARK: mark?.("state machine: states are compared");
      if (reader.firstOf(own)!.digest !== digest) this.#differ(at, "at another replica");
      if (isOwn) this.#isUnconfirmed = this.#unchecked !== null;
      else this.#confirm(at);
    });
  }

  /** A durable replica may replay commands that the newest snapshot has. Call it at that snapshot's offset. */
  async withNewestSnapshot(): Promise<void> {
    const { snapshot, accepted } = this.#replica.start;
    const { version, digest: recorded, progress: { next, unchecked = 0 } } = snapshot!;
    if (version !== this.#context.version || accepted !== undefined) return;
    await this.#withDigest(next, true, (digest) => {
      MARK: mark?.("state machine: a replay is compared with a snapshot");
      if (digest !== recorded) this.#differ(next - 1, "the partition's snapshot has");
      this.uncheckedUntil = Math.max(this.uncheckedUntil, unchecked);
      this.#confirm(next);
    });
  }

  /** The state of the replica that has run longer stands, since the other is more likely new code. `changed`: after the last command. */
  async withSnapshot(at: number, left: Left, changed: number): Promise<void> {
    const { partition, version, report } = this.#context;
    const { start, snapshotter } = this.#replica;
    if (left.version !== version || start.isRestored && start.cursor.next >= left.next) return;
    const isSenior = start.results.next < left.since;
    // If the two states can no longer be compared, the senior one replaces the other.
    if (changed > left.next) {
      if (isSenior) return snapshotter.want(at + 1);
      const from = Math.min(this.#unchecked?.from ?? Infinity, this.#followed?.from ?? Infinity);
      if (from < left.next && await this.#isSuperseded(this.#context, from)) this.#startOver();
      return;
    }
    await this.#withDigest(at, this.#unchecked !== null, async (digest) => {
      if (digest === left.digest) return this.#confirm(at);
      if (!isSenior) this.#differ(left.next - 1, "at another replica");
      snapshotter.want(at + 1);
      const message =
        `Cannot keep the snapshot that another replica of "${partition}" has left: it has other items than this ` +
        "replica's state, which replaces it. Changed code needs a new version, and `snapshot` must list the whole state";
      report(new CarillonError("corrupt", message, { facts: { reason: "diverged", partition, offset: at } }));
      await postNotice(this.#context, { offset: at, message, reason: "diverged" });
    });
  }

  get #isEnabled(): boolean {
    return this.#context.version > 0 && this.#replica.start.accepted === undefined;
  }

  #statementAt(at: number, bytes: number): Omit<Statement, "digest"> {
    const { version } = this.#context;
    return { note: "state", at, key: `state ${version} ${bytes}`, version };
  }

  /** `blocks`: commands wait for the outcome, even if the machine lets them resume. */
  async #withDigest(
    at: number,
    blocks: boolean,
    judge: (digest: string, listedInMs: number, resume: () => void) => void | Promise<void>,
  ): Promise<void> {
    const { version, signal, platform: { clock } } = this.#context;
    const { machine, start, reader, results, snapshotter, end } = this.#replica;
    if (version === 0 || at < (start.accepted?.until ?? 0)) return;
    await results.settle();
    // Other replicas must not pause for a snapshot that they are writing. One that needs their digest asks again.
    if (this.#isUnconfirmed || this.#isReplaying) await snapshotter.listing;
    if (snapshotter.listing !== null) return;
    this.#open.add(at);
    const beganAtMs = clock.mono();
    await new Promise<void>((resume) => {
      const mayResume = blocks && (this.#isUnconfirmed || this.#isReplaying) ? () => {} : resume;
      // The next snapshot reports such a failure.
      const listed = withHeartbeats(this.#context, at, listItems(machine, mayResume).then(digestOfItems))
        .catch(() => null);
      void snapshotter.share(async () => void await listed);
      void listed.then((digest) =>
        digest === null ? undefined : judge(digest, clock.mono() - beganAtMs, resume)
      )
        .catch(end).finally(() => {
          this.#open.delete(at);
          resume();
          reader.changed.notify();
        });
    });
    signal.throwIfAborted();
  }

  /** Waits for another replica's statement while one shows that it runs. Resolves to false if a later note takes this one's place. */
  async #awaitPeer(own: Statement, waitMs: number, timeMs: number | undefined): Promise<boolean> {
    const context = this.#context;
    const { reader, results, snapshotter } = this.#replica;
    const isOver = (): boolean => reader.firstOf(own) !== undefined || this.#unchecked === null;
    if (isOver()) return true;
    const readNotices = (from: number | "tail-1") =>
      persistently(context, (options) => context.logs.notices.read({ ...options, from, clamp: true }));
    let wasBusy = false;
    for (let page = await readNotices("tail-1");; wasBusy = true) {
      await untilStated(context, reader, [own], waitMs);
      if (isOver()) return true;
      page = await readNotices(page.tail);
      const isListing = page.records.map((record) => parseObject(record.text()))
        .some(({ reason, version }) => reason === "restoring" && version === context.version);
      if (!isListing && !snapshotter.isBeingWritten(await readLatest(context), timeMs)) break;
    }
    if (isOver()) return true;
    if (own.at < this.#askedAt) return false;
    if ((wasBusy || results.isStandby) && this.#asks < asksMax) {
      MARK: mark?.("state machine: a busy replica is asked again for its digest");
      await this.#ask();
      return false;
    }
    await this.continueUnchecked();
    return true;
  }

  async #ask(): Promise<void> {
    this.#asks++;
    this.#askedAt = await appendNote(this.#context, { note: "compare" });
    this.#repeatIfLost(this.#askedAt).catch(this.#replica.end);
  }

  /** A rollback can lose the note before the reader has seen it, and so without stopping this replica. */
  async #repeatIfLost(at: number): Promise<void> {
    const context = this.#context;
    const isAwaited = (): boolean =>
      this.#unchecked !== null && this.#askedAt === at && this.#replica.results.settled <= at;
    while (isAwaited()) {
      await sleep(context.platform.clock.after, lostNoteMs, context.signal);
      if (!isAwaited()) return;
      const { next } = await persistently(context, (options) => context.logs.commands.info(options));
      if (next <= at) return await this.#ask();
    }
  }

  /** Whether another replica of this version has since written a snapshot that has unchecked commands. */
  async #isSuperseded(
    context: Context,
    from: number | undefined = this.#unchecked?.isFollowed ? undefined : this.#unchecked?.from,
  ): Promise<boolean> {
    if (!this.#isEnabled || from === undefined) return false;
    const { complete } = await readLatest(context);
    return complete?.version === context.version &&
      complete.writer !== this.#replica.start.snapshot?.writer &&
      complete.progress.next > from;
  }

  #startOver(): never {
    MARK: mark?.("state machine: a snapshot replaces an unchecked replay");
    this.startsOver = true;
    throw new Interruption({ at: -1, version: this.#context.version });
  }

  /** Returns whether it has followed another build, whose commands now count as unchecked. */
  #doubtFollowed(): boolean {
    const followed = this.#followed;
    if (followed?.build === undefined) return false;
    this.#unchecked = this.#unchecked === null ? followed : { build: followed.build, ...this.#unchecked };
    [this.#followed, this.#isUnconfirmed] = [{ from: followed.from, isFollowed: true }, true];
    return true;
  }

  #giveUp(): void {
    const { from, build } = this.#unchecked ?? {};
    this.#unchecked = null;
    if (build === undefined) return;
    MARK: mark?.("state machine: another build's commands are replayed unchecked");
    this.uncheckedUntil = this.#replica.results.settled;
    if (this.#hasWarned) return;
    this.#hasWarned = true;
    this.#context.report(uncheckedReplay(this.#context, from!, build));
  }

  /** The state before `at` is that of another replica. */
  #confirm(at: number): void {
    this.#isUnconfirmed = false;
    if (at > (this.#unchecked?.from ?? -1)) this.#unchecked = null;
    if (at > (this.#followed?.from ?? -1)) this.#followed = null;
  }

  #differ(at: number, other: string): never {
    this.hasDiffered = true;
    throw diverged(this.#context, at, `\`snapshot\` lists other items than ${other}`);
  }
}
