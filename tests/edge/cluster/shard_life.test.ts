/** The fields of a policy for shards, and the steps that create, empty and remove one. */
import { describe, expect, test } from "bun:test";
import { readFileSync } from "node:fs";
import { join } from "node:path";
import type { NodeView } from "../../../core/view.ts";
import type { Change } from "../../../edge/cluster/document/change.ts";
import {
  announce,
  dismiss,
  drainNode,
  invite,
  removeNode,
  setGroup,
} from "../../../edge/cluster/changes/membership.ts";
import { configOf } from "../../../edge/cluster/status/config_of.ts";
import {
  type ClusterDocument,
  movesOf,
  readDocument,
  withGroupReplaced,
} from "../../../edge/cluster/document/document.ts";
import { assertChange } from "../../../edge/cluster/rules/invariants.ts";
import {
  addGroup,
  advanceMove,
  cancelMoves,
  endMove,
  switchKeys,
} from "../../../edge/cluster/changes/keys.ts";
import { learnersOf, markReady } from "../../../edge/cluster/changes/learners.ts";
import { endBatch, startLogMoves, waitsForKeys } from "../../../edge/cluster/changes/log_moves.ts";
import { failMove } from "../../../edge/cluster/changes/move_failures.ts";
import { advanceJobs, jobsAtLogs, settleLogs, startJob } from "../../../edge/cluster/changes/move_jobs.ts";
import { prefixRange } from "../../../edge/cluster/document/prefixes.ts";
import { checkSurvivors, giveUpLost } from "../../../edge/cluster/recovery/recovery.ts";
import { checkNotPlaced, namesOf } from "../../../edge/cluster/document/refusals.ts";
import type { NewRegion, RegionUpdate } from "../../../edge/cluster/regions/arguments.ts";
import {
  addRegion,
  endRegion,
  removeRegion,
  setRegion,
} from "../../../edge/cluster/changes/regions/changes.ts";
import { addGlobal, removeGlobal } from "../../../edge/cluster/changes/regions/global.ts";
import { withPolicyReplaced } from "../../../edge/cluster/document/policy.ts";
import { placedAll, withRoles } from "../../../edge/cluster/changes/regions/roles.ts";
import {
  emptyingProblem,
  hasShardStep,
  shardStepDelayMs,
  stepShards,
} from "../../../edge/cluster/changes/regions/shards.ts";
import { endRemoval } from "../../../edge/cluster/changes/removal.ts";
import { close, open } from "../../../edge/cluster/changes/restoring.ts";
import { loadConfig } from "../../../edge/config.ts";
import { leavesRegion } from "../../../services/erasure/residency.ts";
import { reaching } from "../../harness/marks.ts";
import { founded } from "./regional.ts";
import { judged } from "./documents.ts";
import { markChecked } from "../../../edge/cluster/document/unchecked.ts";

const automatically = (change: Change) => judged(change, { actor: "automatic", usesEtcd: false });

/** As the configuration store does. */
const apply = (document: ClusterDocument, ...changes: Change[]): ClusterDocument =>
  changes.reduce((before, change) => {
    const after = advanceJobs(change(before));
    assertChange(before, after);
    return after;
  }, document);
const groupIn = ({ groups }: ClusterDocument, name: string) => groups.find((group) => group.name === name)!;
const policyIn = ({ regions }: ClusterDocument) => regions!.find(({ name }) => name === "fra")!;
const shown = (document: ClusterDocument) => configOf(document).regions!.find(({ name }) => name === "fra")!;
const idsOf = ({ nodes }: ClusterDocument, ...names: string[]) =>
  nodes.filter(({ name }) => names.includes(name)).map(({ id }) => id);
const lives = ({ nodes }: ClusterDocument) => new Map(nodes.map(({ id }) => [id, 7]));
const ownerOf = ({ groups }: ClusterDocument, key: string) =>
  groups.find(({ keys }) => keys.some(({ from, to }) => from <= key && (to === null || key < to)))!.name;

const set = (update: RegionUpdate): Change => setRegion("fra", update);
const adds = (region: NewRegion): Change => (document) =>
  addRegion("fra", region, lives(document), [], startJob)(document);
const invited = (name: string): Change => invite({ name, region: "fra", listing: "cj1_x" });
const joins = (name: string): Change => (document) =>
  announce(document.nextNode, { keys: ["ck1_x"] })(invited(name)(document));
