/** Applies a partition's commands to a machine, from one start until it is stopped, fails, or is interrupted. */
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
  /** Only rebuilds the state before this offset, and commits nothing. */
  readonly until?: number;
  readonly onCommit?: (cursor: string) => void;
}

const noAcceptance = { until: 0, force: false };
const commitEveryMs = 1_000;
/** How long the results of finished commands may take to be recorded at the end. */
const lastResultsMs = 3_000;
/** How long a stop waits for an open command, since the next version may be unable to repeat its exchanges. */
const lastCommandMs = 3_000;
/** How long a replica waits for another's result, before it takes itself for the only one. */
const aloneAfterMs = 250;

export class Execution {
  /** After `run`: the cursor of the machine's state, if that is whole and its results are recorded. */
  cursor: Cursor | null = null;
  /** After `run`: the offset of the command that has left the state incomplete, if all earlier results are recorded. */
  unfinished: number | null = null;
  /** After `run`: the offset up to which a snapshot needs another replay, since this one was never checked. */
  unchecked: number | null = null;
  /** It has applied a command under the machine's own version. */
  hasOwnCommand = false;
  readonly #graceMs: number;
  readonly #onCommit: ExecutionOptions["onCommit"];
  readonly #context: Context;
  readonly #machine: Machine;
  /** Ends all work but the reading of commands and the recording of results, which `#recording` ends afterwards. */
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
  /** The state may have commands under other rules than they were completed with. */
  #isWrong = false;
  /** How far the state has come. */
  readonly #extent: { next: number; bytes: number };
  readonly #warned = new Set<string>();
  #last: Fetched | null = null;
  /** False while a command is applied, and for good if it fails: the state may then have a part of its effects. */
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
      // Until then, a rollback must find a snapshot of the old version.
      isTentative: () => !this.hasOwnCommand && (start.snapshot?.version ?? 0) < context.version,
      // Changed code can replay to the same results and another state, which must not replace the snapshot.
      isUnchecked: () => this.#comparison.delaysSnapshot(this.offset),
      settle: () => this.#comparison.continueUnchecked().then(() => this.#settle()),
      verify: async (progress) => void await verify(applying, progress, generation),
      onComplete: async (_manifest, previous) => {
        // Notes alone must not lead to further notes.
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
    // Other replicas of this version may be unable to restore the newer snapshot.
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

  /** The offset at which its replay ends. */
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
    // Between two commands, the loop may itself be waiting for the results.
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
    // After a rollback, the results that are still pending must not be appended.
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
        // Only a replica whose replay has proved right may displace the others.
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
          // An exchange may wait for long, and the comparison that a requested snapshot awaits is behind it.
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

  /** Whether no other replica completes the command at this offset. */
  async #isAlone(offset: number): Promise<boolean> {
    await this.#results.settle();
    return !await this.#results.awaitResult(offset, aloneAfterMs, this.#applying.signal);
  }

  /** A call that was made after this replica's start gets its rules, unless an older replica responds. */
  async #chooseRules(offset: number): Promise<void> {
    if (this.#results.outcomeAt(offset) !== undefined) return;
    if (await this.#isAlone(offset)) await this.#versions.claim(offset);
    else await this.#results.readAhead(offset, this.#applying.signal);
  }

  /** The callers of earlier commands still get their results. */
  async #finish(reason: unknown): Promise<void> {
    await this.snapshotter.close(reason);
    const isSettled = await this.#results.settle().then(() => true, () => false);
    // The results may turn out to differ while the replica stops.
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

  /** Adds the record's result. */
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
    // After a rollback, the result may be that of a lost command.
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
    // Replicas of 0.3.0 give such a record to `apply`.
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
        // Its writer may have completed commands whose results this replica has never seen.
        const from = Math.max(note.at ?? offset, this.#start.cursor.next, this.#start.accepted?.until ?? 0);
        if (
          from < Math.min(this.#results.uncompared, this.#changed) &&
          this.#versions.progress.rules !== note.version
        ) {
          this.#isWrong = true;
          throw new Interruption({ at: from, version: note.version });
        }
        // A partition of 0.3.0 has no snapshot of its initial state.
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

  /** The command is applied even if its result cannot be sent, so that is the caller's error and not the replica's. */
  #recordOf(open: OpenCommand, result: unknown): string {
    try {
      return resultRecord(
        open,
        "result",
        toLimitedJson(result, `send a result of "${this.#context.partition}"`),
      );
    } catch (error) {
      // Replicas compare their records, so the details stay here.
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

  /** A store is never ahead of the recorded results, since a restart could not compute the missing ones again. */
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
