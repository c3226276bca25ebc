/**
 * Detects divergence that results do not show: changed or non-deterministic code can return the same results from a
 * different state. After each snapshot and each replay, the replicas of one version compare digests of their states at
 * a `compare` note.
 *
 * This file also tracks unverified ("unchecked") commands: those that another replica has completed, and for which no
 * digest of effects could be compared. They are verified when a digest of the state matches a recorded one, the newest
 * snapshot's, or a running replica's. Until then, the replica neither commits nor takes a snapshot, because that could
 * replace the last correct state. If no other replica supplies a digest, this one continues, and warns if the builds
 * differ.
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

/**
 * A run of unverified commands: other replicas have completed them, and their effects were not compared with this
 * replica's.
 */
interface Unchecked {
  /** The offset of the first unverified command. */
  readonly from: number;
  /** Another build that has completed one of them, under this replica's version. */
  build?: string;
  /**
   * This replica applied the commands live rather than in a replay, so another replica's snapshot is no more reliable
   * than its state.
   */
  readonly isFollowed?: boolean;
}

/**
 * How long a replica waits before it records its own digest, since the first digest is binding. The replica that
 * responds to callers does not wait, a standby waits once this long, and a replica with an unconfirmed replay twice
 * this long.
 */
const deferMs = 1_000;
/** Limits the requests for another replica's digest, since a replica whose `snapshot` fails never supplies one. */
const asksMax = 4;
const lostNoteMs = 5_000;

/**
 * The methods resolve when the replica may apply commands again. A comparison may finish later, but always before this
 * replica takes a snapshot.
 */
export class Comparison {
  hasDiffered = false;
  /** True if the replica discards its unverified state, and restores a newer snapshot instead. */
  startsOver = false;
  /** See `Progress.unchecked`. */
  uncheckedUntil: number;
  /** The offsets at which the state is being compared. */
  readonly #open = new Set<number>();
  /** The offset of the latest `compare` note that this replica has appended to verify its state. */
  #askedAt = -1;
  #asks = 0;
  #isReplaying: boolean;
  /** The state comes from a replay, perhaps by changed code, and has not been compared since. */
  #isUnconfirmed = false;
  /**
   * The unverified commands. Null once a matching digest of the state has verified them, or no replica is left to
   * supply one.
   */
  #unchecked: Unchecked | null = null;
  /**
   * The unverified commands that were completed after this replica started. Unlike `#unchecked`, they delay no commit
   * or snapshot, because the replica that completed them is probably still running, and will compare its state.
   */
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

