/** A miss is attributed to the machine only if the data of the run support that. */
import { expect, test } from "bun:test";
import { recovery } from "../../bench/evaluation/recovery.ts";
import { tail } from "../../bench/evaluation/tail.ts";

test.each([[5, "loses"], [13, "machine"]])(
  "with bare servers at a p99 of %d ms, a long tail means: %s",
  (p99Ms, miss) => {
    const row = (
      p50Ms: number,
      p99Ms: number,
    ) => [{ p50Ms, p99Ms, p999Ms: 30, failed: 0, periodic: 0.2, busy: 0.5, stolen: 0 }];
    const { verdicts } = tail.report({
      ...{ perSecond: 1, valueBytes: 1, warmUpMs: 1, forMs: 1, lineup: { systems: [], absent: [] } },
      rows: { "Carillon, library": row(4, 20), etcd: [], "bare servers": row(0.5, p99Ms) },
    });
    expect(verdicts).toMatchObject([{ outcome: "misses", miss }]);
  },
);

test.each([
  ["dropped", 0.95, "machine"],
  ["dropped", 0.5, "loses"],
  ["no-quorum", 0.95, "loses"],
])("puts that end as %s in a recovery, with cores %d busy, mean: %s", (why, busy, miss) => {
  const marks = [{ label: "K", ms: 1_000 }, { label: "S", ms: 2_000 }] as const;
  const slices = Array(8).fill({ perSecond: 75, p50Ms: 1, p99Ms: 2 });
  const { verdicts } = recovery.report({
    ...{ keys: 1, peakMs: 1, calmMs: 1, downMs: 1, waitMsMax: 1 },
    rounds: [{ peak: 100, slices, marks, lost: { [why]: 7 }, dataBytes: 1, busy }],
  });
  expect(verdicts.at(-1)).toMatchObject({ values: [7], miss, cause: expect.stringContaining(why) });
});
