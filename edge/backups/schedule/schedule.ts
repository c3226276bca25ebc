/**
 * Makes this node's share of the scheduled backups (docs/design/recovery.md). Backups are due at multiples of the interval, so
 * all regions take their snapshots at the same time without a message. A snapshot cannot be taken later, so each writer
 * of a part takes one, and holds it until the part is verified or the next is due.
 *
 * Standby writers watch the destination for progress, and not the failure detector: a writer may be alive and unable to store, and
 * the destination needs no quorum. A part is read back before it counts, because a checksum header would prove nothing about the
 * listing or the right to read.
 */
import { CarillonError } from "../../../core/errors.ts";
import type { NodeId } from "../../../core/ids.ts";
import { mark } from "../../../core/mark.ts";
import type { NodeSpec } from "../../../core/topology.ts";
import type { NodeView } from "../../../core/view.ts";
import type { BackupState, Kv } from "../../../services/api.ts";
import type { BackupOptions } from "../../../services/backup/backup.ts";
import { sleep } from "../../../services/call/activities.ts";
import { type BackupCheck, readTimeoutMs } from "../../admin/api.ts";
import type { RegionalTopology } from "../../cluster/document/policy.ts";
import type { Happening } from "../../health/event.ts";
import type { BackupStatus } from "../../health/health.ts";
import type { Runtime } from "../../runtime.ts";
import type { Destination } from "../destinations/destination.ts";
import { describeLocation } from "../destinations/location.ts";
import { openDestination } from "../destinations/open.ts";
import type { BackupFile } from "../file/content.ts";
import { formatName, type Manifest, type NewPart, readManifest } from "../stored/layout.ts";
import { isAfter, lossesIn, supersedes } from "../stored/losses.ts";
import { type Part, partsOf, withUncovered } from "../stored/parts.ts";
import { probe } from "../stored/probe.ts";
import { nextDueMs, restoresIn, soonMs } from "./due.ts";
import { DirectoryMarker } from "./directory_marker.ts";
import { type Hold, Ledger } from "./ledger.ts";
import { otherSeriesIn } from "./other_series.ts";
import type { BackupPlan } from "./plan.ts";
import { expire, firstOfDays } from "./retention.ts";
import { type Attempt, writePart } from "./writer.ts";

export interface ScheduleOptions {
  readonly plan: BackupPlan;
  readonly runtime: Runtime;
  /** Changes in place with the cluster. */
  readonly topology: RegionalTopology;
  readonly self: NodeId;
  /** The store of the configuration group. */
  readonly kv: Kv;
  /** With the configuration group. */
  readonly view: () => NodeView;
  /** The node's data directory. */
  readonly data: string | undefined;
  /** Its files can be read repeatedly, until they are closed. */
  readonly take: (options?: BackupOptions) => Promise<BackupFile>;
  /** The time of timestamps. It names the position of a snapshot, and never goes back, so the last name is the newest. */
  readonly nowMs: () => number;
  /** How far that is ahead of the cluster's time, which once was wrong (docs/operating/clocks.md). */
  readonly shiftMs: () => number;
  readonly tell: (event: Happening) => void;
  /** `plan.ca`, as PEM. */
  readonly ca: string | undefined;
}

/** The work on one part of one backup. */
interface Job {
  readonly part: Part;
  readonly parts: readonly Part[];
  /** Ends the retries when the next backup is due. */
  readonly due: AbortController;
  /** Its first attempt is in progress. That is left to finish, or a large part would never be stored. */
  isBusy: boolean;
}

/** A snapshot is requested this long before its time, so that no replica has passed that. */
const leadMsMax = 3_000;
const pollMsMax = 30_000;
/** Time for every node to poll the ledger, and then to look at the clock. */
const noticeMs = 2.5 * pollMsMax;
/** Fewer consecutive failures may be due to an election. */
const pollFailuresMax = 3;
const beatMsMax = 5_000;
/** A group may be without a coordinator for this long before a part is stored without it. */
const graceMsMax = 30_000;
const firstPauseMs = 1_000;
/** Less than a client's default timeout. */
const probeMs = 8_000;
/** A hung network mount must not keep the node from stopping. */
const closeMs = 2_500;

