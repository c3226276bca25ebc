/** Runs a few seeds in which no node has all groups, checks that they reach their target cases, and keeps regressions. */
import { expect, test } from "bun:test";
import { aims } from "./aims.ts";
import { drawPlan, type Plan } from "./plan.ts";
import { replay, runSeed } from "./run.ts";
import { World } from "./world.ts";

const options = { aim: aims.sparse, link: "h2" } as const;

async function expectClean(seed: number): Promise<Readonly<Record<string, number>>> {
  const { failure, counts } = await runSeed(seed, options);
  expect(failure, `bun tests/world/cli.ts --aim sparse --link h2 --seed ${seed} --trace`).toBeNull();
  return counts;
}

test("keys, logs and members move and backups are right, although no node has all groups", async () => {
  const found = new Set<string>();
  for (let seed = 1; seed <= 8; seed++) {
    for (const [name, count] of Object.entries(await expectClean(seed))) if (count > 0) found.add(name);
  }
  expect([...found]).toEqual(expect.arrayContaining([
    "keyMovesCompleted",
    "logMovesCompleted",
    "backups",
    "joined",
    "replaced",
    "peerRequests",
    "crossGroupCommits",
    "residentValues",
    "restrictedValues",
  ]));
}, 240_000);

test("durations are right although the clocks of a node or region are wrong", async () => {
  let leases = 0;
  for (let seed = 1; seed <= 4; seed++) {
    const { failure, counts } = await runSeed(seed, { aim: aims["sparse-clocks"] });
    expect(failure, `bun tests/world/cli.ts --aim sparse-clocks --seed ${seed} --trace`).toBeNull();
    leases += counts["longLeases"]!;
  }
  expect(leases).toBeGreaterThan(0);
}, 240_000);

test(
  "a region that loses disks rejoins, is recovered from a copy, or waits until it is given up",
  async () => {
    const owed = new Set(["policyChanges", "rejoinedUnaided", "forcedAfterWipe", "givenUpAfterWipe"]);
    for (let seed = 1; seed <= 20 && owed.size > 0; seed++) {
      const outcome = await runSeed(seed, { aim: aims["sparse-wipes"] });
      expect(outcome.failure, replay(outcome)).toBeNull();
      for (const name of owed) if (outcome.counts[name]! > 0) owed.delete(name);
    }
    expect([...owed]).toEqual([]);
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

test(
  "a gathered stream outlasts a refusal to record the command level",
  async () => void await expectClean(57),
  120_000,
);

test(
  "a node does not stop because a replica that it has given up is behind",
  async () => void await expectClean(327),
  120_000,
);

test("a gathered stream that begins now has no gap", async () => void await expectClean(701), 120_000);

test(
  "a backup has the keys of a cancelled move, although the target's clock is behind",
  async () => void await expectClean(1973),
  120_000,
);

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
  const outcome = await runSeed(seed, { aim: aims[aim] });
  expect(outcome.failure, replay(outcome)).toBeNull();
}, 120_000);
