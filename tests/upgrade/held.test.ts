/** A held upgrade on whole nodes. They begin with the hold, as if all had just been upgraded. */
import { expect, test } from "bun:test";
import { existsSync, readFileSync, rmSync } from "node:fs";
import { join } from "node:path";
import { parseTopology } from "../../core/topology.ts";
import { withMeta } from "../../edge/cluster/document/document.ts";
import { currentLevel } from "../../services/call/levels/command_levels.ts";
import { Cluster } from "../harness/cluster.ts";
import { heldAtLevel, holdFile } from "../harness/held.ts";
import { reaching } from "../harness/marks.ts";
import { slow } from "../harness/slow.ts";
import { until } from "../harness/until.ts";
import { useLevel4 } from "./level_4_calls.ts";
import { useLevel5 } from "./level_5_calls.ts";

async function held(names: readonly string[], level = 3): Promise<Cluster> {
  const topology = withMeta(parseTopology({ nodes: names.map((name) => ({ name })) }));
  const cluster = await Cluster.start(topology, heldAtLevel(level));
  await cluster.ready();
  return cluster;
}

/** After ten polls: each node's level, its hold, and whether that is stored. */
async function expectLevels(cluster: Cluster, wanted: readonly unknown[]): Promise<void> {
  await cluster.ready();
  await cluster.sleep(5_000);
  for (const name of cluster.names) {
    const { commandLevel, heldLevel } = await cluster.node(name).status();
    const isStored = [3, 4, 5].some((level) => existsSync(join(cluster.directory(name), holdFile(level))));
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
    await expectLevels(cluster, [3, 3, true]);
    for (const name of cluster.names) {
      await cluster.restart([name], (directory) => rmSync(directory, { recursive: true }));
      await expectLevels(cluster, [3, 3, true]);
    }
    await cluster.restart(cluster.names);
    await expectLevels(cluster, [3, 3, true]);
    for (const command of ["status", "doctor"]) {
      expect((await cluster.carillon("n2", [command])).stdout).toMatch(
        /held at command level 3[^]*carillon rollout finish/,
      );
    }
    await expect(cluster.at("n2").context.upgraded.check(() => "do it", {}, 4)).rejects.toThrow(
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
  await expectLevels(cluster, [3, 3, true]);
  await cluster.stop("n3");
  const { admin } = await cluster.client("n1");
  await expect(admin.finishUpgrade()).rejects.toThrow("n3 cannot be reached");
  await expect(admin.finishUpgrade({ lost: ["n4"] })).rejects.toThrow("n3 cannot be reached");
  expect(cluster.at("n1").commandLevel()).toBe(3);
  expect(await admin.finishUpgrade({ lost: ["n3"] })).toEqual({ commandLevel: currentLevel });
  await until("n2 has the level", () => cluster.at("n2").commandLevel() === currentLevel);
  // Its file holds nothing any more.
  await cluster.open("n3");
  await expectLevels(cluster, [currentLevel, undefined, false]);
});

test.each([[4, 5, useLevel4], [5, 6, useLevel5]] as const)(
  "a cluster that is held at level %d has its features, and not those of level %d",
  async (level, next, use) => {
    await using cluster = await held(["n1", "n2", "n3"], level);
    await expectLevels(cluster, [level, level, true]);
    await use(await cluster.client("n2"), "a/");
    await expect(cluster.at("n2").context.upgraded.check(() => "do it", {}, next)).rejects.toThrow(
      `held at command level ${level}`,
    );
    await cluster.node("n3").admin.finishUpgrade();
    await expectLevels(cluster, [currentLevel, undefined, false]);
  },
);

test("every node has stored the level when an upgrade is finished", async () => {
  await using cluster = await held(["n1", "n2", "n3"], 4);
  await expectLevels(cluster, [4, 4, true]);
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
  await expectLevels(cluster, [3, 3, true]);
  await cluster.node("n1").admin.finishUpgrade();
  await cluster.restart(["n1"]);
  await cluster.ready();
  await until("it has the level", () => cluster.at("n1").commandLevel() === currentLevel);
});