const moves = (prefix: string, target: string): Change => startJob({ ...prefixRange(prefix), target });
const step = (down: readonly number[] = []): Change => (document) =>
  automatically((current) => stepShards(current, policyIn(current), down, lives(current)))(document, down);

const movesEnd: Change = (document) => {
  const keys = movesOf(document).flatMap((
    move,
  ) => [advanceMove(move, "committed"), switchKeys(move), endMove(move)]);
  const next = apply(document, ...keys);
  return apply(
    next,
    ...(next.logMoves ?? []).filter((move) => !waitsForKeys(next, move)).map((move) => endBatch(move, false)),
  );
};
/** The last move has no room, and those before it complete. */
const fails: Change = (document) => {
  const done = movesOf(document).slice(0, -1).flatMap((
    move,
  ) => [advanceMove(move, "committed"), switchKeys(move)]);
  return apply(document, ...done, failMove(movesOf(document).at(-1)!, "no room"), movesEnd);
};

/** Does what all nodes would do, until nothing is left. */
function settled(document: ClusterDocument, down: readonly number[] = []): ClusterDocument {
  for (let rounds = 0; rounds < 50; rounds++) {
    const placed = apply(document, (current) => placedAll(current, policyIn(current), down));
    const next = apply(
      placed,
      ...placed.groups.flatMap(({ id, next }) => next?.learners.map((node) => markReady(id, node)) ?? []),
      dismiss(placed.nodes.filter(({ isLeaving }) => isLeaving).map(({ id }) => id)),
      ...placed.groups.map(({ id }) => endRemoval(id, true)),
      movesEnd,
      ...jobsAtLogs(placed).map((job) => settleLogs(job, [])),
      step(down),
    );
    if (next === document) return document;
    document = next;
  }
  throw new Error("The steps do not end");
}

const sharded = (nodes: number, policy: object = {}, others: Record<string, number> = {}): ClusterDocument =>
  settled(founded({ fra: nodes, ...others }, {
    regions: [{ name: "fra", shards: "auto", ...policy }, ...Object.keys(others).map((name) => ({ name }))],
  }));
/** `b/` and `d/` are in the second shard, `c/` and `e/` in the third. */
const filled = (policy: object = {}, others: Record<string, number> = {}): ClusterDocument =>
  settled(
    apply(
      sharded(9, policy, others),
      moves("b/", "fra.2"),
      moves("d/", "fra.2"),
      moves("c/", "fra.3"),
      moves("e/", "fra.3"),
    ),
  );

describe("the fields", () => {
  const load = (text: string) =>
    loadConfig({
      file: { path: "carillon.toml", text: `[node]\nname = "a"\nregion = "fra"\n${text}` },
      flags: new Map(),
      environment: {},
      readSecret: () => "",
      hostName: "a",
    }).topology;
  const all = {
    shards: "auto",
    spares: 1,
    together: ["fra/tenant/*/"],
    replaceAfter: "90s",
    balance: false,
  } as const;

  test("are read from a file, whose groups they do not change", () => {
    const text =
      '[regions.fra]\nshards = "auto"\nspares = 1\ntogether = ["fra/tenant/*/"]\nreplaceAfter = "90s"\nbalance = false';
    expect(load(text).regions).toEqual([{ name: "fra", ...all }]);
    const document = founded({ fra: 7 }, { regions: [{ name: "fra", ...all }] });
    expect(document.groups).toEqual(founded({ fra: 7 }, { regions: [{ name: "fra" }] }).groups);
    expect(shown(document).policy).toEqual({
      group: "fra",
      survive: "node",
      replicas: "home",
      state: "active",
      shards: "auto",
      spares: 1,
      together: ["fra/tenant/*/"],
      replaceAfterMs: 90_000,
      balance: false,
    });
  });

  test.each([
    ["shards = 0", 'shards: it must be "auto", "off" or a whole number from 1 to 256, not 0'],
    ["shards = 2\nspares = 1", 'has spares, which need shards = "auto"'],
    ["replaceAfter = 600", "with its unit"],
    ['replaceAfter = "10ms"', "at least 1s"],
    ['together = "fra/"', "it must be a list"],
    ['together = ["fra/t*/"]', "* stands for a whole segment"],
    ['balance = "off"', "true or false"],
    ['shards = 2\n[cluster]\nmerge = "rr"', 'shards need merge = "ts"'],
  ])("refuse %j", (text, message) => {
    expect(() => load(`[regions.fra]\n${text}`)).toThrow(message);
  });

  test("can be set, set again and unset", () => {
    const plain = founded({ fra: 3 }, { regions: [{ name: "fra" }] });
    const changed = apply(plain, set(all));
    expect([set(all)(changed) === changed, adds(all)(changed) === changed]).toEqual([true, true]);
    expect(() => adds({ shards: 2, balance: true })(changed)).toThrow(
      "try: carillon regions set fra --survive node --replicas home --shards 2 --spares 0 --balance on",
    );
    expect(apply(changed, set({ shards: "off", together: [], replaceAfter: "default", balance: true })))
      .toEqual(plain);
    expect(() => set({ spares: 1 })(plain)).toThrow("regions set fra --shards auto --spares 1");
    expect(() => set({ shards: "off" })(sharded(6))).toThrow("regions set fra --shards 1");
    expect(() => set({ shards: 2 })(founded({ fra: 3 }, { merge: "rr", regions: [{ name: "fra" }] })))
      .toThrow('merge = "ts"');
  });

  test("are read from a stored configuration, whose emptying continues", () => {
    const path = join(import.meta.dir, "../../data/shards_1.json");
    const document = readDocument(JSON.parse(readFileSync(path, "utf8")))!;
    expect(shown(document)).toMatchObject({
      groups: ["fra", "fra.2", "fra.3"],
      policy: {
        shards: "auto",
        spares: 1,
        together: ["fra/tenant/*/"],
        replaceAfterMs: 90_000,
        balance: false,
        emptying: "fra.3",
      },
    });
    expect(configOf(document).nodes[0]).toMatchObject({ zone: "a", host: "m1" });
    const after = settled(document);
    expect([shown(after).groups, ownerOf(after, "c/1"), policyIn(after).pinned]).toEqual([
      ["fra", "fra.2"],
      "fra.2",
      [prefixRange("c/")],
    ]);
  });
});

