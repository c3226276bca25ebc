/**
 * Clients that create, change and delete logs while the catalog moves to the meta group. A name has one log at a time,
 * no acknowledged change is lost, and a retried deletion never deletes a newer log.
 */
import type { CallOptions, LogInfo } from "../../../services/api.ts";
import { demand } from "../../sim/oracle/violation.ts";
import { because, type Expected } from "../check/facts.ts";
import type { Client, Reply } from "../client.ts";
import type { Api } from "../fronts.ts";
import type { Kit, Users } from "./kit.ts";
import { targetsOf } from "../features/changes.ts";

const contested = ["contested-1", "contested-2"];

/** A log that only one client changes. */
interface Owned {
  readonly name: string;
  readonly group: string;
  generation: number;
  /** `records` of its retention. It only grows. */
  keeps: number;
  /** The idempotency key that deleted the previous generation. */
  deletionKey: string | null;
}

export class CatalogUsers implements Users {
  readonly counts = { logsCreated: 0, deletionsRepeated: 0 };
  readonly #kit: Kit;
  /** The groups that get logs. Some may not exist at first. */
  readonly #targets: readonly string[];
  readonly #owned: Owned[] = [];
  /** The group of each "name generation", and those whose creation was acknowledged. */
  readonly #groups = new Map<string, string>();
  readonly #created = new Set<string>();
  /** By name, the least generation that a call from now on may see. */
  readonly #least = new Map<string, number>();
  #names = 0;

  constructor(kit: Kit) {
    this.#kit = kit;
    this.#targets = ["g1", ...targetsOf(kit.world.plan)];
  }

  begin(count: number): Promise<void>[] {
    return Array.from({ length: count }, (_, index) => this.#use(this.#kit.client(`registrar ${index + 1}`)));
  }

  async finish(client: Client): Promise<void> {
    for (;;) {
      const reply = await this.#ask(client, (api, options) => api.logs(options));
      if (reply.ok) {
        for (const owned of this.#owned) {
          this.#compare(
            owned,
            reply.value.find(({ name }) => name === owned.name),
          );
        }
        return;
      }
      await client.pause(20);
    }
  }

  check(): void {}

  async #use(client: Client): Promise<void> {
    const { prng } = client;
    const mine: Owned[] = [];
    while (!client.closing) {
      await client.pause(this.#kit.thinkMs);
      client.moveOn();
      const chance = prng.unit();
      if (chance < 0.35) await this.#contest(client);
      else if (chance < 0.45 || mine.length === 0) await this.#add(client, mine);
      else if (chance < 0.55) await this.#retain(client, prng.pick(mine));
      else if (chance < 0.62) await this.#replace(client, mine, prng.pick(mine));
      else if (chance < 0.8) await this.#repeatDeletion(client, prng.pick(mine));
      else await this.#sample(client, prng.pick(mine));
    }
  }

