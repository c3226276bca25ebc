/** Which nodes get the roles of shards, as pure functions of the stored configuration. */
import { describe, expect, test } from "bun:test";
import * as fc from "fast-check";
import { errorFrom } from "../../../core/reasons.ts";
import type { NodeView } from "../../../core/view.ts";
import type { Change } from "../../../edge/cluster/document/change.ts";
import {
  announce,
  drainNode,
  removeNode,
  replaceNode,
  setMetaVoters,
} from "../../../edge/cluster/changes/membership.ts";
import {
  type ClusterDocument,
  initialDocument,
  withGroupReplaced,
  withMeta,
} from "../../../edge/cluster/document/document.ts";
import { learnersOf } from "../../../edge/cluster/changes/learners.ts";
import { betterVoters, repairedVoters } from "../../../edge/cluster/document/placement.ts";
import { namesOf } from "../../../edge/cluster/document/refusals.ts";
import { countOf, located } from "../../../edge/cluster/document/domains.ts";
import { type ClusterInput, parseCluster } from "../../../edge/cluster/regions/input.ts";
import { RegionKeeper, sampleMs } from "../../../edge/cluster/controllers/keeper.ts";
import { withLeaseHolders } from "../../../edge/cluster/changes/regions/leases.ts";
import { policyOf, type RegionPolicy } from "../../../edge/cluster/document/policy.ts";
import { repaired, withExtraCopy } from "../../../edge/cluster/changes/regions/repair.ts";
import {
  groupsOfShards,
  membersOf,
  placed,
  spareNodes,
  withNodesExchanged,
} from "../../../edge/cluster/changes/regions/roles.ts";
import { loadConfig } from "../../../edge/config.ts";
import { resolveOptions } from "../../../edge/node/resolve.ts";
import { runtime } from "#runtime";
import { testSeed } from "../../harness/seed.ts";
import { slow } from "../../harness/slow.ts";
import { copied, joined, nodeCalled, withFields, withShard } from "./regional.ts";
import type { Sickness } from "../../../edge/cluster/document/sickness.ts";

const idsOf = ({ nodes }: ClusterDocument, names: string) =>
  names.split(" ").map((name) => nodes.find((node) => node.name === name)!.id);
const text = (document: ClusterDocument, ids: readonly number[]) => namesOf(document, ids).sort().join(" ");
const shards = (document: ClusterDocument) => groupsOfShards(document, document.regions![0]!);
const replicas = (document: ClusterDocument) =>
  shards(document).map((group) => text(document, learnersOf(group)));
const voters = (document: ClusterDocument) =>
  shards(document).map((group) => text(document, group.acceptors));
const spares = (document: ClusterDocument) =>
  spareNodes(document, document.regions![0]!).map(({ name }) => name).join(" ");

/** Lets the coordinators act in turn until none has work. `downFor`: the nodes that each cannot reach. */
function kept(
  document: ClusterDocument,
  downFor = (_group: number): readonly number[] => [],
): ClusterDocument {
  for (let round = 0; round < 20; round++) {
    const before = document;
    for (const { id } of before.groups) {
      const group = placed(document, policyOf(document, id)!, downFor(id), false, id);
      document = copied(withGroupReplaced(document, group));
    }
    // The first shard's coordinator acts for two.
    document = copied(withNodesExchanged(document, document.regions![0]!, downFor(1)));
    if (document === before) return document;
  }
  throw new Error(`The coordinators undo each other: ${replicas(document).join(", ")}`);
}

function grown(document: ClusterDocument): ClusterDocument {
  const next = withShard(kept(document));
  return next === null ? kept(document) : grown(next);
}

/** A cluster from a file, whose nodes have announced their hosts. */
function announced(names: string, input: Omit<ClusterInput, "nodes"> = { regions: [{ name: "fra" }] }) {
  const nodes = names.split(" ").map(nodeCalled);
  const document = initialDocument(withMeta(parseCluster({ nodes, ...input })), {});
  return nodes.reduce((next, { domains }, at) => announce(at + 1, { domains })(next), document);
}

