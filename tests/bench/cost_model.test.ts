/** The cost model of the scaling experiments, and the simulated work that it prices. */
import { expect, test } from "bun:test";
import { CarillonError } from "../../core/errors.ts";
import { capacityOf, saturate, type Simulated } from "../../bench/evaluation/scaling/capacity.ts";
import { cpuOf, errorOf, fit, noWork, units, type Work } from "../../bench/evaluation/scaling/cost_model.ts";
import {
  localLayout,
  regionalLayout,
  regionNames,
  roundTripMs,
} from "../../bench/evaluation/scaling/layouts.ts";
import { drive, type Site } from "../../bench/evaluation/scaling/load.ts";
import { simulate } from "../../bench/evaluation/scaling/simulated.ts";

const costs = {
  seconds: 0.004,
  calls: 10e-6,
  transactions: 40e-6,
  parts: 80e-6,
  packets: 30e-6,
  kilobytes: 2e-6,
};
const works = [
  [1_280, 0, 0, 400, 2_700],
  [0, 0, 0, 200, 1_350],
  [320, 32, 64, 900, 700],
  [0, 0, 64, 300, 350],
  [200, 0, 0, 1_300, 500],
  [0, 0, 0, 100, 45],
  [40, 40, 40, 380, 100],
].map(([calls, transactions, parts, packets, kilobytes]) =>
  ({ seconds: 1, calls, transactions, parts, packets, kilobytes }) as Work
);

/** An idle node, and one whose packets grow with the root of the rate. It fills its core at about 72 700 per second. */
function cluster(carriedMax: number): (perSecond: number) => Promise<Simulated> {
  return (perSecond) =>
    Promise.resolve({
      ...{ perSecond, crossPercent: 0, isFocused: false, localMs: 1, crossMs: NaN },
      work: [noWork(), { ...noWork(), calls: perSecond, packets: 33.75 * Math.sqrt(perSecond) }],
      isCarried: perSecond <= carriedMax,
    });
}

test("the fit finds the costs that produced the observations", () => {
  const found = fit(works.map((work) => ({ work, cpu: cpuOf(costs, work) })));
  for (const unit of units) expect(found[unit] / costs[unit], unit).toBeCloseTo(1, 2);
});

test("a cost is zero where a negative one would fit better, and the error shows it", () => {
  const observations = works.map((work) => ({ work, cpu: cpuOf({ ...costs, calls: -10e-6 }, work) }));
  const found = fit(observations);
  expect(found.calls).toBe(0);
  expect(Math.min(...Object.values(found))).toBe(0);
  expect(errorOf(observations.map(({ work, cpu }) => cpuOf(found, work) / cpu))).toBeGreaterThan(0.01);
});

test.each([2_000, 500_000])(
  "a search from %d per second ends with a run that fills the busiest core",
  async (first) => {
    const found = await saturate(costs, first, cluster(Infinity));
    expect(Math.abs(cpuOf(costs, found.work[0]!) - 1)).toBeLessThanOrEqual(0.05);
    expect(Math.abs(capacityOf(costs, found) / 72_700 - 1)).toBeLessThan(0.01);
  },
);

test("a capacity is not extrapolated beyond the rates that were carried", async () => {
  expect(capacityOf(costs, await saturate(costs, 10_000, cluster(30_000)))).toBeLessThanOrEqual(30_000);
  expect(capacityOf(costs, await saturate(costs, 10_000, cluster(0)))).toBeNaN();
});

test("a round with much lower costs has a higher capacity", async () => {
  const found = await saturate(costs, 10_000, cluster(Infinity));
  const cheap = { ...costs, calls: costs.calls / 2, packets: costs.packets / 2 };
  expect(capacityOf(cheap, found, costs) / capacityOf(costs, found)).toBeCloseTo(2, 5);
});

test("a write that times out counts as failed, and does not end the experiment", async () => {
  const append = () => Promise.reject(new CarillonError("timeout", "late", { outcome: "unknown" }));
  const site: Site = {
    layout: localLayout(1, false),
    clients: [{ log: () => ({ append }) }] as never,
    sleep: () => Promise.resolve(),
    time: (act) => act().then(() => 1),
  };
  const load = { perSecond: 32, crossPercent: 0, isFocused: false };
  expect((await drive(site, load, { leadMs: 0, measureMs: 1_000 }, () => () => null)).failed).toBe(32);
});

test("a load is not carried if its cross-region commands pile up, although they are few", async () => {
  const measured = Promise.withResolvers();
  const txn = { put: () => txn, commit: () => measured.promise };
  const client = { log: () => ({ append: () => Promise.resolve() }), txn: () => txn };
  const site: Site = {
    layout: regionalLayout(2, "ts"),
    clients: [client, client] as never,
    // A microtask stands for a millisecond.
    async sleep(ms) {
      for (let turn = 0; turn < ms; turn++) await null;
    },
    time: (act) => act().then(() => 1),
  };
  const load = { perSecond: 32_000, crossPercent: 10, isFocused: false };
  expect((await drive(site, load, { leadMs: 0, measureMs: 100 }, () => measured.resolve)).carried).toBe(0);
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
  const { metered, local } = await simulation.run({ perSecond: 320, crossPercent: 0, isFocused: false }, {
    leadMs: 100,
    measureMs: 500,
  });
  expect(local).toHaveLength(160);
  expect(metered.map(({ calls }) => calls)).toEqual([320, 0, 0]);
  expect(metered.map(({ kilobytes }) => Math.round(kilobytes / 320))).toEqual([2, 1, 1]);
});

test("a focused load gives the first region its full work, and the second only the transactions", async () => {
  await using simulation = await simulate(regionalLayout(2, "ts"));
  const { metered } = await simulation.run({ perSecond: 320, crossPercent: 25, isFocused: true }, {
    leadMs: 100,
    measureMs: 500,
  });
  const counts = metered.map(({ calls, transactions, parts }) => [calls, transactions, parts]);
  expect(counts).toEqual([[320, 80, 160], [0, 0, 160], [0, 0, 160], [80, 80, 160], [0, 0, 160], [0, 0, 160]]);
});
