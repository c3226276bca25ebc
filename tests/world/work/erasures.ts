/**
 * Short-lived tenants, each of which ends with an erase, a purge or a move. At the moment when a node reports that erasure
 * complete, no member's disk may have a value that it covers, from keys or from logs.
 */
import type { NodeId } from "../../../core/ids.ts";
import { hasRole, type Topology } from "../../../core/topology.ts";
import type { LocalNode } from "../../../edge/node/node.ts";
import type { ErasureStatus } from "../../../services/api.ts";
import { parseErasureId } from "../../../services/erasure/id.ts";
import { areShards } from "../../../services/erasure/residency.ts";
import { selects } from "../../../services/log/selection.ts";
import { contains, prefixEnd } from "../../../services/machines/keys.ts";
import { excused } from "../../search/excusing.ts";
import { demand } from "../../sim/oracle/violation.ts";
import type { Remainder } from "../check/erasure_deadline.ts";
import { MissedReceipts } from "../check/missed_receipts.ts";
import { continuesInBackground } from "../check/recorded.ts";
import { ownerOf } from "../check/residency.ts";
import { Client } from "../client.ts";
import type { Incarnation } from "../machine.ts";
import type { Order } from "../orders.ts";
import type { Kit } from "./kit.ts";

const endings = ["erase", "move", "purge"] as const;
const tenantsMax = 6;

interface Claim {
  readonly id: string;
  readonly ending: typeof endings[number];
  readonly prefix: string;
  readonly values: readonly string[];
}

/** Moves a prefix to a random group. Returns the id of its erasure, if that has succeeded. */
type Place = (client: Client, prefix: string) => Promise<string | undefined>;

export class Erasures {
  readonly #kit: Kit;
  readonly #place: Place;
  /** Those that no node has reported complete. */
  readonly #claims = new Set<Claim>();
  /** Those purges that a node has reported complete, which must stay so. */
  readonly #completed: Claim[] = [];
  readonly #missed: MissedReceipts;
  #tenants = 0;

  constructor(kit: Kit, place: Place) {
    this.#kit = kit;
    this.#place = place;
    this.#missed = new MissedReceipts(kit.world);
  }

  started(incarnation: Incarnation): void {
    this.#missed.started(incarnation);
  }

