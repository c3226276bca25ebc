/** Changes of groups and their learners, applied to the configuration document in sequence. */
import { expect, test } from "bun:test";
import { parseTopology, type TopologyInput } from "../../../core/topology.ts";
import type { Change } from "../../../edge/cluster/document/change.ts";
import {
  dismiss,
  invite,
  removeNode,
  replaceNode,
  setGroup,
} from "../../../edge/cluster/changes/membership.ts";
import {
  type ClusterDocument,
  initialDocument,
  movesOf,
  withMeta,
} from "../../../edge/cluster/document/document.ts";
import {
  addGroup,
  advanceMove,
  endMove,
  mergeKeys,
  splitKeys,
  switchKeys,
} from "../../../edge/cluster/changes/keys.ts";
import { markReady } from "../../../edge/cluster/changes/learners.ts";
import { closeGroup, endRemoval, removeGroup } from "../../../edge/cluster/changes/removal.ts";
import { startOlderMove } from "../../harness/older_formats.ts";

const names = ["n1", "n2", "n3", "n4"];
const lives = new Map(names.map((_, index) => [index + 1, index + 1]));
const found = (groups?: TopologyInput["groups"]): ClusterDocument => {
  const nodes = names.map((name) => ({ name }));
  const topology = parseTopology(groups === undefined ? { nodes } : { nodes, groups });
  return initialDocument(withMeta(topology), Object.fromEntries(names.map((name) => [name, `ck1_${name}`])));
};
const after = (...changes: Change[]): ClusterDocument =>
  changes.reduce((document, change) => change(document), found());
const side = addGroup("side", { acceptors: ["n1"], learners: ["n1", "n2"] }, lives);
const sideOf = ({ groups }: ClusterDocument) => {
  const { learners, next } = groups.find(({ name }) => name === "side")!;
  return { learners, next };
};

test("the next learners take over atomically, when the new ones have caught up and a majority has checkpointed", () => {
  const asked = after(side, setGroup("side", { learners: ["n1", "n3", "n4"] }));
  expect(sideOf(asked)).toEqual({ learners: [1, 2], next: { learners: [1, 3, 4], ready: [] } });
  const id = asked.groups[1]!.id;
  const almost = [markReady(id, 3), markReady(id, 1)].reduce((document, change) => change(document), asked);
  expect(sideOf(almost)).toEqual({ learners: [1, 2], next: { learners: [1, 3, 4], ready: [3, 1] } });
  expect(sideOf(markReady(id, 4)(almost))).toEqual({ learners: [1, 3, 4], next: undefined });
});

test("with fewer learners, too, most of them first have everything on disk", () => {
  const asked = after(
    addGroup("side", { acceptors: ["n1"] }, lives),
    setGroup("side", { learners: ["n1", "n2", "n3"] }),
  );
  const id = asked.groups[1]!.id;
  expect(sideOf(markReady(id, 2)(asked)).learners).toEqual([1, 2, 3, 4]);
  expect(sideOf(markReady(id, 1)(markReady(id, 2)(asked)))).toEqual({ learners: [1, 2, 3], next: undefined });
});

test("repeating a request changes nothing, and requesting the current learners cancels it", () => {
  const ask = setGroup("side", { learners: ["n3", "n1"] });
  const asked = after(side, ask);
  expect(ask(asked)).toBe(asked);
  expect(side(after(side))).toEqual(after(side));
  expect(sideOf(setGroup("side", { learners: ["n2", "n1"] })(asked))).toEqual({
    learners: [1, 2],
    next: undefined,
  });
});

test("a new acceptor becomes a learner, and a newcomer that leaves is not waited for", () => {
  expect(sideOf(after(side, setGroup("side", { acceptors: ["n3"] }))).next?.learners).toEqual([1, 2, 3]);
  expect(sideOf(after(side, replaceNode("n1", "n4"))).next?.learners).toEqual([2, 4]);
  const asked = after(side, setGroup("side", { learners: ["n1", "n2", "n3"] }));
  expect(sideOf(removeNode("n3")(asked)).next?.learners).toEqual([1, 2]);
  expect(sideOf(dismiss([3])(asked)).next?.learners).toEqual([1, 2]);
  const grown = invite({ name: "n5", listing: "cj1_x" })(asked);
  expect([grown.groups[0]!.learners, sideOf(grown).learners]).toEqual([[1, 2, 3, 4, 5], [1, 2]]);
});

const refused = (change: Change, document: ClusterDocument): string => {
  try {
    change(document);
  } catch (error) {
    return (error as Error).message.replace("Cannot change the cluster: ", "").replace(
      "Nothing was changed; ",
      "",
    );
  }
  return "not refused";
};

test("invalid learners are refused, with a valid set as the remedy", () => {
  const document = after(side);
  const learn = (...learners: string[]): string => refused(setGroup("side", { learners }), document);
  expect([learn("n2"), learn(), learn("n1", "n7")]).toEqual([
    'n1 votes in group "side", and acceptors must also be learners. try: carillon groups set side --learners n2,n1',
    'n1 votes in group "side", and acceptors must also be learners. try: carillon groups set side --learners n1',
    'there is no node "n7"; the nodes are n1, n2, n3, n4. try: carillon nodes ls',
  ]);
  const merged = found([{ name: "a" }, { name: "b", learners: ["n1", "n2", "n3"] }, {
    name: "both",
    spans: ["a", "b"],
  }]);
  const fixed = (name: string): string => refused(setGroup(name, { learners: names.slice(0, 2) }), merged);
  expect([fixed("a"), fixed("both")]).toEqual([
    'the learners of group "a" are fixed, because group both spans it. try: carillon groups ls',
    'the learners of group "both" are fixed, because it spans others. try: carillon groups ls',
  ]);
  const alone = found([{ name: "a" }, { name: "b", acceptors: ["n1", "n2"], learners: ["n3"] }]);
  expect(refused(removeNode("n3"), alone)).toBe(
    'n3 is the only learner of group "b", which needs another one first. ' +
      "try: carillon groups set b --learners n1,n2,n4,n3",
  );
});

