/**
 * Erases values that have moved to another group or node from this node's files (docs/design/store.md). They outlast the move
 * in the history, in dead items of data files, in checkpoints and in the journal, and a quiet node would keep all of these.
 *
 * The file "erasure" records whether an erasure is due. It begins again after a restart.
 */
import type { Millis } from "../../../core/ids.ts";
import type { Topology } from "../../../core/topology.ts";
import type { DataFile } from "../../../services/machines/store/data_file.ts";
import { checkedText, readCheckedText } from "../../formats/checked_text.ts";
import type { Happening } from "../../health/event.ts";
import type { ErasureHealth } from "../../health/health.ts";
import type { Clock } from "../../runtime.ts";
import { describeSystemError } from "../../runtime/system_errors.ts";
import type { DataStore } from "../data/store.ts";
import type { Crc32 } from "../journal/frame.ts";
import type { Checkpointing } from "./checkpointing.ts";
import { Leftovers, type MovingMachines } from "./leftovers.ts";
import type { CheckpointLimits } from "./limits.ts";
import type { TrackedReplica } from "./tracked.ts";

export interface ErasureOptions {
  readonly node: Checkpointing;
  readonly topology: Topology;
  readonly machines: MovingMachines;
  readonly tracked: readonly TrackedReplica[];
  readonly data: DataStore;
  readonly clock: Clock;
  readonly crc32: Crc32;
  readonly limits: CheckpointLimits;
  readonly tell: (event: Happening) => void;
  readonly log: (message: string) => void;
}

/** One erasure, for the moves that ended within a short time. */
interface Round {
  readonly since: Millis;
  isOpen: boolean;
  waitsFor: ErasureHealth["waitsFor"];
}

const file = "erasure";
const version = 1;

export class Erasure {
  readonly #options: ErasureOptions;
  readonly #leftovers: Leftovers;
  /** Oldest first. */
  readonly #rounds: Round[] = [];
  readonly #waiting = new Set<() => void>();
  #isDueOnDisk: boolean | null = null;
  #saving: Promise<void> = Promise.resolve();
  #isClosed = false;

  constructor(options: ErasureOptions) {
    this.#options = options;
    this.#leftovers = new Leftovers(options);
  }

  /** Call this once the replicas are restored. Earlier releases have no such file, and erased nothing. */
  async open(): Promise<void> {
    const { node: { disk }, crc32 } = this.#options;
    if (disk === null) return;
    const facts = (await disk.list()).includes(file)
      ? readCheckedText(await disk.read(file, 0, await disk.size(file)), crc32) ?? {}
      : null;
    if (facts === null ? this.#leftovers.mayExist : facts["isDue"] !== false) this.begin();
  }

  /** Steps that still wait are abandoned. */
  close(): Promise<void> {
    this.#isClosed = true;
    this.#waiting.clear();
    return this.#saving;
  }

  /** The oldest erasure that is not complete. */
  health(): ErasureHealth | null {
    const [round] = this.#rounds;
    return round ? { forMs: this.#options.clock.now().mono - round.since, waitsFor: round.waitsFor } : null;
  }

  poll(): void {
    void this.notice();
    for (const check of [...this.#waiting]) check();
  }

  /** Resolves when the moves so far are noted on disk. A checkpoint waits for that, since a restart replays only what follows it. */
  notice(): Promise<void> {
    if (this.#leftovers.haveGrown()) this.begin();
    return this.#saving;
  }

  /** Call this when data has left the node. */
  begin(): void {
    const { node, clock, tell } = this.#options;
    if (node.disk === null || this.#isClosed || this.#rounds.at(-1)?.isOpen) return;
    const round: Round = { since: clock.now().mono, isOpen: true, waitsFor: "watches" };
    this.#rounds.push(round);
    this.#save();
    void this.#erase(round).then(() => {
      this.#rounds.splice(this.#rounds.indexOf(round), 1);
      this.#save();
      tell({ kind: "erased", afterMs: clock.now().mono - round.since });
    });
  }

  async #erase(round: Round): Promise<void> {
    const { limits: { eraseAfterMs }, tracked, data } = this.#options;
    await this.#sleep(eraseAfterMs / 5);
    round.isOpen = false;
    const { clock } = this.#options;
    const dropHistory = await this.#leftovers.inHistory(() =>
      new Promise((resolve) => clock.wakeAt(clock.now().mono + 1, resolve))
    );
    // Watches and listeners that were interrupted by the move can still resume.
    await this.#sleep(eraseAfterMs);
    round.waitsFor = "history";
    await this.#until(dropHistory);
    const journal = this.#renewJournal();
    round.waitsFor = "data files";
    for (const one of [...tracked]) await this.#compact(one);
    // Files that were compacted earlier, or whose replica is gone, may have leftovers too.
    let unused = this.#unused(data.ids);
    round.waitsFor = "checkpoints";
    await Promise.all(tracked.map((one) => this.#renewCheckpoints(one)));
    round.waitsFor = "backups or transfers";
    await this.#until(() => (unused = this.#unused(unused)).length === 0);
    round.waitsFor = "checkpoints of other nodes";
    await journal;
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
  async #compact(tracked: TrackedReplica): Promise<void> {
    const { limits, log } = this.#options;
    const { files } = tracked.replica;
    // A checkpoint from another node begins an erasure of its own.
    const isGone = (): boolean => tracked.replica.files !== files || !this.#options.tracked.includes(tracked);
    // These may copy items that were live when they were planned.
    const { jobs } = files;
    await this.#until(() => isGone() || jobs.every((job) => !files.jobs.includes(job)));
    const found: DataFile[] = [];
    for (const one of files.full) {
      await this.#until(() => isGone() || one.isDropped || one.stored !== null);
      if (isGone()) return;
      if (one.stored !== null && await this.#leftovers.areIn(tracked.replica, one)) found.push(one);
    }
    for (let passes = 0; !isGone() && found.some(({ isDropped }) => !isDropped); passes++) {
      if (passes === 100) {
        log(`Cannot erase moved values yet: replica "${tracked.replica.name}" is still compacting`);
      }
      const planned = new Set(files.jobs.flatMap((job) => job.files.map(({ file }) => file)));
      const unplanned = found.filter((one) => !one.isDropped && !planned.has(one));
      files.jobs = [...files.jobs, ...unplanned.map((file) => ({ files: [{ file, dead: file.dead }] }))];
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
    const { node } = this.#options;
    const last = node.retireSegments();
    await this.#until(() => {
      if (node.journalStats().baseSegment > last) return true;
      if (!node.isDiskFull()) node.rebase();
      return false;
    });
    node.submit({ kind: "purge" });
    await this.#until(() => node.journalStats().oldestSegment > last);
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

  #save(): void {
    const { node, crc32, log } = this.#options;
    this.#saving = this.#saving.then(async () => {
      const isDue = this.#rounds.length > 0;
      if (isDue === this.#isDueOnDisk) return;
      await node.disk!.replace(file, checkedText({ version, isDue }, crc32));
      this.#isDueOnDisk = isDue;
    }).catch((error) => log(`Cannot update the file "${file}": ${describeSystemError(error)}`));
  }
}
