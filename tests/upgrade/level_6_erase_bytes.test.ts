/** What 0.5.0 stores for erases and for the tenants of a history. Journals, checkpoints and logs have these bytes. */
import { expect, test } from "bun:test";
import { describeImpact } from "../../edge/cluster/erase/impact.ts";
import { Jobs } from "../../edge/cluster/erase/jobs.ts";
import { Receipts } from "../../edge/cluster/erase/receipts.ts";
import { erasedPartitionRecord } from "../../edge/formats/erased_partition.ts";
import { open } from "../../mod.ts";
import { encodePurgeEntries } from "../../services/machines/kv/command.ts";
import { Erased } from "../../services/machines/kv/erased.ts";

const through = { major: 1_000, group: 2, minor: 3 };

test("the command that purges entries", () => {
  const bytes = encodePurgeEntries({ from: "t/1/", to: "t/10" }, through);
  expect(Buffer.from(bytes).toString("hex")).toBe(
    "000000000000002000e803000000000002000301000400742f312f010400742f3130",
  );
});

test("the erased ranges of a checkpoint, after a tenant's values were evicted", () => {
  const position = '{"major":1000,"group":2,"minor":3}';
  const stored = new TextEncoder().encode(
    `{"ranges":[{"from":"t/1/","to":"t/10","through":${position}}],"purges":[],"evictedThrough":${position}}`,
  );
  const erased = Erased.read(stored);
  expect([erased.evictedThrough, erased.write()]).toEqual([through, stored]);
});

test("the report of an erased partition", () => {
  expect(erasedPartitionRecord("t/1/bank", 7)).toBe(
    '{"kind":"value","of":"erased","round":7,"from":"t/1/bank"}',
  );
});

test("the receipt of an erasure", async () => {
  await using db = await open();
  await new Receipts(db.kv).add("e1AAAA", {});
  expect((await db.kv.scan({ prefix: "" })).entries.map(({ key }) => key)).toEqual([
    "erased/1a475356b38067a4cbe9a0312b09072c",
  ]);
});

test("the job of an erase that affects others", async () => {
  const stored =
    '{"format":1,"prefix":"t/1/","keys":2,"logs":4,"node":1,"sinceMs":1000,"forcedEpoch":0,"unplace":false,"calls":[],' +
    '"impact":{"evictsHistory":true,"hasPartitions":true,"partners":["t/2/bank"],"partnerCount":101,"hasUntold":true,"hasUndecided":true}}';
  await using db = await open();
  await db.kv.put("erase/t/1/", stored);
  const jobs = new Jobs(db.kv);
  const known = (await jobs.read("t/1/", {}))!;
  const { partners, warnings = [] } = describeImpact(known.job.impact);
  expect([partners, warnings.map(({ text }) => text)]).toEqual([
    ["t/2/bank"],
    ["101 partitions", "lacks disk space", "no log has"].map((part) => expect.stringContaining(part)),
  ]);
  await jobs.replace(known, known.job, {});
  expect((await db.kv.get("erase/t/1/"))?.text()).toBe(stored);
});
