/** Entries with a TTL keep their expiry time across a backup and restore. */
import { expect, test } from "bun:test";
import { readBackup, type SavedEntry, writeBackup } from "../../edge/backups/file/content.ts";
import { writeEntries } from "../../edge/backups/restore/write_entries.ts";
import { open } from "../../mod.ts";
import { servicesCluster } from "../harness/services_cluster.ts";

test("a backup has the deadlines of its position, whatever becomes of them meanwhile", async () => {
  const { services: [node] } = servicesCluster({ nodes: 1 });
  const { kv } = node!;
  const put = async (key: string, ttlMs?: number): Promise<[string, string, number | undefined]> => {
    const put = await kv.put(key, key, ttlMs === undefined ? {} : { ttlMs });
    if (!put.ok) throw new Error("refused");
    return [key, put.version, put.expiresAtMs];
  };
  const written = [
    await put("deleted", 9_000),
    await put("renewed", 9_000),
    await put("same", 9_000),
    await put("stays"),
  ];
  const backup = await node!.backup();
  await kv.delete("deleted");
  await kv.renew("renewed", written[1]![1], 99_000);
  await kv.put("stays", "stays", { ttlMs: 5_000 });
  const saved: SavedEntry[] = [];
  for await (const part of readBackup(writeBackup(backup, "now"), "the backup")) {
    if (part.kind === "keys") saved.push(...part.content);
  }
  const text = new TextDecoder();
  expect(saved.map(({ key, version, expiresAtMs }) => [text.decode(key), version, expiresAtMs]).sort())
    .toEqual(written);
  await node!.close();
});

test("a restore keeps the expiry times, and skips expired entries", async () => {
  await using node = await open({ durability: "memory" });
  const startedAt = Date.now();
  const expiresAtMs = startedAt + 600_000;
  /** The expiry is rewritten as a TTL, so it shifts by the latency of the write. */
  const toleranceMs = (): number => Math.max(500, Date.now() - startedAt);
  const entry = (key: string, more: object) => ({
    key: new TextEncoder().encode(key),
    type: "",
    bytes: new Uint8Array(1),
    ...more,
  });
  const entries = [
    entry("lives", { expiresAtMs }),
    entry("over", { expiresAtMs: 1_700_000_000_000 }),
    entry("stays", {}),
  ];
  expect(await writeEntries(node, entries, { keep: false })).toMatchObject({
    written: 2,
    existing: 0,
    ended: 1,
  });
  const found = await Promise.all(["lives", "over", "stays"].map((key) => node.kv.get(key)));
  expect(Math.abs(found[0]!.expiresAtMs! - expiresAtMs)).toBeLessThanOrEqual(toleranceMs());
  expect([found[1], found[2]!.expiresAtMs]).toEqual([null, undefined]);
  const lines = await (await node.fetch(
    new Request("http://node/v1/kv", { headers: { accept: "application/x-ndjson" } }),
  )).text();
  const answer = await node.fetch(
    new Request("http://node/v1/kv", {
      method: "POST",
      headers: { "content-type": "application/x-ndjson" },
      body: lines,
    }),
  );
  expect(await answer.json()).toMatchObject({ written: 2 });
  expect(Math.abs((await node.kv.get("lives"))!.expiresAtMs! - expiresAtMs)).toBeLessThanOrEqual(
    toleranceMs(),
  );
});