const sharded = (names: string, fields: Partial<RegionPolicy> = {}) =>
  grown(withFields(announced(names), { shards: "auto", ...fields }));

/** Repairs all shards in turn. `down` have failed. */
function healed(document: ClusterDocument, down: readonly number[], failed = down): ClusterDocument {
  return shards(document).reduce(
    (next, group) => copied(withGroupReplaced(next, repaired(next, next.regions![0]!, group, down, failed))),
    document,
  );
}

test.each([
  ["a1@x b1@y c1 d1@x", "a1 b1 d1"],
  ["a1@x b1@y c1 d1@x e1@z", "a1 b1 c1"],
])(
  "among %s, a voter that has failed before it announced its zone leaves the votes at %s",
  (names, expected) => {
    const known = withFields(announced(names), { shards: "auto" });
    const document = announce(3, { domains: {} })(known);
    // The region's third zone is down too, so the voter may well be in it.
    const down = document.nodes.filter(({ id, zone }) => id === 3 || zone === "z").map(({ id }) => id);
    expect(voters(document)).toEqual(["a1 b1 c1"]);
    expect(voters(kept(document, () => down))).toEqual(["a1 b1 c1"]);
    expect(voters(healed(document, down))).toEqual([expected]);
  },
);

describe("a node's zone and host", () => {
  const file = `[[nodes]]\nname = "a"\nzone = "z1"\nhost = "m1"`;
  const load = (text: string, environment = {}) =>
    loadConfig({
      file: { path: "carillon.toml", text },
      environment,
      flags: new Map(),
      hostName: "a",
      readSecret: () => "",
    }).domains;

  test("come from its settings, or else from its entry", () => {
    expect(load("")).toBeUndefined();
    expect(load(file, { CARILLON_NODE_ZONE: "" })).toEqual({ zone: "z1", host: "m1" });
    expect(load(file, { CARILLON_NODE_HOST: "m2.example" })).toEqual({ zone: "z1", host: "m2.example" });
    expect(() => load(`node.zone = "a b"`)).toThrow("node.zone");
  });

  test("are checked as options too", () => {
    const { resources } = runtime;
    const topology = { nodes: [{ name: "a", zone: "z1" }] };
    expect(resolveOptions({ topology, host: "m1" }, null, resources).advertised.domains)
      .toEqual({ zone: "z1", host: "m1" });
    expect(() => resolveOptions({ host: "" }, null, resources)).toThrow("the option host");
  });

  test("are announced, and withdrawn with the setting", () => {
    const [document, facts] = [announced("a1@x"), { region: "fra", domains: { host: "b" } }];
    expect(announce(1, { region: "fra" })(document)).toBe(document);
    const moved = announce(1, facts)(document);
    expect(moved.nodes.map(({ zone, host }) => [zone, host])).toEqual([[undefined, "b"]]);
    expect(announce(1, facts)(moved)).toBe(moved);
  });

  test("spread the votes of a region without shards, which keeps a replica on every node", () => {
    const document = kept(announced("a1@x a2@x b1@x c1@y d1@z"));
    expect([voters(document), replicas(document)]).toEqual([["a1 c1 d1"], ["a1 a2 b1 c1 d1"]]);
  });
});

