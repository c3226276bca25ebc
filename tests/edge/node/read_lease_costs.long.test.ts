/** What read leases cost readers and writers, also when nodes fail, on virtual time. */
import { expect, test } from "bun:test";
import type { Millis } from "../../../core/ids.ts";
import type { Cluster } from "../../harness/cluster.ts";
import { fra, iad, leased, sin, start, text, writing } from "./leased.ts";

test("reads are local everywhere while other keys are written, and a write takes a round trip to the farthest holder", async () => {
  await using cluster = await start();
  await cluster.node(fra).log("global/audit").create();
  await cluster.node(fra).log("global/audit").append("one");
  await cluster.sleep(3_000);
  for (const [node, farthestMs] of [[fra, 158], [iad, 221], [sin, 221]] as const) {
    const puts = await writing(cluster, node, async () => {
      for (let round = 0; round < 20; round++, await cluster.sleep(47)) {
        for (const reader of cluster.ids.map((id) => cluster.node(id))) {
          const readMs = await cluster.time(async () => {
            expect((await reader.kv.get("global/flag"))?.text()).toBe("old");
            expect((await reader.kv.scan({ prefix: "global/f" })).entries).toHaveLength(1);
            expect((await reader.kv.count({ prefix: "global/f" })).count).toBe(1);
            expect((await reader.log("global/audit").read()).records).toHaveLength(1);
          });
          expect(readMs).toBeLessThan(1);
        }
      }
    });
    expect(Math.max(...puts)).toBeLessThan(1.15 * farthestMs);
  }
});

for (
  const [fault, inflict] of [
    ["killed", (cluster, node) => cluster.kill(node)],
    ["frozen", (cluster, node) => cluster.pause(node)],
    ["cut off", (cluster, node) => cluster.partition([node])],
  ] satisfies [string, (cluster: Cluster, node: number) => unknown][]
) {
  for (const [role, node, other] of [["holder", sin, fra], ["coordinator", fra, sin]] as const) {
    test(`a ${role} that is ${fault} pauses writes once, and reads at other holders not at all`, async () => {
      await using cluster = await start();
      const puts = await writing(cluster, iad, async () => {
        await cluster.sleep(500);
        inflict(cluster, node);
        for (let round = 0; round < 100; round++, await cluster.sleep(50)) {
          expect(await cluster.time(() => text(cluster, other, "global/flag"))).toBe(0);
        }
      });
      expect(Math.max(...puts)).toBeLessThan(2_500);
      expect(Math.max(...puts.slice(-100))).toBeLessThan(500);
    });
  }
}

test("a holder that only the coordinator cannot reach pauses writes for less than three seconds", async () => {
  await using cluster = await start();
  const puts = await writing(cluster, fra, async () => {
    cluster.cut([fra], [sin]);
    await cluster.sleep(6_000);
  });
  expect(Math.max(...puts)).toBeLessThan(3_000);
  expect(Math.max(...puts.slice(-100))).toBeLessThan(500);
});

test("a holder that was frozen past its lease serves no stale read when it wakes, and gets a new lease", async () => {
  await using cluster = await start();
  const wake = cluster.pause(sin);
  await cluster.node(fra).kv.put("global/flag", "new");
  const read = text(cluster, sin, "global/flag");
  wake();
  expect(await read).toBe("new");
  await leased(cluster);
});

test("a rolling restart does not pause writes", async () => {
  await using cluster = await start();
  for (const [node, writer] of [[sin, iad], [fra, iad], [iad, sin]] as const) {
    const puts = await writing(cluster, writer, async () => {
      await cluster.stop(node);
      await cluster.open(node);
      await cluster.ready(node);
      await leased(cluster);
    });
    // The transfer of leadership takes round trips of its own.
    expect(Math.max(...puts)).toBeLessThan(1_000);
  }
});

test("a holder that fails again stays out for longer", async () => {
  await using cluster = await start();
  const outMs: Millis[] = [];
  for (let round = 0; round < 2; round++) {
    const wake = cluster.pause(sin);
    await cluster.node(fra).kv.put("global/flag", "new");
    wake();
    await cluster.sleep(500);
    outMs.push(await cluster.time(() => leased(cluster)));
  }
  expect(outMs[1]).toBeGreaterThan(outMs[0]! + 3_000);
});

test("recovery from the loss of a quorum ends the leases of the lost nodes", async () => {
  await using cluster = await start();
  cluster.kill(iad, sin);
  await cluster.sleep(10_000);
  const { admin, kv } = cluster.node(fra);
  await admin.forceRecovery(["iad", "sin"], { giveUp: ["iad", "sin"] });
  await cluster.sleep(200);
  await admin.finishRecovery(["iad", "sin"], { giveUp: ["iad", "sin"] });
  await kv.put("global/flag", "new");
  await leased(cluster, [fra]);
  expect(await text(cluster, fra, "global/flag")).toBe("new");
});
