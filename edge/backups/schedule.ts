/**
 * Makes this node's share of the scheduled backups (docs/decisions/0134). Backups are due at multiples of the interval, so
 * all regions take their snapshots at the same time without a message. A snapshot cannot be taken later, so each writer
 * of a part takes one. The first stores it, and the others hold theirs until they see its manifest, or take over.
 */
import { CarillonError } from "../../core/errors.ts";
import type { NodeId } from "../../core/ids.ts";
import type { BackupState, Kv } from "../../services/api.ts";
import { sleep } from "../../services/call/activities.ts";
import type { RegionalTopology } from "../cluster/regions/policy.ts";
import type { Happening } from "../health/event.ts";
import type { BackupStatus } from "../health/health.ts";
import type { Runtime } from "../runtime.ts";
import type { BackupFile, Service } from "../security/access/service.ts";
import type { Destination } from "./destination.ts";
import { Ledger } from "./ledger.ts";
import { lossesIn } from "./losses.ts";
import { openDestination } from "./open.ts";
import { type Part, partsOf } from "./parts.ts";
import type { BackupPlan } from "./plan.ts";
import {
  formatName,
  type Manifest,
  type NewPart,
  parseName,
  readManifest,
  readText,
  removeBackup,
  storePart,
} from "./stored.ts";

export interface ScheduleOptions {
  readonly plan: BackupPlan;
  readonly runtime: Runtime;
  /** Changes in place with the cluster. */
  readonly topology: RegionalTopology;
  readonly self: NodeId;
  /** The store of the configuration group. */
  readonly kv: Kv;
  readonly take: Service["backup"];
  /** The time of timestamps. It names the position of a snapshot, and never goes back, so the last name is the newest. */
  readonly nowMs: () => number;
  /** How far that is ahead of the cluster's time, which once was wrong (docs/clocks.md). */
  readonly shiftMs: () => number;
  readonly tell: (event: Happening) => void;
  /** `plan.ca`, as PEM. */
  readonly ca: string | undefined;
}

/** A snapshot is requested this long before its time, so that no replica has passed that. */
const leadMsMax = 3_000;
const pollMsMax = 30_000;
/** A writer shows this often that it is still at work. */
const beatMsMax = 5_000;
const silentBeatsMax = 3;
/** A hung network mount must not keep the node from stopping. */
const closeMs = 2_500;

export class Schedule {
  readonly #options: ScheduleOptions;
  readonly #closing = new AbortController();
  readonly #ledger: Ledger;
  /** The work in progress, by the name of its part. */
  readonly #running = new Map<string, Promise<void>>();
  /** The parts whose latest attempt has failed, and "" if the latest expiry has. */
  readonly #failing = new Set<string>();
  #series: string | null = null;
  #lastAtMs = 0;
  #expiredBeforeMs = 0;

  constructor(options: ScheduleOptions) {
    this.#options = options;
    this.#ledger = new Ledger(options.kv, options.runtime, this.#closing.signal);
    void this.#run();
    void this.#follow();
  }

  status(): BackupStatus {
    return {
      everyMs: this.#options.plan.everyMs,
      lastAtMs: this.#lastAtMs === 0 ? 0 : this.#lastAtMs - this.#options.shiftMs(),
      isFailing: this.#failing.size > 0,
    };
  }

  state(): Omit<BackupState, "losses"> {
    return this.#series === null ? {} : { series: this.#series };
  }

