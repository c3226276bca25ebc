/**
 * All clients of a run, and its final phase: after healing, every healthy node must serve every request and return all
 * data.
 */
import type { Millis, NodeId } from "../../../core/ids.ts";
import { excused } from "../../search/excusing.ts";
import type { Violation } from "../../sim/oracle/violation.ts";
import type { Prng } from "../../sim/prng.ts";
import { JobKeys } from "../check/job_keys.ts";
import { Versions } from "../check/versions.ts";
import { Client } from "../client.ts";
import { has } from "../features/feature.ts";
import type { Api } from "../fronts.ts";
import type { Incarnation } from "../machine.ts";
import type { World } from "../world.ts";
import { Adapter } from "./adapters.ts";
import { Backups } from "./backups.ts";
import { Bank } from "./bank.ts";
import { Counts } from "./counts.ts";
import { Durations } from "./durations.ts";
import { EagerUsers } from "./eager_users.ts";
import { footprints, strikesKind } from "./footprints.ts";
import { FullRestore } from "./full_restore.ts";
import { History } from "./history.ts";
import { LogDeletions } from "./log_deletions.ts";
import { JobListings } from "./job_listings.ts";
import { JobRestores } from "./job_restores.ts";
import { Jobs } from "./jobs.ts";
import type { Kit, Users } from "./kit.ts";
import { Lists } from "./lists.ts";
import { Logs } from "./logs.ts";
import { Messages } from "./messages.ts";
import { Mirrors } from "./mirrors.ts";
import { ExpiringEntries } from "./expiry.ts";
import { Outcomes } from "./outcomes.ts";
import { Pipelines } from "./pipelines.ts";
import { Placements } from "./placements.ts";
import { Queues } from "./queues.ts";
import { Ranges } from "./ranges.ts";
import { Readers } from "./readers.ts";
import { Registers } from "./registers.ts";
import { RelaxedReads } from "./relaxed_reads.ts";
import { CatalogUsers } from "./catalog.ts";
import { Restores } from "./restores.ts";
import { Routed } from "./routed.ts";
import { Sales } from "./sales.ts";
import { Sequences } from "./sequences.ts";
import { Sinks } from "./sinks.ts";
import { Survivals } from "./survivals.ts";
import { Tenants } from "./tenants.ts";
import { Transfers } from "./transfers.ts";
import { Watches } from "./watches.ts";
import { WriteOnce } from "./write_once.ts";

/** Timeout of the clients that run the final checks. */
const finalTimeoutMs = 5_000;
/** The share of runs whose final reads use all nodes, although the layout limits its visitors to save time. */
const everyNodeChance = 0.25;

const kinds = {
  "registers": (kit: Kit): Users => new Registers(kit),
  "pipelines": (kit: Kit): Users => new Pipelines(kit),
  "routed": (kit: Kit): Users => new Routed(kit),
  "logs": (kit: Kit): Users => new Logs(kit),
  "write-once": (kit: Kit): Users => new WriteOnce(kit),
  "lists": (kit: Kit): Users => new Lists(kit),
  "watches": (kit: Kit): Users => new Watches(kit),
  "messages": (kit: Kit): Users => new Messages(kit),
  "readers": (kit: Kit): Users => new Readers(kit),
  "transfers": (kit: Kit): Users => new Transfers(kit),
  "sales": (kit: Kit): Users => new Sales(kit),
  "bank": (kit: Kit): Users => new Bank(kit),
  "counts": (kit: Kit): Users => new Counts(kit),
  "ranges": (kit: Kit): Users => new Ranges(kit),
  "sequences": (kit: Kit): Users => new Sequences(kit),
  "history": (kit: Kit): Users => new History(kit),
  "relaxed-reads": (kit: Kit): Users => new RelaxedReads(kit),
  "eager-reads": (kit: Kit): Users => new EagerUsers(kit),
  "outcomes": (kit: Kit): Users => new Outcomes(kit),
  "catalog": (kit: Kit): Users => new CatalogUsers(kit),
  "backups": (kit: Kit): Users => new Backups(kit),
  "queues": (kit: Kit): Users => new Queues(kit),
  "jobs": (kit: Kit): Users => new Jobs(kit),
  "job-listings": (kit: Kit): Users => new JobListings(kit),
  "job-restores": (kit: Kit): Users => new JobRestores(kit),
  "log-deletions": (kit: Kit): Users => new LogDeletions(kit),
  "expiry": (kit: Kit): Users => new ExpiringEntries(kit),
  "durations": (kit: Kit): Users => new Durations(kit),
  "tenants": (kit: Kit): Users => new Tenants(kit),
  "placements": (kit: Kit): Users => new Placements(kit),
  "restore": (kit: Kit): Users => new Restores(kit),
  "survivals": (kit: Kit): Users => new Survivals(kit),
  "mirrors": (kit: Kit): Users => new Mirrors(kit),
  "sinks": (kit: Kit): Users => new Sinks(kit),
  "full-restore": (kit: Kit): Users => new FullRestore(kit),
  "etcd": (kit: Kit): Users => new Adapter(kit, "etcd"),
  "deno-kv": (kit: Kit): Users => new Adapter(kit, "deno"),
} as const;

