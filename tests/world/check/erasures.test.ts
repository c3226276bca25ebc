/** What may keep a simulated erasure from completing. */
import { expect, test } from "bun:test";
import { parseTopology } from "../../../core/topology.ts";
import type { Checkpointing } from "../../../edge/storage/checkpoints/checkpointing.ts";
import type { Order } from "../orders.ts";
import { hasMovedOn } from "../work/erasures.ts";
import type { World } from "../world.ts";
import { ErasureDeadline, reclaiming } from "./erasure_deadline.ts";
import { Holds } from "./holds.ts";

const topology = parseTopology({
  nodes: [{ name: "n1" }, { name: "n2" }, { name: "n3" }],
  groups: [
    { name: "g1", acceptors: ["n1", "n2", "n3"], learners: ["n1", "n2"], keys: [{ to: "m" }] },
    { name: "g2", acceptors: ["n2"], learners: ["n2"], keys: [{ from: "m" }] },
  ],
});

test("a move is superseded only if an order has really taken the data elsewhere", () => {
  const movedOn = (order: Order, ...groups: string[]): boolean =>
    hasMovedOn(topology, [order], { prefix: "b/", target: "g1", homes: groups.map((group) => ({ group })) });
  const keys = { at: 0, kind: "move-keys", from: "a", to: "c", group: "g2" } as const;
  expect(movedOn(keys, "g2")).toBe(true);
  expect(movedOn({ at: 0, kind: "move-logs", selection: { prefix: "" }, group: "g2" }, "g1", "g2")).toBe(
    true,
  );
  expect(movedOn(keys, "g1")).toBe(false);
  expect(movedOn({ ...keys, group: "g1" }, "g2")).toBe(false);
  expect(movedOn({ ...keys, to: "b" }, "g2")).toBe(false);
  expect(movedOn({ at: 0, kind: "retire", group: "spare" }, "g2")).toBe(false);
});

test.each([
  ["its hold is over", ["n1"], 0, 12],
  ["it holds for a while", ["n1"], 5, 16],
  ["it holds for ever", ["n1"], Infinity, 42],
  ["another replica holds", ["n1", "n2"], Infinity, 12],
  ["it only votes, and a replica holds", ["n3"], 5, 16],
])("the deadline of a node if %s", (_, nodes, releasedAt, overdueAt) => {
  const [holds, deadline] = [new Holds(), new ErasureDeadline(0)];
  const n1: Pick<Checkpointing, "submit"> = { submit: () => {} };
  holds.started(1, n1);
  n1.submit({ kind: "hold", holder: 1, peer: 2, groups: [{ group: 1, instance: 0 }] });
  const poll = (second: number): void => {
    if (second === releasedAt) n1.submit({ kind: "hold", holder: 1, groups: [] });
    const remainders = nodes.map((node) => ({ node, text: `${node} has a value` }));
    deadline.check(second * 1_000, remainders, holds.delayed(topology, [1, 2, 3]));
  };
  for (let second = 0; second < overdueAt; second++) poll(second);
  expect(() => poll(overdueAt)).toThrow(`${nodes.at(-1)} has a value`);
});

test("a node that reclaims space counts as delayed only if its disk has refused a write", () => {
  const world = {
    topology,
    reachable: () => [1, 2, 3],
    machines: new Map([1, 2, 3].map((id) => [id, { disk: { refusals: id === 2 ? 0 : 1 } }])),
    operator: { at: (id: number) => ({ components: { history: { isReclaiming: id !== 3 } } }) },
  };
  expect(reclaiming(world as unknown as World)).toEqual(["n1"]);
});
