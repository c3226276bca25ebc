/**
 * Erases values that have left the region or were purged from this node's files (docs/design/store.md#erasure). They remain
 * in the history, in dead items of data files, in checkpoints and in the journal, and a quiet node would keep all of these.
 *
 * An erasure that is not complete begins again after a restart.
 */
import type { Advisory } from "../../../../core/advisory.ts";
import type { GroupId, Millis, NodeId } from "../../../../core/ids.ts";
import { mark } from "../../../../core/mark.ts";
import { start } from "../../../../core/position.ts";
import { hullOf } from "../../../../services/machines/kv/erased.ts";
import type { DataFile } from "../../../../services/machines/store/data_file.ts";
import type { DataFiles } from "../../../../services/machines/store/data_files.ts";
import type { Happening } from "../../../health/event.ts";
import type { ErasureHealth } from "../../../health/health.ts";
import type { Clock } from "../../../runtime.ts";
import type { DataStore } from "../../data/store.ts";
import { segmentNumbers } from "../../journal/segments.ts";
import type { Backlog, Pending, Taken } from "../backlog.ts";
import { ErasureLedger, type LedgerOptions, type Reason } from "./ledger.ts";
import { type ErasureQuery, type ErasureReport, reportOn } from "./report.ts";
import type { FailedRemovals } from "../failed_removals.ts";
import { Leftovers } from "../leftovers.ts";
import type { CheckpointLimits } from "../limits.ts";
import type { TrackedReplica } from "../tracked.ts";

const pollsPerPurge = 16;

export interface ErasureOptions extends LedgerOptions {
  readonly data: DataStore;
  readonly removals: FailedRemovals;
  readonly clock: Clock;
  readonly limits: CheckpointLimits;
  readonly tell: (event: Happening) => void;
}

/** One erasure, for the moves and purges of a short time. */
interface Round {
  since: Millis;
  isOpen: boolean;
  reason: Reason;
  /** False if it may erase anybody's data, such as that of a group that the node has left. */
  isNamed: boolean;
  parts: readonly Part[];
  waitsFor: ErasureHealth["waitsFor"];
}

/** What a round removes from one replica. */
interface Part {
  readonly tracked: TrackedReplica;
  /** The replica's files when the round began. */
  readonly files: DataFiles;
  readonly keys: { readonly backlog: Backlog; readonly taken: Taken } | null;
  /** For a second replica with the group's logs: the major of the last purge, which it may have yet to pass. */
  readonly purge: number;
  readonly leftovers: Leftovers;
}

/** About as many as begin within the time limit. With more, they are stuck, and the last one stays open. */
const roundsMax = 20;
/** Steps of a search between two pauses. */
const stepsPerPause = 4;

export class Erasure {
  readonly #options: ErasureOptions;
  readonly #ledger: ErasureLedger;
  /** Oldest first. */
  readonly #rounds: Round[] = [];
  readonly #waiting = new Set<() => void>();
  /** Set while some backlog has values that are due, but cannot be erased yet. */
  #held: Pick<Round, "since" | "waitsFor"> | null = null;
  /** By group, the `upTo` of the latest advisory whose erasure is complete. */
  #journals = new Map<GroupId, number>();
  #savedAgeMs: Millis = 0;
  #isClosed = false;

  constructor(options: ErasureOptions) {
    this.#options = options;
    this.#ledger = new ErasureLedger(options, (...args) => this.begin(...args));
  }

