/** What groups survive, and that whole nodes neither lower it nor leave a sick member its vote. */
import { expect, test } from "bun:test";
import { announce, setMetaVoters } from "../../../edge/cluster/changes/membership.ts";
import { withRoles } from "../../../edge/cluster/changes/regions/roles.ts";
import { type ClusterDocument, withGroupReplaced } from "../../../edge/cluster/document/document.ts";
import { survivalOf } from "../../../edge/cluster/document/survival.ts";
import { majorityOf, weakening } from "../../../edge/cluster/document/weakening.ts";
import { describe } from "../../../edge/health/event.ts";
import { slow } from "../../harness/slow.ts";
import { founded, nodeCalled } from "./regional.ts";
import { replaceAfterMs, startShards } from "./repairing.ts";
import { savedLayout } from "../../../edge/backups/file/layout.ts";

type Shards = Awaited<ReturnType<typeof startShards>>;

function sites(names: string) {
  return {
    nodes: names.split(" ").map(nodeCalled).map(({ domains, ...node }, at) => ({
      id: at + 1,
      ...node,
      ...domains,
    })),
  };
}

async function unmet(cluster: Shards): Promise<string[]> {
  const { unmet } = await cluster.node("a1").admin.unmet();
  return unmet.filter(({ subject }) => subject === "fra").map(({ kind, text, outlook }) =>
    `${kind}: ${text}: ${outlook}`
  );
}

test("survival is the worst case for each kind of failure", () => {
  const [cluster, five] = [sites("a1@x a2 b1@x c1@y iad-a1"), majorityOf([1, 2, 3, 4, 5])];
  expect(survivalOf(cluster, five)).toEqual({ nodes: 2, hosts: 1, zones: 0, regions: 0, quorumZone: "x" });
  expect(survivalOf(cluster, five, [4])).toMatchObject({ nodes: 1, hosts: 0 });
  expect(survivalOf(cluster, five, [1, 2, 3])).toMatchObject({
    nodes: -1,
    hosts: -1,
    zones: -1,
    regions: -1,
  });
  expect(survivalOf(cluster, { ...five, learners: [1, 2] })).toMatchObject({ nodes: 1, hosts: 0 });
  expect(survivalOf(cluster, { ...five, q1: 4, q2: 2 })).toMatchObject({ nodes: 1, quorumHost: "a" });
});

test.each(
  [
    ["a1 b1 c1 a2", [1, 2, 3], [1, 2, 4], [3], "hosts"],
    ["a1 b1 b2", [1, 2], [1, 2, 3], [], "hosts"],
    ["a1 b1 c1 d1 e1 a2", [1, 2, 3, 4, 5], [1, 2, 3, 4, 6], [], "hosts"],
    ["a1 b1 c1 d1 e1 a2", [1, 2, 3, 4, 5], [1, 2, 3, 4, 6], [5], null],
    ["a1@x b1@y c1@z d1@x", [1, 2, 3], [1, 2, 4], [3], "zones"],
    ["a1@x b1@y c1@y", [1, 2], [1, 2, 3], [], null],
    ["a1 iad-a1 sin-a1 b1", [1, 2, 3], [1, 2, 4], [3], "regions"],
    ["a1 b1 c1 iad-a1 sin-a1", [1, 2, 3, 4, 5], [1, 4, 5], [], null],
    ["a1 b1 c1 d1 e1", [1, 2, 3, 4, 5], [1, 4, 5], [], "nodes"],
  ] as const,
)("among %s, votes that go from %j to %j while %j are down weaken: %p", (names, from, to, down, kind) => {
  expect(weakening(sites(names), majorityOf(from), majorityOf(to), down)).toBe(kind);
});

test("an announcement gives no vote to a node that may have yet to announce its host", () => {
  const start = founded({ fra: 6 });
  const next = [1, 2].reduce((now, id) => announce(id, { domains: { host: "a" } })(now), start);
  expect(next.meta.acceptors).toEqual(start.meta.acceptors);
});

