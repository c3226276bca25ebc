/** What 0.3.0 stores about losses and restores keeps its meaning. The fixture is of a restored cluster that gave up `us`. */
import { runtime } from "#runtime";
import { expect, test } from "bun:test";
import { listBackups } from "../../../edge/backups/stored/catalog.ts";
import { choose } from "../../../edge/backups/stored/choice.ts";
import { Ledger } from "../../../edge/backups/schedule/ledger.ts";
import { openDestination } from "../../../edge/backups/destinations/open.ts";
import { expire } from "../../../edge/backups/schedule/retention.ts";
import { configOf } from "../../../edge/cluster/status/config_of.ts";
import { readDocument } from "../../../edge/cluster/document/document.ts";
import { awaitsFirstRestore } from "../../../edge/cluster/changes/restoring.ts";
import stored from "../../data/restores_1.json" with { type: "json" };
import { startRegional } from "../../harness/regional_cluster.ts";
import { onVirtualTime } from "../../harness/virtual_time.ts";
import { credentials, startBucket } from "./bucket.ts";

onVirtualTime();

test("stored manifests and ledger entries keep and choose the backup from before the loss", async () => {
  await using bucket = await startBucket();
  await using cluster = await startRegional({ regions: { eu: 1 } });
  const kv = cluster.at("eu1").cluster!;
  for (const [key, text] of Object.entries(stored.ledger)) await kv.put(key, text);
  for (const [key, text] of Object.entries(stored.files)) bucket.objects.set(key, Buffer.from(text));
  const location = { kind: "s3", bucket: "b", path: "", endpoint: bucket.url } as const;
  const destination = openDestination(location, { runtime, credentials: () => credentials });
  const backups = await listBackups([destination]);
  const [before, latest] = [backups[0]!, backups.at(-1)!];
  expect(backups.map(({ isKept }) => isKept)).toEqual([true, true, false]);
  expect(choose(backups, { groups: ["us"] }, "here").backup).toBe(before);
  expect(latest.parts[0]!.restoredFrom).toBe("tuesday");

  const ledger = new Ledger(kv, runtime, new AbortController().signal);
  expect(await ledger.complete()).toEqual([latest.atMs]);
  expect(await ledger.isVerified(latest.atMs, "eu", "eu1.carillon")).toBe(true);
  const [series, holds] = [await ledger.series(null), await ledger.hold(() => 0)];
  expect(holds.map(({ lastMs }) => lastMs)).toEqual([before.atMs, before.atMs]);
  await expire(destination, {
    series,
    oldestMs: latest.atMs,
    daily: [],
    holds,
    own: ["eu"],
    deleted: new Set(),
  });
  expect([...bucket.objects.keys()]).toEqual(Object.keys(stored.files));
});

test("stored configurations say what is closed, and what was restored", () => {
  const documents = [stored.closedCluster, stored.closedGroup, stored.opened].map((one) =>
    readDocument(one)!
  );
  expect(documents.map(awaitsFirstRestore)).toEqual([true, false, false]);
  expect(documents.map(configOf).map(({ restoring, lostGroups }) => [restoring, lostGroups?.[0]?.isRestored]))
    .toEqual([
      [{ backup: "tuesday" }, undefined],
      [{ backup: "friday", groups: ["us"] }, undefined],
      [undefined, true],
    ]);
});
