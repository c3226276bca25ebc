/** The scaling experiments fit their clusters on the machine, keep them saturated, and judge only rounds that the caps limit. */
import { expect, test } from "bun:test";
import { horizontal } from "../../bench/evaluation/horizontal.ts";
import { horizontalLatency } from "../../bench/evaluation/horizontal_latency.ts";
import { runsOf } from "../../bench/evaluation/scaling/capped.ts";
import { merges, regionalLayout } from "../../bench/evaluation/scaling/layouts.ts";
import { saturate, type Site } from "../../bench/evaluation/scaling/load.ts";
import { mixesOf } from "../../bench/evaluation/scaling/throughput.ts";
import { outcomeOf } from "../../bench/evaluation/verdict.ts";

test.each([[2, [[6], [9], [12]]], [4, [[6, 9], [12]]], [8, [[6, 9, 12]]]])(
  "on %d cores, as many clusters run together as fit beside the reference",
  (cores, runs) => {
    expect(runsOf([6, 9, 12], (nodes) => nodes, { referenceNodes: 3, share: 0.1, cores })).toEqual(runs);
  },
);

test("a saturating load keeps its window and its share of cross-region commands", async () => {
  const tally = { done: 0, failed: 0, isOver: false };
  let [inFlight, most, crossed] = [0, 0, 0];
  const call = async () => {
    most = Math.max(most, ++inFlight);
    await null;
    inFlight--;
    tally.isOver ||= tally.done >= 10_000;
  };
  const client = { log: () => ({ append: call }), multicast: () => (crossed++, call()) };
  const site = { layout: regionalLayout(2, "rr"), clients: [client, client] } as unknown as Site;
  await saturate(site, { crossPercent: 10 }, 64, tally);
  expect([most, inFlight, tally.failed]).toEqual([128, 0, 0]);
  expect(crossed / tally.done).toBeCloseTo(0.1, 3);
});

test("throughput is judged against linear, in the rounds that the caps have limited", () => {
  const sample = (perSecond: number, quota = 1) => ({ perSecond, quotas: [quota], machine: 0.5, failed: 0 });
  const round = (perSecond: number, quota?: number) => ({
    ...sample(perSecond, quota),
    ...{ reference: sample(100), messages: 300, referenceMessages: 200 },
  });
  const pairs = { ts: [round(380), round(100, 0.5), round(340)], rr: [round(300), round(330), round(280)] };
  const { verdicts, opening } = horizontal.report({
    verdictMs: 2_000,
    measureMs: 1_000,
    rows: merges.flatMap((merge) =>
      mixesOf(merge).map((mix) => ({ merge, ...mix, regions: 4, pairs: pairs[merge] }))
    ),
    simulated: [2, 10].map((regions) => ({ regions, local: 6, cross: 50, conflicting: 60, idle: 15 })),
  });
  expect(verdicts!.map((one) => [one.values, outcomeOf(one)])).toEqual([
    [[0.95, NaN, 0.85], "holds"],
    [[0.75, 0.825, 0.7], "undecided"],
  ]);
  expect(opening!.svg).not.toContain("NaN");
});

test("latency is not tested if the machine was too busy in every round", () => {
  const row = (merge: "ts" | "rr", regions: number, crossPercent: number, localMs: number) => ({
    ...{ merge, regions, crossPercent },
    samples: [{ busy: 0.4, localMs, crossMs: NaN }],
  });
  const outcome = (crossingMs: number) =>
    outcomeOf(
      horizontalLatency.report({
        measureMs: 1_000,
        rows: merges.flatMap((
          merge,
        ) => [row(merge, 1, 0, 3), row(merge, 4, 0, 4), row(merge, 4, 10, crossingMs)]),
      }).verdicts![0]!,
    );
  expect([8, 8.5, NaN].map(outcome)).toEqual(["holds", "fails", "not tested"]);
});
