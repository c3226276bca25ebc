/** A change that moves votes while the configuration lacks the hosts of some nodes. */
import { expect, test } from "bun:test";
import { announce, dismiss, setMetaVoters } from "../../../edge/cluster/changes/membership.ts";
import { withMeta } from "../../../edge/cluster/document/document.ts";
import type { Survive } from "../../../edge/cluster/document/policy.ts";
import { parseCluster } from "../../../edge/cluster/regions/input.ts";
import { giveUpGroups } from "../../../edge/cluster/recovery/give_up.ts";
import { doubtedVoters } from "../../../edge/cluster/rules/hosts.ts";
import { Cluster } from "../../harness/cluster.ts";
import { failure } from "../../harness/failure.ts";
import { slow } from "../../harness/slow.ts";
import { until } from "../../harness/until.ts";
import { founded } from "./regional.ts";

const five = "a1 b1 c1 a2 c2";

/** A node's first letter is its host, which only its own settings name. */
async function start(names: string, hasHosts = true, survive: Survive = "node"): Promise<Cluster> {
  const nodes = names.split(" ").map((name) => ({ name, region: /^(\w+)-/.exec(name)?.[1] ?? "fra" }));
  const cluster = await Cluster.start(
    withMeta(parseCluster({ nodes, regions: [{ name: "fra", survive }] })),
    {
      durability: "sync",
      options: (name) => hasHosts ? { host: name[0]! } : {},
    },
  );
  await cluster.settled();
  const control = cluster.control(1);
  await control.change((same) => same, false);
  await until("all hosts are announced", () => !hasHosts || control.config().nodes.every(({ host }) => host));
  return cluster;
}

/** As before these nodes have announced anything. */
async function forgetHosts(cluster: Cluster, ids: readonly number[]): Promise<void> {
  const control = cluster.control(1);
  await control.change((now) => ids.reduce((next, id) => announce(id, { domains: {} })(next), now), false);
}

async function lose(cluster: Cluster, name: string): Promise<void> {
  cluster.kill(name);
  await cluster.sleep(3_000);
}

slow.test(
  "a drain asks for the hosts that have not been announced yet",
  async () => {
    await using cluster = await start(five);
    await forgetHosts(cluster, [1, 2, 3, 4, 5]);
    const { groups } = await cluster.node(1).admin.drainNode("c1");
    expect(groups[0]!.acceptors).toEqual(["a1", "b1", "c2"]);
  },
);

slow.test(
  "a voter that is down and has announced no host postpones a change of policy, but can be removed",
  async () => {
    await using cluster = await start("a1 b1 c1 iad-1 iad-2 sin-1", true, "region");
    await lose(cluster, "b1");
    await forgetHosts(cluster, [2]);
    const { admin } = cluster.node(1);
    expect(await failure(admin.setRegion("fra", { survive: "node" }))).toMatchObject({
      outcome: "none",
      retryable: true,
      facts: { because: { kind: "absent-acceptor", subject: "b1" } },
    });
    expect((await admin.removeNode("b1")).groups[0]!.acceptors).not.toContain("b1");
  },
);

slow.test("a cluster that names no hosts does not wait for a node that is down", async () => {
  await using cluster = await start(five, false);
  await lose(cluster, "b1");
  expect((await cluster.node(1).admin.drainNode("c1")).groups[0]!.acceptors).not.toContain("c1");
});

slow.test("a dead node without a host can be drained and replaced", async () => {
  await using cluster = await start("a1 b1 c1 a2 d1");
  await lose(cluster, "b1");
  await forgetHosts(cluster, [2]);
  const { admin } = cluster.node(1);
  expect((await admin.drainNode("b1", { dryRun: true })).groups[0]!.acceptors).toEqual(["a1", "c1", "d1"]);
  expect((await admin.replaceNode("b1", "d1")).groups[0]!.acceptors).toEqual(["a1", "c1", "d1"]);
});

test("a voter is doubted only if its host is unknown, and matters", () => {
  const doubted = (hosts: string, voters: number[], replies: Record<number, object | null> = {}) => {
    const start = setMetaVoters(founded({ fra: 5, iad: 3 }), [1]);
    const nodes = start.nodes.map((node, at) =>
      /\w/.test(hosts[at] ?? "") ? { ...node, host: hosts[at]! } : node
    );
    const asked = new Map(Object.entries(replies).map(([id, reply]) => [Number(id), reply]));
    const all = doubtedVoters(start, setMetaVoters({ ...start, nodes }, voters), asked);
    return [...new Set(all.map(({ id }) => id))];
  };
  expect(doubted("ab?", [1, 2, 3])).toEqual([3]);
  expect(doubted("ab?", [1, 2, 3], { 3: null })).toEqual([3]);
  expect(doubted("ab?", [1, 2, 3], { 3: {} })).toEqual([]);
  expect(doubted("ab?de", [1, 2, 3, 4, 5])).toEqual([]);
  expect(doubted("aa?de", [1, 2, 3, 4, 5])).toEqual([3]);
  expect(doubted("ab", [1, 2, 6])).toEqual([]);
  expect(doubted("", [1, 2, 3])).toEqual([1, 2, 3]);
  expect(doubted("", [1, 2, 3], { 1: {}, 2: {}, 3: null })).toEqual([]);
  expect(doubted("a", [6, 7, 8], { 6: {}, 7: {}, 8: null })).toEqual([]);
  expect(doubted("a", [6, 7, 8], { 6: null, 7: null, 8: null })).toEqual([6, 7, 8]);
});

test("the successor of a shard that is given up votes on three hosts", () => {
  const start = founded({ fra: 7 }, { regions: [{ name: "fra", shards: 1 }] });
  const nodes = start.nodes.map((node, at) => ({ ...node, host: "abcddef"[at]! }));
  const survivor = { self: 4, now: 0, incarnations: new Map([4, 5, 6, 7].map((id) => [id, 1])) };
  const { groups } = giveUpGroups([1], survivor, dismiss([1, 2, 3]))({ ...start, nodes });
  expect(groups[0]!.acceptors).toEqual([4, 6, 7]);
});