  /** Several clients create and delete the same names, in any group. */
  async #contest(client: Client): Promise<void> {
    const name = client.prng.pick(contested);
    const least = this.#least.get(name) ?? -1;
    if (client.prng.chance(0.3)) {
      const deleted = await this.#ask(client, (api, options) => api.log(name).delete(options));
      // Half a step: that generation is gone, but the next one may not exist yet.
      if (deleted.ok) this.#raise(name, Math.floor(least) + 0.5);
      return;
    }
    const group = client.prng.pick(this.#targets);
    const reply = await this.#ask(
      client,
      (api, options) => api.log(name).create({ group, ...options }),
      ["exists-differently", ...this.#absence(group)],
    );
    if (!reply.ok) return;
    const { generation = 0, created } = reply.value;
    const log = `${name} ${generation}`;
    demand(generation >= least, "catalog", () => `${client.name} gets ${log}, which had been deleted`);
    demand(!created || !this.#created.has(log), "catalog", () => `${log} was created twice`);
    const known = this.#groups.get(log) ?? group;
    demand(
      (this.#mayBeIn(name, group, known) || this.#mayBeIn(name, known, group) ||
        this.#mayBeIn(name, reply.value.group, known)) &&
        this.#mayBeIn(name, reply.value.group, group),
      "catalog",
      () => `${log} is in ${known} and ${group}`,
    );
    if (created) this.#created.add(log);
    this.#groups.set(log, group);
    this.#raise(name, generation);
  }

  #raise(name: string, least: number): void {
    this.#least.set(name, Math.max(least, this.#least.get(name) ?? -1));
  }

  async #add(client: Client, mine: Owned[]): Promise<void> {
    const name = `owned-${++this.#names}`;
    const group = client.prng.pick(this.#targets);
    await this.#create(client, mine, { name, group, generation: 0, keeps: 1, deletionKey: null });
  }

  /** A log whose creation fails is abandoned. */
  async #create(client: Client, mine: Owned[], owned: Owned): Promise<void> {
    const settings = { group: owned.group, retention: { records: owned.keeps } };
    const reply = await this.#ask(
      client,
      (api, options) => api.log(owned.name).create({ ...settings, ...options }),
      this.#absence(owned.group),
    );
    if (!reply.ok) return;
    this.#compare(owned, reply.value);
    this.counts.logsCreated++;
    mine.push(owned);
    this.#owned.push(owned);
  }

  /** After a failure the command may still be applied at any time, so the retention is unknown from then on. */
  async #retain(client: Client, owned: Owned): Promise<void> {
    if (owned.keeps === 0) return;
    const records = owned.keeps + 1;
    const reply = await this.#ask(
      client,
      (api, options) => api.log(owned.name).retain({ records }, options),
    );
    if (reply.ok) owned.keeps = records;
    else if (reply.outcome !== "none") owned.keeps = 0;
    await this.#sample(client, owned);
  }

  async #replace(client: Client, mine: Owned[], owned: Owned): Promise<void> {
    if (owned.keeps === 0) return;
    for (const list of [mine, this.#owned]) list.splice(list.indexOf(owned), 1);
    const idempotencyKey = `delete ${owned.name} ${owned.generation}`;
    const reply = await this.#ask(
      client,
      (api, options) => api.log(owned.name).delete({ idempotencyKey, ...options }),
    );
    if (!reply.ok) return;
    demand(reply.value.existed, "catalog", () => `${client.name} cannot find ${owned.name} to delete it`);
    const group = client.prng.pick(this.#targets);
    await this.#create(client, mine, {
      ...owned,
      group,
      generation: owned.generation + 1,
      deletionKey: idempotencyKey,
    });
  }

  async #repeatDeletion(client: Client, owned: Owned): Promise<void> {
    const { name, deletionKey: idempotencyKey } = owned;
    if (idempotencyKey === null) return;
    const reply = await this.#ask(
      client,
      (api, options) => api.log(name).delete({ idempotencyKey, ...options }),
    );
    if (!reply.ok) return;
    this.counts.deletionsRepeated++;
    demand(reply.value.replayed === true, "catalog", () => `"${idempotencyKey}" was applied twice`);
  }

  async #sample(client: Client, owned: Owned): Promise<void> {
    client.moveOn();
    const reply = await this.#ask(client, (api, options) => api.log(owned.name).info(options));
    if (reply.ok || reply.code === "not-found") this.#compare(owned, reply.ok ? reply.value : undefined);
  }

  #compare({ name, group, generation, keeps }: Owned, info: LogInfo | undefined): void {
    demand(
      info !== undefined && this.#mayBeIn(name, info.group, group) && info.generation === generation &&
        (keeps === 0 || info.retention?.records === keeps),
      "catalog",
      () =>
        `${name} should be generation ${generation} in ${group} and keep ${keeps}, but is ${
          JSON.stringify(info)
        }`,
    );
  }

  /** The errors for a group that has yet to be added, or is removed. */
  #absence(group: string): Expected {
    const isLasting = this.#kit.world.plan.topology.groups.some(({ name }) => name === group);
    return isLasting ? [] : [because("unknown-group", "group-not-known-yet", "being-removed")];
  }

  #mayBeIn(name: string, group: string, createdIn: string): boolean {
    const { residency, shardChanges } = this.#kit.world;
    // A log in any shard of a region satisfies a request for another.
    return group === createdIn || residency.mayHaveMoved(name, group) ||
      shardChanges.wereShards(group, createdIn);
  }

  #ask<T>(
    client: Client,
    call: (api: Api, options: CallOptions) => Promise<T>,
    expects?: Expected,
  ): Promise<Reply<T>> {
    return client.ask((api) => call(api, { timeoutMs: client.timeoutMs }), expects);
  }
}
