/** Local reads and global data: in the file, in changes of the stored configuration, and in running clusters. */
import { describe, expect, test } from "bun:test";
import * as fc from "fast-check";
import { readFileSync } from "node:fs";
import type { Change } from "../../../edge/cluster/document/change.ts";
import {
  announce,
  dismiss,
  drainNode,
  invite,
  removeNode,
  setGroup,
} from "../../../edge/cluster/changes/membership.ts";
import {
  type ClusterDocument,
  documentKey,
  movesOf,
  readDocument,
  withMeta,
} from "../../../edge/cluster/document/document.ts";
import { assertChange } from "../../../edge/cluster/rules/invariants.ts";
import { advanceMove, endMove, switchKeys } from "../../../edge/cluster/changes/keys.ts";
import { markReady } from "../../../edge/cluster/changes/learners.ts";
import { endBatch } from "../../../edge/cluster/changes/log_moves.ts";
import { prefixRange } from "../../../edge/cluster/document/prefixes.ts";
import { namesOf } from "../../../edge/cluster/document/refusals.ts";
import type { GlobalRemoval } from "../../../edge/cluster/regions/arguments.ts";
import {
  addRegion,
  endRegion,
  removeRegion,
  setRegion,
  withPolicy,
} from "../../../edge/cluster/changes/regions/changes.ts";
import { addGlobal, removeGlobal } from "../../../edge/cluster/changes/regions/global.ts";
import { type ClusterInput, parseCluster } from "../../../edge/cluster/regions/input.ts";
import { withLeaseHolders } from "../../../edge/cluster/changes/regions/leases.ts";
import { loadAsNode } from "../../../edge/cli/deploy/cluster.ts";
import { Cluster } from "../../harness/cluster.ts";
import { slow } from "../../harness/slow.ts";
import { until } from "../../harness/until.ts";
import { founded, nodesIn } from "./regional.ts";
import { judged } from "./documents.ts";
import { advanceJobs } from "../../../edge/cluster/changes/move_jobs.ts";

const three = { fra: 3, iad: 3, sin: 3 };
const regions = Object.keys(three).map((name) => ({ name }));

/** As the configuration store does. */
function apply(document: ClusterDocument, ...changes: Change[]): ClusterDocument {
  return changes.reduce((before, change) => {
    const after = advanceJobs(withLeaseHolders(judged(change)(before)));
    assertChange(before, after);
    return after;
  }, withLeaseHolders(document));
}

const groupIn = ({ groups }: ClusterDocument, name = "global") =>
  groups.find((group) => group.name === name)!;
const voters = (document: ClusterDocument): string =>
  namesOf(document, groupIn(document).acceptors).join(" ");
const holders = (document: ClusterDocument, name?: string): string =>
  namesOf(document, groupIn(document, name).leaseHolders ?? []).join(" ");
const everyNode = nodesIn(three).map(({ name }) => name).join(" ");
const up = ({ nodes }: ClusterDocument) => new Map(nodes.map(({ id }) => [id, 1]));

const adds = (prefix: string, group?: string): Change => (document) =>
  addGlobal(prefix, { group }, [], up(document))(document);
const removes = (prefix: string, removal: GlobalRemoval = {}): Change => removeGlobal(prefix, removal);
const joins = (name: string): Change => (document) =>
  announce(document.nextNode, { keys: ["ck1_x"] })(
    invite({ name, region: name.split("-")[0], listing: "cj1_x" })(document),
  );
/** What the keepers of all groups would do. */
const kept = (down: readonly number[] = []): Change => (document) =>
  document.regions!.reduce((next, policy) => withPolicy(next, policy, down), document);
const caughtUp: Change = (document) =>
  document.groups.flatMap(({ id, next }) => next?.learners.map((node) => markReady(id, node)) ?? [])
    .reduce((next, change) => change(next), document);
