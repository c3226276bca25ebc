/** A held upgrade on whole nodes. They begin with the hold, as if all had just been upgraded. */
import { expect, test } from "bun:test";
import { existsSync, readFileSync, rmSync } from "node:fs";
import { join } from "node:path";
import { parseTopology } from "../../core/topology.ts";
import { withMeta } from "../../edge/cluster/document/document.ts";
import { baseLevel, currentLevel } from "../../services/call/levels/command_levels.ts";
import { Cluster } from "../harness/cluster.ts";
import { heldAtLevel, holdFile } from "../harness/held.ts";
import { reaching } from "../harness/marks.ts";
import { slow } from "../harness/slow.ts";
import { until } from "../harness/until.ts";
import { useTenant } from "./calls.ts";

async function held(names: readonly string[]): Promise<Cluster> {
  const topology = withMeta(parseTopology({ nodes: names.map((name) => ({ name })) }));
  const cluster = await Cluster.start(topology, heldAtLevel(baseLevel));
  await cluster.ready();
  return cluster;
}

/** After ten polls: each node's level, its hold, and whether that is stored. */
async function expectLevels(cluster: Cluster, wanted: readonly unknown[]): Promise<void> {
  await cluster.ready();
  await cluster.sleep(5_000);
  for (const name of cluster.names) {
    const { commandLevel, heldLevel } = await cluster.node(name).status();
    const isStored = existsSync(join(cluster.directory(name), holdFile(baseLevel)));
    expect<unknown>([commandLevel, heldLevel, isStored]).toEqual(
      wanted,
    );
  }
}

slow.test(
  "the hold of one node outlasts restarts and the loss of every disk",
  reaching(["upgrade: hold taken from a peer"], async () => {
    await using cluster = await held(["n1", "n2", "n3"]);
    await cluster.node("n1").kv.put("a", "1");
    await expectLevels(cluster, [baseLevel, baseLevel, true]);
    for (const name of cluster.names) {
      await cluster.restart([name], (directory) => rmSync(directory, { recursive: true }));
      await expectLevels(cluster, [baseLevel, baseLevel, true]);
    }
    await cluster.restart(cluster.names);
    await expectLevels(cluster, [baseLevel, baseLevel, true]);
    for (const command of ["status", "doctor"]) {
      expect((await cluster.carillon("n2", [command])).stdout).toMatch(
        /held at command level 6[^]*carillon rollout finish/,
      );
    }
    await expect(cluster.at("n2").context.upgraded.check(() => "do it", {})).rejects.toThrow(
      "carillon upgrade finish",
    );

    expect(await cluster.carillon("n2", ["upgrade", "finish"])).toMatchObject({ code: 0 });
    await expectLevels(cluster, [currentLevel, undefined, false]);
    expect(await cluster.node("n3").admin.finishUpgrade()).toEqual({ commandLevel: currentLevel });
    expect((await cluster.node("n3").kv.get("a"))?.text()).toBe("1");
    const again = await cluster.carillon("n1", ["upgrade", "hold", cluster.directory("n1")]);
    expect([again.code, again.stderr]).toEqual([
      2,
      expect.stringContaining(`already has command level ${currentLevel}`),
    ]);
  }),
);

slow.test("an upgrade is not finished while a node is down, unless that node is lost", async () => {
  await using cluster = await held(["n1", "n2", "n3"]);
  await expectLevels(cluster, [baseLevel, baseLevel, true]);
  await cluster.stop("n3");
  const { admin } = await cluster.client("n1");
  await expect(admin.finishUpgrade()).rejects.toThrow("n3 cannot be reached");
  await expect(admin.finishUpgrade({ lost: ["n4"] })).rejects.toThrow("n3 cannot be reached");
  expect(cluster.at("n1").commandLevel()).toBe(baseLevel);
  expect(await admin.finishUpgrade({ lost: ["n3"] })).toEqual({ commandLevel: currentLevel });
  await until("n2 has the level", () => cluster.at("n2").commandLevel() === currentLevel);
  // Its file holds nothing any more.
  await cluster.open("n3");
  await expectLevels(cluster, [currentLevel, undefined, false]);
});

test("a cluster that is held serves the calls of 0.5.0", async () => {
  await using cluster = await held(["n1", "n2", "n3"]);
  await expectLevels(cluster, [baseLevel, baseLevel, true]);
  await useTenant(await cluster.client("n2"), "a/");
  await expectLevels(cluster, [baseLevel, baseLevel, true]);
});

test("every node has stored the level when an upgrade is finished", async () => {
  await using cluster = await held(["n1", "n2", "n3"]);
  await expectLevels(cluster, [baseLevel, baseLevel, true]);
  await cluster.node("n1").admin.finishUpgrade();
  cluster.kill(...cluster.names);
  // The superblock's format is its level + 2.
  const levels = cluster.names.map((name) =>
    readFileSync(join(cluster.directory(name), "superblock"))[4]! - 2
  );
  expect(levels).toEqual([currentLevel, currentLevel, currentLevel]);
});

test("a single node holds its level", async () => {
  await using cluster = await held(["n1"]);
  await cluster.node("n1").kv.put("a", "1");
  await cluster.restart(["n1"]);
  await expectLevels(cluster, [baseLevel, baseLevel, true]);
  await cluster.node("n1").admin.finishUpgrade();
  await cluster.restart(["n1"]);
  await cluster.ready();
  await until("it has the level", () => cluster.at("n1").commandLevel() === currentLevel);
});
