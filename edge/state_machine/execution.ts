/**
 * Applies a partition's commands to a machine. One execution lasts from the loading of a state until the replica is
 * stopped, fails, or is interrupted.
 */
import { CarillonError } from "../../core/errors.ts";
import { mark } from "../../core/mark.ts";
import { hasCode } from "../util/errors.ts";
import type { CommandContext, Machine } from "./api.ts";
import { CommandReader, type Fetched } from "./commands.ts";
import { Comparison } from "./comparison.ts";
import { appendNote, type Context } from "./context.ts";
import { isEffects, typeOf } from "./evidence.ts";
import { Exchanger, type OpenCommand, sentKey } from "./exchange.ts";
import { Interruption, isMachineFailure, machineFailed, newerRecord } from "./failures.ts";
import { toLimitedJson } from "./json.ts";
import type { Note } from "./notes.ts";
import { type CommandRecord, digestOf, parseObject, type Progress, resultRecord } from "./records.ts";
import { ResultRecorder } from "./results.ts";
import { Snapshotter } from "./snapshotter.ts";
import { type Cursor, formatCursor, type Start, verify } from "./start.ts";
import { agree } from "./statements.ts";
import { mayHaveTwins, type Twins, withCommand } from "./twins.ts";
import { Versions } from "./versions.ts";

export interface ExecutionOptions {
  readonly snapshotEvery: number | undefined;
  readonly takesOver?: boolean;
  readonly graceMs?: number;
  /** If set, the execution only rebuilds the state before this offset, and commits nothing. */
  readonly until?: number;
  readonly onCommit?: (cursor: string) => void;
}

const noAcceptance = { until: 0, force: false };
const commitEveryMs = 1_000;
/** How long an execution that is ending waits for the results of its finished commands to be recorded. */
const lastResultsMs = 3_000;
/**
 * How long a stop waits for the current command to finish. Finishing it is preferable, since the next version may be
 * unable to repeat its exchanges.
 */
const lastCommandMs = 3_000;
/** How long a replica waits for another replica's result before it assumes that it is the only one. */
const aloneAfterMs = 250;

export class Execution {
  /** After `run`: the cursor of the machine's state, if no command is half applied and all results are recorded. */
  cursor: Cursor | null = null;
  /** After `run`: the offset of the command that has left the state incomplete, if all earlier results are recorded. */
  unfinished: number | null = null;
  /**
   * After `run`: set if the state is unverified and must not be saved. A final snapshot then needs a new replay up to
   * this offset.
   */
  unchecked: number | null = null;
  /** Whether this execution has applied a command under the machine's own version, rather than an earlier one. */
  hasOwnCommand = false;
  readonly #graceMs: number;
  readonly #onCommit: ExecutionOptions["onCommit"];
  readonly #context: Context;
  readonly #machine: Machine;
  /** Aborts all work except reading commands and recording results. `#recording` aborts those two afterwards. */
  readonly #applying = new AbortController();
  readonly #recording = new AbortController();
  readonly #reader: CommandReader;
  readonly #results: ResultRecorder;
  readonly #exchanger: Exchanger;
  readonly snapshotter: Snapshotter;
  readonly #alone: readonly string[];
  readonly #versions: Versions;
  readonly #start: Start;
  readonly #until: number;
  #twins: Twins;
  /** The offset after the last command. */
  #changed: number;
  readonly #comparison: Comparison;
  /**
   * True if the state may include commands that were applied under another version than the one that completed them.
   */
  #isWrong = false;
  /** The offset of the next record to apply, and the size of all earlier records. */
  readonly #extent: { next: number; bytes: number };
  readonly #warned = new Set<string>();
  #last: Fetched | null = null;
  /**
   * False while a command is being applied, and permanently if it fails, because the state may then have only some of
   * its effects.
   */
  #isWhole = true;
  /** Set while a durable machine has changes to commit. */
  #commitTimer: { isDue: boolean; readonly cancel: () => void } | null = null;

