/**
 * Steady load across three regions. At a node of each, clients make sales and send messages: for their own region, for each pair
 * and for all three. A sale counts on a busy key and appends to a log in each of its regions, so all of them conflict. Each call
 * tells the oracles which groups it needs, and each region's listener must keep up with the messages that those spare.
 */
import type { Millis, NodeId } from "../../../core/ids.ts";
import { formatPosition, start } from "../../../core/position.ts";
import { excused } from "../../search/excusing.ts";
import { demand } from "../../sim/oracle/violation.ts";
import type { Needs } from "../check/availability.ts";
import { Client } from "../client.ts";
import { regionsOf } from "../features/faults.ts";
import { has } from "../features/feature.ts";
import type { Api } from "../fronts.ts";
import { follow, type Kit, type Users } from "./kit.ts";

interface Shop {
  readonly group: string;
  readonly id: number;
  readonly key: string;
  readonly log: string;
  readonly node: NodeId;
  /** What its listener has received, in order. */
  readonly heard: Set<string>;
}

interface Sent {
  readonly isSale: boolean;
  readonly shops: readonly Shop[];
  outcome: "applied" | "none" | "unknown";
}

const prefixes = ["a", "p", "z"];
/** By their distance from the client's own region. */
const routes = [[0], [0, 1], [0, 2], [1, 2], [0, 1, 2]];
const thinkMs: Millis = 250;
const timeoutMs: Millis = 6_000;

export class Sales implements Users {
  readonly counts = { "sales: spared calls": 0, "sales: spared deliveries": 0, "sales: audits": 0 };
  readonly #kit: Kit;
  readonly #shops: readonly Shop[];
  readonly #sent = new Map<string, Sent>();

