/** A shard that may keep its surplus replicas excuses no other flaw. Node N is on host N mod 3, and n10 is in another region. */
import { expect, test } from "bun:test";
import { drawPlan } from "../plan.ts";
import type { World } from "../world.ts";
import { flawOf } from "./settling.ts";

const plan = drawPlan(1, { only: ["deployed-hosts", "shards"] });
const home = [1, 2, 3, 4, 5, 6, 7, 8, 9];
const domains = Object.fromEntries(home.map((id) => [id, { host: `h${id % 3}`, zone: `z${id % 3 % 2}` }]));

/** The `dead` node has never announced its host or zone. */
function flawWith(dead: number, ...shards: readonly object[]): string | undefined {
  const groups = shards.map((shard, at) => ({
    ...plan.topology.groups[0]!,
    id: at + 1,
    q1: 2,
    q2: 2,
    ...shard,
  }));
  const topology = {
    nodes: [...home.map((id) => ({ id, region: "g1", ...id !== dead && domains[id] })), {
      id: 10,
      region: "g2",
    }],
    groups,
    regions: [{
      name: "g1",
      group: 1,
      moreGroups: groups.slice(1).map(({ id }) => id),
      shards: groups.length,
    }],
  };
  const world = { topology, plan: { ...plan, sharding: { domains } }, faults: { broken: new Set([dead]) } };
  return flawOf(world as unknown as World)?.split(":")[0];
}

test("a dead voter of unknown zone must be replaced", () => {
  expect(flawWith(3, { acceptors: [1, 2, 3], learners: home })).toBe("n3 is not replaced");
});

test("each of several shards needs its shape", () => {
  const beside = (acceptors: number[], learners = acceptors): string | undefined =>
    flawWith(10, { acceptors: [1, 2, 3], learners: [1, 2, 3] }, { acceptors, learners });
  expect(beside([4, 5, 6])).toBeUndefined();
  expect(beside([4, 5, 6], [4, 5])).toBe("a shard lacks three replicas");
  expect(beside([4, 5, 7])).toBe("a shard depends on one host");
});

test("a dead voter in another region is no third zone", () => {
  expect(flawWith(10, { acceptors: [1, 2, 10], learners: [1, 2, 3, 10] })).toBeUndefined();
  expect(flawWith(10, { acceptors: [1, 2, 10], learners: [...home, 10] })).toBe(
    "a shard lacks three replicas",
  );
});

test("a shard that waits for a dead new replica must not depend on one host", () => {
  const votingAt = (...acceptors: number[]): string | undefined =>
    flawWith(10, { acceptors, learners: home, next: { learners: [...acceptors, 10], ready: [] } });
  expect(votingAt(1, 2, 3)).toBeUndefined();
  expect(votingAt(1, 2, 4)).toBe("a shard depends on one host");
});
