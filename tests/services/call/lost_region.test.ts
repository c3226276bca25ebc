/** How soon a node without a replica refuses the reads of a region that has fallen silent. */
import { expect } from "bun:test";
import { failure } from "../../harness/failure.ts";
import { slow } from "../../harness/slow.ts";
import { nodesOf, prefixOf, startRegions } from "../../harness/virtual_regions.ts";

slow.test("the first reads of a lost region fail after two seconds", async () => {
  await using cluster = await startRegions(3);
  const callers = [...nodesOf(0), ...nodesOf(2)];
  const read = (node: number) => cluster.at(node).kv.get(prefixOf(1));
  await Promise.all(callers.map(read));
  await cluster.sleep(1_000);
  cluster.isolate(nodesOf(1));
  const times = await Promise.all(callers.map((node) => cluster.time(() => failure(read(node)))));
  expect(times.filter((ms) => ms > 2_050)).toEqual([]);
});