export class Schedule {
  readonly #options: ScheduleOptions;
  readonly #closing = new AbortController();
  readonly #ledger: Ledger;
  readonly #marker: DirectoryMarker;
  readonly #running = new Map<Job, Promise<void>>();
  /** The parts whose latest attempt has failed, and "" if the latest expiry has. */
  readonly #failing = new Set<string>();
  /** The parts whose latest backup lacks the credentials. */
  readonly #warnings = new Map<string, string>();
  readonly #deleted = new Set<string>();
  #holds: readonly Hold[] = [];
  /** A manifest which shows that a group of this node has been given up. */
  #successor: Manifest | null = null;
  #probing: Promise<string[]> | null = null;
  #searching: Promise<void> | null = null;
  #series: string | null = null;
  /** No backup is deleted meanwhile. */
  #isLedgerFailing = false;
  #lastAtMs = 0;
  #afterRestoreMs = 0;
  #expiredBeforeMs = 0;

  constructor(options: ScheduleOptions) {
    this.#options = options;
    this.#ledger = new Ledger(options.kv, options.runtime, this.#closing.signal);
    this.#marker = new DirectoryMarker(options.data);
    void this.#run();
    void this.#follow();
  }

  status(): BackupStatus {
    return {
      everyMs: this.#options.plan.everyMs,
      lastAtMs: this.#lastAtMs === 0 ? 0 : this.#lastAtMs - this.#options.shiftMs(),
      isFailing: this.#failing.size > 0 || this.#isLedgerFailing,
    };
  }

