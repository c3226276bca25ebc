/**
 * After healing, a region with shards must reach the shape that its policy asks for, stop moving keys under a steady load,
 * and serve without the configuration group.
 */
import type { Millis, NodeId } from "../../../core/ids.ts";
import type { ClusterDocument } from "../../../edge/cluster/document/document.ts";
import { setRegion } from "../../../edge/cluster/changes/regions/changes.ts";
import { excused } from "../../search/excusing.ts";
import { demand } from "../../sim/oracle/violation.ts";
import type { Prng } from "../../sim/prng.ts";
import { Client } from "../client.ts";
import { has } from "../features/feature.ts";
import { shardedRegion, windowMs } from "../features/shards.ts";
import { insist } from "../orders.ts";
import { tenants } from "../work/routed.ts";
import type { World } from "../world.ts";
import { owedChanges } from "./changes.ts";
import { decisiveHost } from "./hosts.ts";
import { ownerOf } from "./residency.ts";
import { shardsIn } from "./shards.ts";
import type { GroupSpec } from "../../../core/topology.ts";

const shapeMs: Millis = 30_000;
/** The balancer judges by six windows. */
const quietMs: Millis = 10 * windowMs;
const steadyMsMax: Millis = 20_000;
/** Longer than a lease and an election. */
const outageMs: Millis = 2_500;

export async function checkSettling(world: World, prng: Prng): Promise<void> {
  const { operator, plan } = world;
  // Faults may have kept all clients from writing, and an empty region has nothing to fill a shard with.
  await operator.until("the tenants' keys", () => {
    const { kv } = operator.at(prng.pick(world.reachable()));
    return Promise.all(tenants.map((tenant) => kv.put(`${tenant}steady`, "steady")));
  });
  const stopBalancing = (): Promise<boolean> =>
    insist(
      world,
      "balance off",
      async (control) => (await control.change(setRegion(shardedRegion, { balance: false }), false)).pending,
    );
  // Without all nodes, only an operator's change stores the configuration.
  const isStored = (world.topology as ClusterDocument).version > 0;
  if (!isStored && world.faults.broken.size > 0 && !await stopBalancing()) return;
  await shape(world);
  if (has(plan, "balancing")) await checkMovesEnd(world);
  // The remaining checks compare replicas and count keys.
  await stopBalancing();
  await shape(world);
  if (prng.chance(0.4)) await checkWithoutConfiguration(world, prng);
}

async function shape(world: World): Promise<void> {
  const { loop, loop: { queue } } = world;
  const deadline = queue.now + shapeMs;
  for (;; await loop.sleep(250)) {
    const owed = flawOf(world) ?? owedChanges(world)[0] ?? null;
    if (owed === null) return;
    demand(queue.now < deadline, "shards", () => `the region does not settle: ${owed}`);
  }
}

/** How the region differs from the shape that it should reach, or null. */
export function flawOf(world: World): string | null {
  const document = world.topology as ClusterDocument;
  const { shards, spares = 0, emptying, balance, pinned } = document.regions!.find(({ name }) =>
    name === shardedRegion
  )!;
  const { broken } = world.faults;
  const members = document.nodes.filter(({ region }) => region === shardedRegion);
  const home = members.filter(({ id }) => !broken.has(id));
  const groups = shardsIn(document);
  const replicas = groups.map(({ learners }) =>
    learners.filter((node) => home.some(({ id }) => id === node))
  );
  const flaw = (what: string): string =>
    `${what}: ${
      groups.map(({ name, acceptors }, at) => `${name} votes at ${acceptors} and is at ${replicas[at]}`).join(
        "; ",
      )
    }`;
  if (emptying !== undefined) return flaw("a shard is being emptied");
  if (shards === undefined) return groups.length > 1 ? flaw("it still has shards") : null;
  const fitting = Math.max(1, Math.floor(members.length / 3));
  if (groups.length > (shards === "auto" ? fitting : shards)) return flaw("it has too many shards");
  const { domains } = world.plan.sharding!;
  // A vote stays if every successor would newly let a host stop the group. A drained node is no successor.
  const mustStay = (group: GroupSpec, node: NodeId): boolean =>
    broken.has(node) && group.acceptors.includes(node) &&
    home.filter(({ id, isDrained }) => !isDrained && !group.acceptors.includes(id)).every(({ id }) =>
      ![undefined, decisiveHost(domains, group)].includes(decisiveHost(domains, {
        ...group,
        acceptors: group.acceptors.map((one) => one === node ? id : one),
      }))
    );
  // Such a voter also keeps its shard from dropping the replicas that it began with.
  const awaitsVoter = (group: GroupSpec): boolean =>
    groups.length === 1 && members.length > 3 && members.every(({ id }) => group.learners.includes(id)) &&
    group.acceptors.some((node) => mustStay(group, node)) && excused("opt-in-awaits-voter");
  // The planned replicas are right, but the same change adds one in another region, whose node has died since.
  const awaitsNewcomer = ({ learners, next }: GroupSpec): boolean =>
    groups.length === 1 && next !== undefined &&
    home.filter(({ id }) => learners.includes(id)).length > 3 &&
    home.filter(({ id }) => next.learners.includes(id)).length === 3 &&
    next.learners.some((node) =>
      broken.has(node) && !learners.includes(node) && !next.ready.includes(node) &&
      !members.some(({ id }) => id === node)
    ) && excused("role-of-broken-node");
  const unrepaired = groups.flatMap((group) =>
    [...group.acceptors, ...awaitsVoter(group) ? [] : group.learners].filter((node) => !mustStay(group, node))
  )
    .find((node) => broken.has(node) && members.some(({ id }) => id === node));
  if (unrepaired !== undefined) return flaw(`n${unrepaired} is not replaced`);
  if (home.some(({ isDrained }) => isDrained)) return null;
  const hosts = [...Map.groupBy(home, ({ host, name }) => host ?? name).values()];
  // A shard takes one node of a host.
  const fit = (count: number): boolean =>
    hosts.reduce((sum, { length }) => sum + Math.min(length, count), 0) >= 3 * count;
  const wanted = shards === "auto" ? Math.floor((home.length - spares) / 3) : shards;
  if (groups.length < wanted && fit(groups.length + 1)) {
    const voters = document.nodes.filter(({ id }) => groups[0]!.acceptors.includes(id));
    const lacksRemoteVoter = [...Map.groupBy(voters, ({ region }) => region)].some(([name, { length }]) =>
      name !== shardedRegion &&
      document.nodes.filter(({ id, region }) => region === name && !broken.has(id)).length < length
    );
    if (!(lacksRemoteVoter && excused("shard-awaits-region"))) return flaw("it lacks a shard");
  }
  // What an operator has moved stays where it is.
  const canFill = balance !== false && home.length > 0 && pinned === undefined &&
    !has(world.plan, "key-moves");
  if (canFill && groups.some(({ keys }) => keys.length === 0)) {
    const hasSilentReplica = groups.some((group) =>
      members.some(({ id }) => group.learners.includes(id) && mustStay(group, id))
    );
    if (!(hasSilentReplica && excused("fill-awaits-replica"))) return flaw("a shard has no keys");
  }
  // Such a shard drops no replica, so its own are not counted. The other shards are checked as usual.
  const keepsAll = groups.map((group) => awaitsVoter(group) || awaitsNewcomer(group));
  // Only a spare takes the copy of a voter that stays.
  const isSpareLeft = home.some(({ id }) => !replicas.flat().includes(id));
  const mayLack = (group: GroupSpec): boolean =>
    !isSpareLeft && group.acceptors.some((node) => mustStay(group, node));
  if (
    replicas.some(({ length }, at) =>
      !keepsAll[at] && length !== Math.min(3, home.length) && !(length === 2 && mayLack(groups[at]!))
    )
  ) {
    return flaw("a shard lacks three replicas");
  }
  if (!fit(groups.length)) return null;
  const placed = replicas.filter((_, at) => !keepsAll[at]).flat();
  if (new Set(placed).size < placed.length) return flaw("a node has two shards");
  // A voter that has announced no zone has announced no host either.
  return groups.every((group) => decisiveHost(domains, group) === undefined)
    ? null
    : flaw("a shard depends on one host");
}

