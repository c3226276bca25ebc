/**
 * A cluster that runs, or is held at, a release before 0.5.0 is upgraded with all nodes stopped. Until then this release
 * keeps apart from it, so that no node is sent a command that it would skip.
 */
import { expect } from "bun:test";
import { readFileSync } from "node:fs";
import { join } from "node:path";
import { currentLevel } from "../../services/call/levels/command_levels.ts";
import { sample } from "../harness/exhaustive.ts";
import { needsRelease, OlderRelease } from "../harness/older_release.ts";
import { carillon, ownCopy } from "../harness/operator.ts";
import { runProgram } from "../harness/program.ts";
import { RealCluster, type RealNode } from "../harness/real_cluster.ts";
import { until } from "../harness/until.ts";
import { untilVotingIsRecorded } from "../harness/voting.ts";
import {
  current,
  patientMs,
  peerReleases,
  reachesLevel,
  restart,
  statusAt,
  stop,
  testMs,
  wipe,
} from "./kit.ts";

type Three = [RealNode, RealNode, RealNode];

const [previous] = peerReleases;
const of040 = { version: "0.4.0", commit: "337f80f8", level: 5 };
const refused = [
  of040,
  { version: "0.3.0", commit: "1c42a026" },
  { version: "0.2.0", commit: "a419f3e2" },
  { version: "0.1.2", commit: "3731bca9" },
  { version: "0.1.1", commit: "c2bd5cb" },
  { version: "0.1.0", commit: "d04397d" },
];
const newestFormat = currentLevel + 2;

for (const { version, commit } of sample(1, refused)) {
  needsRelease(commit)(
    `a node that is upgraded alone among ${version} says what to do, and can go back`,
    async () => {
      await using older = await OlderRelease.of(commit);
      await using cluster = await RealCluster.start({ command: older.command });
      const [n1] = cluster.nodes as Three;
      await expectApart(
        cluster,
        older.command,
        /^node n2 is refused, because it runs a release before 0\.5\.0\. Stop all/,
      );
      await expectUpgradeTogether(cluster);
      await expect(restart([n1], older.command)).rejects.toThrow(`its format is ${newestFormat}`);
    },
    testMs,
  );

  needsRelease(commit)(
    `a node of ${version} that misses the upgrade gets nothing until it is upgraded`,
    async () => {
      await using older = await OlderRelease.of(commit);
      await using cluster = await RealCluster.start({ command: older.command });
      const [n1, n2, n3] = cluster.nodes as Three;
      await write(n3, "before");
      await untilVotingIsRecorded(n1.directory, n2.directory);
      await Promise.all(cluster.nodes.map((node) => node.kill()));
      for (const node of [n1, n2]) node.start(current);
      await write(n1, "after");
      expect([n1, n2].map(formatOf)).toEqual([newestFormat, newestFormat]);

      n3.start(older.command);
      for (const node of [n1, n2]) {
        expect(await refusalOf(n3, node)).toMatch(/before 0\.5\.0.*(Upgrade it|Stop all)/);
      }
      await write(n2, "meanwhile");
      // Its links start before its HTTP port listens.
      await until("n3 listens", () => fetch(`${n3.url}/livez`).then(() => true, () => false));
      expect([await ownCopy(n3, "after"), await ownCopy(n3, "meanwhile")]).toEqual([null, null]);
      expect((await statusAt(n1))!.notReady).toEqual([]);

      await restart([n3]);
      for (const key of ["before", "after", "meanwhile"]) await holds(n3, key);
      for (const node of cluster.nodes) await reachesLevel(node, currentLevel);
    },
    testMs,
  );
}

