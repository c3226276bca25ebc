/** A cluster of an earlier release is upgraded node by node. All the time, every kind of call works through nodes of both releases. */
import { expect, test } from "bun:test";
import { type Carillon, open } from "../../mod.ts";
import { currentLevel } from "../../services/call/levels/command_levels.ts";
import { needsRelease, OlderRelease } from "../harness/older_release.ts";
import { newMachine, succeed } from "../harness/operator.ts";
import { RealCluster, type RealNode } from "../harness/real_cluster.ts";
import { untilVotingIsRecorded } from "../harness/voting.ts";
import { allLinked, patientMs, peerReleases, reachesLevel, restart, testMs } from "./kit.ts";
import { useTenant } from "./calls.ts";

/** Every node lacks a group, so calls are forwarded, gathered and delegated. */
const groups = [
  '[groups.a]\nacceptors = ["n1", "n2"]\nlearners = ["n1", "n2"]\nkeys = { to = "m" }',
  '[groups.z]\nacceptors = ["n3"]\nlearners = ["n3", "n4"]\nkeys = { from = "m" }',
];

async function useEverything(client: Carillon, round: number): Promise<void> {
  const { kv } = client;
  const text = `${round}`;
  const { position } = await kv.scan({ limit: 1 });
  for (const key of ["a/key", "z/key"]) {
    const put = await kv.put(key, text, { idempotencyKey: `${key} ${round}`, ttlMs: 600_000 });
    expect(await kv.put(key, text, { idempotencyKey: `${key} ${round}`, ttlMs: 600_000 }))
      .toMatchObject({ ...put, replayed: true });
    expect((await kv.get(key))?.text()).toBe(text);
  }
  expect(await client.txn().sum("a/sum", 1).sum("z/sum", -1).commit()).toMatchObject({ ok: true });
  expect((await kv.scan()).entries.map((entry) => entry.text())).toEqual([text, text, text, `-${round}`]);
  expect((await kv.count()).count).toBe(4);
  const changed: unknown[] = [];
  for await (const change of kv.watch({ prefix: "" }, { after: position })) {
    if (change.kind === "put" && changed.push(change.entry.key) === 4) break;
  }
  expect(changed.sort()).toEqual(["a/key", "a/sum", "z/key", "z/sum"]);

  for (const name of ["in-a", "in-z"]) {
    const log = client.log(name);
    expect(await log.append(text)).toMatchObject({ first: round - 1 });
    for await (const record of log.tail({ from: round - 1 })) {
      expect(record.text()).toBe(text);
      break;
    }
    const { jobs } = await log.consumer("worker").take({ limit: 10 });
    expect(jobs.map((job) => job.text())).toEqual([text]);
    await log.consumer("worker").settle({ done: jobs.map(({ id }) => id) });
  }
  expect((await client.logs()).map(({ next }) => next)).toEqual([round, round]);
  await client.multicast(["a", "z"], text);
}

for (const { version, commit, level } of peerReleases) {
  needsRelease(commit)(
    `a cluster of ${version} serves all calls through both releases, and rolls back`,
    async () => {
      await using older = await OlderRelease.of(commit);
      const olderLibrary = await older.library();
      await using cluster = await RealCluster.start({ nodes: 4, command: older.command, groups });
      const [n1, n2, n3, n4] = cluster.nodes as [RealNode, RealNode, RealNode, RealNode];
      for (const node of cluster.nodes) await reachesLevel(node, level);
      await using first = await open(n1.url);
      for (const group of ["a", "z"]) await first.log(`in-${group}`).create({ group, consumers: ["worker"] });

      let round = 0;
      const useAll = async (): Promise<void> => {
        await allLinked(cluster.nodes);
        for (const node of cluster.nodes) {
          // Each node meets the clients of both releases in turn.
          await using client = await (++round % 3 === 0 ? olderLibrary.open : open)(node.url);
          await useEverything(client, round);
          const backup = await fetch(`${node.url}/v1/backup`);
          expect([backup.status, await backup.text()]).toEqual([200, expect.stringContaining("z/sum")]);
          const other = cluster.nodes[round % 4]!.name;
          expect(await (await fetch(`${node.url}/v1/cluster?node=${other}`)).json()).toMatchObject({
            node: other,
          });
        }
      };

      // One group has only nodes of this release, and the other only older ones.
      for (const node of [n1, n2]) await restart([node]);
      await useAll();
      // Each group has both.
      await restart([n1], older.command);
      await restart([n3]);
      await useAll();
      for (const node of [n1, n2, n3, n4]) await reachesLevel(node, level);
      await using upgraded = await open(n3.url);
      await Promise.all([useTenant(first, "a/tenant/"), useTenant(upgraded, "z/tenant/")]);
      for (const node of [n4, n1]) await restart([node]);
      for (const node of cluster.nodes) await reachesLevel(node, currentLevel);
      await useAll();

      // From now on that release neither joins nor starts on a node's directory.
      const n5 = await newMachine(cluster, "n5", { command: older.command });
      const printed = await succeed(n1, `nodes invite n5 --link 127.0.0.1:${n5.linkPort}`);
      n5.args = ["--node.data", n5.directory, "--join", printed.match(/ci1_[\w-]+/)![0]];
      n5.start();
      expect([await n5.exited() === 0, n5.output]).toEqual([false, expect.stringContaining("Cannot join")]);
      await expect(restart([n4], older.command)).rejects.toThrow(`its format is ${currentLevel + 2}`);
    },
    testMs,
  );

  needsRelease(commit)(`a node that is down does not hold up an upgrade from ${version}`, async () => {
    await using older = await OlderRelease.of(commit);
    await using cluster = await RealCluster.start({ command: older.command });
    const [n1, , n3] = cluster.nodes as [RealNode, RealNode, RealNode];
    await reachesLevel(n1, level);
    await untilVotingIsRecorded(...cluster.nodes.map(({ directory }) => directory));
    await n3.kill();
    await restart([n1]);
    await using client = await open(n1.url);
    expect(await client.kv.increment("count", 1, { ttlMs: 60_000, timeoutMs: patientMs })).toMatchObject({
      value: 1,
    });
  }, testMs);
}

test("a cluster records its level without being asked, and keeps it while a node is down", async () => {
  await using cluster = await RealCluster.start();
  const [n1, , n3] = cluster.nodes as [RealNode, RealNode, RealNode];
  await reachesLevel(n1, currentLevel);
  await untilVotingIsRecorded(...cluster.nodes.map(({ directory }) => directory));
  await n3.kill();
  await restart([n1]);
  await reachesLevel(n1, currentLevel);
}, testMs);
