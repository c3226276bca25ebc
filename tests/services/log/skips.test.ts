/** Under the merge `rr`, groups skip frequently only while a merge waits for a command that its subscriber uses. */
import { expect, test } from "bun:test";
import { formatPosition, parsePosition } from "../../../core/position.ts";
import { parseTopology } from "../../../core/topology.ts";
import { Cluster } from "../../harness/cluster.ts";
import { slow } from "../../harness/slow.ts";

const topology = parseTopology({
  nodes: ["n1", "n2", "n3"].map((name) => ({ name })),
  merge: "rr",
  skipRate: 400,
  groups: [
    // With all three votes needed, a get finds entries that are accepted but not decided.
    { name: "local", acceptors: ["n1", "n2", "n3"], q2: 3, keys: [{}] },
    { name: "global", acceptors: ["n2", "n3", "n1"], shape: "ring", spans: ["local"] },
  ],
});
const hopMs = 1;

async function idleCluster(): Promise<Cluster> {
  const cluster = await Cluster.start(topology, { delayMs: () => hopMs });
  await cluster.node("n3").log("events").create();
  await cluster.sleep(3_000);
  return cluster;
}

/** The entries that the global ring decides for each second of `act`. */
async function skipsPerSecond(cluster: Cluster, act: () => Promise<unknown>): Promise<number> {
  const decided = (): number => cluster.running("n1").view().groups.find(({ group }) => group === 2)!.decided;
  const before = decided();
  const ms = await cluster.time(async () => {
    for (let count = 0; count < 100; count++) await Promise.all([act(), cluster.sleep(10)]);
  });
  return (decided() - before) * 1_000 / ms;
}

test("puts and gets make the global ring skip no more often than an idle cluster does", async () => {
  await using cluster = await idleCluster();
  const { kv } = cluster.node("n3");
  const use = (): Promise<unknown> =>
    Promise.all([
      kv.put("a", "1"),
      ...[0, 1.5, 2.5, 3.5].map((hops) => cluster.sleep(hops * hopMs).then(() => kv.get("a"))),
    ]);
  expect(await skipsPerSecond(cluster, use)).toBeWithin(3, 6);
});

slow.test("appends make the global ring skip in every interval, until they have ended", async () => {
  await using cluster = await idleCluster();
  const log = cluster.node("n3").log("events");
  expect(await skipsPerSecond(cluster, () => log.append("next"))).toBeGreaterThan(150);
  await cluster.sleep(3_000);
  expect(await skipsPerSecond(cluster, () => Promise.resolve())).toBeWithin(3, 6);
});

slow.test("after a pause, neither an append nor a read behind puts waits for the next rare skip", async () => {
  await using cluster = await idleCluster();
  const node = cluster.node("n3");
  const log = node.log("events");
  for (
    const act of [() => log.append("next"), () => log.read(), () => log.append("last"), () => log.read()]
  ) {
    await Promise.all(Array.from({ length: 150 }, () => node.kv.put("a", "")));
    expect(await cluster.time(act)).toBeLessThan(20 * hopMs);
    await cluster.sleep(2_330);
  }
});

slow.test("after a pause, a listener does not wait for the next rare skip, also with a new coordinator", async () => {
  await using cluster = await idleCluster();
  const node = cluster.node("n3");
  const events = node.deliveries(["local"])[Symbol.asyncIterator]();
  expect((await events.next()).value).toMatchObject({ kind: "caught-up" });
  for (const restarted of [[], ["n2"]]) {
    await cluster.restart(restarted);
    await cluster.sleep(3_330);
    await Promise.all(Array.from({ length: 150 }, () => node.kv.put("a", "")));
    const ms = await cluster.time(async () => {
      await node.multicast(["local"], "next");
      while ((await events.next()).value.kind !== "message");
    });
    expect(ms).toBeLessThan(20 * hopMs);
  }
});

slow.test("a read after a slot that its own group has not filled does not wait for the next rare skip", async () => {
  await using cluster = await idleCluster();
  const { kv } = cluster.node("n3");
  for (let count = 0; count < 3; count++) {
    const written = parsePosition((await kv.put("a", "") as { version: string }).version)!;
    // In this time, 16 more slots become due.
    await cluster.sleep(40);
    const after = formatPosition({ ...written, major: written.major + 10 });
    expect(await cluster.time(() => kv.get("a", { consistency: "session", after }))).toBeLessThan(20 * hopMs);
    await cluster.sleep(2_330);
  }
});