  /** Call this once the replicas are restored. */
  async open(): Promise<void> {
    await this.#ledger.open();
    // A node that restarts too often to finish must still become overdue.
    for (const round of this.#rounds) round.since -= this.#ledger.ageMs;
    if (this.#rounds.every(({ isNamed }) => isNamed)) this.#journals = new Map(this.#ledger.asked);
  }

  /** Steps that still wait are abandoned. */
  async close(): Promise<void> {
    this.#isClosed = true;
    this.#waiting.clear();
    await this.#ledger.saved;
  }

  /** The oldest erasure that is not complete. */
  health(): ErasureHealth | null {
    const round = this.#rounds.find(({ reason }) => reason !== "maybe");
    const held = this.#held;
    // Waiting for `store.history` is no delay, and must not hide one.
    const isHeld = held !== null &&
      (round === undefined || held.waitsFor !== "retention" && held.since <= round.since);
    const oldest = isHeld ? held : round;
    return oldest
      ? { forMs: this.#options.clock.now().mono - oldest.since, waitsFor: oldest.waitsFor }
      : null;
  }

  get isCompacting(): boolean {
    return this.#rounds.some(({ waitsFor }) => waitsFor === "data files");
  }

  /** What this node has yet to do for one purge or move. */
  report(query: ErasureQuery): ErasureReport {
    this.#ledger.collect();
    const stageOf = (pending: Pending): Round["waitsFor"] | undefined =>
      this.#rounds.find(({ parts }) => parts.some(({ keys }) => keys?.taken.pending.includes(pending)))
        ?.waitsFor;
    return reportOn(query, {
      ...this.#options,
      ledger: this.#ledger,
      journals: this.#journals,
      stageOf,
      oldest: this.#rounds[0]?.waitsFor ?? "watches",
      unnamed: this.#rounds.find(({ isNamed }) => !isNamed)?.waitsFor,
    });
  }

  poll(): void {
    this.#ledger.collect();
    this.#ledger.tellAcceptors();
    if (this.#ageMs !== this.#savedAgeMs || this.#ledger.lacksReceipts) void this.notice();
    for (const check of [...this.#waiting]) check();
  }

  /** Rounded down, so that the file is written about once a minute. It needs no wall clock, which may be wrong. */
  get #ageMs(): Millis {
    const { forMs = 0, waitsFor } = this.health() ?? {};
    const stepMs = Math.max(this.#options.limits.eraseAfterMs / 5, 1_000);
    return waitsFor === "retention" ? 0 : Math.floor(forMs / stepMs) * stepMs;
  }

  /** Resolves when the moves so far are noted on disk. A checkpoint waits for that, since a restart replays only what follows it. */
  notice(): Promise<boolean> {
    if (this.#isClosed) return Promise.resolve(false);
    this.#savedAgeMs = this.#ageMs;
    return this.#ledger.save(() => ({
      ...this.#ageMs > 0 && { ageMs: this.#ageMs },
      isDue: this.health() !== null,
      isForced: this.#rounds.some(({ reason }) => reason === "forced"),
    }));
  }

  onAdvisory(from: NodeId, advisory: Advisory): void {
    if (advisory.topic !== "erase" && advisory.topic !== "erasing") return;
    this.#ledger.onAdvisory(from, advisory, () => this.notice());
  }

  /** Call this when data has left the node. */
  begin(reason: Reason = "forced", isNamed: boolean = reason !== "forced"): void {
    const { node, clock, tell } = this.#options;
    // After `close`, the round makes no progress. But a last save must not record its cause without it.
    if (node.disk === null) return;
    let round = this.#rounds.at(-1)!;
    if (!round?.isOpen) {
      round = {
        since: clock.now().mono,
        isOpen: true,
        reason: "maybe",
        isNamed,
        parts: [],
        waitsFor: "watches",
      };
      this.#rounds.push(round);
      void this.#erase(round).then((hasErased) => {
        this.#rounds.splice(this.#rounds.indexOf(round), 1);
        void this.notice();
        if (hasErased) tell({ kind: "erased", afterMs: clock.now().mono - round.since });
      }, (error) => node.crash(error));
    }
    round.isNamed &&= isNamed;
    if (reason === "maybe" || round.reason === "forced" || round.reason === reason) return;
    round.reason = reason;
    void this.notice();
  }

  /** Resolves to false if there was nothing to erase, or if a later round has taken over. */
  async #erase(round: Round): Promise<boolean> {
    const { limits: { eraseAfterMs }, log } = this.#options;
    await this.#sleep(eraseAfterMs / 3);
    await this.#until(() => this.#rounds.length <= roundsMax);
    this.#ledger.collect();
    round.isOpen = false;
    const { asked } = this.#ledger;
    const onErased = this.#ledger.erasing();
    const parts = round.parts = await this.#take(round);
    if (round.reason !== "forced") {
      if (parts.every(({ keys }) => keys === null)) return false;
      round.reason = "due";
    }
    void this.notice();
    // Watches and listeners that were interrupted by the move can still resume.
    await this.#sleep(eraseAfterMs);
    await this.#remove(round, parts);
    while (await this.#remains(parts)) {
      MARK: mark?.("erasure: its check finds values");
      log("Cannot complete an erasure: some of its values are still in the files; starting it again");
      await this.#sleep(eraseAfterMs);
      await this.#remove(round, parts);
    }
    // Another node's checkpoint may have brought the values back.
    const isComplete = parts.every((part) =>
      !this.#isGone(part) || part.leftovers.isEmpty && round.reason !== "forced"
    );
    for (const { keys } of parts) keys?.backlog.release(keys.taken, isComplete);
    MARK: mark?.("erasure: a replica was replaced meanwhile", !isComplete);
    if (!isComplete) this.begin(round.reason, round.isNamed);
    else {for (const [group, upTo] of asked) {
        this.#journals.set(group, Math.max(upTo, this.#journals.get(group) ?? 0));
      }}
    if (isComplete) onErased();
    return isComplete && ![...this.#ledger.backlogs.values()].some(({ hasCopies }) => hasCopies);
  }

  async #take(round: Round): Promise<Part[]> {
    const { tracked: all, machines: { kvs, logs }, data } = this.#options;
    const parts: Part[] = [];
    for (const tracked of [...all]) {
      const { replica } = tracked;
      const { files, home } = replica;
      const backlog = kvs.get(home)?.replica === replica ? this.#ledger.backlogs.get(home) : undefined;
      // The logs of a spanned group are in a second replica, which follows that of its keys.
      const taken = backlog
        ? await this.#stepwise(backlog.take())
        : parts.find((part) => part.tracked.replica.home === home)?.keys?.taken;
      const { pending = [], logs: gone = [] } = taken ?? {};
      const ranges = [...pending, ...gone];
      if (taken?.isNew || ranges.length > 0) {
        for (const group of replica.groups) this.#ledger.owe(group, ranges);
      }
      const keys = backlog && ranges.length > 0 ? { backlog, taken: taken! } : null;
      const machine = logs.get(home)?.replica === replica ? logs.get(home)!.machine : null;
      const purge = backlog ? 0 : this.#ledger.backlogs.get(home)?.applied.purge ?? 0;
      parts.push({
        tracked,
        files,
        keys,
        purge,
        leftovers: new Leftovers(data, pending, machine, gone.length > 0),
      });
    }
    const holders = [...this.#ledger.backlogs.values()].flatMap(({ heldBy }) => heldBy ?? []);
    const waitsFor = holders.find((holder) => holder !== "retention") ?? holders[0];
    const isSameWait = (this.#held?.waitsFor === "retention") === (waitsFor === "retention");
    this.#held = waitsFor ? { since: (isSameWait ? this.#held ?? round : round).since, waitsFor } : null;
    if (waitsFor) this.begin("maybe");
    return parts;
  }

  async #remove(round: Round, parts: readonly Part[]): Promise<void> {
    const { tracked, data, removals, limits } = this.#options;
    round.waitsFor = "history";
    for (const part of parts) await this.#eraseHistory(part);
    const journal = this.#renewJournal();
    round.waitsFor = "data files";
    for (const part of parts) await this.#compact(part);
    // Files that were compacted earlier, or whose replica is gone, may have leftovers too.
    let unused = this.#unused(data.ids);
    round.waitsFor = "checkpoints";
    await Promise.all(tracked.map((one) => this.#renewCheckpoints(one)));
    round.waitsFor = "backups or transfers";
    await this.#until(() => (unused = this.#unused(unused)).length === 0);
    round.waitsFor = "checkpoints of other nodes";
    await journal;
    round.waitsFor = "data files";
    while (!await removals.retry()) await this.#sleep(limits.wantedMs);
  }

  /** Searches the histories and the data files again. */
  async #remains(parts: readonly Part[]): Promise<boolean> {
    for (const part of parts) {
      if (this.#isGone(part)) continue;
      const { keys, files, leftovers } = part;
      const search = keys?.taken.pending.length
        ? keys.backlog.machine.history.retainsErased(hullOf(keys.taken.pending))
        : undefined;
      if (search !== undefined && await this.#stepwise(search)) return true;
      for (const file of files.full) if (file.stored !== null && await leftovers.remainIn(file)) return true;
    }
    return false;
  }

  async #eraseHistory(part: Part): Promise<void> {
    if (part.keys === null) return;
    const { backlog: { machine: { history } }, taken: { inHistory, pending } } = part.keys;
    // A revert may hold them for a while.
    await this.#until(() =>
      this.#isGone(part) || inHistory.every((range) => history.keeperOf(range) === null)
    );
    if (this.#isGone(part)) return;
    // A purge has erased its range itself, so this only visits it again.
    const purged = pending.filter(({ cause }) => cause === "purged").map(({ from, to }) => ({
      from,
      to,
      through: start,
    }));
    await this.#stepwise(history.erase([...inHistory, ...purged]));
  }

  #isGone({ tracked, files }: Part): boolean {
    return tracked.replica.files !== files || !this.#options.tracked.includes(tracked);
  }

  /** Those of the data files that are on disk, although no replica has them. */
  #unused(ids: readonly string[]): string[] {
    const { tracked, data } = this.#options;
    const used = new Set(
      tracked.flatMap(({ replica }) => replica.files.full.map(({ stored }) => stored?.id)),
    );
    return ids.filter((id) => !used.has(id) && data.sizeOf(id) > 0);
  }

  /** Rewrites the data files with leftovers. */
  async #compact(part: Part): Promise<void> {
    const { limits, log } = this.#options;
    const { tracked, files, leftovers } = part;
    const isGone = (): boolean => this.#isGone(part);
    await this.#until(() => isGone() || tracked.replica.applied.major >= part.purge);
    await this.#stepwise(leftovers.blankTrimmed());
    // These may copy items that were live when they were planned.
    const { jobs } = files;
    await this.#until(() => isGone() || jobs.every((job) => !files.jobs.includes(job)));
    const found: DataFile[] = [];
    for (const one of files.full) {
      await this.#until(() => isGone() || one.isDropped || one.stored !== null);
      if (isGone()) return;
      if (one.stored !== null && await leftovers.areIn(one)) found.push(one);
    }
    for (let passes = 0; !isGone() && found.some(({ isDropped }) => !isDropped); passes++) {
      if (passes === 100) {
        log(`Cannot complete an erasure yet: replica "${tracked.replica.name}" is still compacting`);
      }
      const planned = new Set(files.jobs.flatMap((job) => job.files.map(({ file }) => file)));
      const unplanned = found.filter((one) => !one.isDropped && !planned.has(one));
      files.jobs = [
        ...files.jobs,
        ...unplanned.map((file) => ({ files: [{ file, dead: file.dead }], redact: leftovers.redact })),
      ];
      await this.#sleep(limits.wantedMs);
    }
  }

  /** Both checkpoints that are kept may have the values of the active data file. */
  #renewCheckpoints(tracked: TrackedReplica): Promise<void> {
    // One may have begun already.
    const enough = tracked.made + (tracked.busy ? 3 : 2);
    return this.#until(() => {
      if (tracked.made >= enough || !this.#options.tracked.includes(tracked)) return true;
      tracked.isStale = true;
      return false;
    });
  }

  /** Replaces every segment. They are shared, so all groups must be trimmed to their present end. */
  async #renewJournal(): Promise<void> {
    const { node, limits } = this.#options;
    const last = node.retireSegments();
    await this.#until(() => {
      if (node.journalStats().baseSegment > last) return true;
      if (!node.isDiskFull()) node.rebase();
      return false;
    });
    // A purge covers only decided entries. Right after a restart, the old segments may have later ones.
    let polls = 0;
    await this.#until(() => {
      if (polls++ % pollsPerPurge === 0) node.submit({ kind: "purge" });
      return node.journalStats().oldestSegment > last;
    });
    // The journal forgets a segment before it removes the file.
    const hasOld = (names: string[]): boolean => segmentNumbers(names).some((number) => number <= last);
    while (await node.disk!.list().then(hasOld, () => true)) await this.#sleep(limits.wantedMs);
  }

  #sleep(ms: Millis): Promise<void> {
    const { clock } = this.#options;
    const end = clock.now().mono + ms;
    return this.#until(() => clock.now().mono >= end);
  }

  /** Checks now, and at each poll. */
  #until(isDone: () => boolean): Promise<void> {
    return new Promise((resolve) => {
      const check = (): void => {
        if (!isDone()) return;
        this.#waiting.delete(check);
        resolve();
      };
      if (this.#isClosed) return;
      this.#waiting.add(check);
      check();
    });
  }

  /** Lets other work run between the steps. */
  async #stepwise<Result>(steps: Generator<void, Result>): Promise<Result> {
    const { clock } = this.#options;
    for (let count = 1;; count++) {
      const step = steps.next();
      if (step.done) return step.value;
      if (count % stepsPerPause > 0) continue;
      await new Promise<void>((resolve) => clock.soon(() => this.#isClosed || resolve()));
    }
  }
}
