/** While the first region is away, the others must create, use and delete logs, even after one of their nodes restarts. */
import type { Millis, NodeId } from "../../../core/ids.ts";
import type { GroupSpec, Topology } from "../../../core/topology.ts";
import type { CallOptions } from "../../../services/api.ts";
import { hasLeftFirstGroup } from "../../../services/log/catalog_calls.ts";
import { hasCatalog } from "../../harness/catalog.ts";
import { excused } from "../../search/excusing.ts";
import { demand } from "../../sim/oracle/violation.ts";
import type { Prng } from "../../sim/prng.ts";
import { Client } from "../client.ts";
import { pathsOf } from "../fault.ts";
import type { Api } from "../fronts.ts";
import type { World } from "../world.ts";

const outageMs: Millis = 6_000;
const timeoutMs: Millis = 500;

export async function checkIndependence(world: World, prng: Prng): Promise<void> {
  const { loop, machines, operator, coverage, topology: { nodes, groups, meta } } = world;
  const away = nodes.filter(({ region }) => region === "g1").map(({ id }) => id);
  const others = world.reachable().filter((node) => !away.includes(node));
  const survives = ({ acceptors, q1, q2 }: GroupSpec): boolean =>
    acceptors.filter((node) => others.includes(node)).length >= Math.max(q1, q2);
  const hasMoved = (node: NodeId): boolean => {
    const services = machines.get(node)!.incarnation?.services;
    return services != null && hasLeftFirstGroup(services.context);
  };
  const losesCatalog =
    (!survives(meta!) || !survives(groups[0]!) && keepsCatalog(world.topology) && !others.some(hasMoved)) &&
    excused("catalog-in-lost-region");
  const group = prng.pick(groups.slice(1).filter(survives)).name;
  if (losesCatalog) {
    await operator.until("the log", () => operator.at(others[0]!).log("probe").create({ group }));
  }
  for (const node of others) {
    if (losesCatalog) {
      await operator.until("the log", () => operator.at(node).log("probe").append("x"));
      continue;
    }
    await operator.until("the catalog", () => {
      const { services } = operator.at(node).components;
      // A replica of the first group has the catalog before its move too, which faults can delay until now.
      const isSafe = hasCatalog(services) && (survives(groups[0]!) || hasLeftFirstGroup(services.context));
      return isSafe && services.logMover.list({ prefix: "" });
    });
  }
  // A recovery has waited for this, and may have destroyed machines.
  await operator.until(
    "all nodes to vote",
    () => world.wipes !== null || world.faults.dataLoss.membersRecovered,
  );
  const deadline = loop.queue.now + outageMs;
  const bringBack = takeAway(world, away, prng.pick(["power", "pause", "cut"]));
  await loop.sleep(200);
  const restarted = machines.get(prng.pick(others))!;
  world.crash(restarted, "kill");
  world.start(restarted);
  const clients = others.map((node) =>
    new Client(world, `prober ${node}`, prng.split(`${node}`), timeoutMs, node)
  );
  const steps: Record<string, (api: Api, options: CallOptions) => Promise<unknown>> = {
    create: (api, options) => api.log("probe").create({ group, ...options }),
    append: (api, options) => api.log("probe").append("x", options),
    retain: (api, options) => api.log("probe").retain({ records: 5 }, options),
    info: (api, options) => api.log("probe").info(options),
    delete: (api, options) => api.log("probe").delete({ idempotencyKey: "probe", ...options }),
  };
  for (const [kind, step] of Object.entries(losesCatalog ? { append: steps.append! } : steps)) {
    for (let turn = prng.int(clients.length);; turn++) {
      if ((await clients[turn % clients.length]!.ask((api) => step(api, { timeoutMs }))).ok) break;
      demand(
        loop.queue.now < deadline,
        "independence",
        () => `without the first region, no client can ${kind}`,
      );
      await loop.sleep(50);
    }
    coverage.add("callsInOutage");
  }
  bringBack();
}

function takeAway(world: World, half: readonly NodeId[], how: "power" | "pause" | "cut"): () => void {
  const machines = half.map((node) => world.machines.get(node)!);
  world.say(() => `the first region is away: ${how}`);
  if (how === "cut") {
    for (const [from, to] of pathsOf({ half }, 0, [...world.machines.keys()])) world.network.cut(from, to);
    return () => world.network.mendAll();
  }
  for (const machine of machines) {
    if (how === "pause") machine.pause();
    else world.crash(machine, "power");
  }
  return () => machines.forEach((machine) => how === "pause" ? machine.resume() : world.start(machine));
}

/** A first group that all nodes replicate keeps the catalog if it survives the loss of a region that the configuration group does not. */
function keepsCatalog({ nodes, groups: [first], meta }: Topology): boolean {
  const survives = ({ acceptors, q1, q2 }: GroupSpec, lost: string): boolean =>
    nodes.filter(({ id, region }) => region !== lost && acceptors.includes(id)).length >= Math.max(q1, q2);
  return nodes.every(({ id }) => first!.learners.includes(id)) &&
    nodes.some(({ region }) => survives(first!, region) && !survives(meta!, region));
}
