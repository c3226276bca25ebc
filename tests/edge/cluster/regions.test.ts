/** The policies of regions: in the file, in changes of the stored configuration, and as nodes come and go. */
import { describe, expect, test } from "bun:test";
import * as fc from "fast-check";
import { readFileSync } from "node:fs";
import { join } from "node:path";
import type { NodeView } from "../../../core/view.ts";
import { advanceJobs } from "../../../edge/cluster/changes/move_jobs.ts";
import type { Change } from "../../../edge/cluster/document/change.ts";
import {
  announce,
  drainNode,
  invite,
  removeNode,
  replaceNode,
  setGroup,
} from "../../../edge/cluster/changes/membership.ts";
import { type ClusterDocument, movesOf, readDocument } from "../../../edge/cluster/document/document.ts";
import { advanceMove, cancelMoves, endMove, switchKeys } from "../../../edge/cluster/changes/keys.ts";
import { markFenced, pendingLosses, settleLoss } from "../../../edge/cluster/recovery/give_up.ts";
import { endBatch } from "../../../edge/cluster/changes/log_moves.ts";
import { learnersOf, markReady } from "../../../edge/cluster/changes/learners.ts";
import { prefixRange } from "../../../edge/cluster/document/prefixes.ts";
import { giveUpLost, removeLost } from "../../../edge/cluster/recovery/recovery.ts";
import { namesOf } from "../../../edge/cluster/document/refusals.ts";
import type { NewRegion } from "../../../edge/cluster/regions/arguments.ts";
import {
  addRegion,
  endRegion,
  removeRegion,
  setRegion,
} from "../../../edge/cluster/changes/regions/changes.ts";
import { parseCluster } from "../../../edge/cluster/regions/input.ts";
import { RegionKeeper } from "../../../edge/cluster/controllers/keeper.ts";
import { placed } from "../../../edge/cluster/changes/regions/roles.ts";
import { loadConfig } from "../../../edge/config.ts";
import { slow } from "../../harness/slow.ts";
import { founded, nodesIn } from "./regional.ts";

const three = { fra: 3, iad: 3, sin: 3 };
const each = (policy: object = {}) => Object.keys(three).map((name) => ({ name, ...policy }));
const apply = (document: ClusterDocument, ...changes: Change[]): ClusterDocument =>
  changes.reduce((next, change) => advanceJobs(change(next)), document);
const groupIn = ({ groups }: ClusterDocument, name: string) => groups.find((group) => group.name === name)!;
const voters = (document: ClusterDocument, name: string): string =>
  namesOf(document, groupIn(document, name).acceptors).join(" ");
const learners = (document: ClusterDocument, name: string): string =>
  namesOf(document, learnersOf(groupIn(document, name))).join(" ");
const idOf = ({ nodes }: ClusterDocument, name: string): number =>
  nodes.find((node) => node.name === name)!.id;

const joins = (name: string): Change => (document) =>
  apply(
    document,
    invite({ name, region: name.split("-")[0], listing: "cj1_x" }),
    announce(document.nextNode, { keys: ["ck1_x"] }),
  );
const adds = (name: string, region: NewRegion = {}): Change => (document) =>
  addRegion(name, region, new Map(document.nodes.map(({ id }) => [id, 1])))(document);
/** What the coordinators of all groups would do. */
const kept = (down: readonly number[] = []): Change => (document) => {
  const groups = document.regions!.map((policy) => placed(document, policy, down));
  return {
    ...document,
    groups: document.groups.map((group) => groups.find(({ id }) => id === group.id) ?? group),
  };
};
const movesEnd: Change = (document) =>
  apply(
    document,
    ...movesOf(document).flatMap((move) => [advanceMove(move, "committed"), switchKeys(move), endMove(move)]),
    ...(document.logMoves ?? []).map((move) => endBatch(move, false)),
  );

