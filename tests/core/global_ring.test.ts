/** Regions that merge a global ring under `rr`: what their heartbeats cost, and what still happens promptly. */
import { expect, test } from "bun:test";
import type { GroupId, Millis, NodeId } from "../../core/ids.ts";
import { defaultLimits } from "../../core/limits.ts";
import type { Message } from "../../core/message.ts";
import { parseTopology, type Topology } from "../../core/topology.ts";
import { Apart } from "../harness/apart.ts";
import { Cluster } from "../harness/cluster.ts";
import { slow } from "../harness/slow.ts";

const { heartbeatMs, heartbeatIdleMs, stallMs } = defaultLimits;
const skipIntervalMs = 20;
/** The heartbeat interval between busy nodes that need fast failure detection. */
const closeMs = 4 * heartbeatMs;

/** Each region has three nodes and a group. Its second node is an acceptor of the ring, which is the last group. */
function regions(count: number, skipRate = 2_000): Topology {
  const names = Array.from({ length: 3 * count }, (_, at) => `n${at + 1}`);
  const groups = Array.from({ length: count }, (_, at) => {
    const nodes = names.slice(3 * at, 3 * at + 3);
    return { name: `g${at + 1}`, acceptors: nodes, learners: nodes };
  });
  return parseTopology({
    nodes: names.map((name) => ({ name })),
    merge: "rr",
    skipRate,
    skipIntervalMs,
    groups: [...groups, {
      name: "global",
      shape: "ring",
      acceptors: groups.map(({ acceptors }) => acceptors[1]!),
      ring: names,
      spans: groups.map(({ name }) => name),
    }],
  });
}

const groupOf = (node: NodeId): GroupId => Math.ceil(node / 3);
const isRequest = (message: Message): boolean => message.kind === "heartbeat" && message.hurry;

/** Idle cores, of which the `merging` ones subscribe to their region's group and the ring. */
function idle(topology: Topology, merging: readonly NodeId[]) {
  const nodes = new Apart(1, topology);
  for (const { id } of topology.nodes) nodes.start(id);
  /** Returns the time until `isDone`, which is called once per millisecond. */
  const run = (msMax: Millis, isDone: () => boolean | void = () => false): Millis => {
    const began = nodes.now;
    while (nodes.now < began + msMax && isDone() !== true) nodes.tick();
    return nodes.now - began;
  };
  run(2_000);
  for (const node of merging) {
    const groups = [groupOf(node), topology.groups.length];
    nodes.step(node, { kind: "subscribe", subscription: 1, groups, after: "now", demand: Infinity });
  }
  run(3_000);
  let [tickets, delivered] = [0, 0];
  nodes.onDelivery = (_, { from, to }) => void (delivered += to - from);
  const propose = (node: NodeId, group: GroupId = groupOf(node)): void =>
    nodes.step(node, { kind: "propose", ticket: ++tickets, group, payload: new Uint8Array(9) });
  /** Returns the time until the only merge has delivered `count` new commands. */
  const deliver = (node: NodeId, count = 1, group: GroupId = groupOf(node)): Millis => {
    for (let at = 0; at < count; at++) propose(node, group);
    return run(1_000, () => delivered === tickets);
  };
  return { nodes, run, propose, deliver };
}

/** The heartbeats that an average node sends per second, while all nodes merge and all regions write. */
function busyHeartbeats(count: number): number {
  const topology = regions(count);
  const ids = topology.nodes.map(({ id }) => id);
  const { nodes, run, propose } = idle(topology, ids);
  const write = (): void =>
    ids.filter((id) => id % 3 === 1 && nodes.now % 5 === 0).forEach((id) => propose(id));
  run(1_000, write);
  let heartbeats = 0;
  nodes.onSend = (_, { kind }) => void (kind === "heartbeat" && heartbeats++);
  run(1_000, write);
  return heartbeats / ids.length;
}

slow.test("a further member of a busy ring costs each node only rare heartbeats", () => {
  const perMember = (busyHeartbeats(4) - busyHeartbeats(2)) / 6;
  expect(perMember).toBeLessThan(2 * 1_000 / heartbeatIdleMs);
});

