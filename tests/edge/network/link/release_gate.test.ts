/** No message passes between this node and one that could not apply its commands, or could pass them on to such a node. */
import { expect, test } from "bun:test";
import type { Message } from "../../../../core/message.ts";
import { parseTopology } from "../../../../core/topology.ts";
import { ReleaseGate } from "../../../../edge/network/link/release_gate.ts";

const heartbeats = {
  c2bd5cb: { kind: "heartbeat" },
  "3731bca9": { kind: "heartbeat", mode: "neighbour" },
  "0.2.0": { kind: "heartbeat", mode: "neighbour", level: 3 },
  current: { kind: "heartbeat", mode: "neighbour", level: 4 },
};
const kinds = ["heartbeat", "submit", "accept", "entries", "piece"];

/** The gate of n1, one of three nodes. */
function start(markedLevel = 0, document = {}) {
  const state = { now: 0, marks: [] as number[], logged: [] as string[] };
  const gate = new ReleaseGate({
    self: 1,
    topology: { ...parseTopology({ nodes: ["n1", "n2", "n3"].map((name) => ({ name })) }), ...document },
    markedLevel,
    mark: (level) => state.marks.push(level),
    contact: () => {},
    now: () => state.now,
    log: (sentence) => state.logged.push(sentence),
  });
  return Object.assign(state, {
    gate,
    hears: (node: number, release: keyof typeof heartbeats) =>
      gate.mayReceive(node, heartbeats[release] as Message),
    sends: (node: number) => kinds.filter((kind) => gate.maySend(node, { kind } as Message)),
  });
}

test("a node that has not shown its release gets only heartbeats, although a current one is served", () => {
  const { hears, sends } = start();
  expect(hears(2, "current")).toBe(true);
  expect([sends(2), sends(3)]).toEqual([kinds, ["heartbeat"]]);
});

test.each([0, 2, 3])("c2bd5cb is refused, and named once (directory marked %d)", (marked) => {
  const { gate, hears, sends, logged } = start(marked);
  expect([hears(3, "c2bd5cb"), hears(3, "c2bd5cb"), sends(3)]).toEqual([false, false, []]);
  expect(gate.mayReceive(3, { kind: "vote" } as Message)).toBe(false);
  expect(logged).toEqual([`Cannot link: ${gate.refusals().get(3)}`]);
  expect(logged[0]).toContain("node n3 is refused, because it runs 0.1.1");
});

test("a refused node that has stopped is no longer reported, and is admitted when it returns upgraded", () => {
  const node = start();
  node.hears(3, "c2bd5cb");
  node.now = 3_000;
  expect([node.sends(3), node.gate.refusals().size]).toEqual([["heartbeat"], 0]);
  expect([node.hears(3, "current"), node.sends(3)]).toEqual([true, kinds]);
});

test.each([0, 3])("3731bca9 is refused while another node may be older (directory marked %d)", (marked) => {
  const node = start(marked);
  expect([node.hears(2, "3731bca9"), node.sends(2), node.logged]).toEqual([false, [], []]);
  node.now = 2_000;
  node.hears(2, "3731bca9");
  expect(node.gate.refusals().get(2)).toContain("Start n3 with 0.1.2 or later, or upgrade n2");
  node.hears(3, "c2bd5cb");
  expect(node.hears(2, "3731bca9")).toBe(false);
  expect([node.hears(3, "3731bca9"), node.hears(2, "3731bca9"), node.sends(2)]).toEqual([true, true, kinds]);
});

test("once the cluster has had level 2, a node that is down holds back no other", () => {
  const recorded = start();
  recorded.gate.raise(2);
  for (const { hears, sends } of [start(2), start(0, { unmixedVersion: 1 }), recorded]) {
    expect([hears(2, "3731bca9"), sends(2)]).toEqual([true, kinds]);
    expect(sends(3)).toEqual(["heartbeat", "submit", "accept"]);
  }
});

test("at level 3, 3731bca9 is refused", () => {
  const { gate, hears, sends, marks } = start(2);
  gate.raise(3);
  expect([hears(2, "3731bca9"), sends(2), marks]).toEqual([false, [], [3]]);
});

test.each([0, 2, 3])("0.2.0 is admitted until the cluster has level 4 (directory marked %d)", (marked) => {
  const { gate, hears, sends, marks } = start(marked);
  expect([hears(2, "0.2.0"), sends(2), marks.includes(4)]).toEqual([true, kinds, false]);
  gate.raise(4);
  expect([hears(2, "0.2.0"), sends(2), marks.at(-1)]).toEqual([false, [], 4]);
});

test("a node that restarts at level 4 refuses 0.2.0 from its first heartbeat", () => {
  const { hears, logged } = start(4, { unmixedVersion: 1 });
  expect([hears(2, "0.2.0"), hears(3, "current")]).toEqual([false, true]);
  expect(logged).toEqual([expect.stringContaining("cannot apply the commands of level 4")]);
});

test("a node can go back to its earlier release until it has exchanged commands", () => {
  const { gate, hears, marks } = start();
  hears(2, "current");
  hears(3, "c2bd5cb");
  expect([gate.mayReceive(3, { kind: "accept" } as Message), marks]).toEqual([false, []]);
  expect([gate.mayReceive(2, { kind: "accept" } as Message), marks]).toEqual([true, [3]]);
});