describe("a region grows", () => {
  test("by one empty shard for every three nodes", () => {
    const document = sharded(7);
    expect(document.groups.map((group) => `${group.name}: ${namesOf(document, learnersOf(group))}`))
      .toEqual(["fra: fra-1,fra-2,fra-3", "fra.2: fra-4,fra-5,fra-6"]);
    expect(groupIn(document, "fra.2")).toMatchObject({ keys: [], founders: { lives: [7, 7, 7] } });
    expect(shown(document)).toMatchObject({
      groups: ["fra", "fra.2"],
      spareNodes: ["fra-7"],
      keys: [{ from: "", to: null }],
    });
    expect(hasShardStep(document, policyIn(document))).toBe(false);
    expect(
      [sharded(6, { spares: 1 }), sharded(9, { shards: 2 }), sharded(5, { shards: 4 })].map((one) =>
        one.groups.length
      ),
    ).toEqual([1, 2, 1]);
  });

  test("with a name that no group or region has", () => {
    const document = apply(
      sharded(5),
      (one) => addGroup("fra.2", { acceptors: ["fra-1"] }, lives(one))(one),
      joins("fra-6"),
    );
    expect(shown(settled(document)).groups).toEqual(["fra", "fra.3"]);
  });

  test("not with the successor of a node that is down or drained, nor with an invited node", () => {
    const nine = apply(sharded(8), joins("fra-9"));
    expect([
      settled(nine, idsOf(nine, "fra-1")),
      settled(apply(nine, drainNode("fra-1", true))),
      settled(apply(sharded(8), invited("fra-9"))),
      settled(nine),
    ].map(({ groups }) => groups.length)).toEqual([2, 2, 2, 3]);
  });

  test("by adopting groups that were split by hand, as far as it has room", () => {
    const on = (...numbers: number[]) => numbers.map((number) => `fra-${number}`);
    const groups = [
      { name: "main", acceptors: on(1, 2, 3), learners: on(1, 2, 3), keys: [{ from: "", to: "g" }] },
      { name: "copied", acceptors: on(4, 5, 6), keys: [{ from: "g", to: "h" }] },
      { name: "unused", acceptors: on(4, 5, 6), learners: on(4, 5, 6) },
      { name: "second", acceptors: on(4, 5, 6), learners: on(1, 2, 3, 4, 5, 6), keys: [{ from: "h" }] },
    ];
    const before = founded({ fra: 6, iad: 1 }, { groups });
    const after = settled(apply(before, adds({ shards: "auto" })));
    expect(shown(after).groups).toEqual(["main", "second"]);
    expect([after.groups.map(({ keys }) => keys), after.moves]).toEqual([
      before.groups.map(({ keys }) => keys),
      undefined,
    ]);
    expect(namesOf(after, groupIn(after, "second").learners)).toEqual(on(4, 5, 6));

    // Their data was kept in the region, and the command does not name them.
    for (const wider of [{ survive: "region" }, { replicas: ["iad"] }] as const) {
      const spread = founded({ fra: 6, iad: 1, sin: 1 }, { groups });
      const region = settled(
        apply(spread, adds({ ...wider, group: "main", prefix: "a" }), set({ shards: 2 })),
      );
      expect([shown(region).groups, groupIn(region, "second")]).toEqual([
        ["main", "fra.2"],
        groupIn(spread, "second"),
      ]);
    }

    // The cluster's first group cannot be removed, so it is only emptied.
    const later = settled(apply(before, adds({ group: "second", prefix: "z" }), set({ shards: "auto" })));
    expect(shown(later).groups).toEqual(["second", "main"]);
    const one = settled(apply(later, set({ shards: 1 })));
    expect([shown(one).groups, groupIn(one, "main").keys, ownerOf(one, "a")]).toEqual([
      ["second"],
      [],
      "second",
    ]);
  });
});

