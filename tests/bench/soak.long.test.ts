/** The soak test makes every kind of call, and measures every region. */
import { expect, test } from "bun:test";
import { tmpdir } from "node:os";
import { settingsOf } from "../../bench/evaluation/experiment.ts";
import { soak } from "../../bench/evaluation/soak.ts";
import { builtCommand } from "../harness/real_cluster.ts";

test("a short soak test completes each kind of call, and has a figure for each resource", async () => {
  const data = await soak.measure(settingsOf({
    ...{ quick: true, scale: 0.05, rounds: 1, against: [] },
    ...{ dir: tmpdir(), command: builtCommand(), say: () => {} },
  }));
  expect(data.calls.filter(({ done }) => done === 0)).toEqual([]);
  for (const series of data.usage) {
    const { memoryMib, diskMib, descriptors } = series.at(-1)!;
    expect(Math.min(memoryMib, diskMib, descriptors)).toBeGreaterThan(0);
  }
  expect(soak.report(data).verdicts).toHaveLength(4);
}, 180_000);
