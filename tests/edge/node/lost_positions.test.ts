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

/** Writes in two ballots. `lost` is between them, as the position of a lost write would be. */
async function diverge(cluster: Cluster, meanwhile: () => unknown): Promise<{ kept: string; lost: string }> {
  const { position: kept } = await cluster.node("n1").txn().put("k", "kept").commit();
  await cluster.sleep(100);
  meanwhile();
  await cluster.stop("n1");
  await cluster.open("n1");
  await cluster.ready("n1", "n2");
  await cluster.node("n1").kv.put("k", "instead");
  await cluster.node("n1").multicast(["main"], "instead");
  const position = parsePosition(kept)!;
  return { kept, lost: formatPosition({ ...position, major: position.major + 1_000 }) };
}

function firstOf(open: typeof streams[string], cluster: Cluster, after: string): Promise<string> {
  return open(cluster.at("n3"), after)[Symbol.asyncIterator]().next().then(() => "emits", ({ code }) => code);
}

slow.test("a stream at a lagging replica emits nothing after a lost position", async () => {
  await using cluster = await start("async");
  let heal = (): void => {};
  const { kept, lost } = await diverge(cluster, () => heal = cluster.isolate(["n3"]));
  const results = Promise.all(
    [lost, kept].map((after) =>
      Promise.all(Object.values(streams).map((open) => firstOf(open, cluster, after)))
    ),
  );
  await cluster.sleep(100);
  heal();
  expect(await results).toEqual([Array(3).fill("compacted"), Array(3).fill("emits")]);
});

slow.test("nor does a listener whose subscription is ahead of the replica", async () => {
  await using cluster = await start("async");
  const { replica } = cluster.at("n3").context.replicas.messages(1);
  const { kept, lost } = await diverge(cluster, () => replica.close());
  const results = Promise.all([lost, kept].map((after) => firstOf(streams.deliveries!, cluster, after)));
  await cluster.sleep(100);
  replica.start();
  expect(await results).toEqual(["compacted", "emits"]);
});

slow.test.each([["async", "compacted"], ["sync", "emits"]] as const)(
  "a position from before the oldest remembered election, under %s: %s",
  async (durability, expected) => {
    await using cluster = await start(durability);
    const { lost } = await diverge(cluster, () => {});
    const { position: later } = await cluster.node("n3").txn().put("k", "later").commit();
    // A release up to 0.4.0 has evicted the older ones.
    const { gaps, applied } = cluster.at("n3").context.replicas.messages(1).replica;
    gaps.replace(Array(1_024).fill({ before: applied, after: applied }));
    const { position: recent } = await cluster.node("n3").txn().put("k", "recent").commit();
    expect(await firstOf(streams.watch!, cluster, durability === "async" ? lost : later)).toBe(expected);
    expect(await firstOf(streams.watch!, cluster, recent)).toBe("emits");
  },
);

slow.test("a lost position is refused after thousands of elections, and one of a long term is not", async () => {
  await using cluster = await start("sync");
  const node = cluster.node("n3");
  const log = node.log("l");
  await log.create();
  const { kept, lost } = await diverge(cluster, () => {});
  const { position: later } = await node.txn().put("k", "later").commit();
  // These stand for a crash loop.
  const { gaps, applied } = cluster.at("n3").context.replicas.messages(1).replica;
  for (let count = 0; count < 3_000; count++) gaps.add(applied, applied);
  await node.kv.put("k", "recent");
  expect(gaps.all).toHaveLength(1_024);
  const outcomes = (after: string): Promise<string[]> => {
    const options = { consistency: "session", after } as const;
    const reads = [node.kv.get("k", options), log.read(options)];
    return Promise.all([
      ...reads.map((read) => read.then(() => "emits", ({ code }) => code)),
      firstOf(streams.watch!, cluster, after),
    ]);
  };
  expect(await Promise.all([lost, kept, later].map(outcomes)))
    .toEqual(["compacted", "emits", "emits"].map((outcome) => Array(3).fill(outcome)));
});