  constructor(context: Context, machine: Machine, start: Start, options: ExecutionOptions) {
    const { next, bytes, generation, position, twins = [], unpredicted = 0 } = start.cursor;
    const { snapshotEvery, takesOver = false, until = Infinity } = options;
    const applying = { ...context, signal: this.#applying.signal };
    const recording = { ...context, signal: this.#recording.signal };
    this.#context = context;
    this.#machine = machine;
    this.#alone = [context.partition];
    this.#start = start;
    this.#until = until;
    this.#graceMs = options.graceMs ?? 0;
    this.#onCommit = options.onCommit;
    this.#twins = twins;
    this.#changed = next;
    this.#extent = { next, bytes };
    this.#versions = new Versions(applying, start.cursor, takesOver);
    const oldestOpen = (): number => Math.min(this.#results.settled, this.#comparison.at);
    this.#reader = new CommandReader(recording, next, { generation, position }, oldestOpen);
    this.#results = new ResultRecorder(recording, next, start.results, {
      acceptedUntil: start.accepted?.until ?? 0,
      agree: (ends) => agree(recording, this.#reader, ends, 0),
      check: (end) => this.#exchanger.check(end),
      onFollowed: (offset, build) => this.#comparison.onFollowed(offset, build),
      onAppend: () => this.#comparison.onAppend(),
    });
    this.#exchanger = new Exchanger(
      applying,
      this.#reader,
      this.#results,
      (reason) => this.#applying.abort(reason),
    );
    this.snapshotter = new Snapshotter(applying, {
      machine,
      snapshotEvery,
      // Until this version has applied a command, keep the old version's snapshot, which a rollback needs.
      isTentative: () => !this.hasOwnCommand && (start.snapshot?.version ?? 0) < context.version,
      // Changed code can replay to the same results but a different state, which must not replace the snapshot.
      isUnchecked: () => this.#comparison.delaysSnapshot(this.offset),
      settle: () => this.#comparison.continueUnchecked().then(() => this.#settle()),
      verify: async (progress) => void await verify(applying, progress, generation),
      onComplete: async (_manifest, previous) => {
        // Compare states only if a command was applied since the previous snapshot. Otherwise notes could cause
        // snapshots, and those further notes, without end.
        const isChanged = this.#changed > (previous?.progress.next ?? 0);
        if (context.version > 0 && isChanged) await appendNote(applying, { note: "compare" });
      },
      wake: this.#reader.changed.notify,
    }, start.snapshot);
    this.#comparison = new Comparison(applying, {
      machine,
      start,
      reader: this.#reader,
      results: this.#results,
      snapshotter: this.snapshotter,
      end: (reason) => this.#applying.abort(reason),
    });
    // After a rollback, replace the higher version's snapshot, which other replicas of this version may be unable to
    // restore.
    if (takesOver && (start.snapshot?.version ?? 0) > context.version) {
      this.snapshotter.want(start.snapshot!.progress.next + 1);
    }
    if (unpredicted > 0) this.snapshotter.want(unpredicted);
    if (start.accepted !== undefined) {
      const { until, force } = start.accepted;
      this.snapshotter.want(Math.max(until + Number(force), (start.snapshot?.progress.next ?? 0) + 1));
    }
    if (start.isRestored) this.#onChange();
  }

  /** The offset at which the replay ends: the first that had no result when this execution started. */
  get since(): number {
    return this.#start.results.next;
  }

  get offset(): number {
    return this.#extent.next;
  }

  /** Resolves when the context's signal has stopped it. Throws an `Interruption`, or `trimmed` if it has fallen behind the log. */
  async run(): Promise<void> {
    const { signal, version, platform: { clock } } = this.#context;
    const applying = this.#applying.signal;
    let cancelGrace = (): void => {};
    const beginGrace = (): void => {
      cancelGrace();
      cancelGrace = clock.after(lastResultsMs, () => this.#recording.abort(applying.reason));
    };
    // Between two commands, the loop may be blocked until results are recorded, so the time limit must start at the
    // abort.
    applying.addEventListener("abort", () => this.#isWhole && beginGrace());
    applying.addEventListener("abort", this.#reader.changed.notify);
    const end = (reason: unknown): void => this.#applying.abort(reason);
    let cancelStop = (): void => {};
    const stop = (): void => {
      if (this.#isWhole || version === 0) end(signal.reason);
      else cancelStop = clock.after(lastCommandMs, () => end(signal.reason));
    };
    signal.addEventListener("abort", stop);
    if (signal.aborted) stop();
    // Abort the recording too: after a rollback of the log, the pending results must not be appended.
    const fail = (error: unknown): void => {
      end(error);
      this.#recording.abort(error);
    };
    this.#reader.run().catch((error: unknown) =>
      this.#recording.signal.aborted || fail(applying.aborted ? applying.reason : error)
    );
    this.#results.run().catch(fail);
    try {
      const thrown: unknown = await this.#applyAll().catch((error: unknown) => error);
      end(thrown);
      beginGrace();
      // The machine may fail while the replica stops.
      await this.#finish(isMachineFailure(thrown) ? thrown : applying.reason);
    } finally {
      this.#recording.abort(applying.reason);
      cancelGrace();
      cancelStop();
      this.#commitTimer?.cancel();
      signal.removeEventListener("abort", stop);
    }
  }

  async #applyAll(): Promise<never> {
    const isSnapshotDue = (): boolean => this.snapshotter.isDue(this.#extent, this.#results.isStandby);
    const isCommitDue = (): boolean =>
      this.#commitTimer?.isDue === true && !this.#comparison.isUnchecked(this.offset);
    const hasWork = (): boolean => !this.#reader.isEmpty || isCommitDue() || isSnapshotDue();
    const takeSnapshot = (): Promise<void> =>
      this.snapshotter.take({ ...this.#extent }, this.#results.isStandby, this.#last?.timeMs);
    const { signal } = this.#applying;
    for (;;) {
      const { next } = this.#extent;
      signal.throwIfAborted();
      this.#context.signal.throwIfAborted();
      if (next >= this.#until) throw new Interruption({ at: -1, version: this.#context.version });
      if (next < this.#start.results.next) {
        if (this.#results.outcomeAt(next) === undefined) await this.#results.readAhead(next, signal);
      } else if (this.#versions.isContested(next)) {
        // Verify the replay's results first, so that a diverged replica cannot displace the others.
        await this.#results.settle();
        await this.#versions.negotiate(next, this.#graceMs);
      }
      if (isCommitDue()) await this.#comparison.continueUnchecked().then(() => this.#commit());
      if (isSnapshotDue()) await takeSnapshot();
      if (this.#results.isFull) await this.#results.untilRoom();
      const fetched = signal.aborted ? null : this.#reader.take();
      if (fetched === null) await this.#reader.changed.until(hasWork, signal);
      else {
        if (fetched.record.kind === "command" && next >= this.since) {
          if (next >= this.#start.tail && this.#versions.precedesSwitch(next)) await this.#chooseRules(next);
          // An exchange may block for a long time. A requested snapshot waits for a `compare` note that follows this
          // command in the log, so a replica that runs alone takes the snapshot now, unverified.
          const mayBlock = fetched.record.partitions !== undefined && this.snapshotter.isRequested(next);
          if (mayBlock && this.#comparison.isUnchecked(next) && await this.#isAlone(next)) {
            await this.#comparison.continueUnchecked();
            if (isSnapshotDue()) await takeSnapshot();
          }
        }
        const applied = this.#process(fetched);
        if (applied !== undefined) await applied;
        this.#last = fetched;
        this.#extent.next++;
        this.#extent.bytes += fetched.text.length;
        this.#onChange();
        MARK: mark?.("state machine: a record is applied");
        if (next < this.since && this.#until === Infinity) {
          if (next + 1 === this.#start.snapshot?.progress.next) await this.#comparison.withNewestSnapshot();
          if (next + 1 === this.since) {
            const hasPeers = this.hasOwnCommand || this.#versions.progress.rules === this.#context.version;
            await this.#comparison.afterReplay(hasPeers);
          }
        }
      }
    }
  }

  /** Waits briefly, and resolves to true if no other replica has completed the command at this offset. */
  async #isAlone(offset: number): Promise<boolean> {
    await this.#results.settle();
    return !await this.#results.awaitResult(offset, aloneAfterMs, this.#applying.signal);
  }

  /**
   * Chooses the version for a call that was made after this replica started, but precedes its `switch` note. The call
   * gets this replica's version, unless an older replica completes it in time. Such calls exist because `serve`
   * resolves before the replay and the switch; if it awaited them, `apply` would run before the program's next line.
   */
  async #chooseRules(offset: number): Promise<void> {
    if (this.#results.outcomeAt(offset) !== undefined) return;
    if (await this.#isAlone(offset)) await this.#versions.claim(offset);
    else await this.#results.readAhead(offset, this.#applying.signal);
  }

  /** Ends the execution. It first records the pending results, so that the callers of finished commands get them. */
  async #finish(reason: unknown): Promise<void> {
    await this.snapshotter.close(reason);
    const isSettled = await this.#results.settle().then(() => true, () => false);
    // Recording those results may reveal a divergence, which then takes precedence over the stop.
    const failure = isSettled || isMachineFailure(reason) ? reason : this.#recording.signal.reason;
    const isStopped = failure === this.#context.signal.reason && this.#context.signal.aborted;
    if (isSettled && !this.#isWrong && !this.#comparison.hasDiffered) {
      const isNeeded = this.#isWhole
        ? isStopped || failure instanceof Interruption
        : !(failure instanceof Interruption);
      if (isNeeded) await this.#keepState();
    }
    if (!isStopped) throw failure;
  }

  async #keepState(): Promise<void> {
    const { next, bytes } = this.#extent;
    const recording = { ...this.#context, signal: this.#recording.signal };
    const use = this.#until < Infinity
      ? "save"
      : await this.#comparison.atEnd(recording, next, bytes).catch(() => "discard");
    if (use === "discard") return;
    if (!this.#isWhole) this.unfinished = next;
    else if (use === "rebuild") this.unchecked = next;
    else {
      this.cursor = this.#cursorAt(await this.#settle());
      if (this.#commitTimer !== null) await this.#commit();
    }
  }

  /** Applies one record of the command log, and queues its result. */
  #process({ record, offset, timeMs, stamp, text }: Fetched): void | Promise<void> {
    switch (record.kind) {
      case "command":
        return this.#onCommand(record, offset, timeMs, stamp);
      case "note":
        return this.#onNote(record.note, offset, timeMs).then(() => this.#results.add("{}"));
      case "value":
      case "ask":
        this.#exchanger.pass(record, offset);
        return this.#results.add("{}");
      case "malformed":
        this.#context.report(
          new CarillonError(
            "bad-request",
            `Cannot apply record ${offset} of "${this.#context.logs.commands.name}": it is not a command. Every replica passes it`,
          ),
        );
        return this.#results.add('{"error":"malformed"}');
      case "newer":
        if (!this.#results.outcomeAt(offset)?.isSkipped) throw newerRecord(this.#context.partition, offset);
        return this.#skip(parseObject(text)["id"], offset);
    }
  }

  #onCommand(
    record: CommandRecord,
    offset: number,
    timeMs: number | undefined,
    stamp: number | undefined,
  ): void | Promise<void> {
    const { partition } = this.#context;
    const { id, partitions = this.#alone } = record;
    const { until, force } = this.#start.accepted ?? noAcceptance;
    const outcome = this.#results.outcomeAt(offset);
    // After a rollback of the log, the result at this offset may belong to a lost command.
    const recorded = outcome?.id === id ? outcome : undefined;
    const isShared = partitions.length > 1;
    let version: number | null = null;
    if (outcome === undefined) {
      version = this.#versions.ofOpen(
        isShared ? this.#reader.firstOf({ at: offset, key: sentKey(id, 0) })?.version : undefined,
      );
    } else if (!recorded?.isSkipped) {
      version = this.#versions.ofCompleted(offset, recorded?.version, offset < until);
    }
    if (isShared && mayHaveTwins(id)) {
      this.#twins = withCommand(
        this.#twins,
        id,
        timeMs ?? 0,
        partitions.filter((name) => name !== partition),
      );
    }
    if (version === null) return this.#skip(id, offset);
    if (this.#versions.finish(offset, version)) this.snapshotter.want(offset + 1);
    this.#changed = offset + 1;
    this.hasOwnCommand ||= version === this.#context.version;
    const isAccepted = offset < until + Number(force);
    const open: OpenCommand = {
      id,
      offset,
      timeMs,
      partitions,
      version,
      twins: this.#twins,
      stamp: isShared && mayHaveTwins(id) ? stamp : undefined,
      isAccepted,
      sent: "",
      rounds: 0,
      pending: 0,
      exchanged: null,
    };
    // Without a version, such a record is passed to `apply`, because the results that 0.3.0 has stored
    // must match.
    if (version > 0 && (record.command === undefined || !partitions.includes(partition))) {
      return this.#results.add(resultRecord(open, "error", '"malformed"'));
    }
    return this.#apply(record.command, open);
  }

  #skip(id: unknown, offset: number): void {
    this.#versions.finish(offset, null);
    this.snapshotter.want(offset + 1);
    this.#results.add(JSON.stringify({ id, error: "skipped" }));
  }

  async #onNote(note: Note, offset: number, timeMs: number | undefined): Promise<void> {
    switch (note.note) {
      case "snapshot":
        return this.snapshotter.want(Math.min(note.next, offset + 1));
      case "compare":
        return await this.#comparison.withReplicas(offset, this.#extent.bytes, timeMs);
      case "left":
        return await this.#comparison.withSnapshot(offset, note, this.#changed);
      case "handover":
        return this.#versions.pass(note);
      case "switch": {
        await this.#results.settle();
        // The replica that appended this note may have completed earlier commands under its version. If retention
        // deleted their results before this replica compared them, it may have applied them under the wrong version.
        const from = Math.max(note.at ?? offset, this.#start.cursor.next, this.#start.accepted?.until ?? 0);
        if (
          from < Math.min(this.#results.uncompared, this.#changed) &&
          this.#versions.progress.rules !== note.version
        ) {
          this.#isWrong = true;
          throw new Interruption({ at: from, version: note.version });
        }
        // A partition that was created by release 0.3.0 has no snapshot of its initial state, so take one.
        if (this.#start.snapshot === null) this.snapshotter.want(0);
        return this.#versions.pass(note);
      }
    }
  }

  #apply(command: unknown, open: OpenCommand): void | Promise<void> {
    const { partition } = this.#context;
    const { offset, timeMs, partitions, version } = open;
    this.#isWhole = false;
    let isOpen = true;
    const exchange = (value: unknown): Promise<unknown> => {
      if (isOpen) return this.#exchanger.exchange(open, value);
      throw new CarillonError(
        "bad-request",
        "Cannot exchange a value: `apply` has returned; await the exchange in it",
      );
    };
    const context = {
      partition,
      partitions: [...partitions],
      offset,
      version,
      timeMs,
      exchange,
    } as CommandContext;
    // The machine may have caught or replaced the error of an exchange.
    const fail = (error: unknown): never => {
      throw open.failure?.error ?? machineFailed(partition, `\`apply\` at offset ${offset}`, error, offset);
    };
    const finish = (result: unknown): void => {
      isOpen = false;
      const effects = this.#effectsAt(offset);
      const end = this.#exchanger.finish(open);
      if (end !== undefined) this.#exchanger.check(end);
      if (offset < this.since) this.#comparison.onReplayed(offset, version, effects);
      this.#results.add(this.#recordOf(open, result), end, typeOf(effects, this.#context.build));
      this.#isWhole = true;
    };
    let returned: unknown;
    try {
      returned = this.#machine.apply(command, context);
    } catch (error) {
      fail(error);
    }
    if (open.rounds === 0 && typeof (returned as PromiseLike<unknown>)?.then !== "function") {
      return finish(returned);
    }
    return Promise.resolve(returned).then(async (result) => {
      isOpen = false;
      if (open.pending > 0) {
        const message =
          `Cannot give \`apply\` of "${partition}" the values of its exchange: it has returned before they arrived; await \`exchange\``;
        this.#warn(new CarillonError("bad-request", message));
      }
      await open.exchanged;
      return open.failure === undefined ? finish(result) : fail(null);
    }, fail);
  }

  #effectsAt(offset: number): string | undefined {
    const { partition } = this.#context;
    if (typeof this.#machine.digestEffects !== "function") return undefined;
    let effects: unknown;
    try {
      effects = this.#machine.digestEffects();
    } catch (error) {
      throw machineFailed(partition, `\`digestEffects\` at offset ${offset}`, error, offset);
    }
    if (effects === undefined || isEffects(effects)) return effects;
    const message =
      `Cannot record the effects of a command of "${partition}", so no replay checks them: \`digestEffects\` must return ` +
      '1 to 32 letters, digits, "_" or "-", or undefined';
    return void this.#warn(new CarillonError("bad-request", message));
  }

  /**
   * Encodes a result. The command stays applied even if its result cannot be encoded, so the caller gets an error, and
   * the replica continues.
   */
  #recordOf(open: OpenCommand, result: unknown): string {
    try {
      return resultRecord(
        open,
        "result",
        toLimitedJson(result, `send a result of "${this.#context.partition}"`),
      );
    } catch (error) {
      // Replicas compare their result records, so the record has only a code, and the details are reported locally.
      if (hasCode(error, "unsupported-type")) this.#warn(error);
      return resultRecord(open, "error", hasCode(error, "too-large") ? '"too-large"' : '"unsupported-type"');
    }
  }

  /** Reports a mistake in `apply`, but not again for each command. */
  #warn(error: Error): void {
    if (this.#warned.has(error.message)) return;
    this.#warned.add(error.message);
    this.#context.report(error);
  }

  #onChange(): void {
    if (this.#commitTimer !== null || this.#machine.commit === undefined || this.#until < Infinity) return;
    const cancel = this.#context.platform.clock.after(commitEveryMs, () => {
      this.#commitTimer!.isDue = true;
      this.#reader.changed.notify();
    });
    this.#commitTimer = { isDue: false, cancel };
  }

  /**
   * Commits the durable store, after all its results are recorded. If the store got ahead of them, a restarted replica
   * could not compute the missing results again.
   */
  async #commit(): Promise<void> {
    const { partition } = this.#context;
    const cursor = formatCursor(partition, this.#cursorAt(await this.#settle()));
    this.#commitTimer?.cancel();
    this.#commitTimer = null;
    try {
      await this.#machine.commit!(cursor);
    } catch (error) {
      throw machineFailed(partition, "`commit`", error, this.offset);
    }
    this.#onCommit?.(cursor);
    MARK: mark?.("state machine: the store has committed");
  }

  async #settle(): Promise<Progress> {
    await this.#results.settle();
    const last = this.#last === null ? this.#start.cursor.last : digestOf(this.#last.text);
    const readableFrom = this.#machine.readableFrom ?? this.#context.version;
    const { uncheckedUntil: unchecked } = this.#comparison;
    const progress = { ...this.#extent, last, readableFrom, ...this.#versions.progress, twins: this.#twins };
    return unchecked === 0 ? progress : { ...progress, unchecked };
  }

  #cursorAt(progress: Progress): Cursor {
    return { ...progress, ...this.#reader.history, version: this.#context.version };
  }
}