needsRelease(previous.commit, of040.commit)("0.5.0 is refused while it is held at 0.4.0", async () => {
  await using older = await OlderRelease.of(of040.commit);
  await using between = await OlderRelease.of(previous.commit);
  await using cluster = await RealCluster.start({ command: older.command });
  const [n1, n2, n3] = cluster.nodes as Three;
  for (const node of cluster.nodes) await reachesLevel(node, of040.level);
  await stop(...cluster.nodes);
  for (const { directory } of cluster.nodes) {
    expect(await runProgram(["upgrade", "hold", directory], { command: between.command })).toMatchObject({
      code: 0,
    });
  }
  await restart(cluster.nodes, between.command);
  await expectApart(
    cluster,
    between.command,
    /runs 0\.5\.0, and this node's data is below command level 6\. Stop all/,
  );

  // An empty node has no format to tell it, so it waits for the cluster's record.
  await stop(n3);
  wipe(n3);
  n3.start(current);
  await until("n3 refuses to propose", async () => {
    const response = await put(n3, "proposed");
    expect(response?.ok).not.toBe(true);
    return (await response?.text())?.includes("has not seen that the cluster has command level 6");
  }, patientMs);
  await write(n2, "later");
  expect(await ownCopy(n2, "proposed")).toBeNull();

  await expectUpgradeTogether(cluster);
  await expect(restart([n1], between.command)).rejects.toThrow(`its format is ${newestFormat}`);
}, testMs);

needsRelease(previous.commit)("an empty node joins a cluster of 0.5.0 at its level", async () => {
  await using older = await OlderRelease.of(previous.commit);
  await using cluster = await RealCluster.start({ command: older.command });
  const [n1, n2] = cluster.nodes as Three;
  for (const node of cluster.nodes) await reachesLevel(node, previous.level);
  await write(n2, "before");
  await stop(n1);
  wipe(n1);
  await restart([n1]);
  await write(n1, "after");
  await Promise.all([holds(n1, "before"), holds(n2, "after")]);
  expect([(await statusAt(n1))!.commandLevel, formatOf(n1)]).toEqual([previous.level, previous.level + 2]);
  await restart([n1], older.command);
  await holds(n1, "after");
}, testMs);

/** Upgrades n1 alone, and takes it back to `command`. */
async function expectApart(cluster: RealCluster, command: readonly string[], reason: RegExp): Promise<void> {
  const [n1, n2, n3] = cluster.nodes as Three;
  await write(n1, "before");
  await untilVotingIsRecorded(n1.directory);
  await stop(n1);
  const format = formatOf(n1);
  n1.start(current);
  const refusal = await refusalOf(n2, n1);
  await refusalOf(n3, n1);
  expect(refusal).toMatch(reason);
  expect(n1.output).toContain(JSON.stringify(`Cannot link: ${refusal}`));
  expect((await carillon(n1, "status")).stdout).toContain(refusal);
  const { findings } = JSON.parse((await carillon(n1, "doctor --json")).stdout);
  expect(findings).toContainEqual(
    expect.objectContaining({
      level: "wrong",
      what: "release",
      text: expect.stringContaining("node n3 is refused"),
    }),
  );
  expect(JSON.stringify(findings)).not.toContain("carillon recover");

  // The other nodes are a quorum of their own.
  await write(n2, "meanwhile");
  expect([await ownCopy(n1, "meanwhile"), formatOf(n1)]).toEqual([null, format]);
  await restart([n1], command);
  await holds(n1, "meanwhile");
}

async function expectUpgradeTogether({ nodes }: RealCluster): Promise<void> {
  await restart(nodes);
  await write(nodes[0]!, "upgraded");
  for (const node of nodes) {
    for (const key of ["before", "meanwhile", "upgraded"]) await holds(node, key);
    await reachesLevel(node, currentLevel);
    expect(formatOf(node)).toBe(newestFormat);
  }
}

function formatOf({ directory }: RealNode): number {
  return readFileSync(join(directory, "superblock"))[4]!;
}

function refusalOf(peer: RealNode, at: RealNode): Promise<string> {
  return until(
    `${at.name} refuses ${peer.name}`,
    async () => (await statusAt(at))?.nodes.find(({ name }) => name === peer.name)?.refusal,
    patientMs,
  );
}

/** Null while the node does not respond. */
function put({ url }: RealNode, key: string): Promise<Response | null> {
  return fetch(`${url}/v1/kv/${key}`, { method: "PUT", body: key }).catch(() => null);
}

async function write(node: RealNode, key: string): Promise<void> {
  await until(`${node.name} accepts a write`, async () => (await put(node, key))?.ok, patientMs);
}

async function holds(node: RealNode, key: string): Promise<void> {
  await until(`${node.name} has ${key}`, async () => await ownCopy(node, key) === key, patientMs);
}