  begin(): Promise<void>[] {
    const client = (name: string): Client => this.#kit.client(name);
    this.#kit.versions.unreportedDeletions(["b-home4/", "y-home4/"]);
    return [
      ...["b-home4/", "y-home4/"].map((parent) => this.#live(client(`tenants ${parent}`), parent)),
      this.#audit(client("auditor")),
    ];
  }

  /** What keeps erasures from being complete. */
  async incomplete(): Promise<Remainder[]> {
    const { world, prng } = this.#kit;
    const client = new Client(world, "last auditor", prng.split("last auditor"), 9_000);
    client.moveOn();
    const found: Remainder[] = [];
    for (const claim of this.#claims) found.push(...await this.#remainders(client, claim));
    return found;
  }

  async #live(client: Client, parent: string): Promise<void> {
    const { world } = this.#kit;
    while (!world.isHealed && this.#tenants < tenantsMax) {
      await client.pause(100);
      const ending = endings[this.#tenants % endings.length]!;
      const prefix = `${parent}${this.#tenants++}/`;
      const values = await this.#fill(client, prefix);
      const moved = ending === "move" || client.prng.chance(0.5)
        ? await this.#place(client, prefix)
        : undefined;
      const id = ending === "move"
        ? moved
        : await (ending === "erase" ? this.#erase(client, prefix) : this.#purge(client, prefix));
      if (id !== undefined) this.#claims.add({ id, ending, prefix, values });
    }
  }

  /** Returns the acknowledged values. One is replaced, one is a waiting job, and their log may be trimmed or deleted. */
  async #fill(client: Client, prefix: string): Promise<string[]> {
    const options = { timeoutMs: client.timeoutMs };
    const values: string[] = [];
    const write = async (name: string, act: (node: LocalNode, value: string) => Promise<unknown>) => {
      const value = `<${prefix} ${name}>`;
      if ((await client.askEmbedded((node) => act(node, value))).ok) values.push(value);
    };
    for (const name of ["old", "current"]) {
      await write(name, ({ kv }, value) => kv.put(`${prefix}k`, value, options));
    }
    const log = `${prefix}log`;
    if (!(await client.askEmbedded((node) => node.log(log).create(options))).ok) return values;
    await write("record", (node, value) => node.log(log).append(value, options));
    await write("job", (node, value) => node.log(log).append(value, { ...options, delayMs: 3_600_000 }));
    if (values.length === 4 && client.prng.chance(0.5)) {
      await client.askEmbedded((node) => node.log(log).trim(1, { ...options, insist: true }));
    }
    if (client.prng.chance(0.3)) {
      await client.askEmbedded((node) => node.log(log).delete({ ...options, insist: true }));
    }
    return values;
  }

  async #erase(client: Client, prefix: string): Promise<string> {
    // With this timeout, one node may still run the job when the next is asked.
    const options = { timeoutMs: client.timeoutMs, idempotencyKey: prefix, severalTenants: true };
    this.#kit.world.retention.purging({ from: prefix, to: prefixEnd(prefix) });
    for (;; await client.pause(20)) {
      const reply = await client.askEmbedded((node) => node.erase(prefix, options), [continuesInBackground]);
      if (reply.ok) return reply.value.erasure!;
    }
  }

  async #purge(client: Client, prefix: string): Promise<string | undefined> {
    const options = { timeoutMs: client.timeoutMs };
    if (!(await client.askEmbedded(({ kv }) => kv.delete(`${prefix}k`, options))).ok) return;
    if (
      !(await client.askEmbedded((node) => node.log(`${prefix}log`).delete({ ...options, insist: true }))).ok
    ) return;
    const purgedAt = this.#kit.world.retention.purging({ from: prefix, to: prefixEnd(prefix) });
    const reply = await client.askEmbedded(({ kv }) => kv.purge({ prefix }, options));
    if (!reply.ok) return;
    purgedAt(reply.value.position);
    return reply.value.erasure;
  }

  async #audit(client: Client): Promise<void> {
    while (!client.closing) {
      await client.pause(100);
      client.moveOn();
      if (this.#claims.size > 0) await this.#ask(client, client.prng.pick([...this.#claims]));
      if (this.#completed.length > 0) await this.#askAgain(client, client.prng.pick(this.#completed));
    }
  }

  /** A node that cannot read the configuration may not know of the completion yet, and then names no node. */
  async #askAgain(client: Client, claim: Claim): Promise<void> {
    const remaining =
      (await this.#ask(client, claim))?.remaining.filter(({ kind, node }) =>
        node !== undefined && kind !== "copy"
      ) ??
        [];
    const { world } = this.#kit;
    // A node that erases again may have got the values back, which is worse than a wrong status.
    if (remaining.length > 0) this.#search(claim);
    // A full disk may have kept the receipt from being stored.
    if ([...world.machines.values()].some(({ disk }) => disk.refusals > 0)) return;
    if (remaining.length > 0 && this.#missed.explains(claim.id) && excused("restart-before-receipt")) {
      // Its receipt is withdrawn, so it must become complete again like a new one.
      this.#completed.splice(this.#completed.indexOf(claim), 1);
      return void this.#claims.add(claim);
    }
    demand(
      remaining.length === 0,
      "erasure",
      () => `the ${claim.ending} of ${claim.prefix} was complete, and now has ${JSON.stringify(remaining)}`,
    );
    world.coverage.add("erasures: stays complete");
  }