slow.test("an idle node repeats a lost request for skips before the next rare skip", () => {
  const { nodes, run, deliver } = idle(regions(3), [7]);
  for (let round = 0; round < 5; round++) {
    let lostAt: Millis | null = null;
    nodes.carry = (_, message) => isRequest(message) && (lostAt ??= nodes.now) === nodes.now ? null : message;
    // Enough to pass the slots that the ring has already skipped.
    const ms = deliver(7, 600);
    expect(lostAt).not.toBeNull();
    expect(ms).toBeLessThan(closeMs + 2 * skipIntervalMs);
    run(2_560);
  }
});

slow.test("a new coordinator is asked for skips without the pause that earlier requests have reached", () => {
  const { nodes, run, propose } = idle(regions(3), [7]);
  const write = (): void => void (nodes.now % 5 === 0 && propose(7));
  let [requestedAt, ledAt] = [0, Infinity];
  nodes.onSend = (from, message) => {
    if (from === 7 && isRequest(message)) requestedAt = nodes.now;
    if (from === 5 && message.kind === "accept" && message.entry.kind === "start") ledAt = nodes.now;
  };
  run(1_500, write);
  // The election ends early in a pause.
  run(1_000, () => (write(), nodes.now === requestedAt + 300));
  nodes.carry = (from, message) => from === 2 ? null : message;
  run(2_000, () => (write(), ledAt < nodes.now));
  const ms = run(1_000, () => (write(), requestedAt >= ledAt));
  expect(ms).toBeLessThan(closeMs);
});

slow.test("the ring follows a group that exceeds the skip rate with its next skip", () => {
  const { run, deliver } = idle(regions(3, 100), [7]);
  const times = Array.from({ length: 60 }, (_, at) => (run(at % 7), deliver(7, 50)));
  expect(times.reduce((sum, ms) => sum + ms) / times.length).toBeLessThan(skipIntervalMs);
});

test("a learner of a ring decides an entry whose votes have arrived before it", () => {
  const names = ["n1", "n2", "n3", "n4"];
  const nodes = new Apart(
    1,
    parseTopology({
      nodes: names.map((name) => ({ name })),
      groups: [{ name: "ring", shape: "ring", acceptors: names.slice(0, 3) }],
    }),
  );
  for (const id of [1, 2, 3, 4]) nodes.start(id);
  while (nodes.now < 3_000) nodes.tick();
  nodes.step(4, { kind: "subscribe", subscription: 1, groups: [1], after: "now", demand: Infinity });
  const held: Message[] = [];
  nodes.carry = (from, message) =>
    from === 3 && message.kind === "accept" ? (held.push(message), null) : message;
  let deliveries = 0;
  nodes.onDelivery = (_, { from, to }) => void (deliveries += to - from);
  nodes.step(1, { kind: "propose", ticket: 1, group: 1, payload: new Uint8Array(9) });
  while (nodes.now < 3_010) nodes.tick();
  expect([held.length, deliveries]).toEqual([1, 0]);
  nodes.step(4, { kind: "receive", from: 3, message: held[0]! });
  expect(deliveries).toBe(1);
});

for (
  const [what, lost] of [
    ["a member", ["n4"]],
    ["two adjacent members", ["n6", "n7"]],
    ["a region", ["n4", "n5", "n6"]],
    ["its coordinator", ["n2"]],
  ] as const
) {
  slow.test(`a busy ring that loses ${what} is repaired before an idle node would be suspected`, async () => {
    await using cluster = await Cluster.start(regions(3), {
      delayMs: (from, to) => groupOf(from) === groupOf(to) ? 0.5 : 10,
    });
    await cluster.ready();
    const multicast = (): Promise<unknown> => cluster.node("n3").multicast(["global"], "next");
    for (let count = 0; count < 20; count++) await multicast();
    // Unlike a crash, this breaks no link, so only missing heartbeats show it.
    cluster.isolate(lost);
    const ms = await cluster.time(multicast);
    expect(ms).toBeLessThan(2 * heartbeatIdleMs + stallMs);
  });
}
