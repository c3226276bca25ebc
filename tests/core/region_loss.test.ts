/** The configuration group applies a command soon after the loss of any region, at round trips of up to 250 ms. */
import { expect } from "bun:test";
import { metaId } from "../../core/topology.ts";
import { sample } from "../harness/exhaustive.ts";
import { slow } from "../harness/slow.ts";
import { DistantCores } from "./distant_cores.ts";
import {
  type Layout,
  loseRegion,
  losses,
  oneWayMs,
  type Outage,
  settleMs,
  topologyOf,
} from "./region_loss.ts";

const boundMs = 2_400;
const seeds = Array.from({ length: 24 }, (_, at) => at + 1);

function worstMs(layout: Layout, outage: Outage): number {
  return Math.max(...seeds.map((seed) => loseRegion(layout, outage, seed).appliedMs));
}

const layouts = [3, 5].flatMap((regions) =>
  [1, 3].flatMap((each) =>
    (["home", "all"] as const).map((replicas): Layout => ({ sizes: Array(regions).fill(each), replicas }))
  )
);
// The last region has no acceptor, so its parent in the relay tree is in the first.
layouts.push({ sizes: [1, 1, 1, 1, 1, 3], replicas: "home" });

for (const layout of layouts) {
  const { sizes, replicas } = layout;
  slow.test(`regions of ${sizes.join(", ")} nodes, replicas ${replicas}: any may be lost in any way`, () => {
    for (const region of sample(2, [...sizes.keys()])) {
      for (const [at, loss] of sample(region === 0 ? losses.length : 1, losses).entries()) {
        for (const seed of sample(1, seeds.slice(0, 6)).map((seed) => 10 * at + seed)) {
          const { appliedMs, isDisturbed } = loseRegion(
            layout,
            { region, loss, isUneven: seed % 3 === 0 },
            seed,
          );
          const outcome = { region, loss, seed, lateMs: Math.max(0, appliedMs - boundMs), isDisturbed };
          expect(outcome).toEqual({ ...outcome, lateMs: 0, isDisturbed: false });
        }
      }
    }
  });
}

// The last heartbeat arrives after 125 ms, and is overdue 900 ms later. With its jitter, an election takes up to 570 ms.
const electedMs = 1_600;

slow.test("a command on an idle node does not postpone its suspicion of the coordinator", () => {
  const outage: Outage = { region: 0, loss: "freeze", proposers: [2, 3], proposeAfterMs: 600 };
  expect(worstMs({ sizes: [1, 1, 1], replicas: "all" }, outage)).toBeLessThan(electedMs + 3 * oneWayMs + 15);
});

slow.test("no candidate waits for the other acceptor in the region of a coordinator that has stepped down", () => {
  const outage: Outage = { region: 0, loss: "deaf", proposers: [3] };
  expect(worstMs({ sizes: [2, 2, 1], replicas: "all" }, outage)).toBeLessThan(electedMs + 3 * oneWayMs + 15);
});

slow.test("a node without a vote submits as soon as it hears the new coordinator", () => {
  const outage: Outage = { region: 0, loss: "freeze", proposers: [6, 7] };
  const layout: Layout = { sizes: Array(7).fill(1), replicas: "home" };
  expect(worstMs(layout, outage)).toBeLessThan(electedMs + 5 * oneWayMs + 15);
});

slow.test("a node leaves a parent in the relay tree that no longer hears it", () => {
  const outage: Outage = { region: 1, loss: "deaf", proposers: [9] };
  expect(worstMs({ sizes: Array(9).fill(1), replicas: "home" }, outage)).toBeLessThan(2_000);
});

slow.test("no candidate waits for a preferred acceptor that receives nothing", () => {
  const cores = new DistantCores(topologyOf({ sizes: [1, 1, 1, 1, 1], replicas: "all" }), () => oneWayMs, 1);
  cores.run(settleMs);
  cores.isCut = (_from, to) => to === 2;
  cores.run(3_000);
  cores.stop(1, true);
  cores.run(oneWayMs + 570);
  expect(cores.ballots(3).coordinates).not.toBe(0);
});

slow.test("no candidate preempts a distant acceptor to which the coordinator has handed over", () => {
  const topology = topologyOf({ sizes: [2, 2, 1], replicas: "all" });
  for (const seed of seeds.slice(0, 8)) {
    const cores = new DistantCores(topology, (a, b) => a - 1 >> 1 === b - 1 >> 1 ? 0.25 : oneWayMs, seed);
    cores.run(settleMs);
    cores.step(1, { kind: "handover", group: metaId, to: 2 });
    cores.run(2_500);
    expect([seed, cores.ballots(2).coordinates !== 0]).toEqual([seed, true]);
  }
});
