/** The soak test makes every kind of call, and measures every region. */
import { expect, test } from "bun:test";
import { tmpdir } from "node:os";
import { settingsOf } from "../../bench/evaluation/experiment.ts";
import { acceleratedSoak, soak } from "../../bench/evaluation/soak.ts";
import { builtCommand } from "../harness/real_cluster.ts";

// The three nodes of the accelerated form, because nine would take both cores from the tests beside this one.
test("a short soak test completes each kind of call, and has a figure for each resource", async () => {
  const data = await acceleratedSoak.measure(settingsOf({
    ...{ quick: true, scale: 0.05, rounds: 1 },
    ...{ dir: tmpdir(), command: builtCommand(), say: () => {} },
  }));
  expect(data.calls.filter(({ done }) => done === 0)).toEqual([]);
  for (const series of data.usage) {
    const { memoryMib, diskMib, descriptors } = series.at(-1)!;
    expect(Math.min(memoryMib, diskMib, descriptors)).toBeGreaterThan(0);
  }
  for (const { report } of [soak, acceleratedSoak]) {
    expect(report(data).body[0]).toMatch(/^\|Resident memory of a node, MiB\|\d/m);
  }
}, 180_000);
