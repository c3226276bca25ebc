/** Partial backups during which data leaves a missing group, after the backup's position. On the virtual clock. */
import { expect, test } from "bun:test";
import { CarillonError } from "../../core/errors.ts";
import { parseTopology } from "../../core/topology.ts";
import { withMeta } from "../../edge/cluster/document/document.ts";
import { Cluster } from "../harness/cluster.ts";

test("a log that leaves a missing group after the position is listed as missing", () =>
  inCluster(async (cluster) => {
    await writeLog(cluster, "b");
    const { logs, missing } = await backupWithoutN2(cluster, () => moveLog(cluster, "a"));
    expect([logs, missing!.logs]).toEqual([[], [{ name: "orders", group: "b" }]]);
  }));

test("a log that has moved before is listed with the group that had it at the position", () =>
  inCluster(async (cluster) => {
    await writeLog(cluster, "d");
    await moveLog(cluster, "b");
    const { logs, missing } = await backupWithoutN2(cluster, () => moveLog(cluster, "a"));
    expect([logs, missing!.logs]).toEqual([[], [{ name: "orders", group: "b" }]]);
  }));

test("a log that is created in a missing group during the backup, and then leaves it, is listed as missing", () =>
  inCluster(async (cluster) => {
    // In a cluster's first moments, the creation would end after the position.
    await cluster.sleep(1_000);
    // The position is 250 ms ahead.
    const [{ logs, missing }] = await Promise.all([
      backupWithoutN2(cluster, () => moveLog(cluster, "a")),
      cluster.sleep(10).then(() => writeLog(cluster, "b")),
    ]);
    expect([logs, missing!.logs]).toEqual([[], [{ name: "orders", group: "b" }]]);
  }));

test("a log of a missing group is listed as missing, although its name is reused after the position", () =>
  inCluster(async (cluster) => {
    await writeLog(cluster, "b");
    const { logs, missing } = await backupWithoutN2(cluster, () => recreateLog(cluster, "a"));
    expect([logs, missing!.logs]).toEqual([[], [{ name: "orders", group: "b" }]]);
  }));

test("a log that is created in a missing group during the backup, and then replaced, is listed as missing", () =>
  inCluster(async (cluster) => {
    await cluster.sleep(1_000);
    const [{ logs, missing }] = await Promise.all([
      backupWithoutN2(cluster, () => recreateLog(cluster, "a")),
      cluster.sleep(10).then(() => writeLog(cluster, "b")),
    ]);
    expect([logs, missing!.logs]).toEqual([[], [{ name: "orders", group: "b" }]]);
  }));

test("a log that has replaced one of a missing group before the backup is saved, even if it is empty", () =>
  inCluster(async (cluster) => {
    await writeLog(cluster, "b");
    await recreateLog(cluster, "a");
    expect(await backupWithoutN2(cluster, () => Promise.resolve()))
      .toMatchObject({ logs: [{ name: "orders", group: "a", next: 0 }], missing: { logs: [] } });
  }));

test("keys that leave a missing group after the position are listed as missing", () =>
  inCluster(async (cluster) => {
    await cluster.at(2).kv.put("b/1", "");
    const { keys, missing } = await backupWithoutN2(cluster, () => moveKeys(cluster));
    expect([keys, missing!.keys]).toEqual([0, [{ group: "b", start: { key: "b" }, end: { key: "c" } }]]);
  }));

test("keys and logs that left a missing group before the backup are saved", () =>
  inCluster(async (cluster) => {
    await Promise.all([writeLog(cluster, "b"), cluster.at(2).kv.put("b/1", "")]);
    await moveLog(cluster, "a");
    await moveKeys(cluster);
    expect(await backupWithoutN2(cluster, () => Promise.resolve())).toMatchObject({
      keys: 1,
      logs: [{ name: "orders", group: "a", next: 1 }],
      missing: { logs: [], keys: [{ end: { key: "b/" } }, { start: { key: "b0" } }] },
    });
  }));

/** n1, n2 and n3 have the only replicas of the groups a, b and c. Group d is on n2 too. */
async function inCluster(act: (cluster: Cluster) => Promise<void>): Promise<void> {
  const names = ["n1", "n2", "n3"];
  const topology = withMeta(parseTopology({
    nodes: names.map((name) => ({ name })),
    groups: [{ to: "b" }, { from: "b", to: "c" }, { from: "c" }, null].map((range, index) => ({
      name: "abcd"[index]!,
      acceptors: [names[index] ?? "n2"],
      learners: [names[index] ?? "n2"],
      keys: range === null ? [] : [range],
    })),
  }));
  await using cluster = await Cluster.start(topology, { delayMs: () => 1 });
  await cluster.settled();
  await act(cluster);
}

/** A backup at n1, which n2 refuses. `meanwhile` runs after the position, while the summary of group c is delayed. */
async function backupWithoutN2(cluster: Cluster, meanwhile: () => Promise<void>) {
  const has = (bytes: Uint8Array, text: string): boolean => Buffer.from(bytes).includes(`"${text}"`);
  cluster.interceptPeerCalls(1, (send) =>
    async function* (to, request, ...rest) {
      if (to === 2 && has(request, "backup")) {
        throw new CarillonError("no-quorum", "Cannot make a backup: no quorum");
      }
      for await (const reply of send(to, request, ...rest)) {
        if (has(reply, "taken")) await cluster.sleep(200).then(meanwhile);
        yield reply;
      }
    });
  const backup = await cluster.at(1).backup({ partial: true });
  backup.close();
  expect(backup.missing?.groups).toEqual(["b", "d"]);
  return { ...backup, logs: await Array.fromAsync(backup.logs) };
}

async function writeLog(cluster: Cluster, group: string): Promise<void> {
  const log = cluster.at(2).log("orders");
  await log.create({ group });
  await log.append("first");
  await cluster.sleep(100);
}

async function recreateLog(cluster: Cluster, group: string): Promise<void> {
  await cluster.at(2).log("orders").delete();
  await cluster.at(1).log("orders").create({ group });
}

async function moveLog(cluster: Cluster, target: string): Promise<void> {
  await cluster.control(1).moveLogs({ name: "orders" }, undefined, target, false);
  await settled(cluster);
}

async function moveKeys(cluster: Cluster): Promise<void> {
  await cluster.control(1).movePrefix("b/", "a", false);
  await settled(cluster);
}

async function settled(cluster: Cluster): Promise<void> {
  do await cluster.sleep(10); while (cluster.control(1).config().pending.length > 0);
}