describe("shards", () => {
  test("have three nodes each, and leave the others spare", () => {
    const document = sharded("a1 b1 c1 d1 e1 f1 g1 h1");
    expect([replicas(document), spares(document)]).toEqual([["a1 b1 c1", "d1 e1 f1"], "g1 h1"]);
    expect(voters(document)).toEqual(replicas(document));
  });

  test("need three hosts", () => {
    expect(replicas(sharded("a1 a2 a3 b1 b2 b3"))).toHaveLength(1);
    expect(replicas(sharded("a1 b1 c1 d1 d2 d3"))).toEqual(["a1 b1 c1"]);
  });

  test("take over a node that an older one frees", () => {
    expect(replicas(sharded("a1 b1 c1 d1 d2 e1"))).toEqual(["a1 b1 d1", "c1 d2 e1"]);
  });

  test("exchange nodes when these name their zones", () => {
    const zoned = [..."xxyyzz"].reduce(
      (next, zone, at) => announce(at + 1, { domains: { zone } })(next),
      sharded("a1 b1 c1 d1 e1 f1"),
    );
    expect(replicas(kept(zoned, () => [6]))).toEqual(["a1 b1 c1", "d1 e1 f1"]);
    expect(replicas(kept(zoned))).toEqual(["a1 c1 f1", "b1 d1 e1"]);
  });

  slow.test("are as many as the hosts allow, in whichever order the nodes join", async () => {
    const hosts = fc.array(fc.constantFrom(..."abcde"), { minLength: 1, maxLength: 12, size: "max" });
    await fc.assert(
      fc.property(fc.oneof(hosts, fc.shuffledSubarray([..."aabbcc"], { minLength: 6 })), (hosts) => {
        const [first, ...later] = hosts.map((host, at) => `${host}${at}`);
        const document = later.reduce((next, name) => grown(joined(next, name)), sharded(first!));
        const fits = (count: number) =>
          [...new Set(hosts)].reduce(
            (sum, host) => sum + Math.min(count, hosts.filter((h) => h === host).length),
            0,
          ) >=
            3 * count;
        if (!fits(1)) return;
        expect(shards(document).length).toBe([4, 3, 2, 1].find(fits)!);
        const names = replicas(document).map((list) => list.split(" "));
        for (const shard of names) expect(new Set(shard.map(([host]) => host)).size).toBe(3);
        expect(new Set(names.flat()).size).toBe(3 * names.length);
      }),
      { numRuns: 60, seed: testSeed },
    );
  });

  test("keep the surplus replicas of a region that opts in while a voter is down", () => {
    const opted = withFields(announced("a1 b1 c1 d1 e1"), { shards: 1 });
    expect(replicas(kept(opted, () => [3]))).toEqual(["a1 b1 c1 d1 e1"]);
    expect(replicas(kept(healed(opted, [3]), () => [3]))).toEqual(["a1 b1 d1"]);
  });

  test("move nothing for a better place while a member is down", () => {
    const document = joined(sharded("a1@x b1@x c1@y"), "d1@z");
    expect(kept(document, () => [3])).toBe(document);
    expect(replicas(kept(document))).toEqual(["a1 c1 d1"]);
  });

  test("lend the role of a node that leaves, until a spare appears", () => {
    const lent = kept(removeNode("b2")(sharded("a1 b1 c1 a2 b2 c2")));
    expect(replicas(lent)).toEqual(["a1 b1 c1", "a2 b1 c2"]);
    const returned = kept(joined(lent, "d1"));
    expect(new Set(replicas(returned).join(" ").split(" ")).size).toBe(6);
  });

  test("give the roles of a replaced node to its successor", () => {
    const document = replaceNode("e1", "h1")(sharded("a1 b1 c1 d1 e1 f1 g1 h1"));
    expect(voters(document)).toEqual(["a1 b1 c1", "d1 f1 h1"]);
  });

  test("leave a drained node its replica, and let it coordinate last", () => {
    const document = kept(drainNode("d1", true)(sharded("a1 b1 c1 d1 e1 f1 g1")));
    expect(namesOf(document, shards(document)[1]!.acceptors)).toEqual(["e1", "f1", "d1"]);
  });

  test("put remote roles on the nodes with the fewest, and serve local reads on three", () => {
    const names = "a1 b1 c1 d1 e1 f1 iad-a1 iad-b1 iad-c1 iad-d1 iad-e1 iad-f1 sin-a1 sin-b1";
    const all = withLeaseHolders(
      sharded(names, { survive: "region", replicas: "all", localReads: "all" }),
    );
    expect(replicas(all)).toEqual([
      "a1 b1 c1 iad-a1 iad-b1 iad-c1 sin-a1 sin-b1",
      "d1 e1 f1 iad-d1 iad-e1 iad-f1 sin-a1 sin-b1",
    ]);
    expect(voters(all)).toEqual(["a1 b1 iad-a1 iad-b1 sin-a1", "d1 e1 iad-d1 iad-e1 sin-b1"]);
    expect(shards(all).map(({ leaseHolders }) => text(all, leaseHolders!))).toEqual(replicas(all));
  });

  test("are not created weaker while another region is down", () => {
    const one = sharded("a1 b1 c1 iad-a1 iad-b1 sin-a1", { survive: "region" });
    const document = ["d1", "e1", "f1"].reduce(joined, one);
    expect(withShard(document, idsOf(document, "sin-a1"))).toBeNull();
    expect(withShard(document)).not.toBeNull();
  });

  test("limit global data to three nodes of their region", () => {
    const input = { regions: [{ name: "fra" }], global: {} };
    const start = announced("a1 b1 c1 d1 e1 iad-a1 iad-b1 iad-c1 iad-d1 sin-a1", input);
    const document = kept(withFields(start, { shards: 1 }));
    const regions = learnersOf(document.groups[1]!).map((id) => document.nodes[id - 1]!.region);
    expect(regions.join(" ")).toBe("fra fra fra iad iad iad iad sin");
  });

  test("that cannot survive a region get their remote copy on a node that is not drained", () => {
    const start = sharded("a1@x b1@y c1@z a2@x b2@y c2@z iad-a1 sin-a1");
    const document = kept(withFields(drainNode("iad-a1", true)(start, []), { survive: "region" }));
    expect(text(document, learnersOf(document.groups[0]!))).toBe("a1 b1 c1 sin-a1");
  });

  slow.test("settle after any changes, even if their coordinators disagree on who is down", async () => {
    const step = fc.record({
      kind: fc.nat(8),
      node: fc.nat(50),
      other: fc.nat(50),
      down: fc.array(fc.integer({ min: 1, max: 16 }), { maxLength: 3 }),
    });
    const start = sharded("a1@x b1@y c1@z a2@x b2@y c2@z iad-a1 iad-b1 sin-a1 sin-b1");
    await fc.assert(
      fc.property(fc.array(step, { maxLength: 10, size: "max" }), (steps) => {
        let document = start;
        for (const { kind, node, other, down } of steps) {
          const nodeAt = (at: number) => document.nodes[at % document.nodes.length]!;
          const [{ id, name, isDrained }, host] = [nodeAt(node), "abcde"[other % 5]!];
          const change = [
            () => joined(document, `${host}${document.nextNode}@${"xyz"[node % 3]}`),
            () => joined(document, `${["iad", "sin", "ams"][node % 3]}-${host}${document.nextNode}`),
            () => removeNode(name)(document, down),
            () => replaceNode(name, nodeAt(other).name)(document, down),
            () => drainNode(name, !isDrained)(document, down),
            () => announce(id, { domains: { host } })(document, down),
            () =>
              withFields(document, {
                survive: other % 2 ? "node" : "region",
                replicas: node % 2 ? "all" : "home",
              }),
            () => withShard(document, down) ?? document,
            () => checkedRepair(document, down),
          ][kind]!;
          try {
            document = change();
          } catch (error) {
            if ((error as { code?: string }).code !== "bad-request") throw error;
          }
          document = kept(kept(document, (group) => down.slice(group % 3)));
          expect(kept(document, () => down)).toBe(document);
          checkShards(document);
        }
      }),
      { numRuns: 100, seed: testSeed },
    );
  });

  function checkedRepair(document: ClusterDocument, down: readonly number[]): ClusterDocument {
    const after = healed(document, down);
    const regions = (ids: readonly number[]) => ids.map((id) => document.nodes[id - 1]!.region).sort();
    shards(after).forEach((group, at) => {
      const before = shards(document)[at]!;
      expect(regions(group.acceptors)).toEqual(regions(before.acceptors));
      expect(regions(learnersOf(group))).toEqual(regions(learnersOf(before)));
      if (group.epoch !== before.epoch) expect(group.acceptors.filter((id) => down.includes(id))).toEqual([]);
    });
    return after;
  }

  function checkShards(document: ClusterDocument): void {
    const home = located(document.nodes).filter(({ region, isLeaving }) => region === "fra" && !isLeaving);
    const able = home.filter(({ isDrained }) => !isDrained);
    for (const group of shards(document)) {
      const own = home.filter(({ id }) => membersOf(group).includes(id));
      expect(own.length).toBeLessThanOrEqual(3);
      expect(own.length).toBeGreaterThanOrEqual(Math.min(3, able.length));
      expect(countOf("host", own)).toBeGreaterThanOrEqual(Math.min(3, countOf("host", able)));
      expect(learnersOf(group)).toEqual(expect.arrayContaining([...group.acceptors]));
      // On two hosts, the planner passes a spare over that could move the quorum from one to the other.
      if (countOf("host", own) < 3) continue;
      // A node has two shards only if no spare could take its place.
      for (
        const lent of own.filter(({ id }) =>
          shards(document).some((g) => g !== group && membersOf(g).includes(id))
        )
      ) {
        const free = able.filter(({ name }) => spares(document).split(" ").includes(name));
        const others = own.filter((node) => node !== lent);
        const voting = own.filter(({ id }) => group.acceptors.includes(id));
        const isSafe = (spare: typeof lent) =>
          countOf("zone", voting.map((node) => node === lent ? spare : node)) >= countOf("zone", voting);
        expect(
          free.filter((node) => isSafe(node) && countOf("host", [...others, node]) >= countOf("host", own)),
        ).toEqual([]);
      }
    }
  }
});

