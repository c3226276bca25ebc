/** Near nodes that share several groups send their clocks frequently only while a merge needs them. */
import { expect } from "bun:test";
import { defaultLimits } from "../../core/limits.ts";
import { parseTopology } from "../../core/topology.ts";
import { Apart } from "../harness/apart.ts";
import { Cluster } from "../harness/cluster.ts";
import { slow } from "../harness/slow.ts";

const { heartbeatMs } = defaultLimits;
const names = ["n1", "n2", "n3"];
const topology = parseTopology({
  nodes: names.map((name) => ({ name })),
  groups: names.map((name, at) => ({
    name: `g${at}`,
    acceptors: [...names.slice(at), ...names.slice(0, at)],
    keys: [{ from: name, to: `${name}~` }],
  })),
});
/** Heartbeats per second between three nodes, at the shortest interval. */
const frequent = 6 * 1_000 / heartbeatMs;

/** Node 1 writes to its own group every 20 ms. */
function busy(oneWayMs: number) {
  const nodes = new Apart(oneWayMs, topology);
  let beats = 0;
  nodes.onSend = (_, { kind }) => void (kind === "heartbeat" && beats++);
  for (const id of [1, 2, 3]) nodes.start(id);
  while (nodes.now < 2_500) nodes.tick();
  /** Returns the heartbeats per second. */
  const run = (ms: number): number => {
    beats = 0;
    for (const until = nodes.now + ms; nodes.now < until; nodes.tick()) {
      if (nodes.now % 20 !== 0) continue;
      nodes.step(1, { kind: "propose", ticket: nodes.now, group: 1, payload: new Uint8Array(9) });
    }
    return beats * 1_000 / ms;
  };
  run(500);
  return { nodes, run };
}

slow.test("without a merge, near nodes beat only to detect failures", () => {
  expect(busy(1).run(1_000)).toBeLessThan(frequent / 3);
});

slow.test("distant nodes send their clocks unasked", () => {
  expect(busy(3).run(1_000)).toBe(frequent);
});

slow.test("a merge gets the clocks that it waits for, and frequent heartbeats end after it", () => {
  const { nodes, run } = busy(1);
  let deliveries = 0;
  nodes.onDelivery = (_, { from, to }) => void (deliveries += to - from);
  nodes.step(2, { kind: "subscribe", subscription: 1, groups: [1, 2, 3], after: "now", demand: Infinity });
  run(heartbeatMs + 6);
  expect(deliveries).toBe(1);
  expect(run(1_000)).toBeGreaterThanOrEqual(frequent);
  nodes.step(2, { kind: "unsubscribe", subscription: 1 });
  run(1_000);
  expect(run(500)).toBeGreaterThanOrEqual(frequent * 0.95);
  run(600);
  expect(run(500)).toBeLessThan(frequent / 3);
});

slow.test("a multi-group command makes heartbeats frequent", async () => {
  await using cluster = await Cluster.start(topology);
  const node = cluster.node("n1");
  let packets = 0;
  cluster.onArrival(() => void packets++);
  const packetsAfterPut = async (): Promise<number> => {
    await node.kv.put("n1", "a");
    packets = 0;
    await cluster.sleep(200);
    return packets;
  };
  await cluster.sleep(3_000);
  expect(await packetsAfterPut()).toBeLessThan(frequent / 10);
  await node.txn().put("n1", "b").put("n2", "b").commit();
  expect(await packetsAfterPut()).toBeGreaterThan(frequent / 10);
});