  /** Abandons the parts in progress, which other writers then store. */
  async close(): Promise<void> {
    this.#closing.abort();
    const ended = new AbortController();
    void Promise.all(this.#running.values()).then(() => ended.abort());
    await this.#sleep(closeMs, ended.signal);
  }

  async #run(): Promise<void> {
    const { plan: { everyMs }, nowMs, topology, self } = this.#options;
    const leadMs = this.#leadMs;
    for (let doneMs = 0; !this.#closing.signal.aborted;) {
      // The clock may be stepped, so long waits are made in pieces, and the time is computed anew.
      const atMs = Math.ceil((nowMs() + leadMs / 4) / everyMs) * everyMs;
      const waitMs = atMs - (atMs === doneMs ? 0 : leadMs) - nowMs();
      if (waitMs > 0) {
        await this.#sleep(Math.min(waitMs, pollMsMax));
        continue;
      }
      doneMs = atMs;
      const parts = partsOf(topology);
      const own = parts.filter(({ writers }) => writers.includes(self));
      for (const name of this.#failing) {
        if (name !== "" && !own.some((part) => part.name === name)) this.#failing.delete(name);
      }
      for (const part of own) this.#begin(atMs, part, parts);
    }
  }

  #begin(atMs: number, part: Part, parts: readonly Part[]): void {
    if (this.#running.has(part.name)) {
      return this.#fail(part.name, "the previous backup is still being stored; raise backup.every");
    }
    const work = this.#make(atMs, part, parts).then(
      () => void this.#failing.delete(part.name),
      (error: unknown) => this.#fail(part.name, error),
    );
    this.#running.set(part.name, work.finally(() => this.#running.delete(part.name)));
  }

  async #make(atMs: number, part: Part, parts: readonly Part[]): Promise<void> {
    const { plan, topology, self, take, tell, runtime, nowMs } = this.#options;
    const { signal } = this.#closing;
    const writer = topology.nodes.find(({ id }) => id === self)!.name;
    const backup = formatName({ atMs, series: this.#series ??= await this.#ledger.series() });
    const { partial } = await this.#withDestination(async (destination) => {
      // A snapshot of the whole cluster need not agree with any other.
      if (part.groups === null) await this.#sleep(atMs - nowMs());
      // What can be saved during an outage matters most.
      const file = await take({ signal, partial: true, ...part.groups && { groups: part.groups, at: atMs } });
      try {
        const found = await this.#storedByOther(destination, backup, part);
        if (found !== null) return found;
        const about: NewPart = {
          backup,
          writer,
          cluster: topology.cluster,
          part: part.name,
          parts: parts.map(({ name }) => name),
          partial: file.isPartial,
          losses: lossesIn(topology),
          groups: topology.groups.filter(({ name, spans }) =>
            part.groups?.includes(name) ?? spans.length === 0
          ),
          recipients: plan.recipients,
        };
        const store = (): Promise<Manifest> => storePart(destination, about, this.#paced(file));
        const manifest = await this.#beating(destination, beatFile(backup, part, self), store);
        tell({ kind: "backup-stored", backup, part: part.name, to: destination.name, bytes: manifest.bytes });
        return manifest;
      } finally {
        file.close();
      }
    });
    if (partial) {
      throw new Error(`${backup} is stored, but lacks data that was unavailable; run: carillon doctor`);
    }
    // Every writer records the part, because the one that has stored it may have died just then.
    const division = runtime.crc32(
      new TextEncoder().encode(parts.map(({ name, groups }) => [name, groups]).join(";")),
    );
    await this.#ledger.record(atMs, part.name, division.toString(16), parts.length).catch((error: Error) => {
      throw new Error(`it is stored, but the cluster could not record that (${error.message})`);
    });
    this.#lastAtMs = (await this.#ledger.complete())[0] ?? 0;
  }

  /**
   * Waits until the part is stored, or no other writer shows progress. Later writers wait longer, so that one takes over at
   * a time. If two write after all, each writes its own file, and either manifest is right.
   */
  async #storedByOther(destination: Destination, backup: string, part: Part): Promise<Manifest | null> {
    const { self } = this.#options;
    const others = part.writers.filter((writer) => writer !== self);
    let seen = "";
    for (let silent = 0; silent < part.writers.indexOf(self) * silentBeatsMax;) {
      await this.#sleep(this.#beatMs);
      this.#closing.signal.throwIfAborted();
      const manifest = await readManifest(destination, backup, part.name);
      if (manifest !== null) return manifest;
      const beats = await Promise.all(
        others.map((other) => readText(destination, beatFile(backup, part, other))),
      );
      silent = beats.join("") === seen ? silent + 1 : 0;
      seen = beats.join("");
    }
    return null;
  }

  /** Rewrites a small file while `work` lasts. */
  async #beating<T>(destination: Destination, file: string, work: () => Promise<T>): Promise<T> {
    const done = new AbortController();
    const beats = (async (): Promise<void> => {
      let count = 0;
      while (await this.#sleep(this.#beatMs, done.signal), !done.signal.aborted) {
        // Without it, another writer only stores the part a second time.
        await destination.write(file, [new TextEncoder().encode(`${++count}\n`)]).catch(() => {});
      }
      if (count > 0) await destination.remove(file).catch(() => {});
    })();
    try {
      return await work();
    } finally {
      done.abort();
      await beats;
    }
  }

  /** A snapshot in memory is encoded and encrypted without any I/O, so requests get a turn after each block. */
  async *#paced(file: BackupFile): AsyncGenerator<Uint8Array> {
    for await (const chunk of file.chunks()) {
      yield chunk;
      await this.#sleep(0);
      this.#closing.signal.throwIfAborted();
    }
  }

  /** Learns which backups are complete, and deletes those that they make obsolete. */
  async #follow(): Promise<void> {
    const { everyMs, keep } = this.#options.plan;
    while (!this.#closing.signal.aborted) {
      // The configuration group may have no quorum yet. If that lasts, the next backup reports it.
      this.#series ??= await this.#ledger.series().catch(() => null);
      const complete = await this.#ledger.complete().catch(() => []);
      this.#lastAtMs = Math.max(this.#lastAtMs, complete[0] ?? 0);
      const oldestMs = complete[keep - 1] ?? 0;
      if (oldestMs > this.#expiredBeforeMs && this.#series !== null) {
        this.#expiredBeforeMs = oldestMs;
        await this.#expire(oldestMs).then(() => this.#failing.delete(""), (error) => this.#fail("", error));
      }
      await this.#sleep(Math.min(pollMsMax, everyMs / 4));
    }
  }

  async #expire(oldestMs: number): Promise<void> {
    const { topology, self } = this.#options;
    const own = partsOf(topology).filter(({ writers }) => writers.includes(self));
    if (own.length === 0) return;
    const series = this.#series!;
    await this.#withDestination(async (destination) => {
      // A destination that has missed that backup, such as this node's own disk, keeps its older ones.
      const oldest = formatName({ atMs: oldestMs, series });
      const manifests = await Promise.all(own.map(({ name }) => readManifest(destination, oldest, name)));
      if (manifests.every((manifest) => manifest === null)) return;
      for (const backup of await destination.list("")) {
        const name = parseName(backup);
        if (name?.series === series && name.atMs < oldestMs) await removeBackup(destination, backup);
      }
    });
    await this.#ledger.forgetBefore(oldestMs);
  }

  async #withDestination<T>(use: (destination: Destination) => Promise<T>): Promise<T> {
    const { plan: { locationOf, credentials }, topology, self, runtime, ca } = this.#options;
    const location = locationOf(topology.nodes.find(({ id }) => id === self)!.region);
    const destination = openDestination(location, { runtime, credentials, ca, signal: this.#closing.signal });
    try {
      return await use(destination);
    } finally {
      await destination.close();
    }
  }

  #fail(part: string, error: unknown): void {
    if (this.#closing.signal.aborted || error instanceof CarillonError && error.code === "closed") return;
    this.#failing.add(part);
    const reason = error instanceof Error ? error.message : String(error);
    this.#options.tell({ kind: "backup-failed", ...part !== "" && { part }, reason });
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

function beatFile(backup: string, { name }: Part, writer: NodeId): string {
  return `${backup}/${name}/${writer}.writing`;
}
