/**
 * Programs with a client of their own, which has all URLs and routes by hints. Each write must get a greater position than
 * all that its client has seen, whichever nodes and groups serve them. A few tenants get most of the calls.
 */
import { demand } from "../../sim/oracle/violation.ts";
import type { Client } from "../client.ts";
import { tenantsPrefix } from "../features/shards.ts";
import type { Api } from "../fronts.ts";
import { groupOfKey, type Kit, newValue, type Users } from "./kit.ts";

export const tenants: readonly string[] = Array.from({ length: 8 }, (_, at) => `${tenantsPrefix}${at}/`);
const keys = [
  ...tenants.flatMap((tenant) => [`${tenant}a`, `${tenant}b/c`, `${tenant}d`]),
  "n-routed",
  "z-routed",
];

/** A new shard has usually been filled by then, so that the balancer has to correct that. */
const hotFromMs = 2_500;

export class Routed implements Users {
  readonly counts = { orderedWrites: 0 };
  readonly #kit: Kit;

  constructor(kit: Kit) {
    this.#kit = kit;
  }

  begin(count: number): Promise<void>[] {
    return Array.from({ length: count }, (_, index) => this.#run(this.#kit.client(`router ${index + 1}`)));
  }

  async finish(client: Client): Promise<void> {
    await Promise.all(keys.map(async (key) => {
      while (await this.#get(client, key, null) === null) await client.pause(20);
    }));
  }

  check(): void {}

  async #run(client: Client): Promise<void> {
    const { world, thinkMs } = this.#kit;
    const { prng } = client;
    const api = world.fronts.ownClient();
    const hot = this.#kit.prng.split("hot tenants").pick([keys.slice(0, 9), keys.slice(15, 24)]);
    for (let seen = ""; !client.closing; await client.pause(Math.max(60, Math.min(2 * thinkMs, 150)))) {
      // Without a pause, so that a small skew is enough to reverse them.
      for (let left = prng.between(1, 4); left > 0; left--) {
        const key = prng.pick(world.elapsedMs > hotFromMs && prng.chance(0.95) ? hot : keys);
        const isWrite = prng.chance(0.7);
        const position = await (isWrite ? this.#put(client, key, api) : this.#get(client, key, api));
        if (position === null) break;
        if (isWrite) this.#checkOrder(client, seen, position);
        if (isWrite || position > seen) seen = position;
      }
    }
  }

  #checkOrder({ name }: Client, seen: string, position: string): void {
    this.counts.orderedWrites++;
    demand(
      position > seen,
      "client-order",
      () => `${name} writes at ${position}, after its client has seen ${seen}`,
    );
  }

  /** Returns the version of the write; null if it has failed. */
  async #put(client: Client, key: string, api: Api): Promise<string | null> {
    const { world, versions } = this.#kit;
    const value = newValue(world, { keys: [key] });
    const reply = await client.askAs(
      world.fronts.token,
      () => api.kv.put(key, value, { timeoutMs: client.timeoutMs }),
    );
    if (!reply.ok) {
      if (reply.outcome === "none") versions.refused(value, reply.code);
      return null;
    }
    const { calledAt, answeredAt } = reply;
    const { version: position } = reply.value as { readonly version: string };
    world.acknowledged.acknowledge(value, groupOfKey(world, key), client);
    const who = client.name;
    versions.tell({ key, value, version: position, position, calledAt, answeredAt, linearizable: true, who });
    return position;
  }

  /** Returns the version that it has read, or ""; null if it has failed. Without `api`, it calls the client's node. */
  async #get(client: Client, key: string, api: Api | null): Promise<string | null> {
    const read = ({ kv }: Api) => kv.read(key, { timeoutMs: client.timeoutMs });
    const reply =
      await (api === null ? client.ask(read) : client.askAs(this.#kit.world.fronts.token, () => read(api)));
    if (!reply.ok) return null;
    const { value: { entry, position }, calledAt, answeredAt } = reply;
    const [value, version, who] = [entry?.text() ?? null, entry?.version ?? "", client.name];
    this.#kit.versions.tell({ key, value, version, position, calledAt, answeredAt, linearizable: true, who });
    return version;
  }
}