  constructor(kit: Kit) {
    const { plan } = kit.world;
    this.#kit = kit;
    this.#shops = regionsOf(plan).map((nodes, at) => {
      const { name: group, id } = plan.topology.groups[at]!;
      const [key, log] = [`${prefixes[at]}-sold`, `${prefixes[at]}-sales`];
      return { group, id, key, log, node: kit.prng.split(`shop ${at}`).pick(nodes), heard: new Set() };
    });
  }

  begin(): Promise<void>[] {
    const opened = Promise.all(this.#shops.map((shop) => this.#open(shop)));
    for (const shop of this.#shops) this.#listen(shop).catch((error) => this.#kit.world.loop.fail(error));
    return this.#shops.flatMap(({ node }, at) =>
      routes.map(async (route) => {
        const shops = route.map((step) => this.#shops[(at + step) % this.#shops.length]!);
        await opened;
        await this.#use(this.#client(`seller ${at + 1}-${route.join("")}`, node), shops);
      })
    );
  }

  /** Each sale is in all its logs or in none, as its caller was told, and each key has counted its log. */
  async finish(client: Client): Promise<void> {
    for (const shop of this.#shops) await this.#open(shop, client);
    for (;; await client.pause(50)) {
      const reply = await client.ask((api) => Promise.all(this.#shops.map((shop) => booksOf(api, shop))));
      // A call whose outcome is unknown may still take effect between the reads.
      if (!reply.ok || reply.value.some(({ before, after }) => before !== after)) continue;
      this.#shops.forEach(({ key }, at) => {
        const { after, sales } = reply.value[at]!;
        demand(after === sales.length, "sales", () => `${key} is ${after}, and its log has ${sales.length}`);
      });
      this.#audit(reply.value.map(({ sales }) => sales));
      this.counts["sales: audits"]++;
      return;
    }
  }

  check(): void {}

  #audit(lists: readonly (readonly string[])[]): void {
    for (const [id, { shops, outcome, isSale }] of this.#sent) {
      if (!isSale) continue;
      const found = lists.map((list) => list.filter((one) => one === id).length);
      const isApplied = outcome === "unknown" ? found.some((count) => count > 0) : outcome === "applied";
      demand(
        this.#shops.every((shop, at) => found[at] === (isApplied && shops.includes(shop) ? 1 : 0)),
        "sales",
        () =>
          `${id} for ${
            shops.map(({ group }) => group)
          } has the outcome ${outcome}, and the logs have it ${found} times`,
      );
    }
  }

  #client(name: string, node: NodeId): Client {
    return new Client(this.#kit.world, name, this.#kit.prng.split(name), timeoutMs, node);
  }

  async #open({ log, group }: Shop, client: Client = this.#kit.client(`opener of ${log}`)): Promise<void> {
    const create = (api: Api): Promise<unknown> =>
      api.log(log).create({ group, timeoutMs: client.timeoutMs });
    // It may have moved.
    for (; !client.closing || client.pinned; await client.pause(50)) {
      const reply = await client.ask(create, ["exists-differently"]);
      if (reply.ok || reply.code === "exists-differently") return;
    }
  }

  async #use(client: Client, shops: readonly Shop[]): Promise<void> {
    const { world } = this.#kit;
    const groups = shops.map(({ id }) => id);
    for (await client.pause(thinkMs); !client.closing && !world.losses.any; await client.pause(thinkMs)) {
      const isSale = client.prng.chance(0.6);
      const id = `${isSale ? "sale" : "note"}-${this.#sent.size}`;
      const sent: Sent = { isSale, shops, outcome: "unknown" };
      this.#sent.set(id, sent);
      const needs: Needs = { groups, keys: isSale ? shops.map(({ key }) => key) : [] };
      const send = (api: Api): Promise<unknown> =>
        isSale
          ? shops.reduce((all, { key, log }) => all.sum(key).append(log, id), api.txn()).commit({ timeoutMs })
          : api.multicast(shops.map(({ group }) => group), id, { timeoutMs });
      const reply = await client.ask(send, [], isSale && has(world.plan, "log-moves") ? undefined : needs);
      sent.outcome = reply.ok || reply.error?.outcome === "applied" ? "applied" : reply.outcome;
      const { calledAt } = reply;
      if (world.errors.lostRegion.spares({ calledAt, needs, nodes: [reply.node] })) {
        this.counts["sales: spared calls"]++;
      }
      for (const shop of !isSale && sent.outcome === "applied" ? shops : []) this.#expect(shop, id, calledAt);
    }
  }

  /** A message that has committed must reach the other regions' listeners, even if it is for the lost region too. */
  #expect({ id: group, node, heard }: Shop, id: string, calledAt: Millis): void {
    const { loop, loop: { queue }, errors: { lostRegion } } = this.#kit.world;
    const scope = { calledAt, needs: { groups: [group], keys: [] }, nodes: [node] };
    const dueAt = Math.max(calledAt + lostRegion.allowedMs(scope, true), queue.now + lostRegion.usualMs);
    loop.sleep(dueAt - queue.now).then(() => {
      if (!lostRegion.spares(scope)) return;
      demand(
        heard.has(id),
        "lost-region",
        () => `the listener at n${node} lacks ${id}, which was sent at ${Math.round(calledAt)} ms`,
      );
      this.counts["sales: spared deliveries"]++;
    }).catch((error) => loop.fail(error));
  }

  async #listen(shop: Shop): Promise<void> {
    const { world } = this.#kit;
    const client = this.#client(`listener of ${shop.group}`, shop.node);
    client.embeddings++;
    const options = { after: formatPosition(start) };
    for (; !client.closing && !world.losses.any; await world.loop.sleep(50)) {
      const source = client.source();
      if (source === null) continue;
      const open = (api: Api) => api.deliveries([shop.group], { ...options });
      await follow(world, source, { who: client.name, open, options }, (event) => {
        if (event.kind === "message") this.#hear(shop, event.text());
        if (event.kind !== "stalled") options.after = event.position;
        return !client.closing;
      });
    }
  }

  #hear(shop: Shop, id: string): void {
    const sent = this.#sent.get(id);
    if (sent === undefined || this.#kit.world.losses.any && excused("struck-data")) return;
    demand(
      sent.outcome !== "none" && sent.shops.includes(shop) && !shop.heard.has(id),
      "sales",
      () => `the listener of ${shop.group} gets ${id}, which has failed, is not for it, or has come before`,
    );
    shop.heard.add(id);
  }
}

async function booksOf(
  api: Api,
  { key, log }: Shop,
): Promise<{ readonly before: number; readonly after: number; readonly sales: readonly string[] }> {
  const count = async (): Promise<number> => Number((await api.kv.get(key))?.text() ?? 0);
  const [before, sales] = [await count(), [] as string[]];
  for (let hasMore = true; hasMore;) {
    const { records } = await api.log(log).read({ from: sales.length });
    sales.push(...records.map((record) => record.text()));
    hasMore = records.length > 0;
  }
  return { before, sales, after: await count() };
}
