/**
 * All clients of a run, and its final phase: after healing, every healthy node must serve every request and return all
 * data.
 */
import type { NodeId } from "../../../core/ids.ts";
import type { Prng } from "../../sim/prng.ts";
import { Versions } from "../check/versions.ts";
import { Client } from "../client.ts";
import type { Api } from "../fronts.ts";
import type { Incarnation } from "../machine.ts";
import type { World } from "../world.ts";
import { Adapter } from "./adapters.ts";
import { Backups } from "./backups.ts";
import { Counts } from "./counts.ts";
import { Durations } from "./durations.ts";
import { EagerUsers } from "./eager_users.ts";
import { FullRestore } from "./full_restore.ts";
import { History } from "./history.ts";
import { LogDeletions } from "./log_deletions.ts";
import { Keys } from "./keys.ts";
import type { Kit, Users } from "./kit.ts";
import { Lists } from "./lists.ts";
import { Logs } from "./logs.ts";
import { Messages } from "./messages.ts";
import { Mirrors } from "./mirrors.ts";
import { ExpiringEntries } from "./expiry.ts";
import { Outcomes } from "./outcomes.ts";
import { Queues } from "./queues.ts";
import { Ranges } from "./ranges.ts";
import { Registers } from "./registers.ts";
import { RelaxedReads } from "./relaxed_reads.ts";
import { CatalogUsers } from "./catalog.ts";
import { Restores } from "./restores.ts";
import { Sequences } from "./sequences.ts";
import { Survivals } from "./survivals.ts";
import { Tenants } from "./tenants.ts";
import { Transfers } from "./transfers.ts";
import { Watches } from "./watches.ts";

/** Timeout of the clients that run the final checks. */
const finalTimeoutMs = 5_000;
/** The share of runs whose final reads use all nodes, although the plan limits its visitors to save time. */
const everyNodeChance = 0.25;

export type Kind =
  | "registers"
  | "logs"
  | "lists"
  | "watches"
  | "messages"
  | "transfers"
  | "counts"
  | "ranges"
  | "sequences"
  | "history"
  | "relaxed reads"
  | "eager reads"
  | "outcomes"
  | "the catalog"
  | "backups"
  | "a restore"
  | "durations"
  | "queues"
  | "logs that are deleted"
  | "expiring entries"
  | "survivals"
  | "mirrors"
  | "a full restore"
  | "tenants"
  | "etcd"
  | "Deno KV";

export class Workload implements Kit {
  readonly world: World;
  readonly prng: Prng;
  readonly keys: Keys;
  readonly versions = new Versions();
  readonly registers: Registers;
  readonly logs: Logs;
  readonly lists: Lists;
  readonly watches: Watches;
  readonly messages: Messages;
  readonly transfers: Transfers;
  readonly counts: Counts;
  readonly ranges: Ranges;
  readonly sequences: Sequences;
  readonly history: History;
  readonly relaxedReads: RelaxedReads;
  readonly eager: EagerUsers;
  readonly queues: Queues;
  readonly logDeletions: LogDeletions;
  readonly expiring: ExpiringEntries;
  readonly durations: Durations;
  readonly outcomes: Outcomes;
  readonly catalog: CatalogUsers;
  readonly backups: Backups;
  readonly restores: Restores;
  finished = false;
  /** The users that run only if `Plan.fronts` or `Work.kinds` asks for them. */
  readonly #optionalUsers: readonly (readonly [Kind, Users])[];
  readonly #loops: Promise<void>[] = [];
  readonly #waitsFor = new Set<string>();

