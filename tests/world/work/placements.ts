/**
 * Tenants that write, move to another group and purge their old values, without a break. In the end, no disk outside a
 * tenant's region has one of its values, and none has a purged one. A tenant that stays must keep its history meanwhile.
 */
import type { NodeId } from "../../../core/ids.ts";
import { allGroups } from "../../../core/topology.ts";
import type { ClusterDocument } from "../../../edge/cluster/document/document.ts";
import { isGlobal } from "../../../edge/cluster/document/policy.ts";
import { prefixEnd } from "../../../services/machines/keys.ts";
import { excused } from "../../search/excusing.ts";
import { demand } from "../../sim/oracle/violation.ts";
import { ErasureDeadline, reclaiming, type Remainder } from "../check/erasure_deadline.ts";
import { because, type Facts, factsOf } from "../check/facts.ts";
import { continuesInBackground } from "../check/recorded.ts";
import { validReason } from "../check/refusals.ts";
import { ownerOf } from "../check/residency.ts";
import type { Client } from "../client.ts";
import { homesOf } from "../features/feature.ts";
import type { Incarnation } from "../machine.ts";
import { Erasures, isHomeOf } from "./erasures.ts";
import type { Kit, Users } from "./kit.ts";

interface Written {
  readonly key: string;
  readonly value: string;
  readonly version: string;
}

const prefixes = ["b-home1/", "y-home2/"];
/** It lies between those of other tenants. */
const staying = "b-home2/k";

export class Placements implements Users {
  readonly counts = { placements: 0, purges: 0, purgedValues: 0, valuesLookedFor: 0 };
  readonly #kit: Kit;
  readonly #erasures: Erasures;
  /** The key of each value that was sent. */
  readonly #sent = new Map<string, string>();
  readonly #purged = new Set<string>();
  /** The value of each key, unless a write with an unknown outcome may have replaced it. */
  readonly #current = new Map<string, Written>();
  readonly #uncertain = new Set<string>();

  constructor(kit: Kit) {
    this.#kit = kit;
    this.#erasures = new Erasures(kit, (client, prefix) => this.#place(client, prefix));
  }

  begin(count: number): Promise<void>[] {
    return [
      ...prefixes.slice(0, count).map((prefix) => this.#live(this.#kit.client(`tenant ${prefix}`), prefix)),
      this.#stay(this.#kit.client("staying tenant")),
      ...this.#erasures.begin(),
    ];
  }

  started(incarnation: Incarnation): void {
    this.#erasures.started(incarnation);
  }

  async finish(client: Client): Promise<void> {
    for (const { key, value } of this.#current.values()) {
      if (this.#uncertain.has(key)) continue;
      const ask = () => client.ask(({ kv }) => kv.get(key, { timeoutMs: client.timeoutMs }));
      let reply = await ask();
      for (; !reply.ok; reply = await ask()) await client.pause(20);
      demand(reply.value?.text() === value, "erasure", () => `${key} has lost its current value ${value}`);
    }
  }

  check(): void {}

  async #live(client: Client, prefix: string): Promise<void> {
    const { prng } = client;
    const { world } = this.#kit;
    const replaced: Written[] = [];
    while (!world.isHealed) {
      for (let left = prng.between(1, 3); left > 0; left--) {
        await client.pause(20);
        await this.#write(client, prefix + prng.int(3), replaced);
      }
      if (prng.chance(0.4)) await this.#purge(client, prefix, replaced);
      await this.#place(client, prefix);
    }
  }

  async #place(client: Client, prefix: string): Promise<string | undefined> {
    const { world } = this.#kit;
    const target = client.prng.pick(homesOf(world.plan.topology));
    const before = { ...world.topology };
    const options = { timeoutMs: client.timeoutMs };
    // Cancelling the move of a range also cancels that of a tenant inside it.
    const mayBeCancelled = world.plan.orders.some((order) =>
      order.kind === "move-keys" && order.cancelAfterMs !== undefined && order.group === target &&
      order.from <= prefix && (order.to === null || prefix < order.to)
    );
    const reply = await client.askEmbedded((node) => node.place(prefix, target, options), [
      continuesInBackground,
      ...mayBeCancelled ? [because("move-cancelled")] : [],
      "bad-request",
    ]);
    if (reply.ok) {
      if (reply.value.from.length > 0) this.counts.placements++;
      return reply.value.erasure;
    }
    const { error } = reply;
    if (error?.code !== "bad-request") return;
    demand(
      [before, world.topology].some((one) =>
        mayRefuse(factsOf(error), one as ClusterDocument, prefix, target)
      ),
      "placement",
      () => `${client.name} gets bad-request without a reason: ${error.message}`,
    );
  }

  async #write(client: Client, key: string, replaced: Written[]): Promise<void> {
    const options = { timeoutMs: client.timeoutMs };
    const value = client.prng.chance(0.2) ? null : `<home ${this.#sent.size}>`;
    if (value !== null) this.#sent.set(value, key);
    else this.#kit.versions.unknownDeletion(key, 0);
    const reply = await client.ask(async ({ kv }) => {
      if (value === null) return void await kv.delete(key, options);
      const result = await kv.put(key, value, options);
      return result.ok ? { key, value, version: result.version } : undefined;
    });
    if (!reply.ok) return void (reply.outcome === "unknown" && this.#uncertain.add(key));
    const before = this.#current.get(key);
    if (before !== undefined) replaced.push(before);
    if (reply.value === undefined) this.#current.delete(key);
    else this.#current.set(key, reply.value);
  }

