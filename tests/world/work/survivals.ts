/**
 * Clients whose checks hold across a forced recovery. Only what the lost region stored before the loss may be missing, and
 * a read of its past must then fail. Transactions stay atomic among the other regions, and etcd's revisions keep rising.
 */
import type { Millis } from "../../../core/ids.ts";
import { groupName, type Topology } from "../../../core/topology.ts";
import { excused } from "../../search/excusing.ts";
import { demand } from "../../sim/oracle/violation.ts";
import { ownerOf } from "../check/residency.ts";
import type { Client } from "../client.ts";
import { has } from "../features/feature.ts";
import type { Api } from "../fronts.ts";
import type { Wipes } from "../wipes.ts";
import { Adapter } from "./adapters.ts";
import type { Kit, Users } from "./kit.ts";
import { textOf } from "./saved.ts";

export const regions: readonly { readonly name: string; readonly prefix: string }[] = [
  { name: "g1", prefix: "a" },
  { name: "g2", prefix: "n" },
  { name: "g3", prefix: "z" },
];
const tenantsOf = (prefix: string): string[] => [`${prefix}-staying/`, `${prefix}-moving/`];
const tenants = regions.flatMap(({ prefix }) => tenantsOf(prefix));
const thinkMs = 120;
const pastReads = 12;

/** An acknowledged put. No key is written twice. */
interface Put {
  readonly key: string;
  readonly version: string;
  readonly calledAt: Millis;
  state: "present" | "unknown" | "deleted";
}

interface Append {
  readonly log: string;
  readonly offset: number;
  readonly text: string;
  readonly calledAt: Millis;
}

export class Survivals implements Users {
  readonly #kit: Kit;
  readonly #etcd: Adapter;
  readonly #puts: Put[] = [];
  readonly #appends: Append[] = [];
  /** For each kind of transaction, the counters that it increments. */
  readonly #tallies: readonly (readonly string[])[];
  #revision = 0n;
  #written = 0;

