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
    ...{ rounds: 2, warmUpMs: 1, measureMs: 1, lineup: { systems: [], absent: [] } },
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

const ratiosOf = (data: Data): unknown =>
  servers.report(data).comparisons!.map(({ peer, values }) => [peer, ...values].join(" "));

test("each comparison is a ratio within a round", () => {
  expect(ratiosOf(dataOf({ Carillon: [200, 400], etcd: [100, 250], NATS: [100, 200] }))).toEqual([
    ...[...Array(3).fill("etcd 2 1.6"), "etcd 1 1"],
    ...[...Array(3).fill("NATS 2 2"), "NATS 1.4 1.4"],
  ]);
});

test("without the other systems, there are no ratios, and the tables have no invalid figure", () => {
  const data = dataOf({ Carillon: [200, 400] });
  expect(ratiosOf(data)).toEqual([...Array(4).fill("etcd NaN NaN"), ...Array(4).fill("NATS NaN NaN")]);
  expect(JSON.stringify(servers.report(data).body)).not.toMatch(/NaN|undefined|Infinity/);
});