export type Kind = keyof typeof kinds;
export const workloadNames: readonly string[] = Object.keys(kinds);

/** Some clients pause up to eight times as long, and must still end before the deadline of liveness. */
const thinkMsMax: Millis = 1_500;

export class Workload implements Kit {
  readonly world: World;
  readonly prng: Prng;
  readonly versions: Versions;
  readonly jobKeys: JobKeys;
  readonly thinkMs: Millis;
  finished = false;
  /** Empty until the clients begin. */
  readonly #users: (readonly [Kind, Users])[] = [];
  readonly #loops: Promise<void>[] = [];
  readonly #waitsFor = new Set<string>();

  constructor(world: World, prng: Prng) {
    const { work, bursts, safetyMs } = world.plan;
    this.world = world;
    this.prng = prng;
    this.versions = new Versions(world);
    // The editor of configuration files deletes its key without a client, and judges its own reads.
    if (world.plan.edit !== undefined) this.versions.unknownDeletion("~edited/key", 0);
    this.jobKeys = work.jobKeys ?? new JobKeys();
    const busyMs = bursts.reduce((sum, { from, until }) => sum + Math.min(until, safetyMs) - from, 0);
    const clients = Object.values(work.clients).reduce((sum, count) => sum + count, 0);
    this.thinkMs = Math.min(Math.ceil(busyMs * clients / work.turns), thinkMsMax);
  }

  get counts(): Users["counts"][] {
    return this.#users.map(([, users]) => users.counts);
  }

  /** The workloads that `checkSoFar` covers. */
  get checkedEarly(): Kind[] {
    return this.#users.flatMap(([kind, users]) => users.checkSoFar === undefined ? [] : kind);
  }

  /** The name seeds the client's random stream. */
  client(name: string): Client {
    const { timeoutMs, hastyMs = timeoutMs } = this.world.plan.work;
    const prng = this.prng.split(name);
    return new Client(this.world, name, prng, prng.chance(1 / 3) ? hastyMs : timeoutMs);
  }

  begin(): void {
    const { plan } = this.world;
    // Only keys that are never rewritten show which writes a loss has taken. `history-bound` must know all writes.
    const mayLose = (plan.loss ?? plan.wipe) !== undefined || plan.durability === "async";
    const clients = {
      ...plan.work.clients,
      ...mayLose && !has(plan, "history-bound") && { "write-once": 1 },
    };
    for (const [kind, count] of Object.entries(clients) as [Kind, number][]) {
      const users = kinds[kind](this);
      this.#users.push([kind, users]);
      this.#loops.push(
        ...users.begin(count).map((loop, at) => this.#awaited(`user ${at + 1} of ${kind}`, loop)),
      );
    }
    for (const { incarnation } of this.world.machines.values()) {
      if (incarnation?.up) this.started(incarnation);
    }
  }