  constructor(kit: Kit) {
    this.#kit = kit;
    this.#tallies = kit.world.plan.wipe!.tallies.map((name) =>
      [...name].map((prefix) => `${prefix}-tally-${name}`)
    );
    this.#etcd = new Adapter(kit, "etcd");
  }

  begin(): Promise<void>[] {
    this.#kit.versions.unreportedDeletions(tenants);
    return [
      ...regions.map(({ prefix }, index) =>
        this.#repeat(`writer ${index + 1}`, thinkMs, (client) => this.#write(client, prefix))
      ),
      ...this.#tallies.map((keys, index) =>
        this.#repeat(
          `tallier ${index + 1}`,
          thinkMs,
          (client) => client.ask((api) => tally(api, keys, client)),
        )
      ),
      this.#repeat("etcd writer", 2 * thinkMs, (client) => this.#putEtcd(client)),
    ];
  }

  async finish(client: Client): Promise<void> {
    const options = { timeoutMs: client.timeoutMs };
    const entries = await this.#insist(client, "a scan", ({ kv }) => Array.fromAsync(kv.list(options)));
    const found = new Set(entries.map(({ key }) => key));
    for (const put of this.#puts) this.#judge(put, found.has(put.key), client);
    const missing = this.#puts.filter(({ key, state }) => state === "present" && !found.has(key));
    if (missing.length > 0) this.#kit.world.coverage.add("recoveries: scans that miss lost keys");
    for (const some of [missing, this.#puts]) {
      for (const put of client.prng.shuffle([...some]).slice(0, pastReads)) await this.#readPast(client, put);
    }
    for (const keys of this.#tallies) {
      const intact = keys.filter((key) => !(this.#wipes.mayHaveLost(key, 0) && excused("split-commands")));
      const counts = await this.#insist(client, `a read of ${keys}`, async (api) => {
        const txn = api.txn();
        for (const key of keys) txn.get(key);
        const read = await txn.commit(options);
        return read.ok
          ? read.results.flatMap((one, at) =>
            one.kind === "get" && intact.includes(keys[at]!) ? [one.entry?.text()] : []
          )
          : [];
      });
      demand(new Set(counts).size <= 1, "recovery", () => `${intact} have parts of transactions: ${counts}`);
      await this.#insist(client, `a transaction on ${keys}`, (api) => tally(api, keys, client));
    }
    for (const tenant of tenants) {
      await this.#insist(client, `a put in ${tenant}`, ({ kv }) => kv.put(`${tenant}last`, "", options));
      await this.#checkLog(client, `${tenant}log`);
    }
    while (!await this.#putEtcd(client)) await client.pause(100);
  }

  check(): void {}

  /** Creates each log in the group of its tenant's keys. */
  static async createLogs(api: Api, topology: Topology): Promise<void> {
    await Promise.all(
      tenants.map((one) =>
        api.log(`${one}log`).create({ group: groupName(topology, ownerOf(topology, one)) })
      ),
    );
  }

  static owns(log: string): boolean {
    return tenants.some((tenant) => log.startsWith(tenant));
  }

  get #wipes(): Wipes {
    return this.#kit.world.wipes!;
  }

  async #repeat(name: string, thinkMs: Millis, act: (client: Client) => Promise<unknown>): Promise<void> {
    const client = this.#kit.client(name);
    await this.#wipes.prepared;
    while (!client.closing) {
      await act(client);
      await client.pause(thinkMs);
    }
  }

  async #write(client: Client, prefix: string): Promise<void> {
    const { prng, timeoutMs, now: calledAt } = client;
    const [tenant, chance] = [prng.pick(tenantsOf(prefix)), prng.unit()];
    const earlier = this.#puts.filter(({ key }) => key.startsWith(tenant));
    const key = `${tenant}${++this.#written}`;
    if (chance < 0.5 || earlier.length === 0) {
      const reply = await client.ask(({ kv }) => kv.put(key, key, { timeoutMs, ifVersion: null }));
      if (!reply.ok || !reply.value.ok) return;
      this.#puts.push({ key, version: reply.value.version, calledAt, state: "present" });
    } else if (chance < 0.7) {
      const log = `${tenant}log`;
      if (this.#isBeingRestored(log)) return;
      const reply = await client.ask((api) => api.log(log).append(key, { timeoutMs }));
      if (reply.ok && reply.value.ok) {
        this.#appends.push({ log, offset: reply.value.first, text: key, calledAt });
      }
    } else if (chance < 0.8) {
      const put = prng.pick(earlier);
      put.state = "unknown";
      if ((await client.ask(({ kv }) => kv.delete(put.key, { timeoutMs }))).ok) put.state = "deleted";
    } else {
      client.moveOn();
      const put = prng.pick(earlier);
      const reply = await client.ask(({ kv }) => kv.get(put.key, { timeoutMs }));
      if (reply.ok) this.#judge(put, reply.value !== null, client);
    }
  }

  /** Unless its group is closed, an append could take the offset of a saved record. The restore would report that. */
  #isBeingRestored(log: string): boolean {
    const { operator, plan } = this.#kit.world;
    return operator.stage.startsWith("the restore") && !has(plan, "closed-restore") &&
      this.#wipes.mayHaveLost(log, 0);
  }

  #judge(
    { key, state, calledAt, version }: Put,
    isFound: boolean,
    { name, node, pinned: isFinal }: Client,
  ): void {
    const mayBeLost = this.#wipes.mayHaveLost(key, calledAt) &&
      (isFound || !isFinal || !this.#wipes.isRestored(key));
    demand(
      state === "unknown" || isFound === (state === "present") || mayBeLost && excused("only-lost-copies"),
      "recovery",
      () =>
        `${name} at n${node} ${
          isFound ? "finds the deleted" : "misses the acknowledged"
        } key "${key}" of ${version}, written at ${Math.round(calledAt)} ms`,
    );
  }

  async #readPast(client: Client, { key, version }: Put): Promise<void> {
    const reply = await client.ask(({ kv }) => kv.get(key, { at: version, timeoutMs: client.timeoutMs }));
    demand(
      !reply.ok || reply.value?.version === version,
      "recovery",
      () => `n${reply.node} denies that "${key}" existed at its own version ${version}`,
    );
  }

  async #checkLog(client: Client, name: string): Promise<void> {
    const options = { timeoutMs: client.timeoutMs };
    const texts = await this.#insist(client, `the use of the log ${name}`, async (api) => {
      const log = api.log(name);
      if (this.#wipes.mayHaveLost(name, 0)) await log.create(options);
      await log.append("last", options);
      const { first, next: end } = (await log.info(options))!;
      const texts = new Map<number, string>();
      for (let from = first; from < end;) {
        const { records, next } = await log.read({ from, ...options });
        for (const record of records) texts.set(record.offset, record.text());
        from = next;
      }
      return texts;
    });
    for (const { log, offset, text, calledAt } of this.#appends) {
      demand(
        log !== name || texts.get(offset) === text ||
          this.#wipes.mayHaveLost(log, calledAt) && excused("only-lost-copies"),
        "recovery",
        () =>
          `${log} has ${texts.get(offset)} at ${offset}, instead of ${text}, appended at ${
            Math.round(calledAt)
          } ms`,
      );
    }
  }

  async #putEtcd(client: Client): Promise<boolean> {
    client.moveOn();
    const before = this.#revision;
    const body = JSON.stringify({ key: btoa(`fence-${client.prng.int(8)}`), value: "" });
    const response = await this.#etcd.send(client, { path: "/v3/kv/put", body });
    if (typeof response === "string") return false;
    const revision = BigInt(JSON.parse(textOf(response)).header.revision);
    demand(
      revision > before,
      "recovery",
      () => `n${client.node} hands out etcd's revision ${revision} after ${before}`,
    );
    if (revision > this.#revision) this.#revision = revision;
    return true;
  }

  async #insist<T>(client: Client, what: string, call: (api: Api) => Promise<T>): Promise<T> {
    for (const deadline = client.now + 8_000;; await client.pause(100)) {
      const reply = await client.ask(call);
      if (reply.ok) return reply.value;
      demand(
        client.now < deadline,
        "recovery",
        () => `${what} keeps failing: ${reply.error?.message ?? reply.code}`,
      );
    }
  }
}

function tally(api: Api, keys: readonly string[], { timeoutMs }: Client): Promise<unknown> {
  const txn = api.txn();
  for (const key of keys) txn.sum(key, 1);
  return txn.commit({ timeoutMs });
}
