/** A stream leaves a node that its client reaches, but that is cut off from the others. */
import { expect, test } from "bun:test";
import { parseTopology } from "../../../core/topology.ts";
import { withMeta } from "../../../edge/cluster/document/document.ts";
import { mirror } from "../../../mirror.ts";
import { type Entry, open } from "../../../mod.ts";
import { Cluster } from "../../harness/cluster.ts";
import { slow } from "../../harness/slow.ts";
import { until } from "../../harness/until.ts";
import { onVirtualTime } from "../../harness/virtual_time.ts";

onVirtualTime();

async function start() {
  const nodes = [{ name: "n1" }, { name: "n2" }, { name: "n3" }];
  const cluster = await Cluster.start(withMeta(parseTopology({ nodes })));
  await cluster.settled();
  return cluster;
}

const connect = (cluster: Cluster) =>
  open(["n3", "n2", "n1"].map((node) => cluster.url(node)), { nearest: false });

slow.test("an idle watch and a tail continue at another node, without a gap", async () => {
  await using cluster = await start();
  await using client = await connect(cluster);
  await client.log("events").create();
  const watch = client.kv.watch({ prefix: "" })[Symbol.asyncIterator]();
  expect((await watch.next()).value.kind).toBe("caught-up");
  const record = client.log("events").tail({ from: 0 })[Symbol.asyncIterator]().next();
  const change = (async () => {
    for (;;) {
      const { value } = await watch.next();
      if (value.kind === "put") return value.entry.text();
    }
  })();
  await cluster.sleep(100);
  cluster.partition(["n3"]);
  await cluster.node("n1").kv.put("a", "missed");
  await cluster.node("n1").log("events").append("missed too");
  expect(await cluster.time(() => Promise.all([change, record]))).toBeLessThan(31_000);
  expect([await change, (await record).value.text()]).toEqual(["missed", "missed too"]);
});

test("a mirror that confirms its position is live again within seconds", async () => {
  await using cluster = await start();
  await using client = await connect(cluster);
  const map = new Map<string, Entry>();
  await using copy = mirror(client, {}, map, { heartbeatMs: 1_000, onStatus: () => {} });
  await copy.ready;
  cluster.partition(["n3"]);
  await cluster.node("n1").kv.put("a", "missed");
  expect(await cluster.time(() => until("the mirror has the write", () => map.has("a")))).toBeLessThan(6_000);
  await copy.sync();
  expect(copy.status.state).toBe("live");
});

slow.test("a watch stays where it is while no node is ready", async () => {
  await using cluster = await start();
  await using client = await connect(cluster);
  const reasons: string[] = [];
  const watch = client.kv.watch({ key: "a" }, { onReconnect: ({ message }) => reasons.push(message) })
    [Symbol.asyncIterator]();
  await watch.next();
  const next = watch.next();
  const heal = cluster.isolate(cluster.ids);
  await cluster.sleep(32_000);
  heal();
  await cluster.ready();
  await cluster.node("n1").kv.put("a", "1");
  expect([(await next).value.kind, reasons]).toEqual(["put", []]);
});
