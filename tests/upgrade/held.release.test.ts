/** An upgrade from 0.2.0 by hand, which is held, rolled back and finished. */
import { expect } from "bun:test";
import { readdirSync, rmSync } from "node:fs";
import { join } from "node:path";
import { open } from "../../mod.ts";
import { needsRelease, OlderRelease } from "../harness/older_release.ts";
import { ownCopy } from "../harness/operator.ts";
import { runProgram } from "../harness/program.ts";
import { RealCluster } from "../harness/real_cluster.ts";
import { until } from "../harness/until.ts";
import { reachesLevel, restart, statusAt, stop } from "./kit.ts";

const release = "a419f3e2";

for (const size of [1, 3]) {
  needsRelease(release)(
    `a held upgrade can be rolled back with all data, in a cluster of ${size}`,
    async () => {
      await using older = await OlderRelease.of(release);
      await using cluster = await RealCluster.start({
        nodes: size,
        commands: Array(size).fill(older.command),
      });
      const { nodes } = cluster;
      const first = nodes[0]!;
      await using client = await open(first.url);
      const written: string[] = [];
      const write = async (key: string): Promise<void> => {
        await client.kv.put(key, key, { idempotencyKey: key, ttlMs: 600_000 });
        await client.log("steps").append(key);
        written.push(key);
      };
      const check = async (level: number): Promise<void> => {
        for (const node of nodes) {
          await reachesLevel(node, level);
          for (const key of written) {
            await until(`${node.name} has ${key}`, async () => await ownCopy(node, key) === key);
          }
        }
        expect((await client.log("steps").read({ from: 0 })).records.map((record) => record.text())).toEqual(
          written,
        );
      };
      const finish = (): ReturnType<typeof runProgram> =>
        runProgram(["upgrade", "finish", "--url", first.url]);
      await client.log("steps").create();
      await write("old");
      await check(3);

      expect(await runProgram(["upgrade", "hold", first.directory])).toMatchObject({ code: 0 });
      for (const node of nodes) await restart([node]);
      for (const node of nodes) {
        await until(`${node.name} holds`, async () => (await statusAt(node))?.heldLevel === 3);
      }
      await write("held");
      if (size > 1) {
        await stop(first);
        for (const name of readdirSync(first.directory).filter((one) => one !== "node.key")) {
          rmSync(join(first.directory, name), { recursive: true });
        }
        await restart([first]);
      }
      await client.admin.addGroup("more", { acceptors: nodes.map(({ name }) => name) });
      await client.admin.moveKeys("more", { prefix: "h" });
      await until("the keys have moved", async () => (await client.admin.config()).pending.length === 0);
      // Every node makes checkpoints before a group is removed.
      await client.admin.addGroup("brief", { acceptors: nodes.map(({ name }) => name) });
      await client.admin.removeGroup("brief");
      for (const { name, directory } of nodes) {
        await until(
          `${name} has a checkpoint`,
          () => readdirSync(directory).some((one) => /^checkpoint-.*(?<!\.part)$/.test(one)),
        );
      }
      await check(3);

      for (const node of nodes.toReversed()) {
        await restart([node], older.command);
        expect((await finish()).stderr).toMatch(/must be upgraded first|runs an earlier release/);
        await write(`back at ${node.name}`);
      }
      await check(3);
      expect(nodes.map(({ output }) => output).join()).not.toMatch(/damaged|diverged/);

      for (const node of nodes) await restart([node]);
      await check(3);
      expect(await finish()).toMatchObject({ code: 0 });
      await check(4);
      await stop(first);
      first.start(older.command);
      expect(await first.exited()).toBe(2);
    },
    180_000,
  );
}