describe("a configuration file", () => {
  const load = (text: string) => {
    const nodes = nodesIn(three).map(({ name, region }) =>
      `[[nodes]]\nname = "${name}"\nregion = "${region}"\nlink = "${name}:4101"\n`
    );
    const file = { path: "carillon.toml", text: nodes.join("") + text };
    const sources = { file, environment: {}, flags: new Map(), hostName: "fra-1", readSecret: () => "" };
    return parseCluster(loadConfig(sources).topology);
  };

  test("gives each region a group and its prefixes, and the first one all other keys", () => {
    const { groups } = load(
      '[regions.fra]\n[regions.iad]\nprefixes = ["t/"]\n[regions.sin]\nprefixes = ["sin/", "t/4/"]',
    );
    expect(groups.map(({ name, acceptors, learners }) => [name, acceptors, learners])).toEqual([
      ["fra", [1, 2, 3], [1, 2, 3]],
      ["iad", [4, 5, 6], [4, 5, 6]],
      ["sin", [7, 8, 9], [7, 8, 9]],
    ]);
    expect(groups.map(({ keys }) => keys.map(({ from, to }) => `${from}..${to}`))).toEqual([
      ["..sin/", "sin0..t/", "t0..null"],
      ["t/..t/4/", "t/40..t0"],
      ["sin/..sin0", "t/4/..t/40"],
    ]);
    expect(load('[regions.fra]\n[regions.iad]\nprefixes = ""').groups[0]!.keys).toEqual([{
      from: "fra/",
      to: "fra0",
    }]);
  });

  // Nodes that have started from a file refuse to start with other acceptors, so these must never change.
  test("takes the votes for surviving a region from the nearest known places", () => {
    const regions = { fra: 3, syd: 3, iad: 3, sin: 3, ams: 3 };
    const document = founded(regions, {
      regions: Object.keys(regions).map((name) => ({ name, survive: "region" })),
    });
    expect(["fra", "syd", "iad"].map((name) => voters(document, name))).toEqual([
      "fra-1 fra-2 ams-1 ams-2 iad-1",
      "syd-1 syd-2 sin-1 sin-2 iad-1",
      "iad-1 iad-2 ams-1 ams-2 fra-1",
    ]);
    expect(learners(document, "fra")).toBe("fra-1 fra-2 fra-3 iad-1 ams-1 ams-2");
    expect(voters(founded({ fra: 1, iad: 1, sin: 1 }, { regions: each({ survive: "region" }) }), "sin"))
      .toBe("sin-1 fra-1 iad-1");
  });

  test.each([
    ["[regions.fr]", 'region "fr" has no nodes; did you mean "fra"?'],
    ['[regions.fra]\nsurvive = "regoin"', 'did you mean "region"?'],
    ['[regions.fra]\nreplicas = "iad"', 'it must be "home", "all" or a list of regions'],
    ['[regions.fra]\nreplicas = ["syd"]', 'has replicas in "syd", which has no nodes'],
    ['[regions.fra]\nacceptors = ["fra-1"]', '"acceptors" is for [groups]'],
    ['[regions.fra]\n[regions.iad]\nprefixes = ["fra/"]', 'have the same prefix "fra/"'],
    ['[regions.fra]\n[groups.main]\nkeys = { from = "" }', 'is among the keys of "main"'],
    ['[regions.fra]\n[groups.all]\nspans = ["fra"]', 'spans the group of region "fra"'],
    ['[[regions]]\nname = "fra"\n[[regions]]\nname = "fra"', "is listed twice"],
  ])("is refused with %j", (text, message) => {
    expect(() => load(text)).toThrow(message);
  });
});

test("a prefix ends at the next code point", () => {
  expect(["a/", "é", "\ud7ff", "a\u{10ffff}", ""].map((prefix) => prefixRange(prefix).to))
    .toEqual(["a0", "ê", "\ue000", "b", null]);
});

