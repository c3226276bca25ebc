/** Commands that are parked at a backup's position belong to it, and those parked behind them later do not. */
import { afterEach, expect, test } from "bun:test";
import { readBackup, writeBackup } from "../../edge/backups/file/content.ts";
import { describeMissing } from "../../edge/backups/file/missing.ts";
import type { Backup } from "../../services/backup/backup.ts";
import { failure } from "../harness/failure.ts";
import { settled } from "../harness/sequencer.ts";
import { closedAfterEach, holdDecisions } from "../harness/services_cluster.ts";

const servicesCluster = closedAfterEach(afterEach);
const groups = [{ name: "eu", keys: [{ to: "m" }] }, { name: "us", keys: [{ from: "m" }] }];

function withHeldDecisions() {
  const cluster = servicesCluster({ nodes: 1, topology: { groups } });
  return { node: cluster.services[0]!, release: holdDecisions(cluster) };
}

/** As a file has it, which also compares the counts. */
async function contentOf(backup: Backup): Promise<Record<string, unknown>> {
  const found: Record<string, unknown> = {};
  const text = (bytes: Uint8Array): string => new TextDecoder().decode(bytes).trimEnd();
  let log: unknown[] = [];
  for await (const { kind, content } of readBackup(writeBackup(backup, ""), "it")) {
    if (kind === "keys") {
      for (const { key, bytes, expiresAtMs } of content) {
        found[text(key)] = text(bytes) + (expiresAtMs ? " ends" : "");
      }
    } else if (kind === "log") {
      log = found[`log ${content.name}`] = content.retention ? [content.retention] : [];
    } else if (kind === "records") log.push(...content.map(({ bytes }) => text(bytes)));
    else if (kind === "consumer") log.push(`${content.name} at ${content.next}`);
  }
  return found;
}

for (const [size, bytes] of [["small", 1], ["large", 1_040_000]] as const) {
  test(`a backup waits for parked commands, and no write waits for it: ${size} values`, async () => {
    const { node, release } = withHeldDecisions();
    const { kv } = node;
    const [jobs, doomed] = [node.log("jobs"), node.log("doomed")];
    for (const log of [jobs, doomed]) await log.create({ group: "us" });
    for (const key of ["a", "b", "c1", "c2", "c3", "d", "z"]) await kv.put(key, "old".padEnd(bytes));
    const writes: Promise<unknown>[] = [
      node.txn().put("a", "txn").delete("b").put("c2", "txn").put("n", "txn").append("jobs", "txn").append(
        "doomed",
        "txn",
      ).commit(),
      // With large values, its keys exceed the size of a single read.
      node.txn().check("z", null).put("d", "aborted").put("c3", "aborted").commit(),
    ];
    await settled();
    writes.push(
      kv.deleteRange({ start: "c1", end: "c3" }),
      kv.put("c1", "again".padEnd(bytes), { ttlMs: 60_000 }),
      node.txn().put("a", "second").put("c1x", "second").commit(),
      kv.insert("d", "refused"),
      jobs.append("behind"),
      jobs.retain({ records: 9 }),
      jobs.consumer("worker").seek(1, { insist: true }),
    );
    await settled();
    expect(node.replicas.map(({ parking }) => parking.isEmpty)).toEqual([false, false]);
    const taking = node.backup();
    await settled();
    await kv.put("free", "later");
    writes.push(
      ...["a", "b", "c1", "c2", "c3", "d", "n"].map((key) => kv.put(key, "later")),
      jobs.append("later"),
      jobs.retain(null),
      jobs.consumer("worker").seek(0, { insist: true }),
      doomed.delete({ insist: true }),
    );
    await settled();
    release();
    await Promise.all(writes);
    expect(await contentOf(await taking)).toEqual({
      a: "second",
      c1: "again ends",
      c1x: "second",
      c3: "old",
      d: "old",
      n: "txn",
      z: "old",
      "log doomed": ["txn"],
      "log jobs": [{ records: 9 }, "txn", "behind", "worker at 1"],
    });
  });
}

test("a partial backup has blocked keys and logs as they were, and lists them", async () => {
  const { services: [node], timers, sequencer } = servicesCluster({ nodes: 1, topology: { groups } });
  sequencer.votes = true;
  await node!.log("jobs").create({ group: "eu" });
  await node!.kv.put("a", "old");
  node!.replicas[1]!.close();
  const txn = node!.txn().put("a", "txn").deleteRange({ start: "d", end: "e" }).append("jobs", "txn")
    .put("z", "txn").commit();
  await settled();
  // This deletion is withdrawn, so the backup does not list it.
  const writes = Promise.allSettled([txn, node!.kv.deleteRange({ start: "a", end: "b" })]);
  await node!.kv.put("c", "free");
  const [whole, partial] = [
    failure(node!.backup({ timeoutMs: 2_000 })),
    node!.backup({ partial: true, timeoutMs: 2_000 }),
  ];
  for (let turn = 0; turn < 60; turn++) await timers.advance(250);
  await writes;
  expect((await whole).message).toContain(
    'group "us" has not responded in time; to save the rest, use --partial',
  );
  const backup = await partial;
  expect(describeMissing(backup.missing!)).toEqual([
    "group us",
    'keys from "m" (us)',
    'undecided writes, which wait for group us, to key "a" and keys from "d" before "e" and log jobs',
  ]);
  expect(await contentOf(backup)).toEqual({ a: "old", c: "free", "log jobs": [] });
});