  /** Searches the disks if the erasure is complete. Returns null if the call fails. */
  async #ask(client: Client, claim: Claim): Promise<ErasureStatus | null> {
    const reply = await client.askEmbedded(async (node) => {
      const status = await node.erasure(claim.id, { timeoutMs: Math.ceil(client.timeoutMs / 3) });
      if (status.complete && this.#claims.delete(claim)) {
        this.#search(claim);
        if (claim.ending !== "move") {
          this.#completed.push(claim);
          this.#missed.completed(claim.id);
        }
      }
      return status;
    });
    return reply.ok ? reply.value : null;
  }

  /** Returns what remains, unless only the operator can remove that. */
  async #remainders(client: Client, claim: Claim): Promise<Remainder[]> {
    const { world } = this.#kit;
    const status = await this.#ask(client, claim);
    const name = `the ${claim.ending} of ${claim.prefix}`;
    const isWhole = world.topology.nodes.every(({ id }) => world.reachable().includes(id));
    if (status === null) return isWhole ? [{ text: `no node tells about ${name}` }] : [];
    const obstacle = status.remaining[0]?.kind;
    if (this.#mayMoveAgain(claim) && obstacle === "move") return [];
    if (obstacle === "superseded" && await this.#isSuperseded(claim, client.node)) return [];
    const hasCopies = [...world.machines.values()].some(({ disk }) =>
      disk.names.some((name) => /^(aside|damaged)-/.test(name))
    );
    const left = status.remaining.filter(({ kind }) =>
      (kind !== "copy" || !hasCopies) && (kind !== "unreachable" || isWhole)
    );
    return left.map((one) => ({ node: one.node, text: `${name} is not complete: ${JSON.stringify(one)}` }));
  }

  /** The operator's changes can take current values to further nodes. */
  #mayMoveAgain({ ending, prefix }: Claim): boolean {
    return ending === "move" &&
      this.#kit.world.plan.orders.some((order) => order.kind !== "move-keys" || contains(order, prefix));
  }

  async #isSuperseded({ id, prefix }: Claim, node: NodeId): Promise<boolean> {
    const { world, world: { operator } } = this.#kit;
    const move = parseErasureId(id);
    if (move.kind === "purge") return false;
    const { homes } = await operator.until("the homes of a tenant", () => operator.at(node).locate(prefix));
    world.coverage.add("erasures: superseded");
    return hasMovedOn(world.topology, world.plan.orders, { prefix, target: move.target, homes });
  }

  #search(claim: Claim): void {
    const { ending, prefix, values } = claim;
    const { topology, machines, coverage, isHealed } = this.#kit.world;
    if (this.#mayMoveAgain(claim)) return;
    for (const { id } of topology.nodes) {
      if (ending === "move" && isHomeOf(topology, prefix, id)) continue;
      const { disk } = machines.get(id)!;
      for (const file of disk.names) {
        const text = disk.text(file);
        const found = values.find((value) => text.includes(value));
        demand(
          found === undefined,
          "erasure",
          () => `the ${ending} is complete, but n${id} has ${found} in ${file}`,
        );
      }
    }
    coverage.add(`erasures: searched after a complete ${ending}`);
    if (!isHealed) coverage.add("erasures: complete before healing");
  }
}

interface Tenant {
  readonly prefix: string;
  /** The group in which it was placed. */
  readonly target: string;
  /** Where its keys and logs are now. */
  readonly homes: readonly { readonly group: string }[];
}

/** Whether some of the tenant's data has really left its target, and an order explains that. */
export function hasMovedOn(
  topology: Topology,
  orders: readonly Order[],
  { prefix, target, homes }: Tenant,
): boolean {
  const idOf = (group: string): number => topology.groups.find(({ name }) => name === group)?.id ?? -1;
  const isElsewhere = ({ group }: { readonly group: string }): boolean =>
    group !== target && !areShards(topology, idOf(group), idOf(target));
  // No shuttle has a tenant's keys, and a group that retires has got them by one of these orders.
  return homes.some(isElsewhere) &&
    orders.some((order) =>
      order.kind === "move-keys" && contains(order, prefix) && isElsewhere(order) ||
      order.kind === "move-logs" && selects(order.selection, `${prefix}log`) && isElsewhere(order)
    );
}

/** Whether the node is in a region of the key's owner. Without regions, it needs a role in that group. */
export function isHomeOf(topology: Topology, key: string, node: NodeId): boolean {
  const regionOf = (node: NodeId) => topology.nodes.find(({ id }) => id === node)?.region;
  const owner = topology.groups.find(({ id }) => id === ownerOf(topology, key))!;
  return hasRole(owner, node) || regionOf(node) !== "local" &&
      [...owner.acceptors, ...owner.learners].some((member) => regionOf(member) === regionOf(node));
}