describe("a new region", () => {
  const syd = [joins("syd-1"), joins("syd-2"), joins("syd-3")];

  test("gets no replica of other regions while its nodes join, although it is nearer", () => {
    for (const [counts, policy] of [[three, { survive: "region" }], [{ fra: 3 }, {}]] as const) {
      let document = founded(counts, { regions: each(policy).filter(({ name }) => name in counts) });
      const roles = ({ groups }: ClusterDocument) =>
        groups.map((group) => [group.acceptors, group.learners, group.next]);
      const before = roles(document);
      for (const change of syd.flatMap((joining) => [joining, kept()])) {
        expect(roles(document = change(document))).toEqual(before);
      }
    }
  });

  test("gets a group and its prefix, and then votes for the regions to which it is nearer", () => {
    const add = adds("syd", { survive: "region" });
    const added = apply(founded(three, { regions: each({ survive: "region" }) }), ...syd, add);
    expect(voters(added, "syd")).toBe("syd-1 syd-2 sin-1 sin-2 iad-1");
    expect(movesOf(added)).toMatchObject([{ from: "syd/", to: "syd0", source: 1, target: 4 }]);
    expect(add(added)).toBe(added);
    expect(() => adds("syd", { survive: "node" })(added)).toThrow(
      "try: carillon regions set syd --survive node --replicas home",
    );
    expect(["fra", "sin"].map((name) => voters(kept()(added), name))).toEqual([
      "fra-1 fra-2 iad-1 iad-2 sin-1",
      "sin-1 sin-2 fra-1 fra-2 syd-1",
    ]);
  });

  test("takes over the only group if that votes at home, or if it is named", () => {
    expect(adds("fra")(founded({ fra: 3 })).regions).toMatchObject([{ name: "fra", group: 1 }]);
    const beside = adds("fra")(founded(three));
    expect([groupIn(beside, "main").acceptors.length, voters(beside, "fra")]).toEqual([
      9,
      "fra-1 fra-2 fra-3",
    ]);
    const over = adds("iad", { group: "main" })(founded(three));
    expect([voters(over, "main"), learners(over, "main"), movesOf(over)]).toEqual([
      "iad-1 iad-2 iad-3",
      "iad-1 iad-2 iad-3",
      [],
    ]);
    expect(() => adds("sin", { group: "main" })(over)).toThrow('belongs to region "iad"');
  });

  test("is refused if its policy cannot hold", () => {
    const two = founded({ fra: 3, iad: 3 });
    expect(() => adds("fra", { survive: "region" })(two)).toThrow("only with nodes in 3 regions");
    expect(() => adds("fra", { replicas: ["sin"] })(two)).toThrow('region "sin" has no nodes');
    expect(() => adds("syd")(two)).toThrow("try: carillon nodes invite syd-1 syd-2 syd-3 --region syd");
    expect(() => addRegion("iad", {}, new Map([[1, 1]]))(two)).toThrow("cannot be reached");
  });
});