describe("a repair", () => {
  test("takes a spare on another host, and the node returns as a spare", () => {
    const start = sharded("a1 b1 c1 a2 d1");
    const document = kept(healed(start, idsOf(start, "c1")));
    expect([voters(document), replicas(document), spares(document)]).toEqual([
      ["a1 b1 d1"],
      ["a1 b1 d1"],
      "c1 a2",
    ]);
  });

  test("borrows a node of another shard before it uses a host twice", () => {
    const start = sharded("a1 b1 c1 a2 b2 c2 a3");
    expect(replicas(healed(start, idsOf(start, "c1")))).toEqual(["a1 b1 c2", "a2 b2 c2"]);
    expect(voters(kept(announce(3, { domains: { host: "a" } })(start)))[0]).toBe("a1 b1 c2");
  });

  test("moves no vote when one of three hosts or zones is lost", () => {
    for (const names of ["a1 b1 c1 a2 b2 c2", "a1@x b1@y c1@z d1@x e1@y c2@z f1@x"]) {
      const start = sharded(names);
      expect(voters(healed(start, idsOf(start, "c1 c2")))).toEqual(voters(start));
    }
  });

  test("borrows a node in the member's zone before it takes a spare in another, and keeps it", () => {
    const start = sharded("a1@x b1@y c1@z d1@x e1@y f1@z g1@x");
    expect(voters(kept(healed(start, [3]), () => [3]))).toEqual(["a1 b1 f1", "d1 e1 f1"]);
  });

  test("gives a spare a copy without a vote, which a drain does not turn into one", () => {
    const start = sharded("a1 b1 c1 a2 b2");
    const extended = (now: ClusterDocument) =>
      kept(
        withGroupReplaced(now, withExtraCopy(now, now.regions![0]!, shards(now)[0]!, [3], [3])),
        () => [3],
      );
    const document = drainNode("a1", true)(extended(extended(start)), [3]);
    expect([voters(document), replicas(document)]).toEqual([["a1 b1 c1"], ["a1 a2 b1 c1"]]);
    expect(replicas(kept(extended(start)))).toEqual(["a1 b1 c1"]);
    expect(replicas(healed(joined(extended(start), "d1"), [3]))).toEqual(["a1 b1 d1"]);
  });

  slow.test("ends with every shard in three zones again when a lost one returns", async () => {
    const nodes = ["a1@x", "b1@y", "c1@z", "d1@x", "e1@y", "f1@z", "g1@x", "h1@y", "i1@z"];
    await fc.assert(
      fc.property(fc.shuffledSubarray(nodes, { minLength: 9 }), (order) => {
        const start = sharded(order.join(" "));
        const document = kept(healed(start, idsOf(start, "c1 f1 i1")));
        const zones = shards(document).map(({ learners }) =>
          learners.map((id) => document.nodes[id - 1]!.zone).sort()
        );
        expect([zones.join(" "), spares(document)]).toEqual(["x,y,z x,y,z x,y,z", ""]);
      }),
      { numRuns: 20, seed: testSeed },
    );
  });

  test("changes nothing without another node, or if a new set of voters could not begin", () => {
    const three = sharded("a1 b1 c1");
    expect(healed(three, [3])).toBe(three);
    const wide = sharded("a1 b1 c1 d1 iad-a1 iad-b1 sin-a1 ams-a1", { survive: "region" });
    const { acceptors } = shards(wide)[0]!;
    const remote = acceptors.find((id) => wide.nodes[id - 1]!.region === "ams")!;
    expect(healed(wide, [remote])).toBe(wide);
    expect(healed(wide, [acceptors[1]!, remote])).toBe(wide);
  });

  test("moves only the vote in a region without shards", () => {
    const document = healed(announced("a1 b1 c1 d1"), [2]);
    expect([voters(document), replicas(document)]).toEqual([["a1 c1 d1"], ["a1 b1 c1 d1"]]);
  });
});