  constructor(world: World, prng: Prng) {
    this.world = world;
    this.prng = prng;
    this.keys = new Keys(world, world.plan.serviceLimits.idempotencyKeys);
    this.registers = new Registers(this, this.versions);
    this.logs = new Logs(this);
    this.lists = new Lists(this);
    this.watches = new Watches(this, this.versions);
    this.messages = new Messages(this);
    this.transfers = new Transfers(this);
    this.counts = new Counts(this);
    this.ranges = new Ranges(this, this.versions);
    this.sequences = new Sequences(this);
    this.history = new History(this);
    this.relaxedReads = new RelaxedReads(this);
    this.eager = new EagerUsers(this);
    this.queues = new Queues(this);
    this.logDeletions = new LogDeletions(this);
    this.expiring = new ExpiringEntries(this, this.versions);
    this.durations = new Durations(this, this.versions);
    this.catalog = new CatalogUsers(this);
    this.backups = new Backups(this);
    this.restores = new Restores(this);
    this.outcomes = new Outcomes(this, this.versions);
    const { tenants, etcd, deno } = world.plan.fronts;
    const { kinds = [] } = world.plan.work;
    this.#optionalUsers = [
      ...tenants > 0 ? [["tenants", new Tenants(this, this.versions)]] as const : [],
      ...etcd > 0 ? [["etcd", new Adapter(this, "etcd")]] as const : [],
      ...deno > 0 ? [["Deno KV", new Adapter(this, "deno")]] as const : [],
      ...kinds.includes("survivals") ? [["survivals", new Survivals(this)]] as const : [],
      ...kinds.includes("mirrors") ? [["mirrors", new Mirrors(this)]] as const : [],
      ...kinds.includes("a full restore") ? [["a full restore", new FullRestore(this)]] as const : [],
    ];
  }

  /** The name seeds the client's random stream, so renaming a client changes runs. */
  client(name: string): Client {
    return new Client(this.world, name, this.prng.split(name), this.world.plan.work.timeoutMs);
  }

  begin(): void {
    for (const [name, users] of this.#kinds()) {
      for (const loop of users.begin()) this.#loops.push(this.#awaited(`users of ${name}`, loop));
    }
  }

  started(incarnation: Incarnation): void {
    if (this.#runs("messages")) this.messages.started(incarnation);
  }

  finish(): void {
    const end = async (): Promise<void> => {
      await Promise.all(this.#loops);
      if (this.world.faults.dataLoss.mayLoseWrites) return await this.#finishAnew();
      // Writers finish first, because the other clients must see the final state.
      const { visitors } = this.world.plan.work;
      const all = this.world.reachable();
      const prng = this.prng.split("visitors");
      const nodes = visitors === undefined || prng.chance(everyNodeChance) ? all : prng.sample(all, visitors);
      const writers = this.#kinds().filter(([kind]) => ["logs", "messages", "transfers"].includes(kind));
      await Promise.all(nodes.map((node) => this.#finish(node, writers)));
      await this.#awaited("all nodes to converge", this.#converge());
      await Promise.all(nodes.map((node) => this.#finish(node, this.#kinds())));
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
    for (const [, users] of this.#kinds()) users.check();
  }

  #runs(kind: Kind): boolean {
    // Durations hold only in plans that keep most clocks right.
    return this.world.plan.work.kinds?.includes(kind) ?? kind !== "durations";
  }

  #kinds(): (readonly [Kind, Users])[] {
    const { consumers = 0, sequenceUsers = 0, historyUsers = 0, relaxedUsers = 0, eagerWriters = 0 } =
      this.world.plan.work;
    const all: (readonly [Kind, Users])[] = [
      ["registers", this.registers],
      ["logs", this.logs],
      ["lists", this.lists],
      ["watches", this.watches],
      ["messages", this.messages],
      ["transfers", this.transfers],
      ["counts", this.counts],
      ["ranges", this.ranges],
      ["outcomes", this.outcomes],
      ["the catalog", this.catalog],
      ["backups", this.backups],
      ["a restore", this.restores],
      ...sequenceUsers > 0 ? [["sequences", this.sequences]] as const : [],
      ...historyUsers > 0 ? [["history", this.history]] as const : [],
      ...relaxedUsers > 0 ? [["relaxed reads", this.relaxedReads]] as const : [],
      ...eagerWriters > 0 ? [["eager reads", this.eager]] as const : [],
      ["durations", this.durations],
      ...consumers > 0
        ? [
          ["queues", this.queues],
          ["logs that are deleted", this.logDeletions],
          ["expiring entries", this.expiring],
        ] as const
        : [],
    ];
    return [...all.filter(([kind]) => this.#runs(kind)), ...this.#optionalUsers];
  }

  async #finish(node: NodeId, kinds: readonly (readonly [string, Users])[]): Promise<void> {
    const client = new Client(
      this.world,
      `visitor of n${node}`,
      this.prng.split(`visitor ${node}`),
      finalTimeoutMs,
      node,
    );
    for (const [name, users] of kinds) await this.#awaited(`${name} at n${node}`, users.finish(client));
  }

  async #converge(): Promise<void> {
    while (!this.world.samples.converged) await this.world.loop.sleep(50);
  }

  /**
   * Even after data loss, every node must accept a write, apply the writes of all nodes, and converge with the others.
   */
  async #finishAnew(): Promise<void> {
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
    const lasting = this.#kinds().filter(([, users]) => users.outlastsLoss);
    await this.#finish(this.prng.split("visitors").pick(world.reachable()), lasting);
    await this.#awaited("all nodes to converge", this.#converge());
    await this.#awaited("no command to be pending", this.#settle());
    this.finished = true;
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
