/** The cost model of the scaling experiments, and the simulated work that it prices. */
import { expect, test } from "bun:test";
import {
  capacityOf,
  cpuOf,
  errorOf,
  fit,
  units,
  type Work,
} from "../../bench/evaluation/scaling/cost_model.ts";
import { localLayout, regionNames, roundTripMs } from "../../bench/evaluation/scaling/layouts.ts";
import { simulate } from "../../bench/evaluation/scaling/simulated.ts";

const costs = { seconds: 0.004, requests: 200e-6, calls: 10e-6, packets: 30e-6, kilobytes: 2e-6 };
const works = [[40, 1_280, 400, 2_700], [0, 0, 200, 1_350], [10, 320, 200, 700], [200, 200, 1_300, 500], [
  0,
  0,
  100,
  45,
], [40, 40, 380, 100]]
  .map(([requests, calls, packets, kilobytes]) =>
    ({ seconds: 1, requests, calls, packets, kilobytes }) as Work
  );

test("the fit finds the costs that produced the observations", () => {
  const found = fit(works.map((work) => ({ work, cpu: cpuOf(costs, work) })));
  for (const unit of units) expect(found[unit] / costs[unit], unit).toBeCloseTo(1, 2);
});

test("a cost is zero where a negative one would fit better, and the error shows it", () => {
  const observations = works.map((work) => ({ work, cpu: cpuOf({ ...costs, calls: -10e-6 }, work) }));
  const found = fit(observations);
  expect(found.calls).toBe(0);
  expect(Math.min(...Object.values(found))).toBe(0);
  expect(errorOf(found, observations)).toBeGreaterThan(0.01);
});

test("capacity is set by the node that fills its core first, not by the one that is busiest now", () => {
  expect(capacityOf({ perSecond: 100, cpu: [0.5, 0.1, 0.2] }, { perSecond: 200, cpu: [0.51, 0.2, 0.2] }))
    .toBeCloseTo(1_000);
});

test("all ten regions have symmetric distances", () => {
  for (const a of regionNames) for (const b of regionNames) expect(roundTripMs(a, b)).toBe(roundTripMs(b, a));
  expect([roundTripMs("fra", "sin"), roundTripMs("syd", "bom"), roundTripMs("syd", "syd")]).toEqual([
    158,
    148,
    0,
  ]);
});

test("the simulator counts a record once at each follower, and twice at the coordinator", async () => {
  await using simulation = await simulate(localLayout(1, false));
  const { metered, local } = await simulation.run({ burstsPerSecond: 20, burst: 16, crossPercent: 0 }, {
    leadMs: 100,
    measureMs: 500,
  });
  expect(local).toHaveLength(160);
  expect(metered.map(({ calls }) => calls)).toEqual([320, 0, 0]);
  expect(metered.map(({ kilobytes }) => Math.round(kilobytes / 320))).toEqual([2, 1, 1]);
  // As on loopback, a burst fits into one packet.
  expect(metered[1]!.kilobytes / metered[1]!.packets).toBeGreaterThan(1.5);
});
