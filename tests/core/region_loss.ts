/** Loses one region of an idle cluster of bare cores, and times a command of the configuration group. */
import type { Millis, NodeId } from "../../core/ids.ts";
import { parseTopology, type Topology } from "../../core/topology.ts";
import { withMeta } from "../../edge/cluster/document/document.ts";
import { Prng } from "../sim/prng.ts";
import { DistantCores } from "./distant_cores.ts";

/** `deaf`: nothing reaches the region. `mute`: nothing leaves it. */
export const losses = ["deaf", "freeze", "mute", "kill", "cut"] as const;
export type Loss = typeof losses[number];

export interface Layout {
  /** The number of nodes in each region. The first has the coordinator. */
  readonly sizes: readonly number[];
  readonly replicas: "home" | "all";
}

export interface Outage {
  readonly region: number;
  readonly loss: Loss;
  /** Default: any one surviving node. */
  readonly proposers?: readonly NodeId[];
  /** Default 900 ms after the loss. */
  readonly proposeAfterMs?: Millis;
  /** Half of the round trips are shorter than 250 ms. */
  readonly isUneven?: boolean;
}

export interface Outcome {
  /** From the loss until each proposer has delivered its command. */
  readonly appliedMs: Millis;
  /** Whether a surviving node has promised a ballot that the loss did not require. */
  readonly isDisturbed: boolean;
}

export const oneWayMs: Millis = 125;
/** By then, the preferred acceptor coordinates, and the relay tree has settled. */
export const settleMs: Millis = 9_000;

/** Each region has one group. The acceptors of one region follow each other, as in a cluster that has grown. */
export function topologyOf({ sizes, replicas }: Layout): Topology {
  const regions = sizes.flatMap((size, region) => Array<string>(size).fill(`r${region}`));
  const nodes = regions.map((region, at) => ({ name: `n${at + 1}`, region }));
  const groups = sizes.map((_, at) => {
    const acceptors = nodes.filter(({ region }) => region === `r${at}`).map(({ name }) => name);
    const from = (index: number): string => String.fromCharCode(97 + index);
    const keys = [{ from: at === 0 ? "" : from(at), to: at + 1 < sizes.length ? from(at + 1) : null }];
    return { name: `r${at}`, acceptors, keys, ...replicas === "home" && { learners: acceptors } };
  });
  const { meta, ...rest } = withMeta(parseTopology({ nodes, groups }));
  return { ...rest, meta: { ...meta!, acceptors: meta!.acceptors.toSorted((a, b) => a - b) } };
}

/** The seed chooses the moment of the loss between the heartbeats. */
export function loseRegion(layout: Layout, outage: Outage, seed: number): Outcome {
  const { region, loss, proposeAfterMs = 900, isUneven = false } = outage;
  const [topology, random, { length }] = [topologyOf(layout), new Prng(seed), layout.sizes];
  const regionOf = (node: NodeId): number => Number(topology.nodes[node - 1]!.region.slice(1));
  const delays = Array.from(
    { length: length ** 2 },
    () => oneWayMs * (isUneven ? Math.min(1, 0.04 + 2 * random.unit()) : 1),
  );
  const cores = new DistantCores(topology, (from, to) => {
    const [a, b] = [regionOf(from), regionOf(to)];
    return a === b ? 0.25 : delays[Math.min(a, b) * length + Math.max(a, b)]!;
  }, seed);
  cores.run(settleMs + 250 * random.unit());
  if (cores.ballots(1).coordinates === 0) throw new Error("Cannot lose a region: n1 does not coordinate yet");

  const ids = topology.nodes.map(({ id }) => id);
  const isLost = (node: NodeId): boolean => regionOf(node) === region;
  const survivors = ids.filter((node) => !isLost(node));
  const highest = (): number => Math.max(...survivors.map((node) => cores.ballots(node).promised));
  const [lostAt, before] = [cores.queue.now, highest()];
  for (const node of loss === "kill" || loss === "freeze" ? ids.filter(isLost) : []) {
    cores.stop(node, loss === "kill");
  }
  cores.isCut = (from, to) => isLost(from) !== isLost(to) && loss !== (isLost(from) ? "deaf" : "mute");
  cores.run(proposeAfterMs);
  const { proposers = [survivors[Math.floor(random.unit() * survivors.length)]!] } = outage;
  for (const node of proposers) cores.propose(node, `of n${node}`);
  cores.run(2_400 - proposeAfterMs);
  const needed = region === 0 ? highest() : before;
  cores.run(4_000);
  const appliedAt = proposers.map((node) => cores.deliveredAt.get(`${node} of n${node}`) ?? Infinity);
  return { appliedMs: Math.max(...appliedAt) - lostAt, isDisturbed: highest() !== needed };
}
