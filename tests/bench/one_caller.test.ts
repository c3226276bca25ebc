/** The report of the one-caller experiment. */
import { expect, test } from "bun:test";
import type { Report } from "../../bench/evaluation/experiment.ts";
import { oneCaller } from "../../bench/evaluation/one_caller.ts";

/** `rates`: of each system, by round. A call's CPU time is the inverse. */
function reportOf(rates: Readonly<Record<string, readonly number[]>>): Report {
  const loads = ["leader", "paced"] as const;
  const rest = { p50Ms: 1, clientMicros: 1, packets: NaN, switches: NaN };
  const samples = loads.flatMap((load) =>
    Object.entries(rates).flatMap(([title, all]) =>
      all.map((perSecond) => ({ title, load, perSecond, nodesMicros: 1e6 / perSecond, ...rest }))
    )
  );
  return oneCaller.report({
    loads,
    samples,
    rounds: 2,
    turns: 1,
    turnMs: 1,
    lineup: { systems: [], absent: [] },
  });
}

test("a loop is compared by its rate in each round, and paced puts by their CPU time", () => {
  expect(reportOf({ Carillon: [200, 1_000], etcd: [100, 250] }).comparisons).toMatchObject([
    { values: [2, 4], isCost: false },
    { values: [0.5, 0.25], isCost: true },
  ]);
});

test("without etcd, one caller's table has only Carillon", () => {
  const [table] = reportOf({ Carillon: [200, 1_000] }).body;
  expect(table).toContain("|Carillon|200 (200–1 000)|");
  expect(table).not.toMatch(/etcd|NaN|undefined/);
});
