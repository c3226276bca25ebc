/** `carillon recover` names the row of the manual's table that applies. */
import { expect, test } from "bun:test";
import { readFileSync } from "node:fs";
import { parseTopology } from "../../../core/topology.ts";
import { reportOf } from "../../../edge/admin/node_reports.ts";
import { withMeta } from "../../../edge/cluster/document/document.ts";
import {
  diagnose,
  type Diagnosis,
  type LossKind,
  lossKinds,
  lossTable,
} from "../../../edge/cluster/recovery/diagnosis.ts";
import { nothingMissing } from "../../../edge/cluster/recovery/evidence.ts";
import { Cluster, wipe } from "../../harness/cluster.ts";
import { slow } from "../../harness/slow.ts";
import { onVirtualTime } from "../../harness/virtual_time.ts";

onVirtualTime({ stepMs: 5 });

/** Only n4 has the group `far`. `settings` apply from a node's next start. */
async function start(settings: { clusterId?: string } = {}): Promise<Cluster> {
  const topology = withMeta(parseTopology({
    nodes: ["n1", "n2", "n3", "n4"].map((name) => ({ name })),
    groups: [
      { name: "main", acceptors: ["n1", "n2", "n3"], learners: ["n1", "n2", "n3"], keys: [{ to: "m" }] },
      { name: "far", acceptors: ["n4"], learners: ["n4"], keys: [{ from: "m" }] },
    ],
  }));
  const options = () => ({ ...settings, onCrash: () => {} });
  const cluster = await Cluster.start(topology, { durability: "sync", segmentBytes: 1 << 18, options });
  await cluster.settled();
  await cluster.node(1).kv.put("a", "1");
  await cluster.sleep(2_000);
  return cluster;
}

async function expectRow(
  cluster: Cluster,
  kind: LossKind,
  exit: number,
  nodes: string[] = [],
): Promise<Diagnosis> {
  await cluster.sleep(4_000);
  const { code, stdout, stderr } = await cluster.carillon(1, ["recover", "--json"]);
  const printed = JSON.parse(stdout);
  const { diagnosis } = printed.error ?? printed;
  expect({ ...diagnosis, code }).toMatchObject({ kind, nodes, code: exit });
  expect(stderr).toContain(`Diagnosis: ${kind}: `);
  if (exit === 4) {
    // The simulated operator follows `proposal`, and a person the printed command.
    const { lose, giveUp } = printed.proposal;
    const command = `carillon recover --lose ${lose}${
      giveUp.length > 0 ? ` --give-up ${giveUp}` : ""
    } --url `;
    const text = await cluster.carillon(1, ["recover"]);
    expect([text.code, text.stderr]).toEqual([4, expect.stringContaining(`stored:\n  ${command}`)]);
  }
  if (kind !== "none" && kind !== "lost-minority") {
    expect(stderr).not.toMatch(
      /so nothing is lost|nodes remove|in a few seconds|try: carillon rollout restore/,
    );
  }
  return diagnosis;
}

async function follow(cluster: Cluster, { next }: Diagnosis, ...flags: string[]): Promise<void> {
  expect(await cluster.carillon(1, [...next!.split(" ").slice(1), ...flags])).toMatchObject({ code: 0 });
}

