/** Runs a few seeds in which no node has all groups, checks that they reach their target cases, and keeps regressions. */
import { expect, test } from "bun:test";
import { aims } from "./aims.ts";
import { expectClean, expectCovered } from "./expectations.ts";
import { drawPlan, type Plan } from "./plan.ts";
import { runSeed } from "./run.ts";
import { World } from "./world.ts";

const options = { aim: aims.sparse, link: "h2" } as const;

test("keys, logs and members move and backups are right, although no node has all groups", async () => {
  await expectCovered(["sparse"], 8, {
    keyMovesCompleted: 1,
    logMovesCompleted: 1,
    backups: 1,
    joined: 1,
    replaced: 1,
    peerRequests: 1,
    crossGroupCommits: 1,
    residentValues: 1,
    restrictedValues: 1,
  });
}, 240_000);

test("writes through every front are applied once, although replicas lose their replies", async () => {
  await expectCovered(["sparse-calls"], 3, {
    "calls by front: embedded": 1,
    "calls by front: client": 1,
    "calls by front: etcd": 1,
    "calls by front: deno": 1,
    "HTTP requests: POST /v1/batch": 1,
    "failed calls: forbidden": 1,
    "failed calls: unauthenticated": 1,
    peerRequests: 1,
  });
}, 240_000);

test("durations are right although the clocks of a node or region are wrong", async () => {
  await expectCovered(["sparse-clocks"], 4, { longLeases: 1 });
}, 240_000);

test(
  "a region that loses disks rejoins, is recovered from a copy, or waits until it is given up",
  async () => {
    const least = { policyChanges: 1, rejoinedUnaided: 1, forcedAfterWipe: 1, givenUpAfterWipe: 1 };
    await expectCovered(["sparse-wipes"], 1, least);
  },
  240_000,
);

test("a value on the disk of a node outside its group is a violation", () => {
  const { residency, plan } = new World(drawPlan(1, options));
  const { name, learners } = plan.topology.groups[0]!;
  const value = "#000000001#.....";
  residency!.destine(value, { groups: [name] });
  residency!.written(learners[0]!, Buffer.from(value));
  residency!.check();
  residency!.written(plan.topology.nodes.at(-1)!.id, Buffer.from(value));
  expect(() => residency!.check()).toThrow("never had a role in g1");
});

// These seeds once found a bug, but their timing has changed since, so they may miss it now.
test.each(
  [
    ["a gathered stream outlasts a refusal to record the command level", 57],
    ["a node does not stop because a replica that it has given up is behind", 327],
    ["a gathered stream that begins now has no gap", 701],
    ["a backup has the keys of a cancelled move, although the target's clock is behind", 1973],
  ] as const,
)("%s", async (_, seed) => expectClean(await runSeed(seed, options)), 120_000);

test("a group's only acceptor stays a member until its successor knows that it has taken over", async () => {
  // The node that leaves has no other group, and does not coordinate the configuration group.
  const [from, to] = [2, 4];
  const isFit = ({ topology: { nodes, groups } }: Plan): boolean =>
    nodes.length === to &&
    groups.flatMap(({ acceptors }) => acceptors.includes(from) ? acceptors : []).length === 1;
  const plan = Array.from({ length: 50 }, (_, seed) => drawPlan(seed, options)).find(isFit)!;
  const { id, name } = plan.topology.groups.find(({ acceptors }) => acceptors.includes(from))!;
  const safetyMs = 5_000;
  const world = new World({
    ...plan,
    safetyMs,
    faults: [{ at: 2_900, kind: "slow-path", from, to, byMs: 20, lastsMs: safetyMs }],
    // The successor is a learner by then, so nothing else delays the removal.
    learnerChanges: [{ at: 2_200, group: name, learners: [`n${to}`] }],
    membership: { ...plan.membership!, orders: [], departure: { at: 3_000, node: from, how: "replaced" } },
    moves: [],
    logMoves: [],
    work: { ...plan.work, kinds: [] },
  });
  let isCut = false;
  const cutOnceDecided = (): void => {
    const groups = world.machines.get(from)!.incarnation!.node!.view().groups;
    isCut = groups.some(({ group, epoch }) => group === id && epoch > 0);
    if (isCut) world.network.cut(from, to);
    else world.loop.queue.after(1, cutOnceDecided);
  };
  world.loop.queue.at(3_000, cutOnceDecided);
  await world.run();
  expect(isCut).toBe(true);
}, 120_000);

test.each(
  [
    ["a wiped node whose file names no other replica waits for a checkpoint", "sparse-wipes", 1074],
    ["a restarted node keeps its order before the coordinator's first heartbeat", "sparse-scans", 1083],
    ["a new cluster's transaction outlasts the only node with both its groups", "sparse-scans", 2284],
    ["a node that diverged before it learned of a recovery rolls back after a trim", "quorum-loss", 7194],
  ] as const,
)("%s", async (_, aim, seed) => {
  expectClean(await runSeed(seed, { aim: aims[aim] }));
}, 120_000);
