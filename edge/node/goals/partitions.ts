/**
 * Finds the partitions of state machines that are in trouble, among the logs that this node replicates
 * (docs/design/placement.md#stopped-state-machines). It compares offsets in memory, and reads records only when those give a reason.
 */
import type { GroupId, Millis } from "../../../core/ids.ts";
import type { NodeView } from "../../../core/view.ts";
import type { Context } from "../../../services/call/context.ts";
import { nextTick } from "../../../services/call/pacing/stepwise.ts";
import { hasArrived, knownLog } from "../../../services/log/find.ts";
import { generationOf, type Homed, plainName } from "../../../services/machines/log/command.ts";
import type { UnmetReason } from "../../cluster/document/unmet.ts";
import type { Logs } from "../../state_machine/api.ts";
import { partitionOf, readStatus } from "../../state_machine/status.ts";
import { type Concern, concernsOf, goalsOf } from "./partition_goals.ts";

export interface PartitionWatchOptions {
  readonly context: Context;
  readonly carillon: Logs;
  readonly view: () => NodeView;
  readonly onFailure: (error: unknown) => void;
}

/** What this node's replicas have of a partition. The strings differ whenever its status may. */
interface Extents {
  /** The first record without a result; null if there is none, undefined if another node has the results. */
  readonly waitsAt: number | null | undefined;
  /** Of the commands and results. */
  readonly work: string;
  /** Of the snapshots and notices. */
  readonly reports: string;
}

interface Suspect {
  waitsAt: number | null;
  /** Since when `waitsAt` has been the same. */
  since: Millis;
  concerns: readonly Concern[];
  /** At the last read. */
  read?: Extents;
}

/** The bounds of each step of a pass. */
export const namesPerPass = 6_000;
export const readsPerPass = 32;
const namesPerTick = 500;
const suspectsMax = 1_000;
const rememberedMax = 5_000;
const timeoutMs: Millis = 2_000;
const start: Homed = { home: 0, name: "" };

export class PartitionWatch {
  readonly #options: PartitionWatchOptions;
  /** Checked in every pass, the least recently read first. */
  readonly #suspects = new Map<string, Suspect>();
  /** The extents at which others were found to be well. It only saves reads. */
  readonly #cleared = new Map<string, Extents>();
  /** Where the walks over all logs continue. That for reports has to read, and must not delay the other. */
  readonly #cursors = { work: start, reports: start };
  /** The groups whose replicas are current in this pass. */
  #current: ReadonlySet<GroupId> | null = null;
  #isRunning = false;
  #isClosed = false;

  constructor(options: PartitionWatchOptions) {
    this.#options = options;
  }

