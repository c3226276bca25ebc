/**
 * The replicas of a node pass multi-group commands together. A transaction must not be evaluated
 * against a replica that lacks commands and does not know it yet.
 */
import { expect, test } from "bun:test";
import type { GroupId } from "../../core/ids.ts";
import { parseTopology } from "../../core/topology.ts";
import { CoreEnv } from "../harness/core_env.ts";

const [first, second, slow, quick]: readonly GroupId[] = [1, 2, 8, 9];

test("replicas wait for one that has just lost its position until it has been notified", () => {
  const env = new CoreEnv(
    parseTopology({
      nodes: [{ name: "n1" }],
      groups: ["first", "second"].map((name) => ({ name, acceptors: ["n1"] })),
    }),
    "memory",
    { sparseIndexEvery: 2, retainBytes: 0, retainEntries: 0 },
  );
  env.start(1);
  env.tick(1_000);
  const subscribe = (subscription: number, group: GroupId, demand: number): void =>
    env.input(1, {
      kind: "subscribe",
      subscription,
      groups: [group],
      after: null,
      demand,
      usesBarrier: true,
    });
  subscribe(slow!, first!, 0);
  subscribe(quick!, second!, Infinity);
  for (const text of ["one", "two"]) env.propose(1, first!, text);
  env.propose(1, [first!, second!], "both");
  env.tick(1_000);
  env.input(1, { kind: "checkpointed", groups: [{ group: first!, instance: 4 }] });
  env.take();

  env.input(1, { kind: "demand", subscription: slow!, commands: 1 });
  expect(env.take()).toEqual(["n1 has lost its place: what comes next for 8 is forgotten"]);
  env.tick(1_000);
  expect(env.take()).toEqual(['n1 delivers g2 "both"']);
});

test("a replica at a barrier reports the group for which the others wait, and that it is draining", () => {
  const acceptorsOf = { a: ["n1"], b: ["n1"], c: ["n1"], lost: ["n2"] };
  const groups = Object.entries(acceptorsOf).map(([name, acceptors]) => (
    { name, acceptors, learners: ["n1", "n2"] }
  ));
  const env = new CoreEnv(parseTopology({ nodes: [{ name: "n1" }, { name: "n2" }], groups }), "memory");
  for (const node of [1, 2]) env.start(node);
  env.tick(2_000);
  for (const group of [1, 2, 3]) {
    const subscription = { subscription: 10 + group, groups: [group], after: null, demand: Infinity };
    env.input(1, { kind: "subscribe", ...subscription, usesBarrier: true });
  }
  env.crash(2);
  for (const addressed of [[3, 4], [2, 3], [1, 2]]) env.propose(1, addressed, "unvoted");
  env.tick(500);
  const replicas = env.subscriptions(1).filter(({ subscription }) => subscription > 10);
  expect(replicas).toMatchObject(Array(3).fill({ blockedOn: 4, isDraining: true }));
});