const movesEnd: Change = (document) => {
  const next = [
    ...movesOf(document).flatMap((move) => [advanceMove(move, "committed"), switchKeys(move), endMove(move)]),
    ...(document.logMoves ?? []).map((move) => endBatch(move, false)),
  ].reduce((next, change) => advanceJobs(change(next)), document);
  // The last step of a job finds no further logs.
  return next !== document ? movesEnd(next) : next.moveJobs?.length ? { ...next, moveJobs: [] } : next;
};

describe("a region's local reads", () => {
  const spread = founded(three, { regions: regions.map(({ name }) => ({ name, survive: "region" })) });

  test("are at home, everywhere or nowhere, and a replica holds a lease only once it has caught up", () => {
    expect(apply(spread).groups.map((group) => "leaseHolders" in group)).toEqual([false, false, false]);
    const home = apply(spread, setRegion("sin", { localReads: "home" }));
    expect([holders(home, "sin"), holders(home, "fra")]).toEqual(["sin-1 sin-2 sin-3", ""]);
    expect(apply(home, setRegion("sin", { localReads: "home" }))).toBe(home);
    const all = apply(home, setRegion("sin", { localReads: "all" }));
    expect(groupIn(all, "sin").leaseHolders).toEqual(groupIn(home, "sin").learners);
    expect(holders(apply(all, caughtUp), "sin")).toBe(everyNode);
    const none = apply(all, caughtUp, setRegion("sin", { localReads: "none" }));
    expect(none.regions![2]).toEqual({ name: "sin", group: 3, survive: "region", replicas: "all" });
    expect(holders(none, "sin")).toBe("");
    expect(holders(apply(all, removeRegion("sin", { keepGroup: true })), "sin")).toBe("");
  });

  test("are refused where there can be no leases, with a command that works", () => {
    const all = apply(spread, setRegion("fra", { localReads: "all" }));
    expect(() => apply(all, setRegion("fra", { replicas: "home" })))
      .toThrow("try: carillon regions set fra --survive region --replicas home --local-reads home");
    expect(() => apply(all, addRegion("fra", { localReads: "none" }, up(all))))
      .toThrow("try: carillon regions set fra --survive region --replicas all --local-reads none");
    expect(() => apply(all, setGroup("fra", { shape: "ring" }))).toThrow("cannot both be a ring");
    expect(() => apply(founded(three, { regions, merge: "rr" }), setRegion("fra", { localReads: "home" })))
      .toThrow('need cluster.merge = "ts"');
  });
});

describe("a configuration file", () => {
  const load = (input: Omit<ClusterInput, "nodes">) => founded(three, input);

  test("gives global data the last group, coordinated where the farthest region is nearest", () => {
    const document = apply(
      founded({ sin: 3, iad: 3, fra: 3 }, { regions, global: { prefixes: ["a/", "sin/x/"] } }),
    );
    expect(groupIn(document)).toMatchObject({ id: 4, keys: [prefixRange("a/"), prefixRange("sin/x/")] });
    expect(voters(document)).toBe("fra-1 fra-2 iad-1 iad-2 sin-1");
    expect(groupIn(document).leaseHolders).toHaveLength(9);
    expect(load({ global: { prefixes: [""] } }).groups.map(({ name, keys }) => [name, keys]))
      .toEqual([["global", [{ from: "", to: null }]]]);
  });

  test.each<[string, Omit<ClusterInput, "nodes">]>([
    ["not global need regions or groups", { global: {} }],
    ['need merge = "ts"', { regions, global: {}, merge: "rr" }],
    ['the same prefix "fra/"', { regions, global: { prefixes: ["fra/"] } }],
    ["prefixes of global data must be a list", { regions, global: { prefixes: "a/" as never } }],
    ['needs replicas = "all"', { regions: [{ name: "fra", localReads: "all", replicas: "home" }] }],
    ['it is "none", "home" or "all"', { regions: [{ name: "fra", localReads: true as never }] }],
  ])("is refused: %s", (message, input) => expect(() => load(input)).toThrow(message));
});