slow.test("three hosts are serviced in turn, and the first stays away beyond replaceAfter", async () => {
  await using cluster = await startShards("a1 b1 c1 a2 b2 c2", 1);
  await cluster.sleep(3_000);
  const [meta, survival] = [cluster.metaVoters(), () => cluster.config().regions![0]!.survival];
  expect(survival()).toEqual({ nodes: 1, hosts: 1, regions: 0 });
  expect(JSON.stringify(savedLayout(cluster.config()))).not.toContain("survival");
  cluster.kill("b1", "b2");
  await cluster.reaches(/^a1 a2 b1 c1$/);
  await cluster.sleep(2_000);
  expect([cluster.config().groups[0]!.acceptors, cluster.metaVoters()]).toEqual([["a1", "b1", "c1"], meta]);
  expect(survival()).toEqual({ nodes: 0, hosts: 0, regions: 0 });
  expect(await unmet(cluster)).toEqual([
    expect.stringMatching(/^repair-blocked: b1, .* too many votes on one host/),
  ]);
  await cluster.open("b1", "b2");
  await cluster.ready();
  cluster.kill("c1", "c2");
  await cluster.serves();
  expect(cluster.notices.filter((notice) => notice.includes("Cannot continue"))).toEqual([]);
});

slow.test("only an operator can gather votes on one host, is warned, and they spread again", async () => {
  await using cluster = await startShards("a1 b1 c1 a2", 1);
  const gather = (now: ClusterDocument) =>
    setMetaVoters(
      withGroupReplaced(now, withRoles(now.groups[0]!, { acceptors: [1, 2, 4], learners: [1, 2, 4] })),
      [1, 2, 4],
    );
  cluster.kill("c1");
  await cluster.sleep(3_000);
  for (const actor of ["automatic", "keeper", "reconciler"] as const) {
    expect(await cluster.control("a1").change(gather, true, actor).catch(String)).toContain("would lower");
  }
  const text =
    "after this change, group fra survives 1 node, but no host (before: 1 host or 1 node), and host a alone can acknowledge its writes";
  expect((await cluster.carillon("a1", ["nodes", "remove", "c1", "--dry-run"])).stderr).toContain(
    `warning: ${text}`,
  );
  expect((await cluster.control("a1").change(gather, false)).warnings).toContainEqual({
    kind: "survival-lowered",
    subject: "fra",
    text,
  });
  await cluster.reaches(/^a1 a2 b1$/);
  await cluster.sleep(2_000);
  expect((await cluster.carillon("a1", ["regions", "ls"])).stdout).toContain("1 node, but no host");
  expect(await unmet(cluster)).toEqual([
    expect.stringMatching(/^votes-concentrated: .* 2 of its 3 votes on host a/),
  ]);
  await cluster.open("c1");
  await cluster.reaches(/^a1 b1 c1$/);
  await cluster.soon("spread", () => cluster.metaVoters() === "a1 b1 c1");
  expect((await cluster.carillon("a1", ["nodes", "remove", "c1"])).stderr).toStartWith(`warning: ${text}`);
});

slow.test("a member with a full disk is reported, and replaced", async () => {
  await using cluster = await startShards("a1 b1 c1 d1", 1);
  cluster.machine("c1").disk.full = true;
  await cluster.soon("full", async () => {
    await cluster.node("a1").kv.put("big", new Uint8Array(900_000));
    return cluster.running("a1").disks.isAny;
  }, 5_000);
  await cluster.sleep(5_000);
  expect(await unmet(cluster)).toEqual([
    expect.stringMatching(/^replica-sick: c1, .* full disk: d1 replaces it in/),
  ]);
  expect((await cluster.node("a1").status()).groups[0]!.survival).toEqual({ nodes: 0, hosts: 0, regions: 0 });
  await cluster.reaches(/^a1 b1 d1$/);
  expect(cluster.repairs().map(describe)).toEqual([
    "takes group fra from c1 after 8.0 s of sickness (disk-full), and gives it to d1",
  ]);
  cluster.kill("b1");
  await cluster.serves();
});

slow.test("a coordinator that is frozen most of the time is replaced, although no silence is long enough", async () => {
  await using cluster = await startShards("b1 a1 c1 d1", 1);
  for (let round = 0; round < 5; round++) {
    const resume = cluster.pause("b1");
    await cluster.sleep(replaceAfterMs - 1_000);
    resume();
    await cluster.sleep(1_000);
  }
  expect(cluster.repairs()).toMatchObject([{ silent: ["b1"], by: ["d1"], symptom: "intermittent" }]);
  await cluster.serves();
});
