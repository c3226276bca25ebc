/** The oracles reject histories that are wrong. */
import { expect, test } from "bun:test";
import { parseTopology } from "../../core/topology.ts";
import { Residency } from "./check/residency.ts";
import { Timeline } from "./check/timeline.ts";
import { drawPlan } from "./plan.ts";

test("a gap, a repeat and a wrong read are violations", () => {
  const change = (at: number) => ({ key: "k", position: String(at).padStart(20, "0"), value: `v${at}` });
  const watched = (...seen: number[]): Timeline => {
    const timeline = new Timeline();
    for (const at of [1, 2, 3]) timeline.changed("a writer", change(at));
    const span = timeline.begin("a watcher", { from: "", to: null }, change(1).position);
    for (const at of seen) timeline.extend(span, [change(at)]);
    return timeline;
  };
  watched(2, 3).check();
  expect(() => watched(3).check()).toThrow("without k");
  expect(() => watched(2, 2)).toThrow("gets k = v2");
  for (const found of [change(1), change(3), null]) {
    const timeline = watched(2, 3);
    timeline.read("a reader", "k", change(2).position, found);
    expect(() => timeline.check()).toThrow("has read k");
  }
});

test("a value on the disk of a node outside its group is a violation", () => {
  const topology = parseTopology({
    nodes: [{ name: "n1" }, { name: "n2" }],
    groups: [
      { name: "g1", acceptors: ["n1"], learners: ["n1"], keys: [{ to: "m" }] },
      { name: "g2", acceptors: ["n2"], learners: ["n2"], keys: [{ from: "m" }] },
    ],
  });
  const residency = new Residency({ ...drawPlan(1, { only: [] }), topology });
  const value = "#000000001#.....";
  residency.destine(value, { groups: ["g1"] });
  residency.written(1, Buffer.from(value));
  residency.check();
  residency.written(2, Buffer.from(value));
  expect(() => residency.check()).toThrow("never had a role in g1");
});

test("a log that had moved to a lost group may be restored into its successor", () => {
  const topology = parseTopology({
    nodes: [{ name: "n1" }, { name: "n2" }, { name: "n3" }],
    groups: [
      { name: "g1", acceptors: ["n1"], learners: ["n1"], keys: [{ to: "m" }] },
      { name: "g2", acceptors: ["n2"], learners: ["n2"], keys: [{ from: "m" }] },
    ],
  });
  const residency = new Residency({ ...drawPlan(1, { only: [] }), topology });
  const adopt = (changes: object) =>
    residency.started({ configure() {} } as never, { ...topology, ...changes });
  const value = "#000000001#.....";
  residency.destine(value, { logs: ["moved"], groups: ["g1"] });
  residency.written(3, Buffer.from(value));
  adopt({ version: 1, logMoves: [{ number: 1, target: 2, selection: { name: "moved" } }] });
  expect(() => residency.check()).toThrow("never had a role in g1 or g2");
  const successor = { ...topology.groups[1], id: 3, acceptors: [3], learners: [3] };
  adopt({ version: 2, groups: [topology.groups[0], successor], lostGroups: [{ id: 2, successor: 3 }] });
  residency.check();
});
