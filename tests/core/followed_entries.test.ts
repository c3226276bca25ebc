/** An entry that takes effect only with a later one is announced by that one, unless a member needs it earlier. */
import { expect, test } from "bun:test";
import type { Input, Pace } from "../../core/effects.ts";
import type { NodeId } from "../../core/ids.ts";
import type { Message } from "../../core/message.ts";
import { parseTopology } from "../../core/topology.ts";
import { Apart } from "../harness/apart.ts";

/** n1 coordinates, and messages take 1 ms. Heartbeats are lost from the start of the test, since they announce decisions too. */
function start(groups?: { name: string }[]) {
  const names = ["n1", "n2", "n3"].map((name) => ({ name }));
  const nodes = new Apart(1, parseTopology({ nodes: names, ...groups && { groups } }));
  const run = (ms: number): void => {
    for (const end = nodes.now + ms; nodes.now < end;) nodes.tick();
  };
  for (const id of [1, 2, 3]) nodes.start(id);
  run(3_000);
  expect(nodes.coordinator()).toBe(1);
  for (const id of [1, 2, 3]) {
    nodes.step(id, { kind: "subscribe", subscription: 1, groups: [1], after: "now", demand: Infinity });
  }
  const began = nodes.now;
  const deliveredMs: number[][] = [[], [], [], []];
  const votesMs: number[] = [];
  nodes.carry = (_, message) => message.kind === "heartbeat" ? null : message;
  nodes.onDelivery = (node, { from, to }) => void (to > from && deliveredMs[node]!.push(nodes.now - began));
  nodes.onSend = (_, { kind }) => void (kind === "vote" && votesMs.push(nodes.now - began));
  let ticket = 0;
  const command = (pace?: Pace): Input => (
    { kind: "propose", ticket: ++ticket, group: 1, payload: Uint8Array.of(ticket), pace }
  );
  const part = (node: NodeId): void => {
    const payloads = new Map([[1, [Uint8Array.of(0)]]]);
    const at = (nodes.now + 10) * 1_000;
    const attempt = { groups: [1], at, hasCommitVotes: true, delegatedBy: 1, payloads } as const;
    nodes.step(node, { kind: "attempt", ticket: ++ticket, attempt });
  };
  return { nodes, run, command, part, deliveredMs, votesMs };
}

test("a part and its preparation cost only the votes to the coordinator, and the decision is announced as usual", () => {
  const { nodes, run, command, part, deliveredMs, votesMs } = start();
  part(1);
  run(130);
  nodes.step(1, command("followed"));
  run(130);
  nodes.step(1, command("tick"));
  run(200);
  expect(votesMs).toEqual([11, 11, 131, 131, 261, 261, 262]);
  expect(deliveredMs[2]).toEqual([131, 261, 263]);
});

test("if no entry follows, the coordinator announces it after 150 ms", () => {
  const { nodes, run, command, deliveredMs, votesMs } = start();
  nodes.step(1, command("followed"));
  run(200);
  expect({ votesMs, deliveredMs: deliveredMs[2] }).toEqual({ votesMs: [1, 1, 152], deliveredMs: [153] });
});

test("the other acceptors announce it if the coordinator does not", () => {
  const { nodes, run, command, deliveredMs } = start();
  nodes.step(1, command("followed"));
  nodes.carry = (from, message) => from === 1 || message.kind === "heartbeat" ? null : message;
  run(200);
  expect(deliveredMs[2]).toEqual([172]);
});

test.each([undefined, "tick", "entry"] as const)(
  "a command of pace %p in its batch is not delayed",
  (pace) => {
    const { nodes, run, command, deliveredMs } = start();
    nodes.step(1, command(pace), command("followed"));
    run(10);
    expect(deliveredMs[2]).toEqual([3]);
  },
);

test("an undecided entry before it is not delayed", () => {
  const { nodes, run, command, deliveredMs } = start();
  nodes.step(1, command());
  nodes.step(1, command("followed"));
  run(10);
  expect(deliveredMs[2]).toEqual([3, 3]);
});

test("the entries of another proposer are announced as usual", () => {
  const { nodes, run, command, part, deliveredMs } = start();
  part(3);
  run(50);
  nodes.step(3, command("followed"));
  run(50);
  expect(deliveredMs.slice(2)).toEqual([[13, 54], [11, 52]]);
});

test("members that merge several groups get the coordinator's clock, and every vote immediately", () => {
  const { nodes, run, command, deliveredMs } = start([{ name: "a" }, { name: "b" }]);
  const clocks: number[] = [];
  nodes.onSend = (_, message) => void (message.kind === "accept" && clocks.push(message.clock));
  nodes.step(1, command("followed"));
  run(10);
  expect(clocks.map((clock) => clock > 0)).toEqual([true]);
  expect(deliveredMs[2]).toEqual([1]);
});

test("a read learns it within a round trip", () => {
  const { nodes, run, command, deliveredMs } = start();
  nodes.step(1, command("followed"));
  run(50);
  nodes.step(2, { kind: "confirm", request: 1, subscription: 1, groups: [1] });
  run(10);
  expect(deliveredMs[2]).toEqual([52]);
});

test("so does a read whose question arrives together with the entry", () => {
  const { nodes, run, command, deliveredMs } = start();
  const held: Message[] = [];
  nodes.carry = (_, message) => {
    if (message.kind === "accept") held.push(message);
    return message.kind === "vote" ? message : null;
  };
  nodes.step(1, command("followed"));
  const accept = { kind: "receive", from: 1, message: held[0]! } as const;
  nodes.step(3, accept, { kind: "receive", from: 2, message: { kind: "ask", group: 1, request: 1 } });
  nodes.step(2, accept);
  run(10);
  expect(deliveredMs[2]).toEqual([1]);
});