describe("a shard's coordinator", () => {
  /** Node 1, which coordinates the first shard. */
  function keeperOf(start: ClusterDocument, knowsHosts = true) {
    const state = {
      document: start,
      coordinates: 1,
      coordinator: 1,
      down: [] as number[],
      lastSeenAt: 0,
      sick: [] as Sickness[],
    };
    const epochOf = (at: number) => state.document.groups[at]?.epoch?.number ?? 0;
    const view = () =>
      ({
        groups: [{
          group: 1,
          coordinates: state.coordinates,
          coordinator: state.coordinator,
          acceptors: [1],
          epoch: epochOf(0),
        }],
        sick: state.sick,
        outside: [{ group: 2, coordinator: 4, acceptors: [4], epoch: epochOf(1) }],
        peers: start.nodes.slice(1).map(({ id }) => (
          { node: id, suspected: state.down.includes(id), lastSeenAt: state.lastSeenAt, incarnation: 1 }
        )),
      }) as unknown as NodeView;
    const change = (make: Change) =>
      knowsHosts
        ? Promise.resolve(state.document = make(state.document, state.down))
        : Promise.reject(errorFrom("joining", { kind: "absent-acceptor", text: "its host is unknown" }));
    // Every node has room.
    const services = { context: { peers: { call: () => Promise.resolve(null) } } } as never;
    const reports: string[] = [];
    const keeper = new RegionKeeper({
      reportRepairs: (all) => void reports.push(...all.map(({ kind, outlook }) => `${kind}: ${outlook}`)),
      self: 1,
      view,
      configStore: { change },
      services,
      log() {},
    });
    /** Returns the first shard's replicas after that time. */
    const after = async (seconds: number) => {
      for (let ms = 0; ms < 1_000 * seconds; ms += sampleMs) {
        await keeper.sample(state.document);
        for (let poll = 0; poll < 4 && seconds < 1_000; poll++) await keeper.poll(state.document);
      }
      return replicas(state.document)[0];
    };
    return { state, keeper, after, reports };
  }
  const four = sharded("a1@x b1@y c1@z d1@y", { replaceAfterMs: 60_000 });

  test("counts the silence from before its election, except while it was cut off itself", async () => {
    const { state, after } = keeperOf(four);
    [state.down, state.coordinates, state.coordinator] = [[2], 0, 3];
    await after(50);
    state.coordinator = 0;
    await after(100);
    [state.coordinates, state.coordinator] = [2, 1];
    expect(await after(10)).toBe("a1 b1 c1");
    expect(await after(2)).toBe("a1 c1 d1");
  });

  test("waits again when it has heard the member", async () => {
    const { state, after } = keeperOf(four);
    state.down = [2];
    expect(await after(50)).toBe("a1 b1 c1");
    state.lastSeenAt++;
    expect(await after(60)).toBe("a1 b1 c1");
    expect(await after(2)).toBe("a1 c1 d1");
  });

  test("takes a member back once it has been up for a while", async () => {
    const { state, after } = keeperOf(sharded("a1 b1 c1 d1 e1 f1", { replaceAfterMs: 60_000 }));
    state.down = [2];
    expect(await after(100)).toBe("a1 c1 d1");
    [state.document, state.down] = [copied(state.document), []];
    expect(await after(28)).toBe("a1 c1 d1");
    expect(await after(4)).toBe("a1 b1 c1");
  });

  test("gives no role to the first nodes that return from an outage", async () => {
    const { state, after } = keeperOf(four);
    state.down = [2, 4];
    await after(100);
    state.down = [2];
    expect(await after(28)).toBe("a1 b1 c1");
    expect(await after(4)).toBe("a1 c1 d1");
  });

  slow.test("waits for the copy of another shard, but not for ever", async () => {
    const start = sharded("a1 b1 c1 d1 e1 f1 g1 h1", { replaceAfterMs: 60_000 });
    const { state, after } = keeperOf(replaceNode("f1", "g1")(start));
    state.down = [2];
    expect(await after(3_600)).toBe("a1 b1 c1");
    expect(await after(62)).toBe("a1 c1 h1");
  });

  test("moves no vote while a host is unknown, and reports that", async () => {
    const { state, after, reports } = keeperOf(four, false);
    state.down = [2];
    expect(await after(70)).toBe("a1 b1 c1");
    expect(reports.at(-1)).toMatch(/^repair-blocked: .* has not told its host/);
  });

  const slowNode = (node: number, ms: number): Sickness => ({ node, symptom: "slow", ms });

  test("replaces no slow member while many hosts are slow, and waits longer after each one", async () => {
    const { state, after } = keeperOf(sharded("a1 b1 c1 d1 e1", { replaceAfterMs: 60_000 }));
    state.sick = [slowNode(2, 60_000), slowNode(3, 60_000)];
    expect(await after(2)).toBe("a1 b1 c1");
    state.sick = [slowNode(2, 60_000)];
    expect(await after(2)).toBe("a1 c1 d1");
    [state.document, state.sick] = [copied(state.document), [slowNode(4, 238_000)]];
    expect(await after(2)).toBe("a1 c1 d1");
    state.sick = [slowNode(4, 240_000)];
    expect(await after(2)).toBe("a1 c1 e1");
  });

  test("waits longer too if its predecessor has replaced a slow member", async () => {
    const { state, after } = keeperOf(sharded("a1 b1 c1 d1 e1", { replaceAfterMs: 60_000 }));
    [state.coordinates, state.sick] = [0, [slowNode(2, 60_000)]];
    await after(2);
    [state.coordinates, state.document, state.sick] = [1, healed(state.document, [2]), [slowNode(4, 60_000)]];
    expect(await after(2)).toBe("a1 c1 d1");
  });

  test("waits no longer after it has replaced a member that died while slow", async () => {
    const { state, after } = keeperOf(sharded("a1 b1 c1 d1 e1", { replaceAfterMs: 60_000 }));
    [state.down, state.sick] = [[2], [slowNode(2, 10_000)]];
    expect(await after(62)).toBe("a1 c1 d1");
    [state.document, state.sick] = [copied(state.document), [slowNode(4, 60_000)]];
    expect(await after(2)).toBe("a1 c1 e1");
  });

  test("does not take the last symptom of a dead, drained node for overload", async () => {
    const start = sharded("a1 b1 c1 d1 e1", { replaceAfterMs: 60_000 });
    const { state, after } = keeperOf(drainNode("e1", true)(start));
    [state.down, state.sick] = [[5], [slowNode(5, 10_000)]];
    await after(242);
    state.sick.push(slowNode(2, 60_000));
    expect(await after(2)).toBe("a1 c1 d1");
  });

  test("borrows a node for a stalled member, but not for a slow one", async () => {
    const { state, after } = keeperOf(sharded("a1 b1 c1 d1 e1 f1", { replaceAfterMs: 60_000 }));
    state.sick = [slowNode(2, 60_000)];
    expect(await after(2)).toBe("a1 b1 c1");
    state.sick = [{ node: 2, symptom: "stalled", ms: 60_000 }];
    expect(await after(2)).toBe("a1 c1 d1");
  });

  test("replaces one of two full members if there is one spare", async () => {
    const { state, after } = keeperOf(four);
    state.sick = [2, 3].map((node) => ({ node, symptom: "disk-full", ms: 60_000 }));
    expect(await after(2)).toBe("a1 c1 d1");
  });

  test("has nothing to do in a region that has not opted in, and a spare never has", () => {
    const [plain, { keeper }] = [announced("a1 b1 c1 d1"), keeperOf(four)];
    expect([keeper.isBusy(plain), keeper.measures(plain)]).toEqual([false, false]);
    expect([keeper.isBusy(four), keeper.measures(four)]).toEqual([false, true]);
    const spare = new RegionKeeper({
      self: 4,
      view: () => ({ groups: [] }) as never,
      configStore: null as never,
      services: null as never,
      log() {},
    });
    const document = setMetaVoters(four, [1, 2, 3]);
    expect([spare.isBusy(document), spare.measures(document)]).toEqual([false, false]);
  });
});