test("a group is removed when no node uses it any more, and its id is never reused", () => {
  const closing = after(side, removeGroup("side"));
  const { id } = closing.groups[1]!;
  expect([closing.groups[1]!.closed, removeGroup("side")(closing) === closing]).toEqual([[], true]);
  expect(closeGroup(id, 2)(closing).groups[1]!.closed).toEqual([2]);
  const gone = endRemoval(id, true)(closing);
  expect([gone.groups.map(({ name }) => name), gone.firstGroups]).toEqual([["main"], 1]);
  expect(side(gone).groups[1]!.id).toBe(id + 1);
  // A log was created in it concurrently.
  expect(endRemoval(id, false)(closing).groups[1]).toEqual(after(side).groups[1]!);
});

test("a group that holds something, or that others need, stays", () => {
  const document = after(side);
  const moving = startOlderMove("a b", "c", "side")(document);
  const moved = switchKeys(moving.move!)(moving);
  const removed = (name: string, from: ClusterDocument, logs?: string[]): string =>
    refused(removeGroup(name, logs), from);
  expect([
    removed("main", document),
    removed("side", moving),
    removed("side", { ...moved, move: undefined } as unknown as ClusterDocument),
    removed("side", document, ["orders", "bills"]),
    removed("nowhere", document),
    refused(setGroup("side", { acceptors: ["n2"] }), removeGroup("side")(document)),
  ]).toEqual([
    'group "main" is the first group, which cannot be removed. try: carillon groups ls',
    'keys are moving from or to group "side"; retry when that move is complete. try: carillon keys ls',
    `group "side" has keys, which have to move first. try: carillon keys move main --from 'a b' --before c`,
    'group "side" has the log "orders" and 1 more, which have to move first. try: carillon log move main --source side',
    "not refused",
    'group "side" is being removed. try: carillon groups ls',
  ]);
});

test("a group remembers which keys came last, and merges the oldest records", () => {
  const moved = (
    document: ClusterDocument,
    from: string,
    to: string | null,
    target: string,
  ): ClusterDocument => {
    const moving = startOlderMove(from, to, target)(document);
    return { ...switchKeys(moving.move!)(moving), move: undefined } as unknown as ClusterDocument;
  };
  const arrivalsOf = ({ groups }: ClusterDocument, name: string) =>
    groups.find((group) => group.name === name)!.arrivals;
  const letters = "abcdefghijklmnopqr";
  let document = after(side);
  for (const letter of letters) document = moved(document, letter, `${letter}5`, "side");
  const arrivals = arrivalsOf(document, "side")!;
  expect(arrivals).toHaveLength(16);
  expect(arrivals.slice(0, 2)).toEqual([{ from: "a", to: "c5", move: 3 }, { from: "d", to: "d5", move: 4 }]);
  const back = moved(document, "d", "d5", "main");
  expect(arrivalsOf(back, "side")!.map(({ from }) => from).join("")).toBe("aefghijklmnopqr");
  expect(arrivalsOf(back, "main")).toEqual([{ from: "d", to: "d5", move: 19 }]);
});

test("a range is split and merged at a key, and both can be repeated at every step", () => {
  const completed = (change: Change): Change => (document) => {
    const begun = change(document);
    const committed = advanceMove(movesOf(begun)[0]!, "committed")(begun);
    const switched = switchKeys(movesOf(committed)[0]!)(committed);
    const ended = endMove(movesOf(switched)[0]!)(switched);
    for (const step of [begun, committed, switched, ended]) expect(change(step)).toBe(step);
    return ended;
  };
  const ranges = ({ groups }: ClusterDocument) => groups.map(({ keys }) => keys);
  const split = after(side, completed(splitKeys("t", "side")), completed(splitKeys("m", "side")));
  expect(ranges(split)).toEqual([[{ from: "", to: "m" }], [{ from: "m", to: null }]]);
  expect(ranges(completed(mergeKeys("m"))(split))).toEqual([[{ from: "", to: null }], []]);
  expect(() => mergeKeys("")(split)).toThrow("no group owns the keys just before");
  expect(() => after(side, splitKeys("m", "side"), mergeKeys("m"))).toThrow("still moving");
});

test("a change does not wait for a lost node that was to get a replica: its successor gets one", () => {
  const replaced = after(side, setGroup("side", { learners: ["n1", "n3"] }), replaceNode("n3", "n4"));
  expect(sideOf(replaced).next).toEqual({ learners: [1, 4], ready: [] });
});

test("no node has to replicate all groups", () => {
  const far = addGroup("far", { acceptors: ["n3"], learners: ["n2", "n3"] }, lives);
  expect(after(side, far, removeNode("n2")).nodes[1]!.isLeaving).toBe(true);
  const replaced = after(side, far, replaceNode("n2", "n1"));
  expect(replaced.groups.at(-1)!.next!.learners).toEqual([3, 1]);
  expect(setGroup("far", { learners: ["n3"] })(replaced).groups.at(-1)!.next!.learners).toEqual([3]);
});