describe("a region shrinks", () => {
  const emptying = (shards = 2): ClusterDocument => apply(filled(), set({ shards }), step(), step());

  test("when shards is lowered, and moves each key once", () => {
    const before = filled();
    const after = settled(apply(before, set({ shards: 1 })));
    expect(after.groups.map(({ name, keys }) => [name, keys])).toEqual([["fra", [{ from: "", to: null }]]]);
    expect([after.moves! - before.moves!, after.logBatches]).toEqual([4, 2]);
    expect(policyIn(after)).toEqual({
      name: "fra",
      group: 1,
      survive: "node",
      replicas: "home",
      shards: 1,
    });
  });

  test("when nodes are removed, after a delay", () => {
    const removed = apply(filled(), removeNode("fra-9"));
    expect(apply(removed, step())).toBe(removed);
    const left = apply(removed, dismiss(idsOf(removed, "fra-9")));
    expect(shardStepDelayMs(policyIn(left), apply(left, step()))).toBe(60_000);
    const three = [1, 2, 4, 5, 7].reduce(
      (next, number) => settled(apply(next, removeNode(`fra-${number}`))),
      settled(left),
    );
    expect(three.groups.map((group) => namesOf(three, group.acceptors).sort())).toEqual([[
      "fra-3",
      "fra-6",
      "fra-8",
    ]]);
  });

  test("not because nodes are down, drained or being replaced, or because a spare is used up", () => {
    const document = filled();
    expect([
      settled(document, idsOf(document, "fra-1", "fra-4", "fra-7", "fra-8", "fra-9")),
      settled(apply(document, drainNode("fra-9", true))),
      settled(apply(document, invited("fra-10"), removeNode("fra-9"))),
      settled(apply(sharded(10, { spares: 1 }), removeNode("fra-1"))),
    ].map(({ groups }) => groups.length)).toEqual([3, 3, 3, 3]);
  });

  test(
    "no further once the shard is wanted again",
    reaching(["shards: a shard that is being emptied is wanted again"], () => {
      const after = settled(apply(emptying(), set({ shards: "auto" }), step()));
      expect([shown(after).groups.length, shown(after).policy!.emptying, ownerOf(after, "c/")]).toEqual([
        3,
        undefined,
        "fra.3",
      ]);
    }),
  );

  test("by parts, which a stop cancels, and whose keys go with the rest if they do not fit", () => {
    const marked = apply(filled(), set({ shards: 2 }), step());
    const contents = new Map([[1, []], [2, []], [3, ["c/1", "e/1"].map((key) => ({ key, weight: 1 }))]]);
    const parted = apply(
      marked,
      automatically((one) => stepShards(one, policyIn(one), [], lives(one), contents)),
    );
    const owners = (document: ClusterDocument) =>
      ["c/1", "e/1"].map((key) => ownerOf(settled(document), key));
    expect([parted, apply(parted, fails), apply(parted, set({ shards: 3 }), step())].map(owners)).toEqual([
      ["fra", "fra.2"],
      ["fra", "fra"],
      ["fra.3", "fra.3"],
    ]);
  });

  test("into another shard if the first has no room, and waits for an operator if none has", () => {
    const document = apply(filled(), moves("e/", "fra"), movesEnd, set({ shards: 2 }), step(), step());
    const second = apply(document, fails, step());
    expect(
      [document, second].map((one) =>
        configOf(one).groups.find(({ id }) => id === movesOf(one)[0]!.target)!.name
      ),
    ).toEqual(["fra.2", "fra"]);
    const stuck = settled(apply(second, fails));
    expect(emptyingProblem(stuck, policyIn(stuck))).toBe(
      'shard fra.3 is not being emptied: it cannot move all keys from "c/" before "c0" to group fra: no room. ' +
        "To try again, run: carillon regions set fra --shards 2",
    );
    expect(shown(settled(apply(stuck, set({ shards: 2 })))).groups).toEqual(["fra", "fra.2"]);
  });

  test("never into two shards, which would separate keys from their logs", () => {
    const stuck = settled(apply(emptying(), fails));
    expect([ownerOf(stuck, "c/"), ownerOf(stuck, "e/")]).toEqual(["fra.2", "fra.3"]);
    expect(ownerOf(settled(apply(stuck, set({ shards: 2 }))), "e/")).toBe("fra.2");
  });

  test("after the moves into the shard, and refuses new ones", () => {
    const marked = apply(filled(), moves("x/", "fra.3"), set({ shards: 2 }), step());
    expect(apply(marked, step())).toBe(marked);
    expect(() => judged(moves("y/", "fra.3"))(marked)).toThrow('shard "fra.3" is being emptied');
    expect(ownerOf(settled(marked), "x/")).toBe("fra.2");
    expect(shown(settled(apply(emptying(), cancelMoves("", null, "fra.2")))).groups).toEqual([
      "fra",
      "fra.2",
    ]);
  });

  test("while a removal waits for a node, and moves the log that a shard has got meanwhile", () => {
    const closed = apply(emptying(1), movesEnd, step(), step(), step(), movesEnd, step());
    expect(closed.groups.map((group) => group.closed)).toEqual([undefined, [], []]);
    const again = apply(closed, endRemoval(3, false), step(), step());
    expect(again.logMoves).toMatchObject([{ source: 3, target: 1, selection: { prefix: "" } }]);
    expect(shown(settled(again)).groups).toEqual(["fra"]);
  });

  test("not while a shard is closed for a restore", () => {
    const closed = settled(apply(filled(), close("monday", ["fra.2"]), set({ shards: 1 })));
    expect(shown(closed).groups).toHaveLength(3);
    expect(() =>
      judged(removeRegion("fra", { to: "iad" }, [], startJob))(
        apply(filled({}, { iad: 1 }), close("monday", ["fra.2"])),
      )
    )
      .toThrow("closed for a restore");
    expect(shown(settled(apply(closed, open(["fra.2"], new Map([[2, "0"]]))))).groups).toEqual(["fra"]);
  });
});

