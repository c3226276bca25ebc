/** The scaling experiments fit their clusters on the machine, keep them saturated, and judge only rounds that the caps limit. */
import { expect, test } from "bun:test";
import { globalRing } from "../../bench/evaluation/global_ring.ts";
import { casesOf, horizontal } from "../../bench/evaluation/horizontal.ts";
import { horizontalLatency } from "../../bench/evaluation/horizontal_latency.ts";
import { runsOf } from "../../bench/evaluation/scaling/capped.ts";
import { merges, regionalLayout } from "../../bench/evaluation/scaling/layouts.ts";
import { saturate, type Site } from "../../bench/evaluation/scaling/load.ts";
import type { Case, Round } from "../../bench/evaluation/scaling/throughput.ts";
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

const sample = (perSecond: number, quota = 1) => ({ perSecond, quotas: [quota], machine: 0.5, failed: 0 });
const round = (perSecond: number, quota?: number): Round => ({
  ...sample(perSecond, quota),
  ...{ reference: sample(100), messages: 300, referenceMessages: 200, refused: 0 },
});
const reportOf = (pairsOf: (one: Case) => Round[], release?: string) =>
  horizontal.report({
    ...{ verdictMs: 2_000, measureMs: 1_000, wholeMs: 6_000 },
    rows: casesOf([4], release).map((one) => ({ ...one, pairs: pairsOf(one) })),
  });
const linesOf = (body: readonly unknown[]): string[] => body.join("\n").split("\n");

test("throughput is judged against linear, in the rounds that the caps have limited", () => {
  const ours = reportOf(({ isWhole }) => isWhole ? [round(1)] : [round(380), round(100, 0.5), round(340)]);
  const ring = globalRing.report({
    ...{ verdictMs: 2_000, measureMs: 1_000 },
    rows: [{ crossPercent: 0, regions: 4, pairs: [round(300), round(330), round(280)] }],
  });
  expect([...ours.verdicts!, ...ring.verdicts!].map((one) => [one.values, outcomeOf(one)])).toEqual([
    [[0.95, NaN, 0.85], "holds"],
    [[0.75, 0.825, 0.7], "undecided"],
  ]);
  expect(ours.opening!.svg).not.toContain("NaN");
});

test("refusals are not failures, a whole core has rates in its own time, and a quota that waiting leaves unused is a loss", () => {
  const { body } = reportOf(() => [{ ...round(200, 0.7), refused: 7, failed: 2 }]);
  expect(linesOf(body).filter((line) => /^\|our merge, (0|1) %/.test(line))).toEqual([
    "|our merge, 0 %|–|200|300|70|50|7|2|",
    "|our merge, 1 %|0.50|200|300|70|50|7|2|",
    "|our merge, 0 %, whole core|–|2 000|3 000|70|50|7|2|",
    "|our merge, 1 %, whole core|0.50|2 000|3 000|70|50|7|2|",
  ]);
});

test("another release is compared round by round, as a share of its own single region", () => {
  const older = (perSecond: number): Round => ({
    ...round(perSecond),
    reference: sample(50),
    refused: 4,
    failed: 1,
  });
  const { body } = reportOf(
    ({ release }) => release ? [100, 50, 80].map(older) : [200, 200, 240].map((rate) => round(rate)),
    "0.5.0",
  );
  expect(linesOf(body).filter((line) => /^\|\d+ %/.test(line))).toEqual(
    ["0 %", "1 %", "10 %", "10 %, conflicting", "0 %, whole core", "1 %, whole core", "10 %, whole core"]
      .map((title) => `|${title}|0.40 (0.25–0.50)|12|3|1.50 (1.00–2.00)|3.00 (2.00–4.00)|`),
  );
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
