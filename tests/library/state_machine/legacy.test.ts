/** The logs of a partition as 0.3.0 has stored them. */
import { expect, test } from "bun:test";
import { type Logs, partitionStatus } from "../../../state-machine.ts";
import { until } from "../../harness/until.ts";
import { onVirtualTime } from "../../harness/virtual_time.ts";
import { listing, Process, startNode } from "./kit.ts";

onVirtualTime();

async function store(carillon: Logs, records: Readonly<Record<string, readonly string[]>>): Promise<void> {
  for (const name of ["commands", "results", "snapshots", "notices"]) {
    const log = carillon.log(`a/m/${name}`);
    await log.create(name === "notices" ? { retention: { records: 100 } } : {});
    for (const record of records[name] ?? []) await log.append(record);
  }
}

test("a notice with only a message gets its reason", async () => {
  await using cluster = await startNode();
  const notices = [
    'The command at offset 0 of "a/m" waits for an exchange with "b/m", which may have no replica',
    'Cannot continue the replica of "a/m": `apply` at offset 0 has thrown',
  ].map((message) => JSON.stringify({ offset: 0, message }));
  await store(cluster.node("n1"), { notices });
  expect((await partitionStatus(cluster.node("n1"), "a/m"))!.notices).toMatchObject([
    { reason: "exchange", awaits: ["b/m"] },
    { reason: "machine-failed", threwAt: 0 },
  ]);
});

test("without a version, a record that lacks its command is applied", async () => {
  await using cluster = await startNode();
  await store(cluster.node("n1"), { commands: ['{"id":"1"}'], results: ['{"id":"1","result":1}'] });
  using process = new Process(cluster.node("n1"));
  let applied = 0;
  await process.serve("a/m", { ...listing(), apply: () => ++applied });
  expect(await process.machine.call("a/m", "next")).toBe(2);
});

test("a partition without a snapshot gets one at its first switch", async () => {
  await using cluster = await startNode();
  const node = cluster.node("n1");
  await store(node, { commands: ['{"id":"1","command":"x"}'], results: ['{"id":"1","result":1}'] });
  using process = new Process(node);
  await process.serve("a/m", { ...listing(), rulesVersion: 1, earlierVersions: [0] });
  await until("it has a snapshot", async () => (await partitionStatus(node, "a/m"))!.snapshotOffset !== null);
});
