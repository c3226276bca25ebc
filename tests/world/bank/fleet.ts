/** The replicas of one partition, and what their operator does: deploy, roll back, mend, and recover as the manual says. */
import type { Millis } from "../../../core/ids.ts";
import type { Prng } from "../../sim/prng.ts";
import { Instance, type Store, type Surroundings } from "./instance.ts";
import type { Ledger } from "./ledger.ts";
import { type Build, openingState } from "./rules.ts";
import type { Site, User } from "./site.ts";

export class Fleet implements Surroundings {
  readonly site: Site;
  readonly ledger: Ledger;
  readonly partition: string;
  readonly instances = new Set<Instance>();
  readonly reserves: Surroundings["reserves"] = new Map();
  kills = true;
  clockRate: number;
  poison: Surroundings["poison"] = null;
  isDisputed = false;
  readonly hasEffects: boolean;
  readonly namesBuilds: boolean;
  hasWarned = false;
  unchecked: Surroundings["unchecked"] = null;
  centsFrom: number;
  /** What was deployed last. */
  build: Build;
  readonly #prng: Prng;
  readonly #stepMs: Millis;
  /** For each replica, its durable store if it has one. */
  readonly #stores: readonly (Store | null)[];
  readonly #earlier: Build[] = [];
  #newest: number;
  #deployed = 0;
  #isClosed = false;