  state(): Omit<BackupState, "losses"> {
    const series = this.#series;
    if (series === null) return { kept: [] };
    const kept = this.#holds.map(({ loss, lastMs }) => ({
      loss,
      ...lastMs > 0 && { backup: formatName({ atMs: lastMs, series }) },
    }));
    return { series, kept };
  }

  /** Tries this node's destination. Concurrent calls share one probe, so a hung mount collects none. */
  async check(): Promise<Omit<BackupCheck, "node">> {
    const { plan, runtime } = this.#options;
    const { name, region } = this.#node;
    const ended = new AbortController();
    let to: string | null = null;
    try {
      to = describeLocation(plan.locationOf(region));
      const id = `${name}-${runtime.entropy().toString(16)}`;
      this.#probing ??= this.#withDestination(
        ended.signal,
        async (
          destination,
        ) => [...await probe(destination, id), ...await this.#otherSeries(destination)],
      )
        .finally(() => this.#probing = null);
      const warnings = await Promise.race([this.#probing, this.#sleep(probeMs, ended.signal)]);
      if (warnings) return { to, error: null, warnings: [...warnings, ...this.#warnings.values()] };
      return {
        to,
        error: `Cannot use ${to}: it has been silent or failing for ${probeMs / 1_000} s`,
        warnings: [],
      };
    } catch (error) {
      return { to, error: reasonOf(error), warnings: [] };
    } finally {
      ended.abort();
    }
  }

  /** Abandons the parts in progress, which other writers then store. */
  async close(): Promise<void> {
    this.#closing.abort();
    for (const { due } of this.#running.keys()) due.abort();
    const ended = new AbortController();
    void Promise.all(this.#running.values()).then(() => ended.abort());
    await this.#sleep(closeMs, ended.signal);
  }

  async #run(): Promise<void> {
    const { plan: { everyMs }, nowMs, topology, self } = this.#options;
    const leadMs = this.#leadMs;
    for (let doneMs = 0; !this.#closing.signal.aborted;) {
      // The clock may be stepped, so long waits are made in pieces, and the time is computed anew.
      const atMs = nextDueMs(nowMs() + leadMs / 4, everyMs, this.#afterRestoreMs);
      const waitMs = atMs - (atMs === doneMs ? 0 : leadMs) - nowMs();
      if (waitMs > 0) {
        await this.#sleep(Math.min(waitMs, pollMsMax));
        continue;
      }
      doneMs = atMs;
      const parts = partsOf(topology);
      const own = parts.filter(({ writers }) => writers.includes(self));
      for (const name of [...this.#failing, ...this.#warnings.keys()]) {
        if (name === "" || own.some((part) => part.name === name)) continue;
        this.#failing.delete(name);
        this.#warnings.delete(name);
      }
      for (const { due } of this.#running.keys()) due.abort();
      for (const part of own) this.#begin(atMs, part, parts);
    }
  }

  #begin(atMs: number, part: Part, parts: readonly Part[]): void {
    if ([...this.#running.keys()].some((job) => job.isBusy && job.part.name === part.name)) {
      return this.#fail(part.name, "the previous backup is still being stored; raise backup.every");
    }
    const job: Job = { part, parts, due: new AbortController(), isBusy: true };
    const work = part.groups === null
      ? this.#makeWhole(job, atMs)
      : this.#make(job, atMs, () => this.#takeAt(job, atMs)).catch((error) => this.#fail(part.name, error));
    this.#running.set(job, work.finally(() => this.#running.delete(job)));
  }

  /** A snapshot of the whole cluster need not agree with any other, so one that fails is made up for under a later name. */
  async #makeWhole(job: Job, dueMs: number): Promise<void> {
    const { take, nowMs } = this.#options;
    const stepMs = Math.ceil(this.#graceMs / 1_000) * 1_000;
    await this.#retrying(job, async (signal, isFirst) => {
      // Rounded, so that the writers choose the same name.
      const atMs = isFirst ? dueMs : Math.ceil(nowMs() / stepMs) * stepMs;
      await this.#sleep(atMs - nowMs(), signal);
      signal.throwIfAborted();
      if (!isFirst && (await this.#ledger.complete()).some((ms) => ms >= dueMs)) {
        return void this.#failing.delete(job.part.name);
      }
      // What can be saved during an outage matters most.
      await this.#make(job, atMs, () => take({ signal, partial: isFirst }));
    });
  }

  /** A group without a quorum stays before the position, so the snapshot can still be taken when it resumes. */
  async #takeAt(job: Job, at: number): Promise<BackupFile> {
    const { take, topology, nowMs } = this.#options;
    const { groups } = topology;
    for (let { signal } = this.#closing;; { signal } = job.due) {
      const beganMs = nowMs();
      const graceMs = this.#graceMs + Math.max(0, at - beganMs);
      const timeoutMs = Math.ceil(this.#graceMs) + readTimeoutMs;
      try {
        return await take({
          signal,
          partial: true,
          groups: job.part.groups!,
          at,
          scheduled: { graceMs },
          timeoutMs,
        });
      } catch (error) {
        if (signal.aborted) throw new Error("its groups had no quorum until the next backup was due");
        const isDown = error instanceof CarillonError && error.code === "no-quorum";
        if (!isDown || job.due.signal.aborted) throw error;
        if (job.isBusy) this.#fail(job.part.name, error);
        job.isBusy = false;
        if (nowMs() - beganMs < graceMs / 2) await this.#sleep(firstPauseMs, job.due.signal);
        if (topology.groups !== groups) throw error;
      }
    }
  }

  /** Throws if the snapshot fails or is partial. Later failures are reported and retried here. */
  async #make(job: Job, atMs: number, take: () => Promise<BackupFile>): Promise<void> {
    const { plan, topology, view, runtime, tell } = this.#options;
    const { part } = job;
    const losses = lossesIn(topology, view());
    const groups = topology.groups.filter(({ name, spans }) =>
      part.groups?.includes(name) ?? spans.length === 0
    );
    const { cluster, restoredFrom } = topology;
    const file = await take();
    // The parts were planned before the snapshot's time, and a group may have been added since.
    const parts = withUncovered(job.parts, topology);
    let stored: readonly [series: string, Manifest] | undefined;
    try {
      // It would pass for a backup from before the loss.
      if (
        lossesIn(topology, view()).some((loss) =>
          !isAfter(losses, loss) && groups.some(({ id }) => id === loss.id)
        )
      ) {
        throw new Error("a group was recovered or given up during the snapshot");
      }
      stored = await this.#retrying(job, async (signal, isFirst) => {
        const series = this.#series ??= await this.#ledger.series(null);
        const about: NewPart = {
          backup: formatName({ atMs, series }),
          writer: this.#node.name,
          cluster,
          part: part.name,
          parts: parts.map(({ name }) => name),
          partial: file.isPartial,
          recipients: plan.recipients,
          groups,
          losses,
          ...restoredFrom !== undefined && { restoredFrom },
        };
        MARK: mark?.("backup: a part is tried again from its snapshot", !isFirst);
        return [
          series,
          await this.#store(atMs, { about, file, signal, isFirst, writers: part.writers }),
        ] as const;
      });
    } finally {
      file.close();
    }
    if (stored === undefined) return;
    job.isBusy = false;
    const [series, manifest] = stored;
    const backup = formatName({ atMs, series });
    this.#warnings.delete(part.name);
    if (manifest.lacksCredentials) {
      const reason = `part ${part.name} of ${backup} lacks the tokens and issuers, which could not be read`;
      this.#warnings.set(part.name, reason);
      tell({ kind: "backup-warning", reason });
    }
    if (manifest.partial) {
      throw new Error(`${backup} is stored, but lacks data that was unavailable; run: carillon doctor`);
    }
    // Every writer records the part, because the one that has stored it may have died just then.
    const division = runtime.crc32(
      new TextEncoder().encode(parts.map(({ name, groups }) => [name, groups]).join(";")),
    );
    await this.#retrying(job, async () => {
      await this.#ledger.record({ atMs, series }, division.toString(16), manifest).catch((error: Error) => {
        throw new Error(`it is stored, but the cluster could not record that (${error.message})`);
      });
      this.#lastAtMs = (await this.#ledger.complete())[0] ?? 0;
      this.#failing.delete(part.name);
    });
  }

  #store(
    atMs: number,
    attempt: Pick<Attempt, "about" | "file" | "signal" | "isFirst" | "writers">,
  ): Promise<Manifest> {
    const { self, tell } = this.#options;
    const { backup, part, writer } = attempt.about;
    return this.#withDestination(attempt.signal, async (destination) => {
      await this.#checkNotReplaced(destination, atMs, attempt.about);
      const manifest = await writePart({
        ...attempt,
        destination,
        self,
        beatMs: this.#beatMs,
        sleep: (ms, signal) => this.#sleep(ms, signal),
        isVerified: (file) => this.#ledger.isVerified(atMs, part, file).catch(() => false),
      });
      await this.#marker.set(destination, this.#series!);
      if (manifest.file.startsWith(`${writer}.carillon`)) {
        tell({ kind: "backup-stored", backup, part, to: destination.name, bytes: manifest.bytes });
      }
      return manifest;
    });
  }

  /**
   * The old machines of a rebuilt region have a quorum among themselves, and the file names of their successors. Only the
   * destination can tell them so. A node that knows of the previous backup is in touch with the cluster, and need not ask.
   */
  async #checkNotReplaced(destination: Destination, atMs: number, about: NewPart): Promise<void> {
    const previousMs = atMs - this.#options.plan.everyMs;
    for (const ms of this.#lastAtMs < previousMs ? [previousMs, atMs] : []) {
      const backup = formatName({ atMs: ms, series: this.#series! });
      // A key that cannot read must still store the part.
      const found = await readManifest(destination, backup, about.part).catch((error: CarillonError) =>
        error.retryable ? Promise.reject(error) : null
      );
      if (found !== null && supersedes(found, about)) this.#successor = found;
    }
    if (this.#successor === null || !supersedes(this.#successor, about)) return;
    MARK: mark?.("backup: a successor stores this part");
    throw new Error("its group has been given up, and other nodes store this part now; run: carillon doctor");
  }

  /** Undefined if the next backup is due first. The pauses grow, because each attempt may upload the whole part. */
  async #retrying<T>(
    job: Job,
    attempt: (signal: AbortSignal, isFirst: boolean) => Promise<T>,
  ): Promise<T | undefined> {
    for (let failures = 0, told = ""; failures === 0 || !job.due.signal.aborted; failures++) {
      const { signal } = job.isBusy ? this.#closing : job.due;
      try {
        return await attempt(signal, failures === 0);
      } catch (error) {
        job.isBusy = false;
        if (failures === 0 || !signal.aborted && reasonOf(error) !== told) this.#fail(job.part.name, error);
        told = reasonOf(error);
      }
      await this.#sleep(
        Math.min(firstPauseMs * 2 ** failures, this.#options.plan.everyMs / 12),
        job.due.signal,
      );
    }
  }

  /** Learns which backups are complete, and deletes those that they make obsolete. */
  async #follow(): Promise<void> {
    for (let failures = 0; !this.#closing.signal.aborted;) {
      try {
        await this.#poll();
        failures = 0;
        this.#isLedgerFailing = false;
      } catch (error) {
        // Without a series, the cluster may not have had a quorum yet. If that lasts, the next backup reports it.
        if (this.#series !== null && ++failures === pollFailuresMax && !this.#closing.signal.aborted) {
          this.#isLedgerFailing = true;
          const reason = `the cluster's list of backups is unavailable (${
            reasonOf(error)
          }); run: carillon doctor`;
          this.#options.tell({ kind: "backup-failed", reason });
        }
      }
      await this.#sleep(
        Math.min(this.#series === null ? firstPauseMs : pollMsMax, this.#options.plan.everyMs / 4),
      );
    }
  }

  /** A restore explains them. Failures of the destination are reported by the backups. */
  async #otherSeries(destination: Destination): Promise<string[]> {
    const { cluster, restoredFrom } = this.#options.topology;
    if (this.#series === null || restoredFrom !== undefined) return [];
    return await otherSeriesIn(destination, cluster, this.#series).catch(() => []);
  }

  async #warnOfOtherSeries(): Promise<void> {
    const reasons = await this.#withDestination(this.#closing.signal, (one) => this.#otherSeries(one)).catch(
      () => [],
    );
    for (const reason of reasons) this.#options.tell({ kind: "backup-warning", reason });
  }

  async #poll(): Promise<void> {
    const { plan: { keep, keepDays, everyMs }, topology, self, nowMs } = this.#options;
    const series = this.#series = await this.#ledger.series(this.#series);
    this.#searching ??= this.#warnOfOtherSeries();
    const restores = everyMs > soonMs ? restoresIn(topology) : null;
    if (restores !== null) {
      this.#afterRestoreMs = await this.#ledger.dueAfter(
        restores,
        Math.ceil(nowMs() / 1_000) * 1_000 + noticeMs,
      );
    }
    const complete = await this.#ledger.complete();
    this.#lastAtMs = Math.max(this.#lastAtMs, complete[0] ?? 0);
    // The restore may have been a mistake, so its backup displaces no earlier one.
    const oldestMs = complete.filter((ms) => ms !== this.#afterRestoreMs)[keep - 1] ?? 0;
    const held = this.#holds.map(({ loss }) => loss);
    if (oldestMs <= this.#expiredBeforeMs && lossesIn(topology).every((loss) => isAfter(held, loss))) return;
    const holds = this.#holds = await this.#ledger.hold(nowMs);
    this.#expiredBeforeMs = oldestMs;
    const own = partsOf(topology).filter(({ writers }) => writers.includes(self)).map(({ name }) => name);
    if (own.length === 0) return void this.#failing.delete("");
    const daily = firstOfDays(complete, keepDays);
    const retention = { series, oldestMs, daily, holds, own, deleted: this.#deleted };
    await this.#withDestination(this.#closing.signal, (destination) => expire(destination, retention))
      .then(() => this.#failing.delete(""), (error) => this.#fail("", error));
    await this.#ledger.forgetBefore(oldestMs, daily);
  }

  async #withDestination<T>(signal: AbortSignal, use: (destination: Destination) => Promise<T>): Promise<T> {
    const { plan: { locationOf, credentials }, runtime, ca } = this.#options;
    const destination = openDestination(locationOf(this.#node.region), { runtime, credentials, ca, signal });
    try {
      await this.#marker.check(destination);
      return await use(destination);
    } finally {
      await destination.close();
    }
  }

  #fail(part: string, error: unknown): void {
    if (this.#closing.signal.aborted || error instanceof CarillonError && error.code === "closed") return;
    this.#failing.add(part);
    this.#options.tell({ kind: "backup-failed", ...part !== "" && { part }, reason: reasonOf(error) });
  }

  get #node(): NodeSpec {
    return this.#options.topology.nodes.find(({ id }) => id === this.#options.self)!;
  }

  get #graceMs(): number {
    return Math.min(graceMsMax, this.#options.plan.everyMs / 4);
  }

  get #leadMs(): number {
    return Math.min(leadMsMax, this.#options.plan.everyMs / 2);
  }

  /** With a short interval, the last writer must still get its turn well before the next snapshot is requested. */
  get #beatMs(): number {
    return Math.min(beatMsMax, (this.#options.plan.everyMs - this.#leadMs) / 12);
  }

  #sleep(ms: number, signal: AbortSignal = this.#closing.signal): Promise<void> {
    const { clock } = this.#options.runtime;
    return signal.aborted
      ? Promise.resolve()
      : sleep((ms, wake) => clock.after(ms, wake), Math.max(0, ms), signal);
  }
}

function reasonOf(error: unknown): string {
  return error instanceof Error ? error.message : String(error);
}
