/** Where a subscription begins and continues, in logs that are indexed, replaced and trimmed. */
import { expect, spyOn, test } from "bun:test";
import type { GroupId } from "../../core/ids.ts";
import type { Position } from "../../core/position.ts";
import type { CoreEnv } from "../harness/core_env.ts";
import { reaching } from "../harness/marks.ts";
import { deliveredAt, isolate, order, startCores, tickUntil } from "./kit.ts";

const groups = [{ name: "a" }, { name: "b" }];
const lost = "n1 has lost its place: what comes next for 2 is forgotten";

const replica = (env: CoreEnv) => env.nodes.get(1)!.core!.view().subscriptions[0]!;

/** Replaces the replica of n1, so that all deliveries there are those of the new subscription. */
function subscribe(env: CoreEnv, groups: readonly GroupId[], after: Position | "now"): void {
  env.take();
  env.input(1, { kind: "unsubscribe", subscription: 1 });
  env.input(1, { kind: "subscribe", subscription: 2, groups, after, demand: 100 });
}

function trimEverything(env: CoreEnv): void {
  tickUntil(env, () => replica(env).lag === 0);
  env.input(1, { kind: "purge" });
  tickUntil(env, () => {
    env.checkpoint(1);
    return [1, 2].every((group) => env.view(1, group)!.trimmed === env.view(1, group)!.last);
  });
}

test("a subscription that resumes within a turn gets the whole turn of the next group", () => {
  const env = startCores(1, { groups, merge: "rr", turn: 10, skipRate: 0.1, skipIntervalMs: 500 }, {
    sparseIndexEvery: 2,
  });
  tickUntil(env, () => env.view(1, 2)!.slots > 0);
  for (const text of "abcdef") {
    env.propose(1, 2, text);
    env.deliver();
  }
  tickUntil(env, () => replica(env).lag === 0);
  const { major, minor } = replica(env).delivered;
  expect(minor).toBe(5);
  subscribe(env, [1, 2], { major, group: 1, minor: 5 });
  expect(deliveredAt(env, 1)).toEqual([..."abcdef"]);
});

test(
  "a subscription does not begin at an undecided entry, which may be replaced",
  reaching(["merge: a subscription begins after undecided entries"], () => {
    const env = startCores(3, {}, { sparseIndexEvery: 2, gatherMs: 0 });
    isolate(env, 1);
    for (let count = 0; count < 6; count++) env.propose(1, 1, "undecided");
    subscribe(env, [1], { major: env.view(1, 1)!.suffix.at(-1)!.stamp, group: 1, minor: 0 });
    order(env, 2, 1, ["decided"]);
    env.mend();
    tickUntil(env, () => env.view(1, 1)!.pendingCommands === 0);
    expect(deliveredAt(env, 1)[0]).toBe("decided");
  }),
);

test("a subscription from now has lost nothing, although the logs are trimmed to their ends", () => {
  const env = startCores(1, { groups });
  trimEverything(env);
  subscribe(env, [1, 2], "now");
  expect(env.take()).not.toContain(lost);
  order(env, 1, 2, ["a"]);
  expect(deliveredAt(env, 1)).toEqual(["a"]);
});

test("a subscription has lost a trimmed multi-group command, whose position names another group", () => {
  const env = startCores(1, { groups });
  env.propose(1, [1, 2], "both");
  tickUntil(env, () => replica(env).delivered.group === 2);
  const { delivered } = replica(env);
  trimEverything(env);
  subscribe(env, [1], { ...delivered, group: 1 });
  expect(env.take()).toContain(lost);
});

test(
  "entries that are trimmed while they are read back are not taken for later ones",
  reaching(["merge: entries are trimmed while they are read back"], () => {
    const env = startCores(1, {}, { suffixBytes: 0, retainBytes: 0, sparseIndexEvery: 4 });
    order(env, 1, 1, [..."abcd"]);
    const after = { ...replica(env).delivered, major: replica(env).delivered.major - 1 };
    const instance = env.view(1, 1)!.decided - 1;
    order(env, 1, 1, [..."efgh"]);
    const core = env.nodes.get(1)!.core!;
    const step = core.step.bind(core);
    using _ = spyOn(core, "step").mockImplementation((input, now) => {
      step(input, now);
      if (input.kind === "read") step({ kind: "checkpointed", groups: [{ group: 1, instance }] }, now);
    });
    subscribe(env, [1], after);
    expect(deliveredAt(env, 1)).toEqual([..."defgh"]);
  }),
);

test("checkpoints advance while the groups only skip slots", () => {
  const env = startCores(1, { groups, merge: "rr" });
  tickUntil(env, () => env.view(1, 1)!.decided > 6);
  env.checkpoint(1);
  expect(env.view(1, 1)!.safe).toBeGreaterThan(3);
});
