/** Where the votes of the configuration group go. */
import { expect, test } from "bun:test";
import { metaId, parseTopology } from "../../../core/topology.ts";
import { configurationFindings } from "../../../edge/cli/doctor/configuration.ts";
import type { Change } from "../../../edge/cluster/document/change.ts";
import {
  announce,
  drainNode,
  invite,
  removeNode,
  setMetaVoters,
} from "../../../edge/cluster/changes/membership.ts";
import type { ClusterConfig } from "../../../edge/cluster/control.ts";
import { type ClusterDocument, initialDocument, withMeta } from "../../../edge/cluster/document/document.ts";
import { Reconciler, type ReconcilerOptions } from "../../../edge/cluster/controllers/reconciler.ts";
import { betterVoters } from "../../../edge/cluster/document/placement.ts";
import type { ClusterStatus } from "../../../services/api.ts";
import { slow } from "../../harness/slow.ts";

/** One node for each letter, which is its region. They join in this order. */
function grown(regions: string): ClusterDocument {
  const first = initialDocument(withMeta(parseTopology({ nodes: [{ name: "n1", region: regions[0]! }] })), {
    n1: "ck1_1",
  });
  return [...regions.slice(1)].reduce((document, region, index) => {
    const invited = invite({ name: `n${index + 2}`, region, listing: "cj1_x" })(document);
    return announce(index + 2, { keys: ["ck1_x"] })(invited);
  }, first);
}

/** As an earlier release has left it. */
const firstFive = (regions: string): ClusterDocument => setMetaVoters(grown(regions), [1, 2, 3, 4, 5]);

function survivesAnyRegion({ nodes, meta: { acceptors, q1, q2 } }: ClusterDocument): boolean {
  const voters = nodes.filter(({ id }) => acceptors.includes(id));
  return voters.every((lost) =>
    voters.filter(({ region }) => region !== lost.region).length >= Math.max(q1, q2)
  );
}

slow.test("with three regions or more, any one may be lost, however the cluster has grown or shrunk", () => {
  for (let counts = 1; counts < 4 ** 4; counts++) {
    const regions = [..."abcd"].map((region, index) => region.repeat(counts >> 2 * index & 3)).join("");
    const whole = grown(regions);
    const shrunk = whole.nodes.slice(1).map(({ name }) => removeNode(name)(whole));
    for (const document of [whole, ...shrunk]) {
      const left = new Set(document.nodes.filter(({ isLeaving }) => !isLeaving).map(({ region }) => region));
      expect([regions, survivesAnyRegion(document), betterVoters(document, [])]).toEqual([
        regions,
        left.size >= 3,
        null,
      ]);
      expect(document.meta.acceptors[0]).toBe(1);
    }
  }
});

test("few votes move, and five acceptors are preferred where they survive a region", () => {
  expect(betterVoters(firstFive("aaabbbccc"), [])).toEqual([1, 2, 4, 5, 7]);
  expect(betterVoters(firstFive("aaabc"), [])).toEqual([1, 4, 5]);
});

test("no vote goes to a node that is down, drained or only invited", () => {
  const old = firstFive("aaabbbccc");
  expect(betterVoters(old, [7])).toEqual([1, 2, 4, 5, 8]);
  expect(betterVoters(drainNode("n8", true)(old), [7])).toEqual([1, 2, 4, 5, 9]);
  expect(betterVoters(old, [7, 8, 9])).toBeNull();
  expect(betterVoters(invite({ name: "n6", region: "c", listing: "cj1_x" })(grown("aaabb")), [])).toBeNull();
  const removed = removeNode("n7")(drainNode("n8", true)(grown("aaabbbcccc")), [9]);
  expect(removed.meta.acceptors).toEqual([1, 2, 4, 5, 10]);
});

test("no vote moves because nodes are down", () => {
  const document = grown("aaabbbccc");
  for (let set = 0; set < 2 ** 9; set++) {
    expect(betterVoters(document, document.nodes.map(({ id }) => id).filter((id) => set >> id - 1 & 1)))
      .toBeNull();
  }
});

