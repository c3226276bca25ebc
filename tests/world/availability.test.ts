/** A fault excuses the unavailability of only those calls that it can reach. */
import { expect, test } from "bun:test";
import type { Code } from "./check/errors.ts";
import { written } from "./features/layouts.ts";
import { drawPlan, type Plan } from "./plan.ts";
import { World } from "./world.ts";

/** The first group is on all three nodes, and the second only on n3. */
const topology = written(["local", "local", "local"], [{}, { acceptors: ["n3"], learners: ["n3"] }]);
const [first, second, shared] = ["a-piped-0-0", "z-piped-0-0", "a-account"];

/** Judges a call that ends now. `late`: it has succeeded. */
type IsExcused = (code: Code | "late", node: number, key: string, tookMs?: number) => boolean;

async function inCalmCluster(
  story: (world: World, isExcused: IsExcused) => Promise<void>,
  plan: Plan = { ...drawPlan(1, { only: ["one-region"], link: "udp" }), topology },
): Promise<void> {
  const world = new World(plan);
  const { loop, errors, machines } = world;
  const isExcused: IsExcused = (code, node, key, tookMs = code === "no-quorum" ? 0 : 2_000) => {
    const { fail } = loop;
    let hasFailed = false;
    loop.fail = () => void (hasFailed = true);
    const attempt = { who: "a client", calledAt: loop.queue.now - tookMs, nodes: [node], key };
    if (code === "late") errors.ended(attempt, true, false);
    else errors.judge(attempt, { code, message: "Cannot do it" });
    loop.fail = fail;
    return !hasFailed;
  };
  let isDone = false;
  const tell = async (): Promise<void> => {
    for (const machine of machines.values()) world.start(machine);
    errors.causes.begin();
    await loop.sleep(1_000);
    errors.causes.formed();
    await story(world, isExcused);
    isDone = true;
  };
  loop.queue.after(0, () => tell().catch((error) => loop.fail(error)));
  await loop.run(Infinity, () => isDone);
}

test("a dead node excuses the groups that need it, and delays of the others only while they fail over", () =>
  inCalmCluster(async (world, isExcused) => {
    const verdicts = (code: Code | "late") => [first, second, shared].map((key) => isExcused(code, 1, key));
    world.crash(world.machines.get(3)!, "power");
    await world.loop.sleep(500);
    expect(verdicts("no-quorum")).toEqual([false, false, false]);
    expect(verdicts("timeout")).toEqual([true, true, true]);
    await world.loop.sleep(5_000);
    for (const code of ["no-quorum", "timeout", "late"] as const) {
      expect(verdicts(code)).toEqual([false, true, true]);
    }
    expect([isExcused("refused", 1, first), isExcused("refused", 3, first)]).toEqual([false, true]);
  }));

test("an arbiter with its quorum leaves no excuse for a key that shares commands with a lost group", () =>
  inCalmCluster(async (world, isExcused) => {
    await world.loop.sleep(3_000);
    world.crash(world.machines.get(3)!, "power");
    await world.loop.sleep(6_000);
    const verdicts = (code: Code) => [shared, "z-account"].map((key) => isExcused(code, 1, key));
    expect([verdicts("no-quorum"), verdicts("timeout")]).toEqual([[false, true], [false, true]]);
  }));

test("a lost region may delay the others by three seconds, and only while they notice it", () =>
  inCalmCluster(async (world, isExcused) => {
    await world.loop.sleep(4_000);
    world.crash(world.machines.get(3)!, "power");
    await world.loop.sleep(4_500);
    const verdicts = (node: number, key: string) =>
      [3_000, 4_400].map((tookMs) => isExcused("late", node, key, tookMs));
    expect(verdicts(1, shared)).toEqual([true, false]);
    expect(verdicts(1, "z-account")).toEqual([true, true]);
    expect(isExcused("no-quorum", 1, shared, 3_000)).toBe(false);
    await world.loop.sleep(3_000);
    expect(isExcused("late", 1, shared, 3_000)).toBe(false);
  }, drawPlan(1, { only: ["regions", "lost-region"], link: "udp" })));

test("a partition excuses only the nodes that it leaves without a quorum, until they have caught up", () =>
  inCalmCluster(async ({ network, loop }, isExcused) => {
    const verdicts = () => [1, 2, 3].map((node) => isExcused("no-quorum", node, first));
    network.cut(1, 2);
    await loop.sleep(1_200);
    expect(verdicts()).toEqual([false, false, false]);
    network.cut(3, 1);
    await loop.sleep(1_200);
    network.mendAll();
    await loop.sleep(3_000);
    expect(verdicts()).toEqual([true, false, false]);
    await loop.sleep(1_500);
    expect(verdicts()).toEqual([false, false, false]);
  }));
