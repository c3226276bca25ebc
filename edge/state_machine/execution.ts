/** Applies a partition's commands to a machine, from one start until it is stopped, fails, or falls behind the log. */
import { CarillonError } from "../../core/errors.ts";
import { mark } from "../../core/mark.ts";
import { hasCode } from "../util/errors.ts";
import type { CommandContext, Machine } from "./api.ts";
import { CommandReader, type Fetched } from "./commands.ts";
import type { Context } from "./context.ts";
import { Exchanger, type OpenCommand } from "./exchange.ts";
import { isMachineFailure, machineFailed } from "./failures.ts";
import { toLimitedJson } from "./json.ts";
import { type CommandRecord, digestOf, type Progress, resultRecord } from "./records.ts";
import { ResultRecorder } from "./results.ts";
import { Snapshotter } from "./snapshotter.ts";
import { formatCursor, type Start, verify } from "./start.ts";

const commitEveryMs = 1_000;
/** How long the results of finished commands may take to be recorded at the end. */
const lastResultsMs = 3_000;

export class Execution {
  readonly #context: Context;
  readonly #machine: Machine;
  /** Ends all work but the recording of results, which `#recording` ends afterwards. */
  readonly #applying = new AbortController();
  readonly #recording = new AbortController();
  readonly #reader: CommandReader;
  readonly #results: ResultRecorder;
  readonly #exchanger: Exchanger;
  readonly snapshotter: Snapshotter;
  readonly #alone: readonly string[];
  readonly #start: Progress;
  /** How far the state has come. */
  readonly #extent: { next: number; bytes: number };
  readonly #warned = new Set<string>();
  #last: Fetched | null = null;
  /** False while a command is applied, and for good if it fails: the state may then have a part of its effects. */
  #isWhole = true;
  /** Set while a durable machine has changes to commit. */
  #commitTimer: { isDue: boolean; readonly cancel: () => void } | null = null;

