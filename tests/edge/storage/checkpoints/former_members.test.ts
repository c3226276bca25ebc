/** A node that has lost its role in a group leaves it, and keeps none of its values. */
import { expect, spyOn, test } from "bun:test";
import { Erasure } from "../../../../edge/storage/checkpoints/erasure/erasure.ts";
import { ErasureLedger } from "../../../../edge/storage/checkpoints/erasure/ledger.ts";
import { DiskJournal } from "../../../../edge/storage/journal/disk_journal.ts";
import type { Cluster } from "../../../harness/cluster.ts";
import { reaching } from "../../../harness/marks.ts";
import { startRegional } from "../../../harness/regional_cluster.ts";
import { slow } from "../../../harness/slow.ts";
import { until } from "../../../harness/until.ts";
import { onVirtualTime } from "../../../harness/virtual_time.ts";
import { hurried, kindsWith, pendingAt } from "./erasure_kit.ts";

onVirtualTime();

const secret = "ERASE-ME";

/** eu3 votes without a replica, so only leaving can make it erase. eu4 has a replica and no vote. */
async function start(): Promise<Cluster> {
  const cluster = await startRegional({
    regions: { eu: 4 },
    durability: "sync",
    segmentBytes: 64 << 10,
    options: hurried(),
    groups: ([eu]) => [{ ...eu!, acceptors: ["eu1", "eu2", "eu3"], learners: ["eu1", "eu2", "eu4"] }],
  });
  await cluster.node("eu1").kv.put("tenant/a", secret);
  await until("eu3 has the value", () => kindsWith(cluster, secret, "eu3").length > 0);
  return cluster;
}

const replace = (cluster: Cluster) =>
  cluster.node("eu1").admin.setGroup("eu", { acceptors: ["eu1", "eu2", "eu4"] });

const viewAt = (cluster: Cluster, name: string, id = 1) =>
  cluster.running(name).view().groups.find(({ group }) => group === id);

async function erasedAt(cluster: Cluster, ...nodes: string[]): Promise<void> {
  const left = () => [
    ...kindsWith(cluster, secret, ...nodes),
    ...nodes.flatMap((name) => pendingAt(cluster, name) ?? []),
  ];
  for (let ms = 0; ms < 30_000 && left().length > 0; ms += 1_000) await cluster.sleep(1_000);
  expect(left()).toEqual([]);
}

slow.test(
  "an acceptor that returns after the others have trimmed its next entries leaves, and erases",
  reaching(["checkpoint transfer: an acceptor without a replica resumes"], async () => {
    await using cluster = await start();
    const { kv } = cluster.node("eu1");
    let isLoaded = true;
    const load = Promise.all([0, 1, 2, 3].map(async (writer) => {
      await cluster.sleep(writer);
      while (isLoaded) await kv.put(`tenant/${writer}`, secret);
    }));
    await until("eu3 has undecided entries", () => {
      const { last, decided } = viewAt(cluster, "eu3")!;
      return last > decided;
    });
    cluster.kill("eu3");
    isLoaded = false;
    await load;
    await replace(cluster);
    for (const key of ["a", 0, 1, 2, 3]) await kv.delete(`tenant/${key}`);
    await kv.purge({ prefix: "tenant/" });
    await erasedAt(cluster, "eu1", "eu2", "eu4");

    await cluster.open("eu3");
    await until("eu3 has left", () => viewAt(cluster, "eu3") === undefined, 30_000);
    await erasedAt(cluster, "eu3");

    // It leaves the group again at every start, which is no reason for another erasure.
    await cluster.restart(["eu3"]);
    await cluster.sleep(3_000);
    expect([viewAt(cluster, "eu3"), pendingAt(cluster, "eu3")]).toEqual([undefined, null]);
  }),
);

test("a node that crashes just after it has left erases when it returns", async () => {
  await using cluster = await start();
  {
    using _ = spyOn(ErasureLedger.prototype, "save").mockResolvedValue(true);
    await replace(cluster);
    await until("eu3 has left", () => viewAt(cluster, "eu3") === undefined);
    await cluster.sleep(100);
    cluster.kill("eu3");
  }
  await cluster.open("eu3");
  await erasedAt(cluster, "eu3");
});

slow.test("a node whose last save finds that it has left erases when it returns", async () => {
  await using cluster = await start();
  {
    using collect = spyOn(ErasureLedger.prototype, "collect").mockReturnValue();
    await replace(cluster);
    await until("eu3 has left", () => viewAt(cluster, "eu3") === undefined);
    const { close } = Erasure.prototype;
    using _ = spyOn(Erasure.prototype, "close").mockImplementation(function (this: Erasure) {
      collect.mockRestore();
      void this.notice();
      return close.call(this);
    });
    await cluster.stop("eu3");
  }
  await cluster.open("eu3");
  await erasedAt(cluster, "eu3");
});

slow.test("a node that crashes just after it has saved the removal of a group erases when it returns", async () => {
  await using cluster = await startRegional({
    regions: { eu: 2 },
    durability: "sync",
    options: hurried(),
    groups: ([eu]) => [
      { ...eu!, acceptors: ["eu1"], learners: ["eu1"], keys: [{ from: "", to: "t" }] },
      { ...eu!, name: "side", learners: ["eu1"], keys: [{ from: "t" }] },
    ],
  });
  const { kv, admin } = cluster.node("eu1");
  await kv.put("tenant/a", secret);
  await admin.moveKeys("eu", { from: "t" });
  await cluster.sleep(2_000);
  {
    using _save = spyOn(ErasureLedger.prototype, "save").mockResolvedValue(true);
    using _trim = spyOn(DiskJournal.prototype, "trim").mockReturnValue();
    await admin.removeGroup("side");
    await until("eu2 knows of the removal", () => viewAt(cluster, "eu2", 2) === undefined);
    await cluster.sleep(100);
    cluster.kill("eu2");
  }
  expect(kindsWith(cluster, secret, "eu2")).toEqual(["journal"]);
  await cluster.open("eu2");
  await erasedAt(cluster, "eu2");
});