/** Invariant 6. At first, all the load is on one shard. */
async function checkMovesEnd(world: World): Promise<void> {
  const { loop, loop: { queue }, coverage, operator } = world;
  const all = tenants.map((tenant) => `${tenant}steady`);
  const [most] = [...Map.groupBy(all, (key) => ownerOf(world.topology, key)).values()]
    .sort((a, b) => b.length - a.length);
  const keys = [...most!, ...most!, ...most!].slice(0, 16);
  const movesSoFar = (): number => (world.topology as ClusterDocument).moves ?? 0;
  const deadline = queue.now + steadyMsMax;
  const client = new Client(
    world,
    "steady load",
    world.work.prng.split("steady"),
    5_000,
    world.reachable()[0]!,
  );
  const calls: Promise<unknown>[] = [];
  for (let [turn, moves, since] = [0, movesSoFar(), queue.now]; queue.now < since + quietMs; turn++) {
    calls.push(client.askEmbedded(({ kv }) => kv.put(keys[turn % keys.length]!, "steady")));
    await loop.sleep(windowMs / keys.length);
    if (movesSoFar() === moves) continue;
    [moves, since] = [movesSoFar(), queue.now];
    coverage.add("movesUnderSteadyLoad");
    demand(queue.now < deadline, "shards", () => `keys still move after ${steadyMsMax} ms of steady load`);
  }
  await Promise.all(calls);
  const reports = await operator.until(
    "the balancer's report",
    () => operator.at(client.node).admin.balance(),
  );
  world.say(() => `the balancer reports ${JSON.stringify(reports)}`);
}

/** Invariant 5. The messages of the configuration group are dropped, and all others arrive. */
async function checkWithoutConfiguration(world: World, prng: Prng): Promise<void> {
  const { loop, coverage } = world;
  world.say(() => "the configuration group is silent");
  world.isConfigurationSilent = true;
  await loop.sleep(outageMs);
  const keys = [...tenants.map((tenant) => `${tenant}alone`), "z-alone"];
  await Promise.all(
    world.reachable().map(async (node) => {
      const client = new Client(world, `prober ${node}`, prng.split(`alone ${node}`), 2_000, node);
      const deadline = client.now + 6_000;
      for (const key of prng.sample(keys, 3)) {
        const options = { timeoutMs: client.timeoutMs };
        while (
          !(await client.ask(({ kv }) => kv.put(key, "", options).then(() => kv.get(key, options)))).ok
        ) {
          demand(
            client.now < deadline,
            "shards",
            () => `n${node} cannot serve "${key}" without the configuration group`,
          );
          await client.pause(50);
        }
        coverage.add("callsWithoutConfiguration");
      }
    }),
  );
  world.isConfigurationSilent = false;
  await world.operator.until(
    "the configuration group",
    () =>
      world.reachable().every((node) =>
        world.operator.at(node).components.node.wholeView().groups.every(({ coordinator }) =>
          coordinator !== 0
        )
      ),
  );
}
