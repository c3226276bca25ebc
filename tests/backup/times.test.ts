/** The times of records in a backup. */
import { expect, test } from "bun:test";
import { parseTopology } from "../../core/topology.ts";
import { withMeta } from "../../edge/cluster/document/document.ts";
import { Cluster } from "../harness/cluster.ts";

test("after clocks were set back, a backup has the times that state machines have applied", async () => {
  await using cluster = await Cluster.start(withMeta(parseTopology({ nodes: [{ name: "n1" }] })));
  const log = cluster.node("n1").log("commands");
  await log.create();
  await log.append("first");
  const read = async (rawTimes: boolean) => (await log.read({ rawTimes })).records[0]!.appendedAtMs!;
  const stored = await read(true);
  cluster.machine("n1").clock.step(-3_600_000);
  await cluster.sleep(40_000);
  expect(stored - await read(false)).toBeGreaterThan(3_500_000);
  const backup = await cluster.at("n1").backup({});
  const records = (await Array.fromAsync((await Array.fromAsync(backup.logs))[0]!.records())).flat();
  backup.close();
  expect(records.map(({ appendedAtMs }) => appendedAtMs)).toEqual([stored]);
});