  async #purge(client: Client, prefix: string, replaced: Written[]): Promise<void> {
    const { timeoutMs } = client;
    const purgedAt = this.#kit.world.retention.purging({ from: prefix, to: prefixEnd(prefix) });
    const reply = await client.askEmbedded(({ kv }) => kv.purge({ prefix }, { timeoutMs }));
    if (!reply.ok) return void (reply.outcome === "none" && purgedAt(""));
    purgedAt(reply.value.position);
    this.counts.purges++;
    const purged = replaced.splice(0);
    for (const { value } of purged) this.#purged.add(value);
    this.counts.purgedValues += purged.length;
    // A purge waits for each replica, but not for one that is cut off or slow.
    const { causes } = this.#kit.world.errors;
    const hasWaited = reply.answeredAt - reply.calledAt < Math.min(2_000, timeoutMs / 2) &&
      causes.lastAt("a disturbance") < reply.calledAt - 1_000;
    if (purged.length === 0 || !hasWaited) return;
    const { key, value, version: at } = client.prng.pick(purged);
    client.moveOn();
    const read = await client.ask(({ kv }) => kv.get(key, { at, timeoutMs }), ["compacted"]);
    demand(!read.ok, "erasure", () => `n${read.node} has read ${key} at ${at}, after ${value} was purged`);
  }

  async #stay(client: Client): Promise<void> {
    const { retention } = this.#kit.world;
    const options = { timeoutMs: client.timeoutMs };
    const written: Written[] = [];
    while (!client.closing) {
      await client.pause(100);
      const value = String(written.length);
      const put = await client.ask(({ kv }) => kv.put(staying, value, options));
      if (put.ok && put.value.ok) written.push({ key: staying, value, version: put.value.version });
      if (written.length === 0) continue;
      const { value: old, version: at } = client.prng.pick(written);
      const read = await client.ask(({ kv }) => kv.get(staying, { ...options, at }), ["compacted"]);
      if (read.ok) {
        demand(read.value?.text() === old, "placement", () => `${staying} was not ${old} at ${at}`);
      } else if (read.code === "compacted") {
        const range = { from: staying, to: `${staying}\0` };
        retention.compacted({ who: client.name, position: at, range }, read.error!);
      }
    }
  }

  async checkDisks(): Promise<void> {
    const { world } = this.#kit;
    // The journal is not trimmed while a group lacks the majority of its replicas.
    const isMost = (nodes: readonly NodeId[]): boolean =>
      2 * nodes.filter((node) => world.reachable().includes(node)).length > nodes.length;
    if (
      !allGroups(world.topology).every(({ learners }) => isMost(learners)) &&
      excused("erasure-without-majority")
    ) return;
    this.counts.valuesLookedFor += this.#sent.size;
    const { loop, loop: { queue } } = world;
    for (const deadline = new ErasureDeadline(queue.now);; await loop.sleep(250)) {
      const incomplete = await this.#erasures.incomplete();
      const left = [...incomplete, ...world.reachable().flatMap((node) => this.#leftAt(node) ?? [])];
      if (left.length === 0) return;
      deadline.check(queue.now, left, [
        ...world.holds.delayed(world.topology, world.reachable()),
        ...reclaiming(world),
      ]);
    }
  }

  /** A value that must not stay on this node's disk. */
  #leftAt(node: NodeId): Remainder | null {
    const { topology, machines } = this.#kit.world;
    const { disk, incarnation } = machines.get(node)!;
    // The operator deletes the others.
    for (const file of disk.names.filter((name) => !/^(aside|damaged)-/.test(name))) {
      for (const value of new Set(disk.text(file).match(/<home \d+>/g))) {
        const key = this.#sent.get(value)!;
        const owner = topology.groups.find(({ id }) => id === ownerOf(topology, key))!;
        const isHome = isHomeOf(topology, key, node);
        if (isHome && !this.#purged.has(value)) continue;
        const why = isHome ? "was purged" : `has moved to ${owner.name}`;
        const state = JSON.stringify(incarnation?.checkpoints?.erasure());
        return {
          node: `n${node}`,
          text: `n${node} has ${value} of ${key}, which ${why}, in ${file}; its erasure: ${state}`,
        };
      }
    }
    return null;
  }
}

/** Whether the manual gives the reason (docs/building/tenants.md), and it holds in this configuration. */
function mayRefuse(refusal: Facts, document: ClusterDocument, prefix: string, target: string): boolean {
  const global = document.regions?.find(isGlobal)?.group;
  if (refusal.kind === "not-a-home") {
    return !document.groups.some(({ id, name, closed }) =>
      name === target && id !== global && closed === undefined
    );
  }
  if (refusal.kind === "global-prefix") return ownerOf(document, prefix) === global;
  return validReason(refusal, document, {}) !== undefined;
}