  constructor(context: Context, machine: Machine, start: Start, snapshotEvery: number | undefined) {
    const { next, bytes, last, generation, position } = start.cursor;
    const applying = { ...context, signal: this.#applying.signal };
    this.#context = context;
    this.#machine = machine;
    this.#alone = [context.partition];
    this.#start = { next, bytes, last };
    this.#extent = { next, bytes };
    this.#reader = new CommandReader(applying, next, { generation, position });
    this.#results = new ResultRecorder({ ...context, signal: this.#recording.signal }, next, start.results);
    this.#exchanger = new Exchanger(applying, this.#reader, this.#results);
    this.snapshotter = new Snapshotter(applying, {
      machine,
      snapshotEvery,
      settle: () => this.#settle(),
      verify: async (progress) => void await verify(applying, progress, generation),
      wake: this.#reader.changed.notify,
    }, start.snapshot);
    if (start.isRestored) this.#onChange();
  }

  get offset(): number {
    return this.#extent.next;
  }

  /** Resolves when the context's signal has stopped it. Throws `trimmed` if it has fallen behind the log. */
  async run(): Promise<void> {
    const { signal, platform: { clock } } = this.#context;
    const applying = this.#applying.signal;
    let cancelGrace = (): void => {};
    const beginGrace = (): void => {
      cancelGrace();
      cancelGrace = clock.after(lastResultsMs, () => this.#recording.abort(applying.reason));
    };
    // Between two commands, the loop may itself be waiting for the results.
    applying.addEventListener("abort", () => this.#isWhole && beginGrace());
    const end = (reason: unknown): void => this.#applying.abort(reason);
    const stop = (): void => end(signal.reason);
    signal.addEventListener("abort", stop);
    if (signal.aborted) stop();
    // After a rollback, the results that are still pending must not be appended.
    const fail = (error: unknown): void => {
      end(error);
      this.#recording.abort(error);
    };
    this.#reader.run().catch((error: unknown) => applying.aborted || fail(error));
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
      this.#commitTimer?.cancel();
      signal.removeEventListener("abort", stop);
    }
  }

  async #applyAll(): Promise<never> {
    const isSnapshotDue = (): boolean => this.snapshotter.isDue(this.#extent, this.#results.isStandby);
    const hasWork = (): boolean =>
      !this.#reader.isEmpty || this.#commitTimer?.isDue === true || isSnapshotDue();
    for (;;) {
      this.#applying.signal.throwIfAborted();
      if (this.#commitTimer?.isDue) await this.#commit();
      if (isSnapshotDue()) {
        await this.snapshotter.take({ ...this.#extent }, this.#results.isStandby, this.#last?.timeMs);
      }
      if (this.#results.isFull) await this.#results.untilRoom();
      const fetched = this.#applying.signal.aborted ? null : this.#reader.take();
      if (fetched === null) await this.#reader.changed.until(hasWork);
      else {
        this.#isWhole = false;
        const result = this.#resultOf(fetched);
        this.#results.add(typeof result === "string" ? result : await result);
        this.#isWhole = true;
        this.#last = fetched;
        this.#extent.next++;
        this.#extent.bytes += fetched.text.length;
        this.#onChange();
        MARK: mark?.("state machine: a record is applied");
      }
    }
  }

  /** The callers of earlier commands still get their results. */
  async #finish(reason: unknown): Promise<void> {
    await this.snapshotter.close(reason);
    const isSettled = await this.#results.settle().then(() => true, () => false);
    // The results may turn out to differ while the replica stops.
    const failure = isSettled || isMachineFailure(reason) ? reason : this.#recording.signal.reason;
    if (failure !== this.#context.signal.reason || !this.#context.signal.aborted) {
      throw failure;
    }
    if (isSettled && this.#isWhole && this.#commitTimer !== null) await this.#commit();
  }

  #resultOf({ record, offset, timeMs }: Fetched): string | Promise<string> {
    switch (record.kind) {
      case "command":
        return this.#apply(record, offset, timeMs);
      case "value":
      case "ask":
        this.#exchanger.pass(record, offset);
        return "{}";
      case "malformed":
        this.#context.report(
          new CarillonError(
            "bad-request",
            `Cannot apply record ${offset} of "${this.#context.logs.commands.name}": it is not a command. Every replica passes it`,
          ),
        );
        return '{"error":"malformed"}';
      case "newer":
        throw new CarillonError(
          "config",
          `Cannot apply the command at offset ${offset} of "${this.#context.partition}": a newer release has written it; ` +
            "upgrade this program's package",
          { facts: { offset } },
        );
    }
  }

  #apply(record: CommandRecord, offset: number, timeMs: number | undefined): string | Promise<string> {
    const { partition } = this.#context;
    const { id, partitions = this.#alone } = record;
    const open: OpenCommand = { id, offset, timeMs, partitions, rounds: 0, pending: 0, exchanged: null };
    let isOpen = true;
    const exchange = (value: unknown): Promise<unknown> => {
      if (isOpen) return this.#exchanger.exchange(open, value);
      throw new CarillonError(
        "bad-request",
        "Cannot exchange a value: `apply` has returned; await the exchange in it",
      );
    };
    const context = { partition, partitions: [...partitions], offset, timeMs, exchange } as CommandContext;
    // The machine may have caught or replaced the error of an exchange.
    const fail = (error: unknown): never => {
      throw open.failure?.error ?? machineFailed(partition, `\`apply\` at offset ${offset}`, error, offset);
    };
    const finish = (result: unknown): string => {
      isOpen = false;
      this.#exchanger.finish(open);
      return this.#recordOf(id, result);
    };
    let returned: unknown;
    try {
      returned = this.#machine.apply(record.command, context);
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

  /** The command is applied even if its result cannot be sent, so that is the caller's error and not the replica's. */
  #recordOf(id: string, result: unknown): string {
    try {
      return resultRecord(id, toLimitedJson(result, `send a result of "${this.#context.partition}"`));
    } catch (error) {
      // Replicas compare their records, so the details stay here.
      if (hasCode(error, "unsupported-type")) this.#warn(error);
      return JSON.stringify({ id, error: hasCode(error, "too-large") ? error.code : "unsupported-type" });
    }
  }

  /** Reports a mistake in `apply`, but not again for each command. */
  #warn(error: Error): void {
    if (this.#warned.has(error.message)) return;
    this.#warned.add(error.message);
    this.#context.report(error);
  }

  #onChange(): void {
    if (this.#commitTimer !== null || this.#machine.commit === undefined) return;
    const cancel = this.#context.platform.clock.after(commitEveryMs, () => {
      this.#commitTimer!.isDue = true;
      this.#reader.changed.notify();
    });
    this.#commitTimer = { isDue: false, cancel };
  }

  /** A store is never ahead of the recorded results, since a restart could not compute the missing ones again. */
  async #commit(): Promise<void> {
    const { partition } = this.#context;
    const cursor = formatCursor(partition, { ...await this.#settle(), ...this.#reader.history });
    this.#commitTimer?.cancel();
    this.#commitTimer = null;
    try {
      await this.#machine.commit!(cursor);
    } catch (error) {
      throw machineFailed(partition, "`commit`", error, this.offset);
    }
    MARK: mark?.("state machine: the store has committed");
  }

  async #settle(): Promise<Progress> {
    await this.#results.settle();
    return this.#last === null ? this.#start : { ...this.#extent, last: digestOf(this.#last.text) };
  }
}