  /** `stepMs`: the mean time between two steps of a deployment. */
  constructor(
    site: Site,
    ledger: Ledger,
    partition: string,
    { clockRate, stepMs }: { clockRate: number; stepMs: Millis },
  ) {
    this.site = site;
    this.ledger = ledger;
    this.partition = partition;
    this.clockRate = clockRate;
    this.#stepMs = stepMs;
    this.#prng = site.prng.split(partition);
    const declared = site.prng.split(`declarations of ${partition}`);
    [this.hasEffects, this.namesBuilds] = [declared.chance(0.4), declared.chance(0.7)];
    this.#newest = this.#prng.chance(0.25) ? 0 : 1;
    this.centsFrom = this.#prng.pick([2, 3, Infinity, Infinity]);
    this.build = { version: this.#newest, earlierVersions: [], mendedBelow: 0 };
    const store = { cursor: null, state: openingState(partition) };
    this.#stores = this.#prng.pick([[null], [store], [null, store], [null, null]]);
    this.#addAll();
  }

  /** Whether the deployed build throws at a call that has no result. */
  get isPoisoned(): boolean {
    return this.poison !== null && this.poison.command.number >= this.build.mendedBelow;
  }

  get isStuck(): boolean {
    return [...this.instances].every(({ replica }) => replica?.waiting);
  }

  /** One change, whatever state the partition is in. It may leave the partition in need of `startOldCode`. */
  async changeRashly(): Promise<void> {
    await this.pause();
    if (this.#isClosed) return;
    if (this.isPoisoned) return await this.mend();
    if (this.isStuck && this.#prng.chance(0.7)) return await this.startOldCode(() => this.pause());
    await (this.#prng.chance(0.8) ? this.change() : this.loseOldReplicas());
  }

  /** Kills all replicas, and starts a new version. */
  loseOldReplicas(): Promise<void> {
    this.site.count("losses of all old replicas");
    return this.#recreate(this.#next(), "kill");
  }

  restart(): Promise<void> {
    return this.#recreate(this.build, "stop");
  }

  /** One change after which, unless a process is killed, the partition needs no further help. */
  change(): Promise<void> {
    // There is no way back across a conversion of the items, which only a rash operator tries.
    const isReversible = (lower: number, higher: number): boolean =>
      this.kills || lower >= this.centsFrom || higher < this.centsFrom;
    const { version } = this.build;
    const canRollBack = this.#earlier.length > 0 && isReversible(this.#earlier.at(-1)!.version, version);
    const kind = this.#prng.pick(
      [
        "deployments",
        isReversible(version, this.#newest + 1) ? "canaries" : "deployments",
        canRollBack ? "rollbacks" : "deployments",
      ] as const,
    );
    this.site.count(kind);
    if (kind === "canaries") return this.#visit(this.#next(), () => this.pause());
    if (kind === "rollbacks") {
      return this.#deploy({ ...this.#earlier.pop()!, mendedBelow: this.build.mendedBelow });
    }
    this.#earlier.push(this.build);
    return this.#deploy(this.#next());
  }

  /** Deploys code that passes the poison, with the same or a higher version, and perhaps a wrong mend before. */
  async mend(): Promise<void> {
    const { number, poison } = this.poison!.command;
    const mended = {
      ...this.#prng.chance(0.5) ? this.build : this.#next(),
      mendedBelow: this.ledger.calls.length,
    };
    if (
      poison!.when === "after" && this.ledger.calls[number]!.partitions.length > 1 && this.#prng.chance(0.6)
    ) {
      const careless = { number, how: this.#prng.pick(["omits", "changes"] as const) };
      await this.#visit({ ...mended, careless }, () => this.pause());
    }
    this.site.count("mends");
    await this.#deploy(mended);
  }

  /** Adds a new version whose first call takes longer than the old replicas wait. They keep running. */
  addSlowVersion(): void {
    this.site.count("slow versions");
    this.build = { ...this.#next(), migrationMs: this.#prng.range(3_000, 7_000) };
    this.#add(this.build, null);
  }

  /** Tries a version that converts the items, unless an earlier one has. */
  tryConversion(): Promise<void> {
    this.site.count("withdrawn conversions");
    this.centsFrom = Math.min(this.centsFrom, this.#newest + 1);
    return this.#visit(this.#next(), () => this.pause());
  }

  /** Runs a replica that has other rules under the same version. */
  admitRogue(rogue: NonNullable<Build["rogue"]>, meanwhile = () => this.pause()): Promise<void> {
    this.isDisputed = true;
    this.site.count("rogue replicas");
    return this.#visit({ ...this.build, rogue }, meanwhile);
  }

  /** Adds a replica, whose replay makes the others record a digest of their state. */
  async compareStates(): Promise<void> {
    this.#add(this.build, null);
    await this.site.loop.sleep(4_000);
  }

  /** Kills all replicas, and runs changed code under their version, mostly on new disks. Then the old build returns to its disks. */
  async forgetVersion(meanwhile: () => Promise<void>): Promise<void> {
    const { build } = this;
    this.site.count("forgotten versions");
    await Promise.all([...this.instances].map((instance) => this.#retire(instance, "kill")));
    this.isDisputed = true;
    const rogue = this.unchecked === null ? "waives the fee" : "waives its own version's fee";
    for (const store of this.#stores) {
      const isKept = store === null || this.#prng.chance(0.2);
      this.#add({ ...build, rogue }, isKept ? store : { cursor: null, state: openingState(this.partition) });
    }
    await meanwhile();
    // Only a snapshot of the changed past can overwrite the old disks.
    await this.#recreate(build, this.unchecked === null && this.#prng.chance(0.5) ? "kill" : "stop");
  }

  /** A remedy for the loss of all old replicas: starts the code that has completed the last call, for a while. */
  startOldCode(meanwhile: () => Promise<void>): Promise<void> {
    const { version } = this.ledger.historyOf(this.partition).at(-1) ?? this.build;
    this.site.count("starts of old code");
    return this.#visit({ ...this.build, version, earlierVersions: below(version) }, meanwhile);
  }

  /** The other remedy: replaces all replicas with code that has every rule and every mend. */
  listAllVersions(user?: User): void {
    this.close();
    this.#isClosed = false;
    this.kills = false;
    const version = this.#newest;
    this.build = { version, earlierVersions: below(version), mendedBelow: this.ledger.calls.length };
    for (const store of this.#stores) this.#add(this.build, store, user);
  }

  /** Kills all replicas. A change that is in progress starts no more. */
  close(): void {
    this.#isClosed = true;
    for (const instance of this.instances) void this.#retire(instance, "kill");
  }

  pause(): Promise<void> {
    return this.site.loop.sleep(this.#prng.range(0, 2 * this.#stepMs));
  }

  /** The first build with a version has the rules of the logs without one. */
  #next(): Build {
    const { version: current, mendedBelow } = this.build;
    const version = ++this.#newest;
    const lists = [[current], below(version)];
    return {
      version,
      mendedBelow,
      earlierVersions: this.#prng.pick(current === 0 ? lists : [[], [], [], ...lists]),
    };
  }

  /** A rolling deployment, or one that first stops all replicas. A store has one process at a time. */
  async #deploy(build: Build): Promise<void> {
    if (this.#prng.chance(0.3)) return await this.#recreate(build, "stop");
    this.build = build;
    for (const old of this.#prng.shuffle([...this.instances])) {
      if (old.store !== null) await this.#retire(old, "stop");
      this.#add(build, old.store);
      await this.pause();
      if (old.store === null) await this.#retire(old, "stop");
    }
  }

  async #recreate(build: Build, how: "stop" | "kill"): Promise<void> {
    await Promise.all([...this.instances].map((instance) => this.#retire(instance, how)));
    this.build = build;
    this.#addAll();
  }

  async #visit(build: Build, meanwhile: () => Promise<void>): Promise<void> {
    const instance = this.#add(build, null);
    if (instance === null) return;
    await meanwhile();
    await this.#retire(instance, this.kills && this.#prng.chance(0.3) ? "kill" : "stop");
  }

  #addAll(): void {
    for (const store of this.#stores) this.#add(this.build, store);
  }

  #add(build: Build, store: Store | null, user?: User): Instance | null {
    if (this.#isClosed) return null;
    const name = `${store === null ? "replica" : "durable replica"} ${++this
      .#deployed} of ${this.partition} (v${build.version})`;
    const instance = new Instance(this, user ?? this.site.client(name), build, store);
    this.instances.add(instance);
    return instance;
  }

  async #retire(instance: Instance, how: "stop" | "kill"): Promise<void> {
    await instance.retire(how);
    this.instances.delete(instance);
  }
}

function below(version: number): number[] {
  return Array.from({ length: version }, (_, earlier) => earlier);
}