test("the manual's table has a row for each kind, in order", () => {
  const page = readFileSync(new URL(`../../../${lossTable.split("#")[0]}`, import.meta.url), "utf8");
  const section = page.split("\n## ").find((one) => one.startsWith("Decide what is lost"))!;
  expect(Array.from(section.matchAll(/^\| `([^`]+)` \|/gm), ([, kind]) => kind)).toEqual([...lossKinds]);
});

slow.test("nodes die one by one", async () => {
  await using cluster = await start();
  const { admin } = cluster.node(1);
  await expectRow(cluster, "none", 2);
  cluster.kill(3);
  await expectRow(cluster, "lost-minority", 2, ["n3"]);
  cluster.kill(2);
  const lost = await expectRow(cluster, "lost-quorum", 4, ["n2", "n3"]);
  expect((await admin.recoveryStatus()).diagnosis).toEqual({
    ...lost,
    next: "carillon recover --lose n2,n3",
  });
  await admin.forceRecovery(["n2", "n3"]);
  await follow(cluster, await expectRow(cluster, "unfinished-recovery", 2, ["n2", "n3"]));
  await expectRow(cluster, "none", 2);
  cluster.kill(1, 4);
  await expectRow(cluster, "no-response", 5);
});

slow.test("a group is cut off, lost and given up", async () => {
  await using cluster = await start();
  cluster.isolate([4]);
  expect((await expectRow(cluster, "partition", 2, ["n4"])).next).not.toContain("--lose");
  cluster.kill(4);
  await follow(cluster, await expectRow(cluster, "lost-group", 4, ["n4"]), "--restoring", "monday");
  expect((await expectRow(cluster, "unrestored", 2)).next).toContain("backup restore monday --group far");
});

slow.test("a node has the id of another cluster, and then all lack their volumes", async () => {
  const settings: { clusterId?: string } = {};
  await using cluster = await start(settings);
  settings.clusterId = "ab".repeat(16);
  await cluster.restart([3], wipe);
  await expectRow(cluster, "other-cluster", 2, ["n3"]);
  await cluster.restart(cluster.ids, wipe);
  await expectRow(cluster, "no-data", 2, [...cluster.names]);
  expect((await cluster.carillon(1, ["doctor"])).stdout).toStartWith(
    "✗\toutage\tn1, n2, n3, n4 started without data",
  );
});

slow.test("an election, a refused release and a finding of the check are no loss", async () => {
  await using cluster = await start();
  const status = await cluster.node(1).status();
  const config = await cluster.node(1).admin.config();
  const kindOf = (changes: Partial<typeof status>, damage: Parameters<typeof diagnose>[1] = []) =>
    diagnose({ config, missing: nothingMissing, reports: [reportOf({ ...status, ...changes })] }, damage)
      .kind;
  expect(kindOf({ groups: status.groups.map((group) => ({ ...group, coordinator: null })) })).toBe(
    "no-coordinator",
  );
  expect(kindOf({ nodes: status.nodes.with(1, { ...status.nodes[1]!, refusal: "too old" }) })).toBe(
    "other-release",
  );
  expect(kindOf({}, [{ group: "main", message: "", command: "" }])).toBe("damaged");
});

slow.test("empty nodes that do not connect to the survivor are no partition", async () => {
  const settings: { clusterId?: string } = {};
  await using cluster = await start(settings);
  settings.clusterId = (await cluster.node(1).status()).clusterId!;
  cluster.isolate([1]);
  await cluster.restart([2, 3, 4], wipe);
  expect((await expectRow(cluster, "no-data", 2, ["n2", "n3", "n4"])).text).toEndWith("that have it: n1");
});

slow.test("a node that a recovery has removed does not take the cluster for cut off", async () => {
  await using cluster = await start();
  cluster.kill(1, 2);
  await cluster.sleep(4_000);
  expect(await cluster.carillon(3, ["recover", "--lose", "n1,n2"])).toMatchObject({ code: 0 });
  await cluster.sleep(2_000);
  // A node exits once most of the others confirm its removal.
  cluster.kill(4);
  await cluster.open(1, 2);
  expect((await expectRow(cluster, "removed-node", 2, ["n1"])).text).toContain("may have the only copy");
});

slow.test("an empty node that is cut off neither calls for a restore nor hides a partition", async () => {
  await using cluster = await start();
  cluster.isolate([3]);
  await cluster.restart([3], wipe);
  await expectRow(cluster, "partition", 2, ["n3"]);
  cluster.isolate([1, 4]);
  await cluster.restart([4], wipe);
  await expectRow(cluster, "partition", 2, ["n1"]);
});
