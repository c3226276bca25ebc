/**
 * A voted command is delivered by each group that has kept its timestamp, regardless of the other
 * groups.
 */
import { expect, test } from "bun:test";
import { type NodeId, origin } from "../../core/ids.ts";
import { packMultiGroup } from "../../core/multi_group.ts";
import { parseTopology } from "../../core/topology.ts";
import { CoreEnv } from "../harness/core_env.ts";
import { reaching } from "../harness/marks.ts";
import { startCores } from "./kit.ts";

const bytes = (text: string): Uint8Array => new TextEncoder().encode(text);

/** Node i alone votes in group i. Subscription 9 of n1 merges these groups. */
function started(merged: readonly number[]): CoreEnv {
  const names = ["n1", "n2", "n3"];
  const env = new CoreEnv(
    parseTopology({
      nodes: names.map((name) => ({ name })),
      groups: names.map((name, index) => ({ name: `g${index + 1}`, acceptors: [name] })),
    }),
    "memory",
  );
  for (const node of [1, 2, 3]) env.start(node);
  env.tick(1_000);
  env.input(1, { kind: "unsubscribe", subscription: 1 });
  env.input(1, { kind: "subscribe", subscription: 9, groups: merged, after: null, demand: Infinity });
  env.take();
  return env;
}

function delivered(env: CoreEnv): string[] {
  env.tick(1_000);
  return env.take().filter((line) => line.startsWith("n1 delivers")).map((line) =>
    line.slice("n1 delivers ".length)
  );
}

/** Hands a coordinator its part of a voted batch, as a proposer would. */
function hand(
  env: CoreEnv,
  group: NodeId,
  text: string,
  at: number,
  groups: readonly number[],
  incarnation: number,
): void {
  const parts = groups.map((group) => ({ group, sequence: 1 }));
  const batch = {
    origin: origin(3, incarnation),
    sequence: 1,
    count: 1,
    bytes: packMultiGroup({ at, parts, hasCommitVotes: true }, [bytes(text)]),
  };
  const message = { kind: "propose", group, batches: [{ ...batch, isMultiGroup: true }] } as const;
  env.input(group, { kind: "receive", from: group % 3 + 1, message });
}

test("a group continues although the other group of a voted command is cut off", () => {
  const env = started([1]);
  for (const node of [1, 2]) env.cut(node, 3);
  const payloads = new Map([1, 3].map((group) => [group, [bytes("both")]]));
  const attempt = {
    groups: [1, 3],
    at: env.view(1, 1)!.clock + 10_000,
    hasCommitVotes: true as const,
    payloads,
  };
  env.input(1, { kind: "attempt", ticket: 100, attempt });
  env.tick(50);
  env.propose(1, 1, "local");
  expect(delivered(env)).toEqual(['g1 "both"', 'g1 "local"']);
});

test("a voted command that comes after its proposed timestamp is not delivered", () => {
  const env = started([1]);
  hand(env, 1, "late", 1, [1, 2], 77);
  env.tick(50);
  hand(env, 1, "in time", env.view(1, 1)!.clock + 60_000_000, [1, 2], 78);
  expect(delivered(env)).toEqual(['g1 "in time"']);
});

test("a merge delivers both of two voted commands that have got one position in different groups", () => {
  const env = started([1, 2]);
  const at = env.view(1, 1)!.clock + 60_000_000;
  hand(env, 1, "one", at, [1, 3], 77);
  hand(env, 2, "other", at, [2, 3], 78);
  expect(delivered(env)).toEqual(['g1 "one"', 'g2 "other"']);
});

test(
  "commands wait if a part among their timestamps has filled the window",
  reaching(["commit: a part takes the last place in the window"], () => {
    const env = startCores(3, { groups: [{ name: "a" }, { name: "b" }] }, { windowEntries: 2, gatherMs: 0 });
    for (let count = 0; count < 300; count++) env.propose(1, 1, "queued");
    env.part(1, 1, 0.2, ["part"]);
    let most = 0;
    env.deliver(undefined, () => {
      const { last, decided, pendingCommands } = env.view(1, 1)!;
      most = Math.max(most, last - decided);
      return pendingCommands === 0;
    });
    expect(most).toBe(2);
  }),
);