describe("the group of a region", () => {
  const local = founded({ ...three, fra: 4 }, { regions: each() });
  const spread = founded(three, { regions: each({ survive: "region" }) });

  test("follows a changed policy, and refuses manual roles", () => {
    const listed = setRegion("fra", { replicas: ["sin"] })(local);
    expect(learners(listed, "fra")).toBe("fra-1 fra-2 fra-3 fra-4 sin-1 sin-2 sin-3");
    expect(voters(setRegion("fra", { survive: "region" })(listed), "fra")).toBe(
      "fra-1 fra-2 sin-1 sin-2 iad-1",
    );
    expect(learners(setRegion("sin", { survive: "node" })(spread), "sin")).toBe("sin-1 sin-2 sin-3");
    const manual = setGroup("fra", { acceptors: ["iad-1"] });
    expect(() => manual(local)).toThrow('first run "carillon regions remove fra --keep-group"');
    expect(voters(apply(local, removeRegion("fra", { keepGroup: true }), manual, kept()), "fra")).toBe(
      "iad-1",
    );
  });

  test("fills a vote at home when a node leaves, is replaced or moves away", () => {
    expect(voters(removeNode("fra-1")(local), "fra")).toBe("fra-2 fra-3 fra-4");
    expect(voters(apply(local, joins("fra-5"), replaceNode("fra-1", "fra-5")), "fra")).toBe(
      "fra-2 fra-3 fra-5",
    );
    expect(learners(replaceNode("sin-1", "iad-1")(local), "sin")).toBe("sin-2 sin-3");
    const moved = apply(local, announce(1, { region: "iad" }), kept());
    expect([learners(moved, "fra"), voters(moved, "iad")]).toEqual([
      "fra-2 fra-3 fra-4",
      "iad-1 iad-2 iad-3",
    ]);
    expect(() => apply(local, ...["sin-1", "sin-2", "sin-3"].map(removeNode))).toThrow(
      "try: carillon regions remove sin",
    );
  });

  test("continues elsewhere after the loss of its region, if it has a copy there", () => {
    const lose = removeLost(["sin-1", "sin-2", "sin-3"], { groups: [], outside: [] } as unknown as NodeView);
    expect(() => lose(local)).toThrow("no other node has a copy of group sin");
    const recovered = apply(spread, lose, kept());
    expect(["fra", "sin"].map((name) => voters(recovered, name))).toEqual([
      "fra-1 fra-2 fra-3",
      "fra-1 fra-2 iad-1",
    ]);
    expect(voters(apply(recovered, joins("sin-4"), kept()), "sin")).toStartWith("sin-4");
  });

  test.each([
    [1, 1, "fra-1", "fra-1 iad-1"],
    [2, 1, "fra-1 fra-2 iad-1", "fra-1 fra-2 iad-1"],
    [1, 3, "fra-1 iad-1 iad-2", "fra-1 iad-1 iad-2"],
    [3, 3, "fra-1 fra-2 fra-3", "fra-1 fra-2 fra-3 iad-1 iad-2"],
  ])("keeps its remote copies when two regions of %d and %d nodes are left", (fra, iad, voting, storing) => {
    const start = founded({ fra, iad, sin: 1 }, { regions: [{ name: "fra", survive: "region" }] });
    const lose = removeLost(["sin-1"], { groups: [], outside: [] } as unknown as NodeView);
    for (const change of [removeNode("sin-1"), lose]) {
      const left = apply(start, change, kept());
      expect([voters(left, "fra"), learners(left, "fra")]).toEqual([voting, storing]);
      expect(kept([idOf(left, "iad-1")])(left)).toEqual(left);
      expect(learners(apply(left, joins("iad-9"), removeNode("iad-1")), "fra")).toContain("iad");
      expect(voters(apply(left, joins("syd-1"), kept()), "fra")).toContain("syd-1");
      expect(learners(setRegion("fra", { survive: "node" })(left), "fra")).not.toContain("iad");
    }
  });

  test("continues empty where its region was given up, and returns home with new nodes", () => {
    const giveUp = (...names: string[]): Change =>
      giveUpLost(["sin-1", "sin-2", "sin-3"], names, { groups: [], outside: [] } as unknown as NodeView, {
        now: 7,
        self: idOf(local, "iad-2"),
        incarnations: new Map(local.nodes.map(({ id }) => [id, 1])),
      });
    expect(() => giveUp("iad")(local)).toThrow("carillon recover --lose sin-1,sin-2,sin-3 --give-up sin");
    expect(() => giveUp("sin", "iad")(local)).toThrow(
      '"iad" is not a region or group whose copies are all lost',
    );
    const { id, keys } = groupIn(local, "sin");
    const empty = apply(local, giveUp("sin"), kept());
    expect(groupIn(empty, "sin")).toMatchObject({ id: 4, keys });
    expect(learners(empty, "sin")).toBe("iad-1 iad-2 iad-3");
    expect(giveUp("sin")(empty)).toBe(empty);

    const [last, ...others] = empty.nodes.map((node) => markFenced(id, node.id));
    const waiting = apply(empty, ...others, settleLoss(id));
    expect(pendingLosses(waiting)).toMatchObject([{ text: "giving up group sin waits for fra-1" }]);
    expect(apply(waiting, last!, settleLoss(id)).lostGroups).toEqual([{
      id,
      name: "sin",
      successor: 4,
      until: 7,
    }]);

    const back = apply(empty, joins("sin-1"), adds("sin"), kept());
    expect([voters(back, "sin"), learners(back, "sin")]).toEqual(["sin-1", "sin-1"]);
  });

  test("keeps its coordinator at home through drains", () => {
    const drains = ["fra-1", "fra-2", "fra-3"].map((name) => drainNode(name, true));
    expect(voters(drains[0]!(spread), "fra")).toBe("fra-2 fra-3 iad-1 iad-2 sin-1");
    const all = apply(spread, ...drains);
    expect(voters(all, "fra")).toStartWith("iad-1");
    expect(voters(drainNode("fra-1", false)(all), "fra")).toStartWith("fra-1");
  });

  test("is removed after its keys have moved, unless a move is cancelled", () => {
    expect(() => removeRegion("sin", {})(local)).toThrow("try: carillon regions remove sin --to fra");
    const remove = removeRegion("sin", { to: "iad" });
    const leaving = remove(local);
    expect([remove(leaving), endRegion("sin")(leaving)].map((next) => next === leaving)).toEqual([
      true,
      true,
    ]);
    const ended = apply(leaving, movesEnd, endRegion("sin"));
    expect([ended.regions!.length, groupIn(ended, "sin").closed]).toEqual([2, []]);
    const cancelled = apply(
      leaving,
      cancelMoves("", null, "iad"),
      endMove(movesOf(leaving)[0]!),
      (document) => endBatch(document.logMoves![0]!, false)(document),
      endRegion("sin"),
    );
    expect(cancelled.regions).toEqual(local.regions!);
    // The first group cannot be removed, and must not hold on to the region's nodes.
    const first = apply(local, removeRegion("fra", { to: "iad" }), movesEnd, endRegion("fra"));
    expect(learners(first, "fra")).toBe("iad-1 iad-2 iad-3");
  });

  slow.test("keeps to its policy after any changes, and then stays as it is, whichever nodes fail", async () => {
    const places = ["fra", "iad", "sin", "ams", "x"];
    const step = fc.record({
      kind: fc.nat(6),
      node: fc.nat(50),
      other: fc.nat(50),
      down: fc.array(fc.nat(15), { maxLength: 3 }),
    });
    await fc.assert(
      fc.property(fc.boolean(), fc.array(step, { maxLength: 12, size: "max" }), (isLocal, steps) => {
        let document = isLocal ? local : spread;
        for (const { kind, node, other, down } of steps) {
          const [{ id, name, isDrained }, second] = [node, other].map((at) =>
            document.nodes[at % document.nodes.length]!
          ) as [
            ClusterDocument["nodes"][number],
            ClusterDocument["nodes"][number],
          ];
          const region = places[other % places.length]!;
          const change = [
            joins(`${region}-n${document.nextNode}`),
            removeNode(name),
            replaceNode(name, second.name),
            drainNode(name, !isDrained),
            announce(id, { region }),
            setRegion(places[node % 3]!, { survive: other % 2 ? "node" : "region" }),
            setRegion(places[node % 3]!, { replicas: other % 3 ? [region] : "home" }),
          ][kind]!;
          try {
            document = change(document, down);
          } catch (error) {
            expect(error).toMatchObject({ code: "bad-request" });
          }
          document = kept(down)(document);
          expect(kept(down)(document)).toEqual(document);
          document = kept()(document);
          expect(kept(down)(document)).toEqual(document);
          checkPolicies(document);
          for (const { id, next } of document.groups) {
            document = apply(
              document,
              ...(next?.learners ?? []).map((one) => markReady(id, one)),
            );
          }
        }
      }),
      { numRuns: 100 },
    );
  });

  function checkPolicies({ nodes, groups, regions }: ClusterDocument): void {
    const able = nodes.filter(({ isLeaving, isDrained }) => !isLeaving && !isDrained);
    const regionOf = (id: number): string => nodes.find((node) => node.id === id)!.region;
    for (const { name, group: id, survive, replicas } of regions!) {
      const group = groups.find((one) => one.id === id)!;
      const home = able.filter(({ region }) => region === name);
      if (home.length === 0) continue;
      const voting = group.acceptors.map(regionOf);
      expect(voting[0]).toBe(name);
      expect(learnersOf(group)).toEqual(
        expect.arrayContaining([...group.acceptors, ...home.map((node) => node.id)]),
      );
      const strays = learnersOf(group).filter((node) => !group.acceptors.includes(node)).map(regionOf);
      if (survive === "node" || new Set(voting).size >= 3) {
        expect(strays.filter((region) => ![name, replicas].flat().includes(region))).toEqual([]);
      } else if (able.length > home.length) expect(new Set([...voting, ...strays]).size).toBeGreaterThan(1);
      if (survive === "node") {
        expect(new Set(voting).size).toBe(1);
        expect(voting.length).toBeGreaterThanOrEqual(Math.min(3, home.length));
      } else if (new Set(able.map(({ region }) => region)).size >= 3) {
        for (const lost of voting) {
          expect(voting.filter((one) => one !== lost).length).toBeGreaterThanOrEqual(group.q2);
        }
      }
    }
  }
});

