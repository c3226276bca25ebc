/** An upgrade by hand from the executable of an earlier release, which is held, rolled back and finished. */
import { expect } from "bun:test";
import { readdirSync } from "node:fs";
import { open } from "../../mod.ts";
import { currentLevel } from "../../services/call/levels/command_levels.ts";
import { needsRelease, OlderRelease } from "../harness/older_release.ts";
import { ownCopy } from "../harness/operator.ts";
import { runProgram } from "../harness/program.ts";
import { RealCluster } from "../harness/real_cluster.ts";
import { until } from "../harness/until.ts";
import { allLinked, peerReleases, reachesLevel, restart, statusAt, stop, testMs, wipe } from "./kit.ts";
import { useTenant } from "./calls.ts";

const upgrades = peerReleases.flatMap((release) => [1, 3].map((size) => ({ ...release, size })));

for (const { version, commit, level: held, size } of upgrades) {
  needsRelease(commit)(
    `a held upgrade from ${version} can be rolled back with all data, in a cluster of ${size}`,
    async () => {
      await using older = await OlderRelease.of(commit);
      const executable = older.executable();
      await using cluster = await RealCluster.start({
        nodes: size,
        commands: Array(size).fill([executable]),
      });
      const { nodes } = cluster;
      const first = nodes[0]!;
      await using client = await open(first.url);
      const written: string[] = [];
      const write = async (key: string): Promise<void> => {
        await allLinked(nodes);
        await client.kv.put(key, key, { idempotencyKey: key, ttlMs: 600_000 });
        await client.log("steps").append(key);
        written.push(key);
      };
      /** Fills runs of idempotency records, which have large scopes, and data files. */
      const commitMany = async (): Promise<unknown[]> => {
        const results: unknown[] = [];
        for (let n = 0; n < 240; n++) {
          const txn = client.txn().sum("many/count").put(`many/${n}`, new Uint8Array(72_000), {
            ttlMs: 600_000,
          });
          for (let key = 0; n % 60 === 0 && key < 100; key++) txn.sum(`many/${key}-${"x".repeat(200)}`);
          results.push({ ...await txn.commit({ idempotencyKey: `many ${n}` }), replayed: true });
        }
        return results;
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
      await check(held);

      expect(await runProgram(["upgrade", "hold", first.directory])).toMatchObject({ code: 0 });
      for (const node of nodes) await restart([node]);
      for (const node of nodes) {
        await until(`${node.name} holds`, async () => (await statusAt(node))?.heldLevel === held);
      }
      await write("held");
      const committed = await commitMany();
      await useTenant(client, "tenant/");
      if (size > 1) {
        await stop(first);
        wipe(first);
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
      await check(held);

      for (const node of nodes.toReversed()) {
        await restart([node], [executable]);
        const { stdout, stderr } = await finish();
        // An earlier release knows no higher level than its own.
        if (node === first) expect(stdout).toMatch(new RegExp(`level\\W+${held}`, "i"));
        else expect(stderr).toMatch(/must be upgraded first|runs an earlier release/);
        await write(`back at ${node.name}`);
      }
      await check(held);
      expect(await commitMany()).toEqual(committed);
      expect((await client.kv.get("many/0"))?.expiresAtMs).toBeNumber();
      expect(nodes.map(({ output }) => output).join()).not.toMatch(/damaged|diverged/);

      for (const node of nodes) await restart([node]);
      await check(held);
      expect(await finish()).toMatchObject({ code: 0 });
      await check(currentLevel);
      await stop(first);
      first.start([executable]);
      expect(await first.exited()).toBe(2);
    },
    testMs,
  );
}
