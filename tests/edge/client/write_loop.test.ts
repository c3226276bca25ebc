/** A group's main writer moves to its coordinator, and no other client does. */
import { expect, test } from "bun:test";
import { parseTopology } from "../../../core/topology.ts";
import { withMeta } from "../../../edge/cluster/document/document.ts";
import { globalPlatform } from "../../../edge/requests/platform.ts";
import type { Send } from "../../../edge/requests/send.ts";
import { Cluster } from "../../harness/cluster.ts";
import { slow } from "../../harness/slow.ts";
import { onVirtualTime } from "../../harness/virtual_time.ts";
import { recordedClient } from "./shards.ts";

onVirtualTime();

/** n1 coordinates. */
async function start(): Promise<Cluster> {
  const nodes = ["n1", "n2", "n3"].map((name) => ({ name }));
  const cluster = await Cluster.start(withMeta(parseTopology({ nodes })));
  await cluster.settled();
  return cluster;
}

let ids = 0;

/** A client that prefers `home`, because its nodes draw equal weights. */
async function clientAt(cluster: Cluster, home: string, around?: (send: Send) => Send) {
  let isWarm = false;
  const platform = { ...globalPlatform, entropy: () => isWarm ? ++ids : 1 };
  const recorded = recordedClient(cluster, [home, "n1"], {}, around, platform);
  await recorded.warm("a");
  isWarm = true;
  const { client: { kv }, nodesOf } = recorded;
  const loop = (count: number, call: () => Promise<unknown> = () => kv.put("a", "1")) =>
    nodesOf(async () => {
      for (let at = 0; at < count; at++) await call();
    });
  const slowly = (ms: number, call: () => Promise<unknown> = () => kv.put("a", "1")) => () =>
    cluster.sleep(ms).then(call);
  return { ...recorded, kv, loop, slowly };
}

slow.test("a loop of writes moves to the coordinator, stays across probes, and returns when it ends", async () => {
  await using cluster = await start();
  await using one = await clientAt(cluster, "n2");
  await cluster.sleep(28_000);
  expect(await one.loop(16)).toEqual(["n2"]);
  expect(await one.loop(1)).toEqual(["n1"]);
  expect(await one.loop(4, one.slowly(1_000, () => one.loop(20)))).toEqual(["n1"]);
  expect(await one.loop(3, one.slowly(1_000, () => one.kv.get("a")))).toEqual(["n1", "n2"]);
  const log = one.client.log("events");
  await log.create();
  expect(await one.loop(30, () => log.append("1"))).toEqual(["n2", "n1"]);
  const burst = () => Promise.all([one.kv.put("a", "1"), one.kv.put("b", "1")]);
  expect(await one.loop(25, one.slowly(100, burst))).toEqual(["n1", "n2"]);
});

slow.test("readers, and paced, distant or several writers, stay spread", async () => {
  await using cluster = await start();
  await using one = await clientAt(cluster, "n2");
  await using other = await clientAt(cluster, "n3");
  expect(await one.loop(20, () => one.kv.get("a"))).toEqual(["n2"]);
  expect(await one.loop(20, one.slowly(4))).toEqual(["n2"]);
  await using distant = await clientAt(
    cluster,
    "n2",
    (send) => (url, outgoing) => cluster.sleep(20).then(() => send(url, outgoing)),
  );
  expect(await distant.loop(30)).toEqual(["n2"]);
  await cluster.sleep(1_000);
  const both = () => Promise.all([one.kv.put("a", "1"), other.kv.put("b", "1")]);
  expect(await other.nodesOf(async () => expect(await one.loop(40, both)).toEqual(["n2"]))).toEqual(["n3"]);
});

slow.test("a client with local reads keeps its node while it writes", async () => {
  await using cluster = await start();
  const local = { consistency: "local" } as const;
  for (const isScan of [false, true]) {
    await using one = await clientAt(cluster, "n2");
    expect(await one.loop(20)).toEqual(["n2", "n1"]);
    await (isScan ? one.kv.scan(local) : one.kv.getMany(["a", "b"], local));
    expect(await one.loop(6, one.slowly(500))).toEqual(["n1"]);
    await cluster.sleep(2_100);
    expect(await one.loop(30)).toEqual(["n2"]);
  }
});

slow.test("a client stays with its stream, and with a local read directly after the hint", async () => {
  await using cluster = await start();
  await using reader = await clientAt(cluster, "n2");
  await reader.loop(16);
  expect(await reader.loop(1, () => reader.kv.get("a", { consistency: "local" }))).toEqual(["n2"]);
  expect(await reader.loop(20)).toEqual(["n2"]);
  await using one = await clientAt(cluster, "n2");
  const log = one.client.log("events");
  await log.create();
  const tail = log.tail({ from: 0 })[Symbol.asyncIterator]();
  expect(await one.loop(30, () => log.append("1").then(() => tail.next()))).toEqual(["n2"]);
  await tail.return?.(undefined);
});

test("no write is sent to a coordinator that the client can no longer reach", async () => {
  await using cluster = await start();
  let isCut = false;
  await using one = await clientAt(
    cluster,
    "n2",
    (send) => (url, outgoing) =>
      isCut && url.startsWith(`${cluster.url("n1")}/`)
        ? Promise.reject(new Error("reset"))
        : send(url, outgoing),
  );
  isCut = true;
  const from = one.sent.length;
  expect(await one.loop(50)).toEqual(["n2"]);
  expect(one.sent.slice(from).filter(({ node }) => node === "n1").map(({ path }) => path)).toEqual([
    "/livez",
  ]);
});

test("a loop continues when its coordinator fails", async () => {
  await using cluster = await start();
  await using one = await clientAt(cluster, "n2");
  expect(await one.loop(20)).toEqual(["n2", "n1"]);
  await cluster.kill("n1");
  await one.kv.put("a", "2", { idempotencyKey: "once" });
  expect(await one.loop(20)).toEqual(["n2"]);
});