  started(incarnation: Incarnation): void {
    for (const [, users] of this.#users) users.started?.(incarnation);
  }

  finish(): void {
    const end = async (): Promise<void> => {
      await Promise.all(this.#loops);
      const { losses, plan } = this.world;
      if (losses.any) await this.#visitAll();
      const all = this.world.reachable();
      const prng = this.prng.split("visitors");
      const visitors = losses.any ? 1 : prng.chance(everyNodeChance) ? null : plan.visitors ?? all.length;
      const nodes = visitors === null ? all : prng.sample(all, visitors);
      const checked = this.#checked();
      const writers = checked.filter(([, users]) => users.finishesFirst);
      await Promise.all(nodes.map((node) => this.#finish(node, writers)));
      await this.#awaited("all nodes to converge", this.#converge());
      await Promise.all(nodes.map((node) => this.#finish(node, checked)));
      await this.#awaited("all nodes to converge again", this.#converge());
      await this.#awaited("no command to be pending", this.#settle());
      this.finished = true;
    };
    end().catch((error) => this.world.loop.fail(error));
  }

  owed(): string[] {
    return [...this.#waitsFor];
  }

  /** Checks all responses against each other, after the run. */
  check(): void {
    this.versions.check();
    for (const [kind, users] of this.#checked()) {
      users.check();
      if (this.world.losses.any && kind in footprints) {
        this.world.coverage.add("checked despite a loss: workloads to the end");
      }
    }
  }

  /** Checks the responses up to now, while calls are in flight. */
  checkSoFar(): void {
    this.versions.check();
    for (const [, users] of this.#users) users.checkSoFar?.();
  }

  async checkDisks(): Promise<void> {
    for (const [, users] of this.#checked()) await users.checkDisks?.();
  }

  /** Whether the oracle belongs to clients whose data a loss has struck. */
  excuses({ oracle }: Violation): boolean {
    return this.#users.some(([kind]) => footprints[kind]?.oracles.includes(oracle) && this.#isExcused(kind));
  }

  #checked(): (readonly [Kind, Users])[] {
    return this.#users.filter(([kind]) => !this.#isExcused(kind));
  }

  #isExcused(kind: Kind): boolean {
    return strikesKind(this.world.losses, kind) && excused("struck-data");
  }

  async #finish(node: NodeId, some: readonly (readonly [Kind, Users])[]): Promise<void> {
    await Promise.all(some.map(([kind, users]) => {
      const prng = this.prng.split(`visitor ${node} of ${kind}`);
      const client = new Client(this.world, `visitor of n${node}`, prng, finalTimeoutMs, node);
      return this.#awaited(`${kind} at n${node}`, users.finish(client));
    }));
  }

  async #converge(): Promise<void> {
    while (!this.world.samples.converged) await this.world.loop.sleep(50);
  }

  /** Even after a loss, every node must accept a write in every group. */
  async #visitAll(): Promise<void> {
    const { world } = this;
    const visits = world.reachable().map((node) => {
      const client = new Client(
        world,
        `last visitor of n${node}`,
        this.prng.split(`last ${node}`),
        finalTimeoutMs,
        node,
      );
      return this.#awaited(`n${node} to accept a write and read it back`, this.#visitAnew(client));
    });
    await Promise.all(visits);
  }

  /** Writes a key of its own in each partition, and sends a message to each group. */
  async #visitAnew(client: Client): Promise<void> {
    const options = { timeoutMs: client.timeoutMs };
    for (const prefix of ["a", "z"]) {
      const key = `${prefix}-last-${client.node}`;
      const isKept = async ({ kv }: Api): Promise<boolean> => {
        await kv.put(key, key, options);
        return (await kv.get(key, options))?.text() === key;
      };
      while (!await this.#succeeds(client, isKept)) await client.pause(20);
    }
    for (const { name } of this.world.plan.topology.groups) {
      const send = async (api: Api): Promise<boolean> =>
        (await api.multicast([name], "last", options)).position !== "";
      while (!await this.#succeeds(client, send)) await client.pause(20);
    }
  }

  async #succeeds(client: Client, act: (api: Api) => Promise<boolean>): Promise<boolean> {
    const reply = await client.ask(act);
    return reply.ok && reply.value;
  }

  async #settle(): Promise<void> {
    while (!this.world.samples.settled) await this.world.loop.sleep(50);
  }

  async #awaited(what: string, loop: Promise<void>): Promise<void> {
    this.#waitsFor.add(what);
    try {
      await loop;
      this.#waitsFor.delete(what);
    } catch (error) {
      this.world.loop.fail(error);
      this.#waitsFor.delete(what);
    }
  }
}
