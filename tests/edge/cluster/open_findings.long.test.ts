/** Outages and recoveries that still end wrongly. With its fix, each scenario moves to the tests of its subject. */
import { expect, test } from "bun:test";
import { parseTopology } from "../../../core/topology.ts";
import { withMeta } from "../../../edge/cluster/document/document.ts";
import { kvService } from "../../../services/machines/command.ts";
import { opOwn } from "../../../services/machines/kv/moves.ts";
import { Cluster } from "../../harness/cluster.ts";
import { expectedFailure } from "../../harness/expected_failure.ts";
import { startRegional } from "../../harness/regional_cluster.ts";
import { until } from "../../harness/until.ts";
import { onVirtualTime } from "../../harness/virtual_time.ts";
import { before, forceWithoutHandOvers, loseSin, movesEnded, startLagging, stopCopies } from "./lagging.ts";

onVirtualTime();

test(
  "intact groups agree on a transaction if a disk stalls while its third group is recovered",
  expectedFailure("recovery-splits-transaction", /Received: "new old"/, async () => {
    await using cluster = await startRegional({
      groups: (all) =>
        all.map((group) =>
          group.name === "us" ? { ...group, learners: ["us1", "eu1"], proposers: ["us1", "eu1"] } : group
        ),
      delayMs: (from, to) => from === 1 || to === 1 ? 100 : 1,
      durability: "sync",
      hasPageCache: true,
    });
    const { kv, txn } = cluster.at("ap1");
    const write = (value: string) => txn().put("ap/k", value).put("eu/k", value).put("us/k", value).commit();
    await write("old");
    await cluster.sleep(500);
    // eu1 gets the vote of ap, but neither the part nor the vote of us.
    cluster.cut(["eu1"], ["us1"]);
    const found = cluster.pauseAt("commit: a replica finds the decision", ["ap1"]);
    const written = write("new");
    const { resume } = await found;
    const { disk } = cluster.machine("ap1");
    disk.slowMs = 15_000;
    resume();
    expect((await written).ok).toBe(true);
    cluster.kill("us1");
    await cluster.sleep(200);
    disk.slowMs = 0;
    await cluster.sleep(1_500);
    await until("us is recovered", async () => {
      await cluster.sleep(1_000);
      return (await cluster.carillon("eu1", ["recover", "--lose", "us1"])).code === 0;
    });
    const entries = await until("both groups serve", () => kv.getMany(["ap/k", "eu/k"]).catch(() => null));
    expect(entries.map((entry) => entry?.text()).join(" ")).toBe("new new");
  }),
);

test(
  "a key that is deleted during a recovery stays deleted, although the survivor has missed the commit of its move",
  expectedFailure("recovery-returns-deleted-keys", /Received: "deleted value"/, async () => {
    await using cluster = await startLagging();
    const { kv, admin } = cluster.node("fra");
    await kv.put("sin/t/k", "deleted value");
    const own = before(cluster, kvService, opOwn);
    await stopCopies(cluster);
    await admin.moveKeys("fra", { prefix: "sin/t/" });
    (await own)();
    await loseSin(cluster);
    // This imitates the missed commit.
    await forceWithoutHandOvers(cluster);
    await until("the group serves", () => kv.put("sin/stays", "").catch(() => null));
    await Promise.all([kv.delete("sin/t/k"), cluster.sleep(500).then(() => admin.finishRecovery(["sin"]))]);
    await movesEnded(cluster);
    expect((await kv.get("sin/t/k"))?.text()).toBeUndefined();
  }),
);

test(
  "a range deletion in the first second of an outage blocks no other key of a healthy region",
  expectedFailure("range-deletion-spreads-outage", /Received: "no-quorum no-quorum"/, async () => {
    await using cluster = await startRegional({ delayMs: () => 20, durability: "sync", hasPageCache: true });
    const { kv, txn } = cluster.at("eu1");
    const write = () => txn().put("eu/cache/shared", "").put("us/k", "").commit();
    const outcomeOf = (call: Promise<unknown>): Promise<string> =>
      call.then(() => "done", ({ code }) => code);
    await write();
    await cluster.sleep(500);
    cluster.kill("us1");
    void outcomeOf(write());
    await cluster.sleep(500);
    // It may be refused, or wait alone.
    await outcomeOf(kv.deleteRange({ prefix: "eu/cache/" }));
    await cluster.sleep(15_000);
    const outcomes = [
      await outcomeOf(kv.put("eu/cache/other", "")),
      await outcomeOf(kv.get("eu/cache/other")),
    ];
    expect(outcomes.join(" ")).toBe("done done");
  }),
);

test(
  "with async, a group serves again after a power cut at a quorum that has no replica",
  expectedFailure("async-voters-without-replica", /Received: .*group main has no coordinator/, async () => {
    const replicas = ["r1", "r2"];
    const topology = withMeta(parseTopology({
      nodes: ["voter", ...replicas].map((name) => ({ name })),
      groups: [{ name: "main", acceptors: ["voter"], learners: replicas, keys: [{ from: "" }] }],
    }));
    await using cluster = await Cluster.start(topology, {
      durability: "async",
      hasPageCache: true,
      delayMs: () => 1,
      // Frequent checkpoints and a short log stand for heavy writes.
      options: () => ({ checkpoints: { everyMs: 500, restMs: 0, lookMs: 100 } }),
      limits: { retainEntries: 2 },
    });
    await cluster.settled();
    const { kv } = cluster.node("r1");
    const fillCheckpoints = async (count: number): Promise<void> => {
      for (let round = 0; round < count; round++) {
        for (let key = 0; key < 5; key++) await kv.put(`new/${key}`, "");
        await cluster.sleep(800);
      }
    };
    await kv.put("old", "synced");
    await fillCheckpoints(2);
    await cluster.sleep(2_000);
    const { disk } = cluster.machine("voter");
    disk.faults = { ...disk.faults, slowsOnlyJournalSyncs: true };
    disk.slowMs = 60_000;
    await fillCheckpoints(4);
    cluster.cutPower("voter");
    disk.slowMs = 0;
    // Otherwise the voter would fetch the lost entries from the replicas.
    const heal = cluster.partition(["voter"]);
    await cluster.open("voter");
    await cluster.sleep(5_000);
    heal();
    await cluster.sleep(40_000);
    const read = kv.put("after", "").then(() => kv.get("old"));
    expect(await read.then((entry) => entry?.text(), String)).toBe("synced");
  }),
);
