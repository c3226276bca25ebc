/** The keys of jobs in the generations of one log. */
import { expect, test } from "bun:test";
import { parseTopology } from "../../../core/topology.ts";
import { withMeta } from "../../../edge/cluster/document/document.ts";
import { Cluster } from "../../harness/cluster.ts";

test("equal jobs have different keys, although their log is deleted and created again in no time", async () => {
  const topology = withMeta(parseTopology({ nodes: [{ name: "n1" }] }));
  await using cluster = await Cluster.start(topology, { delayMs: () => 0 });
  await cluster.settled();
  const log = cluster.node(1).log("jobs");
  const keys = new Set<string | undefined>();
  for (let round = 0; round < 5; round++) {
    await log.create();
    await log.append("same");
    keys.add((await log.consumer("w").take()).jobs[0]!.key);
    await log.delete({ insist: true });
  }
  expect(keys.size).toBe(5);
});
