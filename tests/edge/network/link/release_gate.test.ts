/** Which releases a node links with, by the level of its directory. */
import { expect, test } from "bun:test";
import type { Message } from "../../../../core/message.ts";
import { parseTopology } from "../../../../core/topology.ts";
import { ReleaseGate } from "../../../../edge/network/link/release_gate.ts";

const topology = parseTopology({ nodes: [{ name: "n1" }, { name: "n2" }, { name: "n3" }] });
const of = (kind: string, more = {}) => ({ kind, ...more }) as unknown as Message;
const beat = (level?: number) => of("heartbeat", { level });

function start(markedLevel: number) {
  const node = { now: 0, logged: [] as string[], marks: [] as (() => void)[] };
  const gate = new ReleaseGate({
    topology,
    markedLevel,
    mark: () => new Promise((resolve) => node.marks.push(resolve)),
    now: () => node.now,
    log: (sentence) => node.logged.push(sentence),
  });
  const completeMark = async () => {
    node.marks[0]!();
    await Promise.resolve();
  };
  return { gate, node, completeMark };
}

test.each([
  [6, undefined, false],
  [6, 5, false],
  [6, 6, true],
  [6, 7, true],
  [6, 8, true],
  [7, 6, false],
  [7, 7, true],
  [5, 5, false],
  [5, 6, false],
  [0, 6, false],
])("a directory of level %d links with a peer of level %p: %p", (marked, level, isAdmitted) => {
  const { gate, node } = start(marked);
  expect([gate.mayReceive(2, beat(level)), gate.mayReceive(2, of("accept")), gate.maySend(2, of("accept"))])
    .toEqual([isAdmitted, isAdmitted, isAdmitted]);
  expect([gate.hasOlderPeer, node.marks.length]).toEqual([isAdmitted && level === 6, 0]);
});

test.each([
  [6, 5, "it runs a release before 0.5.0. Upgrade it to 0.5.0 or later. If the other nodes"],
  [5, 6, "it runs 0.5.0, and this node's data is below command level 6. Stop all nodes"],
  [7, 6, "it runs 0.5.0, which cannot apply this node's commands. Upgrade it"],
])("a directory of level %d says once what to do about level %d", (marked, level, advice) => {
  const { gate, node } = start(marked);
  for (let beats = 0; beats < 2; beats++) gate.mayReceive(2, beat(level));
  const refusal = expect.stringContaining(`node n2 is refused, because ${advice}`);
  expect([node.logged, [...gate.refusals()]]).toEqual([[refusal], [[2, refusal]]]);
});

test("an earlier directory receives nothing until its mark is durable, and never admits 0.5.0", async () => {
  const { gate, node, completeMark } = start(5);
  expect([gate.mayReceive(2, of("prepare")), gate.maySend(2, of("prepare"))]).toEqual([false, false]);
  expect([gate.mayReceive(2, beat(7)), gate.mayReceive(2, beat(7))]).toEqual([false, false]);
  expect([gate.mayReceive(2, of("accept")), node.marks.length, node.logged]).toEqual([false, 1, []]);
  await completeMark();
  expect([gate.mayReceive(2, of("accept")), gate.isUnmarked]).toEqual([true, false]);
  // That peer may run any release, since the cluster has recorded no level yet.
  expect([gate.maySend(3, of("accept")), gate.mayReceive(3, beat(6))]).toEqual([false, false]);
});

test("the end of the upgrade marks the directory, and refuses 0.5.0 immediately", () => {
  const { gate, node } = start(6);
  gate.mayReceive(2, beat(6));
  gate.finish();
  expect([gate.maySend(2, of("accept")), gate.hasOlderPeer, node.marks.length]).toEqual([false, false, 1]);
});

test("a peer that has yet to send a heartbeat gets requests, but no entries", () => {
  const { gate } = start(6);
  expect(["heartbeat", "accept", "entries", "piece"].map((kind) => gate.maySend(2, of(kind))))
    .toEqual([true, true, false, false]);
});

test("a refused peer that has stopped gets heartbeats again, and may return upgraded", () => {
  const { gate, node } = start(6);
  gate.mayReceive(2, beat(5));
  expect(gate.maySend(2, beat())).toBe(false);
  node.now = 3_000;
  expect([gate.maySend(2, beat()), gate.refusals().size]).toEqual([true, 0]);
  expect(gate.mayReceive(2, beat(7))).toBe(true);
});