  /**
   * Whether the state before offset `next` has unverified commands that a recorded digest or a running replica may
   * still contradict.
   */
  isUnchecked(next: number): boolean {
    if (this.#unchecked === null || !this.#isEnabled) return false;
    // The `compare` note may be behind a long backlog. A replica that is completing that backlog must be able to commit
    // and take snapshots before it reaches the note, so after a first request only a standby waits.
    return this.#isReplaying || this.#open.size > 0 ||
      next <= this.#askedAt && (this.#replica.results.isStandby || this.#asks > 1);
  }

  delaysSnapshot(next: number): boolean {
    return this.#open.size > 0 || this.#isReplaying && this.#isEnabled || this.isUnchecked(next);
  }

  /**
   * Call it for each command that was completed before this replica started. `ResultRecorder` compares the digests of
   * effects; this method only notes the commands that have no comparable digest.
   */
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

  /**
   * Call it when this replica has appended results. If it has taken over from another build whose commands are
   * unverified, it appends a `compare` note, in case a replica of that build is still running.
   */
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

  /**
   * Stops waiting for verification. Call it before the state is committed, or its snapshot or digest is recorded.
   * Throws an `Interruption` if another replica has meanwhile written a snapshot with the unverified commands, which is
   * restored instead.
   */
  async continueUnchecked(): Promise<void> {
    if (this.#unchecked === null) return;
    if (await this.#isSuperseded(this.#context)) this.#startOver();
    this.#giveUp();
  }

  /**
   * Decides what a replica that stops before offset `next` does with its state. `save`: commit it, and use it for the
   * final snapshot. `discard`: do neither. `rebuild`: restore the newest snapshot, and replay from there.
   */
  async atEnd(context: Context, next: number, bytes: number): Promise<"save" | "discard" | "rebuild"> {
    const { start, reader, results } = this.#replica;
    if (this.startsOver) return "rebuild";
    const hasFollowed = this.#doubtFollowed();
    if (this.#unchecked !== null && this.#isEnabled) {
      if (this.#isReplaying || reader.firstOf(this.#statementAt(next, bytes)) !== undefined) return "discard";
      // If another replica is running and has completed every command, this one leaves the final snapshot to it.
      if (!results.hasAppended) {
        if (hasFollowed) await appendNote(context, { note: "snapshot", next: 0 });
        if (await results.awaitResult(hasFollowed ? next : start.results.next, deferMs / 2)) return "discard";
      }
      if (await this.#isSuperseded(context)) return "rebuild";
    }
    this.#giveUp();
    return "save";
  }

  /**
   * Compares this replica's state with the others' at the `compare` note at offset `at`. `bytes` is the size of the
   * records before that note. It is part of the statement's key, because a rollback of the log reuses offsets.
   */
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
      // Let commands continue during the wait: if this is the only replica, callers would otherwise stall.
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

  /**
   * Compares the state with the newest snapshot's digest. Call it when the replay reaches that snapshot's offset, which
   * happens if a durable replica resumes from an older cursor. A replica that has restored the snapshot does not replay
   * the earlier commands as a further test: the older snapshot is trimmed, and those commands keep their effects
   * anyway.
   */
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

  /**
   * Compares the state with the final snapshot of a replica that has stopped, at its `left` note. If they differ, the
   * replica that has run longer wins, since the other is more likely to run changed code. `changed` is the offset after
   * the last command applied.
   */
  async withSnapshot(at: number, left: Left, changed: number): Promise<void> {
    const { partition, version, report } = this.#context;
    const { start, snapshotter } = this.#replica;
    if (left.version !== version || start.isRestored && start.cursor.next >= left.next) return;
    const isSenior = start.results.next < left.since;
    // Commands were applied after that snapshot, so the states cannot be compared. The state of the replica that has
    // run longer replaces the other.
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

  /**
   * Computes the digest of the state, and passes it to `judge`. If `blocks` is set and the state comes from an
   * unconfirmed replay, commands wait for `judge` even if the machine calls `resume`.
   */
  async #withDigest(
    at: number,
    blocks: boolean,
    judge: (digest: string, listedInMs: number, resume: () => void) => void | Promise<void>,
  ): Promise<void> {
    const { version, signal, platform: { clock } } = this.#context;
    const { machine, start, reader, results, snapshotter, end } = this.#replica;
    if (version === 0 || at < (start.accepted?.until ?? 0)) return;
    await results.settle();
    // If the state is already being serialized, skip the comparison rather than pause commands. Only a replica that
    // must verify its replay waits. A replica that needs the skipped digest asks again.
    if (this.#isUnconfirmed || this.#isReplaying) await snapshotter.listing;
    if (snapshotter.listing !== null) return;
    this.#open.add(at);
    const beganAtMs = clock.mono();
    await new Promise<void>((resume) => {
      const mayResume = blocks && (this.#isUnconfirmed || this.#isReplaying) ? () => {} : resume;
      // A failure of `snapshot` is ignored here, since the next real snapshot reports it.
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

  /**
   * Waits for another replica's digest, for as long as a replica is seen to serialize its state or write a snapshot.
   * Resolves to false if a later `compare` note supersedes this one.
   */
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

  /**
   * Appends the `compare` note again if a rollback of the log has lost it. If the reader had not read the note yet,
   * such a rollback does not stop this replica, which would wait for ever.
   */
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

  /**
   * Whether another replica of this version has written a snapshot, since this one started, that includes the
   * unverified command at `from`.
   */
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

  /**
   * If another build has completed commands since this replica started, adds them to `#unchecked`, and returns true.
   */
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

  /** Marks the commands before `at` as verified, since the state there equals another replica's. */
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
