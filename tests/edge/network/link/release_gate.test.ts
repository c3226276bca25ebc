/** No message passes between this node and one that could not apply its commands. */
import { expect, test } from "bun:test";
import type { Message } from "../../../../core/message.ts";
import { parseTopology } from "../../../../core/topology.ts";
import { ReleaseGate } from "../../../../edge/network/link/release_gate.ts";

const heartbeats = {
  "0.1.1": { kind: "heartbeat" },
  "0.1.2": { kind: "heartbeat", mode: "neighbour" },
  "0.2.0": { kind: "heartbeat", mode: "neighbour", level: 3 },
  "0.3.0": { kind: "heartbeat", mode: "neighbour", level: 4 },
  "0.4.0": { kind: "heartbeat", mode: "neighbour", level: 5 },
  current: { kind: "heartbeat", mode: "neighbour", level: 6 },
};
const kinds = ["heartbeat", "submit", "accept", "entries", "piece"];

/** The gate of n1, one of three nodes. */
function start(markedLevel = 0, document = {}) {
  const state = { now: 0, marks: [] as number[], logged: [] as string[] };
  const gate = new ReleaseGate({
    topology: { ...parseTopology({ nodes: ["n1", "n2", "n3"].map((name) => ({ name })) }), ...document },
    markedLevel,
    mark: (level) => state.marks.push(level),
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

test.each([["0.1.1", 0], ["0.1.2", 0], ["0.1.2", 2]] as const)(
  "%s is refused, and the way is named once (directory marked %d)",
  (release, marked) => {
    const { gate, hears, sends, logged } = start(marked, { unmixedVersion: 1 });
    expect([hears(3, release), hears(3, release), sends(3)]).toEqual([false, false, []]);
    expect(gate.mayReceive(3, { kind: "vote" } as Message)).toBe(false);
    expect(logged).toEqual([`Cannot link: ${gate.refusals().get(3)}`]);
    expect(logged[0]).toMatch(
      /node n3 is refused, because it runs 0\.1\.x.* to 0\.2\.0 first.* or stop all nodes/,
    );
  },
);

test("a node of 0.1.x that an upgrade has left out must follow", () => {
  const { hears, logged } = start(3);
  expect([hears(3, "0.1.2"), logged]).toEqual([false, [expect.stringContaining("upgrade it too")]]);
});

test("a refused node that has stopped is no longer reported, and is admitted when it returns upgraded", () => {
  const node = start();
  node.hears(3, "0.1.1");
  node.now = 3_000;
  expect([node.sends(3), node.gate.refusals().size]).toEqual([["heartbeat"], 0]);
  expect([node.hears(3, "current"), node.sends(3)]).toEqual([true, kinds]);
});

test("once the cluster has had a level, requests need not wait for a peer's heartbeat", () => {
  const recorded = start();
  recorded.gate.raise(2);
  for (const { sends } of [start(3, { unmixedVersion: 1 }), recorded]) {
    expect(sends(3)).toEqual(["heartbeat", "submit", "accept"]);
  }
});

test("a node whose directory is at level 2 refuses 0.2.0 until the cluster has level 3", () => {
  const { gate, hears, sends, marks, logged } = start(2);
  gate.raise(2);
  expect([sends(2), hears(2, "0.2.0"), sends(2), hears(3, "current")]).toEqual([
    ["heartbeat"],
    false,
    [],
    true,
  ]);
  expect(logged).toEqual([expect.stringContaining("until they report command level 3")]);
  gate.onCommands();
  expect(marks).toEqual([]);
  gate.raise(3);
  expect([hears(2, "0.2.0"), sends(2), marks]).toEqual([true, kinds, [3]]);
});

test("an empty node keeps its peers of 0.2.0 while it reads the levels in order", () => {
  const { gate, hears, marks } = start();
  gate.raise(2);
  expect([hears(2, "0.2.0"), marks]).toEqual([true, []]);
});

test.each([0, 3])("0.2.0 is admitted until the cluster has level 4 (directory marked %d)", (marked) => {
  const { gate, hears, sends, marks } = start(marked);
  expect([hears(2, "0.2.0"), sends(2), marks.includes(4)]).toEqual([true, kinds, false]);
  gate.raise(4);
  expect([hears(2, "0.2.0"), sends(2), marks.at(-1)]).toEqual([false, [], 4]);
});

test.each([0, 2, 3, 4])("0.3.0 is admitted until the cluster has level 5 (directory marked %d)", (marked) => {
  const { gate, hears, sends, marks } = start(marked);
  expect([hears(2, "0.3.0"), sends(2), marks.includes(5)]).toEqual([true, kinds, false]);
  gate.raise(5);
  expect([hears(2, "0.3.0"), sends(2), marks.at(-1)]).toEqual([false, [], 5]);
});

test("0.4.0 is admitted until the cluster has level 6", () => {
  const { gate, hears, sends, marks } = start(5);
  expect([hears(2, "0.4.0"), sends(2), marks]).toEqual([true, kinds, []]);
  gate.raise(6);
  expect([hears(2, "0.4.0"), sends(2), marks]).toEqual([false, [], [6]]);
});

test("a node that restarts at level 4 refuses 0.2.0 from its first heartbeat", () => {
  const { hears, logged } = start(4, { unmixedVersion: 1 });
  expect([hears(2, "0.2.0"), hears(3, "current")]).toEqual([false, true]);
  expect(logged).toEqual([expect.stringContaining("cannot apply the commands of level 4")]);
});

test("a node can go back to its earlier release until it has exchanged commands", () => {
  const { gate, hears, marks } = start();
  hears(2, "current");
  hears(3, "0.1.1");
  expect([gate.mayReceive(3, { kind: "accept" } as Message), marks]).toEqual([false, []]);
  expect([gate.mayReceive(2, { kind: "accept" } as Message), marks]).toEqual([true, [3]]);
});
