/** Network faults between nodes under load, injected through their middlebox. */
import type { RealCluster, RealNode } from "../harness/real_cluster.ts";
import type { Middlebox } from "../harness/middlebox.ts";
import { elapse } from "../harness/until.ts";
import type { Load } from "./load.ts";
import { acknowledged, caughtUp, writeGap } from "./scenarios.ts";

export type NetworkFault = (middlebox: Middlebox, victim: RealNode, cluster: RealCluster) => void;

/**
 * Applies a fault, heals it, and waits until all nodes have caught up. Returns the longest time without an
 * acknowledged write.
 */
export async function injectNetworkFault(
  cluster: RealCluster,
  load: Load,
  victim: RealNode,
  forMs: number,
  act: NetworkFault,
): Promise<number> {
  const { middlebox } = cluster;
  const at = performance.now();
  act(middlebox, victim, cluster);
  let gapMs: number;
  try {
    await acknowledged(cluster, load, 30, 20_000);
    await elapse(Math.max(0, at + forMs - performance.now()), "the duration of the fault");
    gapMs = writeGap(load, at, performance.now());
  } finally {
    middlebox.heal();
  }
  await cluster.ready(30_000);
  for (const node of cluster.nodes) await caughtUp(cluster, node);
  return gapMs;
}

export const deafen: NetworkFault = (middlebox, { name }) => middlebox.deafen(name);
export const mute: NetworkFault = (middlebox, { name }) => middlebox.mute(name);
export const isolate: NetworkFault = (middlebox, { name }) => middlebox.isolate(name);

/** The victim and one other node cannot reach each other; all others reach both. */
export const bridge: NetworkFault = (middlebox, victim, { nodes }) =>
  middlebox.cutBoth(victim.name, pick(nodes, victim).name);

/** One path, one way. */
export const oneWay: NetworkFault = (middlebox, victim, { nodes }) =>
  middlebox.cut(victim.name, pick(nodes, victim).name);

/** Partitions the victim into the largest possible minority. */
export const minority: NetworkFault = (middlebox, victim, { nodes }) => {
  const side = [victim, ...nodes.filter((node) => node !== victim).slice(0, Math.ceil(nodes.length / 2) - 2)];
  for (const here of side) {
    for (const there of nodes) if (!side.includes(there)) middlebox.cutBoth(here.name, there.name);
  }
};

/** Every connection of the victim is reset, several times. */
export const hangUps: NetworkFault = (middlebox, victim, { nodes }) => {
  const others = nodes.filter((node) => node !== victim);
  for (let n = 0; n < 8; n++) {
    void elapse(n * 100, "the resets are spread out").then(() =>
      others.forEach((other) => middlebox.hangUp(victim.name, other.name))
    );
  }
};

/** All paths get high latency, jitter and low bandwidth. */
export const farAway: NetworkFault = (middlebox, _, { nodes }) => {
  for (const from of nodes) {
    for (const to of nodes) {
      if (from !== to) {
        middlebox.set(from.name, to.name, { delayMs: 40, jitterMs: 20, bytesPerSecond: 4 << 20 });
      }
    }
  }
};

/** A firewall drops the victim's datagrams. */
export const shutUdp: NetworkFault = (middlebox, { name }) => middlebox.block(name, true);

/** Datagrams are lost, overtake each other, and fit only if they are short. */
export const badForDatagrams: NetworkFault = (middlebox, _, { nodes }) => {
  for (const from of nodes) {
    for (const to of nodes) {
      if (from !== to) {
        middlebox.set(from.name, to.name, {
          lossRatio: 0.05,
          delayMs: 5,
          jitterMs: 5,
          datagramBytesMax: 1_250,
        });
      }
    }
  }
};

function pick(nodes: readonly RealNode[], except: RealNode): RealNode {
  const others = nodes.filter((node) => node !== except);
  return others[Math.floor(Math.random() * others.length)]!;
}
