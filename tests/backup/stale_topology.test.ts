/** A backup at a node that has yet to learn of a new group, to which data has moved. */
import { describe, expect, spyOn, test } from "bun:test";
import { parseTopology } from "../../core/topology.ts";
import { ConfigEntries } from "../../edge/cluster/store/config_entries.ts";
import { ConfigFile } from "../../edge/cluster/store/config_file.ts";
import { ConfigStore } from "../../edge/cluster/store/config_store.ts";
import { withMeta } from "../../edge/cluster/document/document.ts";
import type { BackupOptions } from "../../services/backup/backup.ts";
import { CatalogMove } from "../../services/log/catalog_move.ts";
import { Cluster } from "../harness/cluster.ts";
import { slow } from "../harness/slow.ts";
import { until } from "../harness/until.ts";

/** n3 is stale. The new group is empty. */
async function withNewGroup(hasCatalogMoved: boolean) {
  const nodes = ["n1", "n2", "n3"].map((name) => ({ name }));
  const groups = [{ name: "old", acceptors: ["n3"], keys: [{ from: "" }] }, {
    name: "other",
    acceptors: ["n3"],
  }];
  const topology = withMeta(parseTopology({ nodes, groups }));
  const meta = { ...topology.meta!, acceptors: [1, 2, 3], q1: 2, q2: 2 };
  const cluster = await Cluster.start({ ...topology, meta }, { durability: "sync" });
  await (hasCatalogMoved ? cluster.settled() : cluster.ready());
  const { kv, admin } = cluster.node("n1");
  for (const key of ["a", "z"]) await kv.put(key, key);
  await cluster.sleep(1_000);
  {
    // Its watch of the configuration is late.
    using _ = spyOn(ConfigStore.prototype, "start").mockReturnValue();
    await cluster.restart(["n3"]);
  }
  await cluster.ready();
  await cluster.sleep(1_000);
  await admin.addGroup("new", { acceptors: ["n1"], learners: ["n1", "n2"] });
  return cluster;
}

async function stale(hasCatalogMoved = true) {
  const cluster = await withNewGroup(hasCatalogMoved);
  await cluster.node("n1").admin.moveKeys("new", { from: "m" });
  await until(
    "n3 has handed the keys over",
    () => cluster.at("n3").context.replicas.kv(1).machine.moves.moving.length > 0,
  );
  await until("the new group has them", () => cluster.control("n1").config().groups[2]!.keys.length > 0);
  expect(cluster.control("n3").config().groups).toHaveLength(2);
  return cluster;
}

async function saved(cluster: Cluster, options: BackupOptions = {}) {
  const backup = await cluster.at("n3").backup(options);
  const keys = (await Array.fromAsync(backup.entries())).flat().map(({ key }) => key).sort();
  backup.close();
  return {
    keys,
    logs: (await Array.fromAsync(backup.logs)).map(({ name }) => name),
    missing: backup.missing?.keys,
  };
}

const whole = { keys: ["a", "z"], logs: [], missing: undefined };
const partial = { keys: ["a"], logs: [], missing: [{ group: "old", start: { key: "m" } }] };

slow.test("a whole backup has the keys of that group", async () => {
  await using cluster = await stale();
  expect(await saved(cluster)).toEqual(whole);
});

slow.test("without the configuration group, a partial one lists them as missing", async () => {
  await using cluster = await stale();
  cluster.kill("n1", "n2");
  expect(await saved(cluster, { partial: true })).toEqual(partial);
});

slow.test("a node that cannot save the configuration makes a whole backup", async () => {
  await using cluster = await stale();
  using save = spyOn(ConfigFile.prototype, "save").mockRejectedValue(new Error("no space left"));
  expect(await saved(cluster)).toEqual(whole);
  expect(save).toHaveBeenCalled();
});

slow.test("a node that cannot load the configuration makes only a partial one", async () => {
  await using cluster = await stale();
  using _ = spyOn(ConfigEntries.prototype, "load").mockRejectedValue(new Error("a read has failed"));
  await expect(saved(cluster)).rejects.toThrow(
    "cannot apply the cluster's configuration (a read has failed)",
  );
  expect(await saved(cluster, { partial: true })).toEqual(partial);
});

describe("while the first group has the catalog", () => {
  const keepingCatalog = () => spyOn(CatalogMove.prototype, "start").mockReturnValue();

  slow.test("a whole backup has the moved keys", async () => {
    using _ = keepingCatalog();
    await using cluster = await stale(false);
    expect(await saved(cluster)).toEqual(whole);
  });

  slow.test("a whole backup has a log that was created in the new group", async () => {
    using _ = keepingCatalog();
    await using cluster = await withNewGroup(false);
    await until("n1 has the group", () => cluster.at("n1").context.replicas.logs.has(3));
    await cluster.node("n1").log("events").create({ group: "new" });
    expect(await saved(cluster)).toEqual({ ...whole, logs: ["events"] });
  });

  slow.test("without the configuration group, only a partial one is made", async () => {
    using _ = keepingCatalog();
    await using cluster = await stale(false);
    cluster.kill("n1", "n2");
    await expect(saved(cluster)).rejects.toThrow("which lists the groups, does not respond");
    expect(await saved(cluster, { partial: true })).toEqual(partial);
  });

  test("a backup does not need the configuration group if no data has left", async () => {
    using _ = keepingCatalog();
    await using cluster = await withNewGroup(false);
    cluster.kill("n1", "n2");
    expect(await saved(cluster)).toEqual(whole);
  });
});
