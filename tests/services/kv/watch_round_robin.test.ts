/** Under the merge `rr` positions count turns, so a later write to another group can get an earlier position. */
import { expect, test } from "bun:test";
import { parseTopology } from "../../../core/topology.ts";
import { twoGroups } from "../../harness/services_cluster.ts";
import { Cluster } from "../../harness/cluster.ts";
import { until } from "../../harness/until.ts";

const ids = [1, 2, 3];
const topology = parseTopology({
  nodes: ids.map((id) => ({ name: `n${id}` })),
  merge: "rr",
  ...twoGroups,
});

test("a watch returns exactly the writes after its position, although later writes may precede it", async () => {
  await using cluster = await Cluster.start(topology, { delayMs: () => 0.1 });
  const put = async (node: number, key: string): Promise<string> =>
    (await cluster.at(node).kv.put(key, "") as { version: string }).version;
  await cluster.ready();
  // A burst takes the first group ahead of the second, until that one skips.
  const after = await until("a later write precedes a burst", async () => {
    const last = (await Promise.all(Array.from({ length: 200 }, () => put(1, "a")))).sort().at(-1)!;
    return await put(1, "z") < last && last;
  });
  const written: string[] = [];
  for (let n = 0; n < 40; n++) written.push(await put(ids[n % 3]!, `${"za"[n % 2]}/${n}`));
  const expected = written.filter((version) => version > after).sort();
  expect(expected.length).toBeGreaterThanOrEqual(20);

  for (const id of ids) {
    const received: string[] = [];
    for await (const change of cluster.at(id).kv.watch({}, { after })) {
      if (change.kind === "caught-up") break;
      if (change.kind === "put") received.push(change.entry.version);
    }
    expect(received).toEqual(expected);
  }
});
