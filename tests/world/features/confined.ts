/** All drawn faults strike one node or one region, so the others stay undisturbed for long enough to owe availability. */
import type { NodeId } from "../../../core/ids.ts";
import type { CutShape, Fault, FaultSpec } from "../fault.ts";
import { regionsOf } from "./faults.ts";
import { type Feature, has } from "./feature.ts";

export const confined: Feature = {
  name: "confined",
  chance: 0.68,
  traits: ["peers"],
  leastMs: 3_000,
  excludes: {
    "they strike all nodes": [
      "black-out",
      "legacy-commit",
      "clocks-back",
      "write-loss",
      "bad-network",
      "host-outages",
    ],
    "a step chooses their victim": ["at-step", "repairs"],
  },
  apply(plan, prng) {
    const regions = regionsOf(plan);
    const nodes = regions.flat();
    const isRegional = regions.length > 2 && (has(plan, "region-outage", "region-cuts") || prng.chance(0.5));
    // The first acceptor usually coordinates, so its failure has the greatest effect.
    const node = prng.chance(0.3) ? plan.topology.groups[0]!.acceptors[0]! : prng.pick(nodes);
    const struck = plan.faults.find((fault) => fault.kind === "crash" && fault.downMs === plan.safetyMs);
    // A region's outage has one crash for each of its nodes, so it stays where it is.
    const centre = struck?.kind === "crash" ? struck.target : node;
    const victims = isRegional ? regions.find((region) => region.includes(centre))! : [node];
    const others = nodes.filter((one) => !victims.includes(one));
    const faults = plan.faults.map((fault): Fault => ({ ...aimed(fault, victims, others), at: fault.at }));
    // The faults of several nodes may have become the same.
    return { faults: [...new Map(faults.map((fault) => [JSON.stringify(fault), fault])).values()] };
  },
};

function aimed(fault: FaultSpec, victims: readonly NodeId[], others: readonly NodeId[]): FaultSpec {
  switch (fault.kind) {
    case "at-mark":
      return { ...fault, fault: aimed(fault.fault, victims, others) };
    case "break":
      return { ...fault, nodes: [among(victims, fault.nodes[0]), among(others, fault.nodes[1])] };
    case "slow-path":
      return victims.includes(fault.from) ? fault : { ...fault, to: among(victims, fault.to) };
    case "cut":
      return { ...fault, target: among(victims, fault.target), shape: around(fault.shape, victims, others) };
    default:
      return "target" in fault ? { ...fault, target: among(victims, fault.target) } : fault;
  }
}

function around(shape: CutShape, victims: readonly NodeId[], others: readonly NodeId[]): CutShape {
  if (typeof shape === "string") return shape;
  if ("half" in shape) return { ...shape, half: victims };
  if ("path" in shape) return { path: among(others, shape.path) };
  return { between: [victims, shape.between.find((side) => side.every((node) => others.includes(node)))!] };
}

/** A node always has the same substitute, so that a later fault can still undo an earlier one. */
function among(nodes: readonly NodeId[], node: NodeId): NodeId {
  return nodes.includes(node) ? node : nodes.at(node % nodes.length)!;
}