describe("global data", () => {
  test("is added once, shares its group, and leaves it with the last prefix", () => {
    const first = apply(founded(three, { regions }), adds("flags/"));
    expect([voters(first), holders(first)]).toEqual(["fra-1 fra-2 iad-1 iad-2 sin-1", everyNode]);
    expect(apply(first, adds("flags/"))).toBe(first);
    const both = apply(first, adds("sin/prices/"), movesEnd);
    expect(groupIn(both).keys).toEqual([prefixRange("flags/"), prefixRange("sin/prices/")]);
    expect(apply(both, removes("other/"))).toBe(both);
    expect(() => apply(both, removes(""))).toThrow("remove one prefix at a time");
    const one = apply(both, removes("sin/"), movesEnd);
    expect(groupIn(one, "sin").keys).toEqual([prefixRange("sin/")]);
    const leaving = apply(one, removes("flags/", { to: "iad" }));
    expect(apply(leaving, removes("flags/"))).toBe(leaving);
    expect(() => apply(leaving, adds("a/"))).toThrow("is being removed");
    const gone = apply(leaving, movesEnd, endRegion("+global"));
    expect(groupIn(gone, "iad").keys).toEqual([prefixRange("flags/"), prefixRange("iad/")]);
    expect([gone.regions!.length, groupIn(gone).closed, holders(gone)]).toEqual([3, [], ""]);
  });

  test("takes over a group that was built from node names, and can hand it back", () => {
    const nodes = ["fra-3", "iad-3", "sin-3"];
    const groups = [{ name: "global", acceptors: nodes, learners: nodes, keys: [prefixRange("global/")] }];
    const adopted = apply(founded(three, { groups, regions }), adds("global/"), caughtUp);
    expect([adopted.groups.length, movesOf(adopted), holders(adopted)]).toEqual([4, [], everyNode]);
    expect(voters(adopted)).toBe("fra-3 fra-1 iad-3 sin-3 iad-1");
    expect(() => apply(adopted, setGroup("global", { q1: 4 }))).toThrow("global remove --keep-group");
    expect(() => apply(adopted, adds("a/", "fra"))).toThrow('already in group "global"');
    expect(() => apply(founded(three, { regions }), adds("a/", "fra"))).toThrow('belongs to region "fra"');
    expect(holders(apply(adopted, removes("", { keepGroup: true }), setGroup("global", { q1: 4 })))).toBe("");
  });

  test("is not suggested as the new home of a region's data", () => {
    const first = apply(founded(three, { regions: regions.slice(0, 1) }), adds("flags/"), movesEnd);
    expect(() => apply(first, removeRegion("fra", {}))).toThrow("regions remove fra --keep-group");
    const grown = apply(first, addRegion("iad", {}, up(first)), movesEnd);
    expect(() => apply(grown, removeRegion("fra", {}))).toThrow("regions remove fra --to iad");
  });

  test("spreads as regions join, and stays where it is while they are down", () => {
    const alone = apply(founded({ iad: 1 }), adds("global/"), movesEnd);
    const two = apply(alone, joins("sin-1"), kept(), caughtUp);
    expect([voters(two), holders(two)]).toEqual(["iad-1", "iad-1 sin-1"]);
    const spread = apply(two, joins("fra-1"), kept(), caughtUp);
    expect([voters(spread), holders(spread)]).toEqual(["fra-1 iad-1 sin-1", "iad-1 sin-1 fra-1"]);
    for (const down of [1, 2, 3]) expect(apply(spread, kept([down]))).toEqual(spread);
    expect(holders(apply(spread, drainNode("sin-1", true)))).toBe("iad-1 fra-1");
    expect(holders(apply(spread, removeNode("fra-1")))).toBe("iad-1 sin-1");
  });

  slow.test("survives any region and is read locally in all, whichever nodes come and go", async () => {
    const places = ["fra", "iad", "sin", "syd", "nowhere"];
    const steps = fc.array(fc.tuple(fc.nat(2), fc.nat(99)), { maxLength: 25 });
    await fc.assert(
      fc.property(steps, (all) => {
        let document = apply(founded({ fra: 1, iad: 1, sin: 1 }, { global: { prefixes: [""] } }));
        for (const [kind, pick] of all) {
          const { id, name, isDrained } = document.nodes[pick % document.nodes.length]!;
          if (kind === 0) document = apply(document, joins(`${places[pick % 5]}-${document.nextNode}`));
          else if (kind === 1) document = apply(document, drainNode(name, !isDrained));
          else if (document.nodes.filter((node) => node.id !== id && !node.isDrained).length > 0) {
            document = apply(document, removeNode(name), caughtUp, dismiss([id]));
          }
          document = apply(document, kept(), caughtUp);
          const { acceptors, leaseHolders = [], q1 } = groupIn(document);
          const serving = document.nodes.filter((node) => !node.isDrained);
          expect(groupIn(apply(document, kept()))).toEqual(groupIn(document));
          expect(leaseHolders.toSorted()).toEqual(serving.map((node) => node.id).toSorted());
          if (new Set(serving.map(({ region }) => region)).size < 3) continue;
          for (const lost of places) {
            const left = document.nodes.filter((node) => node.region !== lost && acceptors.includes(node.id));
            expect(left.length).toBeGreaterThanOrEqual(q1);
          }
        }
      }),
      { numRuns: 200, seed: 45 },
    );
  });
});

