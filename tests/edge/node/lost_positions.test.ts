/** Readers that resume from the position of a write that `async` has lost. */
import { expect } from "bun:test";
import { formatPosition, parsePosition } from "../../../core/position.ts";
import { parseTopology } from "../../../core/topology.ts";
import { withMeta } from "../../../edge/cluster/document/document.ts";
import { Cluster } from "../../harness/cluster.ts";
import { slow } from "../../harness/slow.ts";

async function start(durability: "sync" | "async"): Promise<Cluster> {
  const nodes = [{ name: "n1" }, { name: "n2" }, { name: "n3" }];
  const cluster = await Cluster.start(withMeta(parseTopology({ nodes })), { durability });
  await cluster.settled();
  return cluster;
}

type Node = ReturnType<Cluster["at"]>;

const streams: Record<string, (node: Node, after: string) => AsyncIterable<unknown>> = {
  watch: (node, after) => node.kv.watch({ prefix: "" }, { after }),
  deliveries: (node, after) => node.deliveries(["main"], { after }),
  commands: (node, after) => node.commands(["main"], { after }),
};

slow.test("a stream at a lagging replica emits nothing after a lost position", async () => {
  await using cluster = await start("async");
  const { position: kept } = await cluster.node("n1").txn().put("k", "kept").commit();
  await cluster.sleep(100);
  const heal = cluster.isolate(["n3"]);
  // The next ballot begins later, so this is in a gap.
  const lost = formatPosition({ ...parsePosition(kept)!, major: parsePosition(kept)!.major + 1_000 });
  await cluster.stop("n1");
  await cluster.open("n1");
  await cluster.ready("n1", "n2");
  await cluster.node("n1").kv.put("k", "instead");
  await cluster.node("n1").multicast(["main"], "instead");
  const first = (after: string) =>
    Promise.all(
      Object.values(streams).map((open) =>
        open(cluster.at("n3"), after)[Symbol.asyncIterator]().next().then(() => "emits", ({ code }) => code)
      ),
    );
  const results = Promise.all([first(lost), first(kept)]);
  await cluster.sleep(100);
  heal();
  expect(await results).toEqual([Array(3).fill("compacted"), Array(3).fill("emits")]);
});