describe("every shard", () => {
  const three = (policy: object = {}) => filled(policy, { iad: 3, sin: 3 });

  test("follows its region's policy, and keeps history when keys move to another", () => {
    const document = settled(apply(three(), set({ survive: "region", localReads: "home" })));
    expect(shown(document)).toMatchObject({ survives: { region: true }, storedIn: ["fra", "iad", "sin"] });
    const uneven = withGroupReplaced(
      document,
      withRoles({ ...groupIn(document, "fra.2"), learners: [4] }, { acceptors: [4], learners: [4] }),
    );
    expect(["fra.2", "iad"].map((name) => leavesRegion(uneven, 1, groupIn(uneven, name).id))).toEqual([
      false,
      true,
    ]);
    expect(() => setGroup("fra.2", { q1: 3 })(document)).toThrow('belongs to region "fra"');
    expect(() => checkNotPlaced(document, groupIn(document, "fra.2"), "remove")).toThrow(
      "regions set fra --shards 2",
    );
  });

  test("is removed with its region, or kept", () => {
    const document = three();
    expect(() => removeRegion("fra", { to: "fra.2" })(document)).toThrow("regions remove fra --to iad");
    const leaving = apply(document, removeRegion("fra", { to: "iad" }, [], startJob));
    expect(apply(leaving, step(), endRegion("fra"))).toBe(leaving);
    const after = apply(leaving, movesEnd, endRegion("fra"));
    expect(after.groups.filter(({ closed }) => closed).map(({ name }) => name)).toEqual(["fra.2", "fra.3"]);
    expect(["a", "b/", "c/"].map((key) => ownerOf(after, key))).toEqual(["iad", "iad", "iad"]);
    expect(apply(document, removeRegion("fra", { keepGroup: true })).groups).toEqual(document.groups);
  });

  test("keeps its keys when the region gets a prefix around them", () => {
    const document = settled(apply(three(), moves("b/x/", "iad")));
    const after = settled(apply(document, adds({ prefix: "b/" })));
    expect(["b/a", "b/x/"].map((key) => ownerOf(after, key))).toEqual(["fra.2", "fra.2"]);
    expect(adds({ prefix: "b/" })(after)).toBe(after);
  });

  test("gets its global keys back", () => {
    const global = (prefix: string): Change => (one) => addGlobal(prefix, {}, [], lives(one), startJob)(one);
    const document = settled(
      apply(three(), moves("fra/b/", "fra.2"), movesEnd, global("fra/b/x/"), global("global/")),
    );
    const after = apply(document, removeGlobal("fra/b/x/", {}, [], startJob));
    expect(after.moveJobs!.at(-1)!.target).toBe(groupIn(after, "fra.2").id);
  });

  test("can be given up alone, and stays in the region", () => {
    const document = three();
    const lost = namesOf(document, groupIn(document, "fra.2").learners);
    expect(() => checkSurvivors(configOf(document) as never, lost)).toThrow(
      `recover --lose ${lost} --give-up fra.2`,
    );
    const region = shown(document).nodes;
    expect(() => checkSurvivors(document, region)).toThrow(/--give-up fra$/);
    expect(checkSurvivors(document, region, ["fra"]).map(({ name }) => name)).toEqual([
      "fra",
      "fra.2",
      "fra.3",
    ]);
    const view = { groups: [], peers: [] } as unknown as NodeView;
    const [self] = idsOf(document, "iad-1");
    const after = apply(
      document,
      giveUpLost(lost, ["fra.2"], view, { self: self!, now: 1, incarnations: lives(document) }),
    );
    expect(shown(after)).toMatchObject({ groups: ["fra", "fra.2", "fra.3"], storedIn: ["fra"] });
    // It has six nodes now, but the restore needs the shard.
    expect(shown(settled(after)).groups).toHaveLength(3);
    expect(shown(settled(apply(after, (one) => markChecked(one)(one), open(undefined, new Map())))).groups)
      .toHaveLength(2);
  });
});

