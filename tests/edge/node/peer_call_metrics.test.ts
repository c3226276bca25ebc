/** The load that other nodes send to a node shows in its metrics. */
import { expect, test } from "bun:test";
import { parseTopology } from "../../../core/topology.ts";
import { Cluster } from "../../harness/cluster.ts";

test("forwarded calls and streams are counted at the node that serves them", async () => {
  await using cluster = await Cluster.start(parseTopology({
    nodes: [{ name: "n1" }, { name: "n2" }],
    groups: [{ name: "main", acceptors: ["n1"], learners: ["n1"], keys: [{ from: "", to: null }] }],
  }));
  await cluster.ready();
  const counted = async (node: string): Promise<string[]> =>
    (await (await fetch(`${cluster.url(node)}/metrics`)).text()).split("\n")
      .filter((line) => line.startsWith("carillon_peer_calls_total"));
  const client = await cluster.client("n2");
  await client.kv.put("a", "1");
  await client.kv.get("a");
  await cluster.node("n1").kv.get("a");
  expect(await counted("n1")).toEqual(['carillon_peer_calls_total{call="method"} 2']);
  for await (const { kind } of client.kv.watch({ prefix: "a" })) if (kind === "caught-up") break;
  expect(await counted("n1")).toContain('carillon_peer_calls_total{call="changes"} 1');
  expect(await counted("n2")).toEqual([]);
});
