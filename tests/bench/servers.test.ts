/** The report of the servers experiment takes its ratios within each round, and tolerates a system that is missing. */
import { expect, test } from "bun:test";
import { servers } from "../../bench/evaluation/servers.ts";

type Data = Parameters<typeof servers.report>[0];

/** `rates`: of each system, by round. They are the same for every load. */
function dataOf(rates: Readonly<Record<string, readonly number[]>>): Data {
  const places = Object.entries(rates).flatMap(([system, all]) =>
    all.map((perSecond, round) => ({ system, round, perSecond }))
  );
  const rest = { p50Ms: 1, p99Ms: 2, nodesMicros: 50, clientMicros: 5, failed: 0 };
  return {
    ...{ rounds: 2, warmUpMs: 1, measureMs: 1, lineup: { systems: [], absent: [] }, builds: [] },
    samples: places.flatMap((place) =>
      (["single", "put", "get"] as const).map((load) => ({ ...place, ...rest, load }))
    ),
    memory: places.map((place) => ({
      ...place,
      idle: 10,
      rss: place.system === "NATS" ? 100 : 140,
      pss: 90,
    })),
  };
}

const outcomes = (data: Data): unknown =>
  servers.report(data).verdicts.map(({ values, outcome }) => [values, outcome]);

test("each aim is a ratio within a round", () => {
  expect(outcomes(dataOf({ Carillon: [200, 400], etcd: [100, 250], NATS: [100, 200] }))).toEqual([
    [[2, 1.6], "straddles"],
    [[2, 2], "holds"],
    [[2, 2], "misses"],
    [[1.4, 1.4], "holds"],
  ]);
});

test("without the other systems, the aims are untested and the tables have no invalid figure", () => {
  const data = dataOf({ Carillon: [200, 400] });
  expect(outcomes(data)).toEqual(Array(4).fill([[NaN, NaN], "untested"]));
  expect(JSON.stringify(servers.report(data).body)).not.toMatch(/NaN|undefined|Infinity/);
});