test("a stored configuration with local reads and global data keeps its meaning", () => {
  const stored = readDocument(
    JSON.parse(readFileSync(`${import.meta.dir}/../../data/global_1.json`, "utf8")),
  )!;
  expect(apply(stored, kept(), adds("global/"))).toEqual(stored);
  expect([holders(stored, "fra"), holders(stored)]).toEqual(["fra-1", "fra-1 iad-1 sin-1"]);
});

describe("a running cluster", () => {
  async function start(counts: Record<string, number>, input: Omit<ClusterInput, "nodes">) {
    const cluster = await Cluster.start(withMeta(parseCluster({ nodes: nodesIn(counts), ...input })));
    await cluster.settled();
    const run = async (line: string): Promise<string> => {
      const { stdout, stderr, code } = await cluster.carillon("fra-1", line.split(" "));
      expect([line, code === 0 || stderr]).toEqual([line, true]);
      return stdout + stderr;
    };
    return { cluster, run, [Symbol.asyncDispose]: () => cluster[Symbol.asyncDispose]() };
  }

  slow.test("one command makes keys and logs global, and one undoes it", async () => {
    await using started = await start({ fra: 1, iad: 1, sin: 1 }, { regions });
    const { cluster, run } = started;
    const sin = cluster.node("sin-1");
    await sin.kv.put("flags/dark", "on");
    await sin.log("flags/audit").create();
    await sin.log("flags/audit").append("one");
    expect(await run("global add flags/ --dry-run")).toContain("flags/*\tglobal");
    expect(await run("global ls")).toContain("No data is global");
    expect(await run("global add flags/")).toContain(
      "The keys and logs flags/* are global: they survive any region or 1 node, and are read locally in fra, iad, sin",
    );
    expect(await run("global ls")).toStartWith(
      "flags/*\tglobal\t148 ms from fra to sin\tno round trip in any region\tany region or 1 node\tfra iad sin\n",
    );
    expect(await run("regions set sin --local-reads home")).toContain("reads are local in sin");
    const rows = (await run("regions ls")).split("\n").filter((row) => row.includes("\t"));
    expect(rows.map((row) => row.split("\t").at(-2))).toEqual([
      expect.stringMatching(/^\d key ranges$/),
      "iad/*",
      "sin/*",
    ]);
    expect(rows.map((row) => row.split("\t").at(-1)))
      .toEqual(["a local round trip", "a local round trip", "no round trip in sin"]);

    const { groups, regions: policies } = parseCluster(
      loadAsNode({ path: "carillon.toml", text: await run("config export") }).topology,
    );
    expect(groups.at(-1)).toMatchObject({ name: "global", keys: [prefixRange("flags/")] });
    expect(policies!.map(({ localReads }) => localReads)).toEqual([undefined, undefined, "home", "all"]);

    await cluster.stop("fra-1");
    await until(
      "global data is writable without fra",
      () => sin.kv.put("flags/dark", "off").then(() => true, () => false),
    );
    await sin.log("flags/audit").append("two");
    await cluster.open("fra-1");
    await cluster.settled();
    expect(await run("global remove flags/")).toContain("flags/* are no longer global");
    const config = await cluster.node("fra-1").admin.config();
    expect([config.global, config.groups.map(({ name }) => name)]).toEqual([undefined, [
      "fra",
      "iad",
      "sin",
    ]]);
    expect((await sin.kv.get("flags/dark"))?.text()).toBe("off");
    expect((await sin.logs()).map(({ name, group }) => [name, group])).toEqual([["flags/audit", "fra"]]);
  });

  slow.test("global remove without a prefix applies to all, but an empty or starred one is refused", async () => {
    const global = { prefixes: ["flags/", "users/"] };
    await using started = await start({ fra: 1, iad: 1, sin: 1 }, { regions, global });
    const { cluster, run } = started;
    const { admin } = cluster.node("fra-1");
    for (const verb of ["add", "remove"]) {
      for (const [prefix, why] of [["", "the prefix is empty"], ["flags/*", 'use "flags/"']] as const) {
        expect((await cluster.carillon("fra-1", ["global", verb, prefix])).stderr).toContain(why);
      }
    }
    for (const [prefix, all] of [[undefined, false], ["", true]] as const) {
      await expect(admin.removeGlobal(prefix, { all })).rejects.toMatchObject({ code: "bad-request" });
    }
    expect(await run("global remove --keep-group")).toContain("they stay in group global");
    await run("global add flags/");
    expect(await run("global remove")).toContain("are no longer global");
    expect((await admin.config()).groups.map(({ name }) => name)).toEqual(["fra", "iad", "sin"]);
  });

  slow.test.each(["global", "world"])(
    "a log without a prefix stays in its region, even if group %s is older",
    async (group) => {
      const later = regions.map((region, index) => ({ ...region, id: index === 0 ? 1 : index + 2 }));
      await using started = await start({ fra: 1, iad: 1, sin: 1 }, {
        regions: later,
        global: { id: 2, group },
      });
      const sin = started.cluster.node("sin-1");
      // Until the catalog has left the first group, that group's nodes place all logs.
      await started.cluster.sleep(5_000);
      await sin.log("jobs").create();
      expect((await sin.logs()).map(({ group }) => group)).toEqual(["sin"]);
    },
  );

  slow.test("a configuration that was stored before the upgrade was complete gets its holders", async () => {
    const input = { regions, global: {} };
    await using started = await start({ fra: 1, iad: 1, sin: 1 }, input);
    const { cluster } = started;
    const { admin } = cluster.node("sin-1");
    await admin.setRegion("sin", { replicas: "all" });
    const store = cluster.at("sin-1").cluster!;
    const { groups, version } = await until("the change is complete", async () => {
      const config = await admin.config();
      return config.pending.length === 0 && config;
    });
    const stored = (await store.get(documentKey))!.json<ClusterDocument>();
    const without = stored.groups.map(({ leaseHolders: _, ...group }) => group);
    await store.put(documentKey, { json: { ...stored, version: version + 1, groups: without } });
    await until("a node has completed it", async () => (await admin.config()).version > version + 1);
    expect((await admin.config()).groups).toEqual(groups);
  });

  test("a file's leases are in the first configuration, and two regions get a warning", async () => {
    await using started = await start({ fra: 1, iad: 1 }, { regions: regions.slice(0, 2), global: {} });
    const { version, groups } = await started.cluster.node("iad-1").admin.config();
    expect([version, groups.at(-1)!.leaseHolders]).toEqual([1, ["fra-1", "iad-1"]]);
    expect(await started.run("global ls")).toContain(
      "global data would not survive the loss of every region",
    );
  });
});