describe("the coordinator of a region's group", () => {
  function keeperOf(start: ClusterDocument) {
    const state = {
      document: start,
      changes: 0,
      coordinates: 1,
      rttMs: {} as Record<string, number>,
      down: [] as string[],
    };
    const view = (): NodeView =>
      ({
        groups: [{
          group: 1,
          coordinates: state.coordinates,
          acceptors: [1],
          epoch: state.document.groups[0]!.epoch?.number ?? 0,
        }],
        outside: [],
        peers: state.document.nodes.slice(1).map(({ id, name, region }) => (
          {
            node: id,
            rttMs: state.rttMs[region] ?? null,
            suspected: state.down.includes(name),
            lastSeenAt: 0,
          }
        )),
      }) as unknown as NodeView;
    const change = (make: Change): Promise<ClusterDocument> => {
      const next = make(state.document);
      if (next !== state.document) state.changes++;
      return Promise.resolve(state.document = next);
    };
    const surveyed: string[] = [];
    const survey = (nodes: readonly number[]): Promise<void> =>
      Promise.resolve(void surveyed.push(nodes.join()));
    const keeper = new RegionKeeper({
      self: 1,
      view,
      survey,
      configStore: { change },
      services: null as never,
      log() {},
    });
    const run = async (task: "poll" | "sample", times: number): Promise<void> => {
      for (let time = 0; time < times; time++) await keeper[task](state.document);
    };
    return { state, keeper, run, surveyed };
  }

  test("gives a node that has joined its roles once it stays up, and no other node does", async () => {
    const { state, keeper, run } = keeperOf(
      joins("fra-3")(founded({ fra: 2, iad: 1 }, { regions: [{ name: "fra" }] })),
    );
    for (let flaps = 0; flaps < 10; flaps++) {
      state.down = flaps % 2 ? [] : ["fra-3"];
      await run("poll", 2);
    }
    state.coordinates = 0;
    await run("poll", 10);
    expect([state.changes, keeper.isBusy(state.document)]).toEqual([0, true]);
    state.coordinates = 1;
    await run("poll", 20);
    expect([state.changes, keeper.isBusy(state.document), voters(state.document, "fra")]).toEqual([
      1,
      false,
      "fra-1 fra-2 fra-3",
    ]);
  });

  test("moves votes to the regions that it measures as nearer, but not for noise", async () => {
    const counts = { a: 1, b: 1, c: 1, d: 1 };
    const { state, run, surveyed } = keeperOf(
      founded(counts, { regions: Object.keys(counts).map((name) => ({ name, survive: "region" })) }),
    );
    expect(voters(state.document, "a")).toBe("a-1 b-1 c-1");
    state.rttMs = { b: 200, c: 60, d: 30 };
    await run("sample", 3);
    await run("poll", 4);
    expect(voters(state.document, "a")).toBe("a-1 c-1 d-1");
    state.rttMs = { b: 58, c: 60, d: 30 };
    await run("sample", 30);
    await run("poll", 4);
    for (let sample = 0; sample < 200; sample++) {
      state.rttMs = { b: 50 + sample % 7, c: sample % 10 ? 400 : 65, d: 30 };
      await run("sample", 1);
      await run("poll", 4);
    }
    expect([state.changes, voters(state.document, "a")]).toEqual([3, "a-1 c-1 d-1"]);
    expect(surveyed).toEqual(["2,3,4", "2,3,4", "2,3,4"]);
  });

  test("plans again if a new acceptor fails before it has taken over", () => {
    const waiting = removeNode("fra-1")(founded({ fra: 5 }, { regions: [{ name: "fra" }] }));
    const { acceptors } = placed(waiting, waiting.regions![0]!, [idOf(waiting, "fra-4")], true);
    expect(namesOf(waiting, acceptors)).toEqual(["fra-2", "fra-3", "fra-5"]);
  });
});

test("a stored configuration with regions keeps its meaning", () => {
  const stored = readDocument(
    JSON.parse(readFileSync(join(import.meta.dir, "../../data/regions_1.json"), "utf8")),
  )!;
  expect(kept()(stored)).toEqual(stored);
  expect(voters(stored, "fra")).toBe("fra-1 iad-1 sin-1");
  expect(voters(setRegion("fra", { survive: "node" })(stored), "fra")).toBe("fra-1");
  expect(apply(stored, movesEnd, endRegion("sin")).regions!.map(({ name }) => name)).toEqual(["fra", "iad"]);
});

test("a stored configuration with a group that is being given up keeps its meaning", () => {
  const stored = readDocument(
    JSON.parse(readFileSync(join(import.meta.dir, "../../data/lost_groups_1.json"), "utf8")),
  )!;
  const { id } = stored.lostGroups![0]!;
  expect(pendingLosses(stored)).toMatchObject([{ text: "giving up group sin waits for fra-1" }]);
  expect(apply(stored, markFenced(id, idOf(stored, "fra-1")), settleLoss(id)).lostGroups).toEqual([
    { id, name: "sin" },
  ]);
});
