/** Backups and restores through whole nodes, none of which has all groups. */
import { expect, test } from "bun:test";
import { type BackupSection, readBackup } from "../../edge/backups/file/content.ts";
import { Restore } from "../../edge/backups/restore/restore.ts";
import { writeEntries } from "../../edge/backups/restore/write_entries.ts";
import type { Carillon, CarillonWithAdmin } from "../../mod.ts";
import { startRegional } from "../harness/regional_cluster.ts";
import { elapse } from "../harness/until.ts";
import { Transfers } from "./transfers.ts";

const groups = ["ap", "eu", "us"];
const text = (bytes: Uint8Array): string => new TextDecoder().decode(bytes);

function backupOf({ admin }: CarillonWithAdmin, partial = false): Promise<BackupSection[]> {
  return Array.fromAsync(readBackup(admin.backup({ partial }), "it"));
}

async function contentsOf(carillon: Carillon): Promise<unknown> {
  const keys = (await Array.fromAsync(carillon.kv.list())).map((
    entry,
  ) => [entry.key, entry.type, entry.text(), "expiresAtMs" in entry && entry.expiresAtMs !== undefined]);
  const logs = await Promise.all(
    (await carillon.logs()).map(async ({ name, group, first, next, retention }) => {
      const log = carillon.log(name);
      const records = (await log.read()).records.map((record) => record.text());
      const consumers = (await log.consumers()).map(({ name, needed, delayed }) => ({
        name,
        needed,
        delayed,
      }));
      return { name, group, first, next, retention, records, consumers };
    }),
  );
  return { keys, logs };
}

test("a backup under load is one cut across all groups", async () => {
  await using cluster = await startRegional({
    options: () => ({ delays: new Map([["ap-us", 40], ["eu-us", 20]]) }),
  });
  const writer = cluster.node("eu1");
  const transfers = await Transfers.open(writer, groups);
  const written: { readonly key: string; readonly version: string }[] = [];
  let isRunning = true;
  const repeat = async (step: () => Promise<unknown>): Promise<void> => {
    while (isRunning) await step();
  };
  const load = Promise.all([
    repeat(() => transfers.one()),
    ...["ap", "us"].map((region) => repeat(async () => written.push(await writer.kv.add(`${region}/n`, "")))),
  ]);
  const backups: { readonly parts: BackupSection[]; readonly before: number }[] = [];
  for (const name of cluster.names) {
    backups.push({ before: written.length, parts: await backupOf(cluster.node(name)) });
  }
  isRunning = false;
  await load;
  for (const { parts, before } of backups) {
    const { position } = parts[0]!.content as { position: string };
    const entries = parts.flatMap((part) => part.kind === "keys" ? part.content : [])
      .map(({ key, bytes }) => ({ key: text(key), text: () => text(bytes) }));
    transfers.check(entries);
    const saved = entries.map(({ key }) => key).filter((key) => !key.endsWith("account")).sort();
    expect(saved).toEqual(written.filter(({ version }) => version <= position).map(({ key }) => key).sort());
    expect(saved).toEqual(expect.arrayContaining(written.slice(0, before).map(({ key }) => key)));
  }
  expect(written.length).toBeGreaterThan(backups[0]!.before);
}, 90_000);

test("a restored cluster has the same keys, logs and queues", async () => {
  await using source = await startRegional();
  const node = source.node("eu1");
  for (const group of groups) {
    await Promise.all(
      Array.from({ length: 40 }, (_, index) => node.kv.put(`${group}/${index}`, group.repeat(index * 500))),
    );
    await node.kv.put(`${group}/session`, { json: group }, { ttlMs: 600_000 });
    await node.log(`empty-${group}`).create({ group });
    // The names alternate between the groups.
    for (const name of [`a-${group}`, `b-${group}`]) {
      const log = node.log(name);
      await log.create({ group, retention: { records: 1_000 }, consumers: ["worker"] });
      await log.appendAll(["0", "1", "2", name]);
      await log.append("later", { delayMs: 600_000 });
      const { jobs } = await log.consumer("worker").take({ limit: 2 });
      await log.consumer("worker").settle({ done: [jobs[0]!.id] });
      await log.trim(1, { insist: true });
    }
  }
  await node.log("a-ap").delete({ insist: true });
  await node.log("a-ap").create({ group: "us" });
  await node.log("a-ap").append("again");
  const parts = await backupOf(await source.client("ap1"));

  await using target = await startRegional();
  const client = await target.client("us1");
  const restore = new Restore(client, {
    keep: false,
    groups,
    writeEntries: (entries) => writeEntries(client, entries, { keep: false }),
  });
  await restore.run((async function* () {
    yield* parts;
  })());
  expect([restore.counts.keys, restore.counts.logs, restore.problems.size]).toEqual([123, 9, 0]);
  expect(await contentsOf(target.node("ap1"))).toEqual(await contentsOf(node));
}, 90_000);

test(
  "a backup uses another replica if one is lost, and is partial only on request if a region is",
  async () => {
    await using cluster = await startRegional({ regions: { ap: 1, eu: 3, us: 1 } });
    const node = cluster.node("us1");
    for (const group of groups) {
      await node.kv.put(`${group}/k`, "v");
      await node.log(group).create({ group });
    }
    await cluster.stop("eu1");
    expect((await backupOf(node)).at(-1)!.content).toMatchObject({ keys: 3, logs: 3 });
    cluster.isolate(["ap1"]);
    await expect(backupOf(node)).rejects.toMatchObject({
      code: "no-quorum",
      facts: { groups: ["ap"], partial: true },
    });
    const parts = await backupOf(node, true);
    expect(parts[0]!.content).toMatchObject({
      keys: 2,
      logs: 2,
      missing: { groups: ["ap"], logs: [{ name: "ap" }] },
    });
  },
  90_000,
);

test(
  "a backup is read only as fast as its client reads, and fails if the replica that it is read from does",
  async () => {
    await using cluster = await startRegional({ regions: { eu: 1, us: 1 } });
    const value = new Uint8Array(1 << 20);
    for (let index = 0; index < 24; index++) await cluster.node("us1").kv.put(`us/${index}`, value);
    let sentBytes = 0;
    cluster.onArrival((_from, _to, bytes) => sentBytes += bytes);
    const parts = readBackup(cluster.node("eu1").admin.backup(), "it");
    for (const kind of ["head", "keys"]) expect((await parts.next()).value).toMatchObject({ kind });
    await elapse(1_000, "a client that does not read");
    expect(sentBytes).toBeLessThan(12 << 20);
    await cluster.stop("us1");
    await expect(Array.fromAsync(parts)).rejects.toMatchObject({ code: "unreachable", retryable: true });
  },
  90_000,
);
