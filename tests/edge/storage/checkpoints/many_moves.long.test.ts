/**
 * A tenant leaves the region every few seconds. An exhaustive run takes an hour with the default limits. The sample takes
 * two minutes, with limits that are 60 times shorter.
 */
import { expect, test } from "bun:test";
import { isExhaustive } from "../../../harness/exhaustive.ts";
import { startRegional } from "../../../harness/regional_cluster.ts";
import { onVirtualTime } from "../../../harness/virtual_time.ts";
import { filesAt, hurried, pendingAt } from "./erasure_kit.ts";

onVirtualTime();

const [limitMs, moveEveryMs, moves] = isExhaustive ? [1_800_000, 4_000, 900] : [30_000, 2_000, 40];
const samples = 20;
const valueBytes = 4_000;

test(
  "erasure keeps its time limit, disk use levels off, and a tenant that stays can be reverted",
  async () => {
    await using cluster = await startRegional({
      regions: { eu: 1, us: 1 },
      durability: "async",
      segmentBytes: 64 << 10,
      // The moved values alone would fill the history. That of the configuration group does fill it.
      serviceLimits: { dataFileBytes: 32 << 10, historyBytes: moves / 2 * valueBytes },
      ...!isExhaustive && { options: hurried() },
    });
    const node = cluster.node("eu1");
    await node.kv.put("tenant/5-stays/a", "first");
    const { version } = (await node.kv.get("tenant/5-stays/a"))!;
    const sizes: number[] = [];
    for (let number = 0; number < moves; number++) {
      const prefix = `tenant/${number}/`;
      await node.kv.put(`${prefix}a`, `<tenant ${number}>`.padEnd(valueBytes));
      await node.kv.put("tenant/5-stays/a", String(number));
      await node.place(prefix, "us");
      await cluster.sleep(moveEveryMs);
      if ((number + 1) % (moves / samples) > 0) continue;
      const files = filesAt(cluster, "eu1");
      const found = files.flatMap(([, bytes]) => [...bytes.toString("latin1").matchAll(/<tenant (\d+)>/g)]);
      const oldest = Math.min(...found.map((match) => Number(match[1])));
      expect((number + 1 - oldest) * moveEveryMs).toBeLessThanOrEqual(limitMs);
      expect(pendingAt(cluster, "eu1")!.forMs).toBeLessThan(limitMs);
      // The sample's journal is a few segments, whose number varies by more than the sample writes.
      const counted = files.filter(([name]) => isExhaustive || !name.startsWith("journal"));
      sizes.push(counted.reduce((sum, [, { length }]) => sum + length, 0));
    }
    // Without erasure, the disk would grow by the values of a quarter of the moves from one quarter to the next.
    const [before, last] = [sizes.slice(samples / 2, -samples / 4), sizes.slice(-samples / 4)]
      .map((some) => some.reduce((sum, size) => sum + size, 0) / some.length);
    expect(last! - before!, String(sizes)).toBeLessThan(moves / 4 * valueBytes);
    await node.kv.revert({ prefix: "tenant/5-stays/" }, version);
    expect((await node.kv.get("tenant/5-stays/a"))?.text()).toBe("first");
  },
  900_000,
);
