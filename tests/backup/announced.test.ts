/** Which of a cluster's history a restore declares lost, and what it says when it cannot. */
import { afterAll, beforeAll, expect, test } from "bun:test";
import { mkdtemp, rm } from "node:fs/promises";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { positionAt } from "../../services/kv/as_of.ts";
import type { Cluster } from "../harness/cluster.ts";
import { failure } from "../harness/failure.ts";
import { startRegional } from "../harness/regional_cluster.ts";
import { slow } from "../harness/slow.ts";
import { onVirtualTime } from "../harness/virtual_time.ts";

onVirtualTime();

let cwd: string;
beforeAll(async () => void (cwd = await mkdtemp(join(tmpdir(), "carillon-announced-"))));
afterAll(() => rm(cwd, { recursive: true }));

const start = (): Promise<Cluster> => startRegional({ regions: { eu: 1 } });

/** Returns the warnings. */
async function run(cluster: Cluster, command: string): Promise<string> {
  const { code, stderr } = await cluster.carillon("eu1", command.split(" "), { cwd });
  expect([code, stderr]).toEqual([0, stderr]);
  return stderr;
}

slow.test("an early write in a standby does not make the other cluster's past look empty", async () => {
  await using standby = await start();
  await using source = await start();
  const { kv } = standby.node(1);
  await standby.node(1).admin.announceRestore();
  await kv.put("probe", "");
  await kv.delete("probe");
  await source.sleep(10_000);
  await source.node(1).kv.put("plan", "pro");
  await run(source, "backup save foreign");
  await source.sleep(100);
  const at = positionAt(source.at(1).context, "1ms ago");
  expect(await run(standby, "backup restore foreign")).not.toContain("!");
  expect((await failure(kv.get("plan", { at }))).code).toBe("compacted");
});

test("a cluster that was emptied by mistake keeps the history that is newer than its backup", async () => {
  await using cluster = await start();
  const { kv } = cluster.node(1);
  await kv.put("plan", "free");
  await run(cluster, "backup save own");
  await kv.put("plan", "pro");
  const { position: at } = await kv.read("plan");
  await kv.delete("plan");
  await run(cluster, "backup restore own");
  expect((await kv.get("plan", { at }))?.text()).toBe("pro");
});

test("a restore warns if versions go back", async () => {
  await using source = await start();
  const { orderer, now } = source.at(1).context;
  orderer.multiGroup.observe(now() + 3_600e6);
  await source.node(1).kv.put("plan", "pro");
  await run(source, "backup save ahead");
  await using target = await start();
  expect(await run(target, "backup restore ahead")).toContain("fencing tokens go back");
});

slow.test("a group that is down does not delay the restore of another", async () => {
  await using cluster = await startRegional({});
  await cluster.node("eu1").kv.put("eu/plan", "pro");
  await run(cluster, "backup save regions");
  cluster.kill("us1");
  await cluster.sleep(3_000);
  const began = Date.now();
  expect(await run(cluster, "backup restore regions --group eu --existing replace")).toContain(
    "us was not checked",
  );
  expect(Date.now() - began).toBeLessThan(1_000);
});