  goals(): UnmetReason[] {
    const now = this.#options.context.mono();
    return [...this.#suspects.values()].flatMap(({ concerns, since }) => goalsOf(concerns, now - since, now));
  }

  /** Call this every few seconds. It never rejects. */
  async pass(): Promise<void> {
    if (this.#isRunning) return;
    this.#isRunning = true;
    this.#current = null;
    try {
      await this.#checkSuspects();
      await this.#findBacklogs();
      await this.#findReports();
    } catch (error) {
      this.#options.onFailure(error);
    }
    this.#isRunning = false;
  }

  close(): void {
    this.#isClosed = true;
  }

  async #checkSuspects(): Promise<void> {
    let reads = 0;
    for (const [partition, suspect] of [...this.#suspects]) {
      const now = this.#extentsOf(partition);
      if (now === null) {
        this.#suspects.delete(partition);
        continue;
      }
      const { waitsAt, read } = suspect;
      if (now.waitsAt !== undefined) this.#advance(suspect, now.waitsAt);
      const mayStall = now.waitsAt === undefined
        ? waitsAt !== null || now.work !== read?.work
        : waitsAt !== null && now.waitsAt === waitsAt && now.work !== read?.work;
      if (!mayStall && (read ?? now).reports === now.reports) this.#release(partition, suspect);
      else if (reads++ < readsPerPass) await this.#read(partition, suspect, now);
    }
  }

  /** A busy partition has moved on by the next pass, and is not read. */
  async #findBacklogs(): Promise<void> {
    for await (const [partition, { waitsAt, work }] of this.#walk("work")) {
      if (this.#suspects.size >= suspectsMax) return;
      if (waitsAt !== null && this.#cleared.get(partition)?.work !== work) {
        this.#suspects.set(partition, this.#newSuspect(waitsAt ?? null));
      }
    }
  }

  async #findReports(): Promise<void> {
    let reads = 0;
    for await (const [partition, now] of this.#walk("reports")) {
      if (this.#cleared.get(partition)?.reports === now.reports) continue;
      // Warnings must leave room for stalls.
      if (reads++ >= readsPerPass || this.#suspects.size >= suspectsMax / 2) return;
      await this.#read(partition, this.#suspects.get(partition) ?? this.#newSuspect(null), now);
    }
  }

  /** Yields the next partitions in turn. If the caller stops at one, the next walk begins with it. */
  async *#walk(purpose: "work" | "reports"): AsyncGenerator<readonly [string, Extents], void> {
    const { context, context: { replicas: { logs } } } = this.#options;
    const from = this.#cursors[purpose];
    let names = 0;
    for (const home of [...logs.keys()].filter((id) => id >= from.home).sort((a, b) => a - b)) {
      for (const name of logs.get(home)?.machine.names(home === from.home ? from.name : "") ?? []) {
        this.#cursors[purpose] = { home, name };
        if (++names > namesPerPass || this.#isClosed) return;
        if (names % namesPerTick === 0) await nextTick(context);
        const partition = partitionOf(plainName(name));
        if (partition === null) continue;
        const suspect = this.#suspects.get(partition);
        if (suspect !== undefined && (purpose === "work" || suspect.read !== undefined)) continue;
        const extents = this.#extentsOf(partition);
        if (extents !== null) yield [partition, extents];
      }
    }
    this.#cursors[purpose] = start;
  }

  async #read(partition: string, suspect: Suspect, extents: Extents): Promise<void> {
    const { carillon, context, onFailure } = this.#options;
    const status = await readStatus(carillon, partition, { consistency: "local", timeoutMs }, 0).catch(
      onFailure,
    );
    this.#suspects.delete(partition);
    // An outage or a restore is reported as such.
    if (status === undefined || this.#isClosed) return;
    this.#suspects.set(partition, suspect);
    this.#advance(suspect, status?.state === "stalled" ? status.offset : null);
    const now = { mono: context.mono(), unixMs: context.now() / 1_000 };
    suspect.concerns = status === null ? [] : concernsOf(status, suspect.concerns, now);
    suspect.read = extents;
    this.#release(partition, suspect);
    await nextTick(context);
  }

  #newSuspect(waitsAt: number | null): Suspect {
    return { waitsAt, since: this.#options.context.mono(), concerns: [] };
  }

  #advance(suspect: Suspect, waitsAt: number | null): void {
    if (suspect.waitsAt === waitsAt) return;
    suspect.waitsAt = waitsAt;
    suspect.since = this.#options.context.mono();
    suspect.concerns = suspect.concerns.filter(({ reason }) => reason.kind !== "partition-stalled");
  }

  #release(partition: string, { concerns, read }: Suspect): void {
    const now = this.#options.context.mono();
    if (concerns.some(({ until }) => now < until)) return;
    this.#suspects.delete(partition);
    if (read === undefined) return;
    this.#cleared.set(partition, read);
    if (this.#cleared.size > rememberedMax) this.#cleared.delete(this.#cleared.keys().next().value!);
  }

  /** Null unless all four logs exist, and this node has the commands. */
  #extentsOf(partition: string): Extents | null {
    if (this.#isClosed) return null;
    const { context } = this.#options;
    const ends: (number | undefined)[] = [];
    let generations = 0;
    for (const name of ["commands", "results", "snapshots", "notices"]) {
      const log = knownLog(context, `${partition}/${name}`);
      if (log === undefined) return null;
      const machine = context.replicas.logs.get(log.home)?.machine;
      const isHere = machine?.refusal(log.name) === null && hasArrived(context, log);
      if (isHere ? !this.#isCurrent(log.home) : name === "commands") return null;
      ends.push(isHere ? machine.extent(log.name).next : undefined);
      generations += generationOf(log.name);
    }
    const [commands = 0, results, snapshots, notices] = ends;
    const waitsAt = results === undefined ? undefined : results < commands ? results : null;
    // Logs at other nodes are read only when there are new commands, so an idle partition causes no calls.
    const reports = `${generations} ${snapshots ?? commands} ${notices ?? commands}`;
    return { waitsAt, work: `${generations} ${commands} ${results}`, reports };
  }

  /** A replica that is cut off or replays may have a command and lack its result. */
  #isCurrent(home: GroupId): boolean {
    const { context, view } = this.#options;
    return (this.#current ??= currentGroups(context, view())).has(home);
  }
}

/** The groups whose replicas at this node keep up. */
export function currentGroups({ peers }: Context, { groups }: NodeView): ReadonlySet<GroupId> {
  return new Set(
    groups.filter(({ group, coordinator, toReplay, behind }) =>
      coordinator !== 0 && toReplay === 0 && (behind?.ms ?? 0) < timeoutMs && peers.serves(group)
    ).map(({ group }) => group),
  );
}