describe("an automatic change", () => {
  const document = (): ClusterDocument => {
    const plain = filled({ together: ["t/*/"] }, { iad: 3 });
    return withPolicyReplaced(plain, { ...policyIn(plain), pinned: [prefixRange("b/")] });
  };
  const roles = (acceptors: number[], learners = acceptors): Change => (one) =>
    withGroupReplaced(one, withRoles(groupIn(one, "fra"), { acceptors, learners }));

  test("cannot alter the policy of keys or logs", () => {
    for (
      const change of [moves("x/", "iad"), moves("iad/x/", "fra.2"), startLogMoves({ name: "x" }, [1], "iad")]
    ) {
      expect(() => automatically(change)(document())).toThrow("alter the policy of keys or logs");
    }
  });

  test.each<[string, Change]>([
    ["alter a policy", set({ replicas: "all" })],
    ["a region that its policy excludes", roles([1, 2, 3], [1, 2, 3, 10])],
    ["lower what it survives", roles([1, 2])],
    ["add or remove a node", removeNode("fra-9")],
    ["force a recovery", (one) => withGroupReplaced(one, { ...groupIn(one, "fra"), forcedEpoch: 1 })],
    ["cut keys that stay together", moves("t/1/a", "fra.2")],
    ["cut keys that stay together", moves("etcd/a", "fra.2")],
    ["the shard that an operator has chosen", moves("b/", "fra")],
  ])("cannot %s", (message, change) => {
    expect(() => automatically(change)(document())).toThrow(message);
  });

  test("can move a whole tenant, and replace a member", () => {
    expect(movesOf(automatically(moves("t/1/", "fra.2"))(document()))).toHaveLength(1);
    expect(groupIn(automatically(roles([1, 2, 4]))(document(), [3]), "fra").acceptors).toEqual([1, 2, 4]);
  });

  test.each<[string, object]>([
    ["would not exist", { moreGroups: [99] }],
    ["would be listed twice", { moreGroups: [2] }],
    ["none of its further shards", { emptying: 1 }],
    ["cannot have shards", { shards: undefined }],
  ])("like any other, is refused if a shard %s", (message, fields) => {
    expect(() => apply(document(), (one) => withPolicyReplaced(one, { ...policyIn(one), ...fields })))
      .toThrow(message);
  });
});