test("a change that waits for a node that has gone down is planned again", () => {
  const wanted = setMetaVoters(firstFive("aaabbbccc"), [1, 2, 4, 5, 7]);
  expect(betterVoters(wanted, [7], [1, 2, 3, 4, 5])).toEqual([1, 2, 4, 5, 8]);
  expect(betterVoters(wanted, [7, 8, 9], [1, 2, 3, 4, 5])!.toSorted()).toEqual([1, 2, 3, 4, 5]);
});

test("a change for a leaving voter is not planned again with fewer votes, or with two on one host", () => {
  const wanted = removeNode("n2")(grown("aaaa"));
  expect(wanted.meta.acceptors).toEqual([1, 3, 4]);
  expect(betterVoters(wanted, [3], [1, 2, 3])).toBeNull();
  const withFifth = (host: string): ClusterDocument => ({
    ...wanted,
    nodes: [...wanted.nodes, { ...wanted.nodes[0]!, id: 5, name: "n5", host }],
  });
  expect(betterVoters(withFifth("n1"), [3], [1, 2, 3])).toBeNull();
  expect(betterVoters(withFifth("n5"), [3], [1, 2, 3])).toEqual([1, 4, 5]);
});

test("the coordinator spreads the votes of an existing cluster, once a node has been up for a while", async () => {
  const configStore = {
    document: firstFive("aaabbc"),
    change: (change: Change) => Promise.resolve(configStore.document = change(configStore.document)),
  };
  const peer = { node: 6, suspected: false };
  const timers: (() => void)[] = [];
  const meta = () => ({ ...configStore.document.meta, epoch: configStore.document.meta.epoch!.number });
  new Reconciler({
    configStore,
    self: 1,
    facts: () => ({}),
    view: () => ({
      groups: [{ ...meta(), group: metaId, coordinates: 1 }],
      peers: [peer],
      subscriptions: [],
    }),
    services: { replicas: [] },
    after: (_: number, callback: () => void) => timers.push(callback),
  } as unknown as ReconcilerOptions).wake();
  const after = async (polls: number, isDown: (poll: number) => boolean) => {
    for (let poll = 0; poll < polls; poll++) {
      peer.suspected = isDown(poll);
      timers.pop()?.();
      // The task consists of promise callbacks only, which all run before the next tick.
      await new Promise(setImmediate);
    }
    return configStore.document.meta.acceptors;
  };
  expect(await after(20, (poll) => poll % 4 === 3)).toEqual([1, 2, 3, 4, 5]);
  expect(await after(20, () => false)).toEqual([1, 2, 4, 5, 6]);
  expect(timers).toEqual([]);
});

test("doctor warns if one of several regions has the majority", () => {
  const findings = (regions: string, acceptors: readonly number[]): string[] => {
    const nodes = [...regions].map((region, n) => ({
      id: n + 1,
      name: `n${n + 1}`,
      region,
      state: "member",
      connected: true,
    }));
    const configurationGroup = { name: "+cluster", acceptors: acceptors.map((id) => `n${id}`) };
    const both = { nodes, version: 1, configurationGroup } as unknown as ClusterConfig & ClusterStatus;
    return configurationFindings(both, both).map(({ level, text, remedy }) =>
      `${level}: ${text} → ${remedy}`
    );
  };
  expect(findings("aaabbc", [1, 2, 3, 4, 5])[0]).toMatch(
    /^warning: .* 3 of its 5 acceptors in region a.* spread automatically/,
  );
  expect(findings("aaabb", [1, 2, 3, 4, 5])[0]).toMatch(/^warning: .* add a node in a third region/);
  expect(findings("aaabbc", [1, 2, 4, 5, 6])[0]).toMatch(/^fine: .* survives the loss of any region/);
  expect(findings("aaa", [1, 2, 3])[0]).toStartWith("fine: ");
});
