/** A long `timeoutMs` or `waitMs` is not refused over HTTP for a parameter that the client adds. */
import { expect } from "bun:test";
import { startRegional } from "../../harness/regional_cluster.ts";
import { slow } from "../../harness/slow.ts";

slow.test("calls that poll accept a time beyond that of one request", async () => {
  await using cluster = await startRegional({ regions: { eu: 1, us: 1 } });
  const client = await cluster.client("eu1");
  await client.log("l").create();
  await client.log("l").append("record");
  const { erasure } = await client.kv.purge({ prefix: "p/" });
  for (const ms of [120_000, 3_600_000]) {
    const dryRun = { timeoutMs: ms, dryRun: true };
    expect(await client.erasure(erasure!, { timeoutMs: ms, waitMs: ms })).toMatchObject({ complete: true });
    expect(await client.erase("t/a/", dryRun)).toMatchObject({ prefix: "t/a/" });
    expect(await client.place("t/a/", "us", dryRun)).toMatchObject({ group: "us" });
    expect((await client.log("l").read({ from: 0, waitMs: ms })).records).toHaveLength(1);
  }
});
