/** A recovery in the middle of an upgrade. */
import { expect } from "bun:test";
import { open } from "../../mod.ts";
import { needsRelease, OlderRelease } from "../harness/older_release.ts";
import { ownCopy } from "../harness/operator.ts";
import { runProgram } from "../harness/program.ts";
import { RealCluster, type RealNode } from "../harness/real_cluster.ts";
import { until } from "../harness/until.ts";
import { allLinked, current, peerReleases, restart, testMs } from "./kit.ts";

const [{ commit: release }] = peerReleases;

needsRelease(release)("a node of 0.5.0 follows an epoch that an upgraded node has forced", async () => {
  await using older = await OlderRelease.of(release);
  const commands = [current, older.command, older.command];
  await using cluster = await RealCluster.start({
    commands,
    groups: ['[groups.main]\nacceptors = ["n1", "n3"]\nkeys = { from = "" }'],
  });
  const [n1, n2, n3] = cluster.nodes as [RealNode, RealNode, RealNode];
  await allLinked(cluster.nodes);
  await using client = await open(n1.url);
  await client.kv.put("before", "1");
  await n3.kill();
  await until(
    "n1 has forced an epoch",
    () => client.admin.forceRecovery(["n3"]).then(() => true, () => false),
  );
  await client.admin.finishRecovery(["n3"]);
  await client.kv.put("after", "2");
  await until("n2 has the new write", async () => await ownCopy(n2, "after") === "2");
  await restart([n2], older.command);
  await until("n2 has replayed its journal", async () => await ownCopy(n2, "after") === "2");
  expect(await ownCopy(n2, "before")).toBe("1");
}, testMs);

for (const { version, commit } of peerReleases) {
  needsRelease(commit)(`this command diagnoses and recovers nodes of ${version}`, async () => {
    await using older = await OlderRelease.of(commit);
    await using cluster = await RealCluster.start({
      commands: [older.command, older.command, older.command],
      groups: ['[groups.main]\nacceptors = ["n1", "n3"]\nkeys = { from = "" }'],
    });
    const [n1, , n3] = cluster.nodes as [RealNode, RealNode, RealNode];
    const recover = (...flags: string[]) => runProgram(["recover", ...flags, "--url", n1.url]);
    await allLinked(cluster.nodes);
    await using client = await open(n1.url);
    await client.kv.put("before", "1");
    expect((await recover()).stderr).toContain("Diagnosis: none: ");
    await n3.kill();
    await until(
      "the loss is diagnosed",
      async () => (await recover()).stderr.includes("Diagnosis: lost-quorum: "),
    );
    expect(await recover("--lose", "n3")).toMatchObject({ code: 0 });
    await until("main has a coordinator", async () => (await client.status()).groups[0]!.coordinator);
    expect((await client.kv.get("before"))?.text()).toBe("1");
  }, testMs);
}
