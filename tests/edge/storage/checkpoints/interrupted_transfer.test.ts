/** A node has a peer's checkpoint, but not yet its data files. */
import { expect, spyOn, test } from "bun:test";
import { defaultLimits } from "../../../../core/limits.ts";
import { parseTopology } from "../../../../core/topology.ts";
import { fullDisk } from "../../../../edge/runtime/system_errors.ts";
import { Exchange } from "../../../../edge/storage/checkpoints/exchange.ts";
import { defaultServiceLimits } from "../../../../services/limits.ts";
import { Cluster } from "../../../harness/cluster.ts";
import { reaching } from "../../../harness/marks.ts";
import { until } from "../../../harness/until.ts";
import { checkpointFiles } from "./kit.ts";

const topology = parseTopology({ nodes: [{ name: "n1" }, { name: "n2" }, { name: "n3" }] });

test(
  "a transfer resumes after the restart",
  reaching(["checkpoint transfer: interrupted by a restart"], async () => {
    await using cluster = await Cluster.start(topology, {
      durability: "sync",
      hasPageCache: true,
      limits: { ...defaultLimits, retainBytes: 0, retainEntries: 0, sparseIndexEvery: 2 },
      serviceLimits: { ...defaultServiceLimits, dataFileBytes: 300 },
    });
    await cluster.settled();
    await cluster.stop(3);
    const value = "x".repeat(400);
    await cluster.node(1).kv.put("missed", value);
    const log = (node: number) => cluster.running(node).view().groups[0]!;
    const missed = log(1).decided;
    await until("the others have trimmed the write", async () => {
      await cluster.node(1).kv.put("later", value);
      for (const node of [1, 2]) await cluster.node(node).components.checkpoints.makeAll();
      return [1, 2].every((node) => log(node).trimmed > missed);
    });
    await Promise.all([cluster.pauseAt("checkpoint transfer: adopted"), cluster.open(3)]);
    cluster.cutPower(3);
    await cluster.open(3);
    const read = () => cluster.node(3).kv.get("missed", { consistency: "local" }).catch(() => null);
    expect((await until("n3 has the write", read)).text()).toBe(value);
  }),
);

const options = {
  durability: "sync",
  limits: { ...defaultLimits, retainBytes: 0, retainEntries: 0, sparseIndexEvery: 2 },
  serviceLimits: { ...defaultServiceLimits, dataFileBytes: 300 },
} as const;

/** Writes until n1 and n2 have trimmed all that is decided now. Returns that instance. */
async function outrun(cluster: Cluster): Promise<number> {
  const log = (node: number) => cluster.running(node).view().groups[0]!;
  const { decided } = log(1);
  await until("the others have trimmed their logs", async () => {
    await cluster.node(1).kv.put(`key/${log(1).decided}`, "x".repeat(400));
    for (const node of [1, 2]) await cluster.node(node).components.checkpoints.makeAll();
    return [1, 2].every((node) => log(node).trimmed > decided);
  });
  return decided;
}

test("checkpoints that do not fit leave the node its own", async () => {
  await using cluster = await Cluster.start(topology, options);
  await cluster.settled();
  await cluster.node(3).kv.put("own", "x".repeat(400));
  await cluster.node(3).components.checkpoints.makeAll();
  await cluster.stop(3);
  const [own] = await checkpointFiles(cluster.directory(3));
  await outrun(cluster);
  using _full = spyOn(Exchange.prototype, "obtain").mockImplementation(() =>
    Promise.reject(fullDisk("full"))
  );
  using download = spyOn(Exchange.prototype, "download");
  await cluster.open(3);
  await until("n3 has tried three times", () => download.mock.calls.length > 3);
  expect(await checkpointFiles(cluster.directory(3))).toEqual([expect.any(String), own!]);
});