describe("the configuration group", () => {
  const best = (document: ClusterDocument) => betterVoters(document, []) ?? document.meta.acceptors;

  test("survives any host, with three voters if five cannot", () => {
    const six = announced("a1 a2 a3 b1 b2 c1");
    expect(text(six, best(six)).replace(/\d/g, "")).toBe("a a b b c");
    const uneven = announced("a1 a2 a3 a4 b1 c1");
    expect(text(uneven, best(uneven))).toBe("a1 b1 c1");
  });

  test("replaces failed voters only if it then survives more", () => {
    const document = setMetaVoters(announced("a1 b1 c1 d1 e1 f1"), [1, 2, 3, 4, 5]);
    const without = (down: number[]) => repairedVoters(document, down, [1, 2, 3, 4, 5]);
    expect(without([2])).toEqual([1, 3, 4, 5, 6]);
    expect(without([2, 6])).toBeNull();
    expect(without([2, 3])).toEqual([1, 4, 5]);
  });

  test("stays on one of three hosts that is down", () => {
    const document = setMetaVoters(announced("a1 b1 c1 a2 b2 c2"), [1, 2, 3, 4, 5]);
    expect(repairedVoters(document, [2, 5], document.meta.acceptors)).toBeNull();
  });

  test("stays in a region that is down", () => {
    const document = announced("a1 b1 c1 iad-a1 iad-b1 iad-c1 sin-a1");
    const spread = setMetaVoters(document, best(document));
    expect(repairedVoters(spread, [7], spread.meta.acceptors)).toBeNull();
  });
});

test("new shards are coordinated on the hosts that have the fewest coordinators", () => {
  const document = sharded("a1 b1 c1 a2 b2 c2 a3 b3 c3 a4 b4 c4");
  expect(namesOf(document, shards(document).map(({ acceptors }) => acceptors[0]!)))
    .toEqual(["a1", "b2", "c3", "a4"]);
});
