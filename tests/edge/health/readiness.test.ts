// Which groups without a coordinator make a node unready.
import { expect, test } from "bun:test";
import type { Durability } from "../../../core/node.ts";
import { parseTopology } from "../../../core/topology.ts";
import type { NodeView } from "../../../core/view.ts";
import { clusterStatus } from "../../../edge/health/status.ts";

const topology = parseTopology({
  nodes: [{ name: "fra" }, { name: "iad" }, { name: "sin" }, { name: "reader" }],
  groups: [
    { name: "home", acceptors: ["fra"] },
    { name: "away", acceptors: ["sin"] },
    { name: "world", acceptors: ["fra", "iad", "sin"], spans: ["home", "away"] },
  ],
});

/**
 * Why `self` is not ready, given the groups with a known coordinator and the suspected nodes.
 */
function notReady(
  self: number,
  coordinated: readonly string[],
  silent: readonly number[],
  {
    recovering = [],
    lost = [],
    durability = "sync",
    divergent = [],
    isDiverged = false,
    isDuplicate = false,
  }: {
    readonly recovering?: readonly number[];
    readonly lost?: readonly string[];
    readonly durability?: Durability;
    /** In the group of all three acceptors. */
    readonly divergent?: readonly number[];
    readonly isDiverged?: boolean;
    readonly isDuplicate?: boolean;
  } = {},
): readonly string[] {
  const groups = topology.groups.map(({ id, name, acceptors }) => ({
    group: id,
    coordinator: coordinated.includes(name) ? acceptors[0]! : 0,
    voting: !recovering.includes(self),
    recovering: name === "world" ? recovering : [],
    divergent: name === "world" ? divergent : [],
    isDiverged: name === "world" && isDiverged,
    coordinates: 0,
    logBallot: 0,
    decided: 0,
    frontier: { major: 0, group: id, minor: 0 },
  }));
  const peers = topology.nodes.filter(({ id }) => id !== self)
    .map(({ id }) => ({ node: id, lastSeenAt: 0, rttMs: 1, suspected: silent.includes(id) }));
  const view = { groups, peers, subscriptions: [], isDuplicate } as unknown as NodeView;
  return clusterStatus({
    self,
    topology,
    durability,
    position: "0".repeat(20),
    view,
    now: { mono: 0, wall: 0 },
    journalBytes: 0,
    upMs: 0,
    lost,
  }).notReady;
}

test("a node that has all it needs is ready", () =>
  expect(notReady(1, ["home", "away", "world"], [])).toEqual([]));

test("a node whose replica waits for a checkpoint is not ready, and reports why", () => {
  const sentence =
    "the log that replica home needs has been trimmed, and no checkpoint has been installed yet";
  expect(notReady(1, ["home", "away", "world"], [], { lost: ["home"] })).toEqual([sentence]);
});

test("a group whose acceptors are unreachable makes no other node unready", () => {
  expect(notReady(1, ["home", "world"], [3])).toEqual([]);
});

test("one that may have a coordinator that is not known yet does", () => {
  expect(notReady(1, ["home", "world"], [])).toEqual(["group away has no coordinator yet"]);
});

test("its own groups always do", () => {
  expect(notReady(1, ["home"], [2, 3])).toEqual([
    "group world has no coordinator: too few of its acceptors respond",
  ]);
});

test("a node that votes nowhere is not ready before it reaches a peer", () => {
  const alone = ["home", "away", "world"].map((name) =>
    `group ${name} has no coordinator: too few of its acceptors respond`
  );
  expect(notReady(4, [], [1, 2, 3])).toEqual(alone);
  expect(notReady(4, ["home"], [2, 3])).toEqual([]);
});

test("if too many acceptors lost their promises, each node names them and the remedy", () => {
  const gone =
    "group world cannot continue: iad, sin have lost their promises, and too few acceptors remain to elect a coordinator";
  for (const self of [1, 2]) {
    const said = (durability: Durability) =>
      notReady(self, ["home", "away"], [], { recovering: [2, 3], durability }).slice(1);
    expect(said("memory").at(-1)).toBe(
      `${gone}; stop all its nodes, then start them; the group restarts empty`,
    );
    expect(said("sync").at(-1)).toBe(
      `${gone}; restore the data directory of one of them, or run: carillon recover`,
    );
  }
});

test("a node that diverged from a quorum names the peers, and reports its rollback", () => {
  expect(notReady(1, ["home", "away", "world"], [], { divergent: [2, 3], isDiverged: true })).toEqual([
    "group world: iad and sin have diverged from this node; they are a quorum, so this node rolls back " +
    "and resumes from their checkpoint",
  ]);
});

test("a quorum stays ready although the third node has diverged", () => {
  expect(notReady(1, ["home", "away", "world"], [], { divergent: [3] })).toEqual([]);
});

test("where two of three are up and have diverged, both report the remedy", () => {
  expect(notReady(1, ["home", "away", "world"], [2], { divergent: [3] })).toEqual([
    "group world: sin has diverged from this node, and neither side is a quorum: " +
    "start the other nodes, and the group continues with the majority's history",
  ]);
});

test("a duplicate node reports that", () => {
  expect(notReady(1, ["home", "away", "world"], [], { isDuplicate: true })).toEqual([
    "another process is running as this node, on a copy of its data directory, and neither can vote: stop one of them",
  ]);
});

const regional = {
  ...parseTopology({
    nodes: ["fra", "iad", "sin"].map((name) => ({ name, region: name })),
    groups: ["fra", "sin", "global"].map((name) => ({ name, acceptors: ["fra", "iad", "sin"] })),
  }),
  regions: [{ name: "fra", group: 1 }, { name: "sin", group: 2 }],
};

/** The status of fra, which votes in all groups, if one of them is in this state. */
function atFra(troubled: string, state: object, more: object = { wasReady: true }) {
  const groups = regional.groups.map(({ id, name }) => ({
    ...{ group: id, coordinator: 1, voting: true, recovering: [], frontier: { major: 0 } },
    ...name === troubled && state,
  }));
  const view = { groups, peers: [], subscriptions: [{ groups: [1], blockedOn: 0, lag: 50_000 }] };
  return clusterStatus({ self: 1, topology: regional, view, now: {}, upMs: 0, ...more } as never);
}

test.each([
  ["an election", { coordinator: 0 }],
  ["a lost quorum", { coordinator: 0, missing: [3] }],
  ["the lost disks of other nodes", { coordinator: 0, recovering: [2, 3] }],
  ["a lag of many entries", { behind: { entries: 10_001, ms: 0 } }],
  ["a long lag", { behind: { entries: 5, ms: 30_000 } }],
  ["a log to replay", { toReplay: 5 }],
])("%s counts only in the region's own group, and a slow stream never", (_, state) => {
  expect(atFra("fra", state).notReady[0]).toStartWith("group fra");
  expect([...atFra("sin", state).notReady, ...atFra("global", state).notReady]).toEqual([]);
});

test("a starting node waits for another region only briefly, and only if that can elect a coordinator", () => {
  expect(atFra("sin", { coordinator: 0 }, {}).notReady).toEqual(["group sin has no coordinator yet"]);
  expect(atFra("sin", { coordinator: 0 }, { upMs: 10_000 }).notReady).toEqual([]);
  expect(atFra("sin", { coordinator: 0, missing: [3] }, {}).notReady).toEqual([]);
});

test("the lag includes entries that have not arrived", () => {
  expect(atFra("sin", { behind: { entries: 7, ms: 30_000 } }).groups[1]!.lag).toBe(7);
});
