/** What a node takes over from its peers: the log and the clocks of an earlier ballot, or a checkpoint. */
import { expect, test } from "bun:test";
import type { Limits } from "../../core/limits.ts";
import { parseTopology } from "../../core/topology.ts";
import { CoreEnv } from "../harness/core_env.ts";

const everybody = [1, 2, 3];

/** n1 coordinates g1. */
function started(limits: Partial<Limits> = {}, groups: readonly string[] = ["g1"]): CoreEnv {
  const names = everybody.map((id) => `n${id}`);
  const topology = parseTopology({
    nodes: names.map((name) => ({ name })),
    groups: groups.map((name) => ({ name, acceptors: names })),
  });
  const env = new CoreEnv(topology, "sync", limits);
  for (const id of everybody) env.start(id);
  env.tick(1_000);
  expect(coordinates(env, 1)).toBe(true);
  return env;
}

const coordinates = (env: CoreEnv, id: number): boolean => env.view(id, 1)!.coordinates !== 0;
const topStamp = (env: CoreEnv, id: number): number => env.view(id, 1)!.suffix.at(-1)!.stamp;

function isolate(env: CoreEnv, id: number): void {
  for (const other of everybody) {
    env.cut(id, other);
    env.cut(other, id);
  }
}

/** Leaves n1 cut off, with undecided entries that no other node has. */
function strand(env: CoreEnv): void {
  isolate(env, 1);
  for (const text of ["a", "b", "c", "d"]) {
    env.propose(1, 1, text);
    env.tick(20);
  }
  env.tick(10_000, () => !coordinates(env, 1));
}

test("a new coordinator adopts the log of the highest ballot, although another is longer", () => {
  const env = started();
  strand(env);
  env.tick(10_000, () => coordinates(env, 2) || coordinates(env, 3));
  const [second, third] = coordinates(env, 2) ? [2, 3] : [3, 2];
  env.propose(second, 1, "acknowledged");
  env.deliver(({ to, message }) => to === second || message.kind === "accept");
  expect(env.take().filter((line) => line.includes("delivers"))).toEqual([
    `n${second} delivers g1 "acknowledged"`,
  ]);
  expect(env.view(1, 1)!.last).toBeGreaterThan(env.view(third, 1)!.last);
  env.drop(() => true);
  // A handover starts the campaign at once. After a timeout, the candidate might suspect both peers and not stand.
  env.input(second, { kind: "handover", group: 1, to: third });
  env.crash(second);
  env.mend();
  // No heartbeat or vote arrives, because n1 would then catch up before it promises.
  env.deliver(({ to, message: { kind } }) =>
    (to === 1 ? ["prepare", "fetch"] : ["release", "promise", "entries"]).includes(kind)
  );
  expect(coordinates(env, third)).toBe(true);
  env.drop(() => true);
  env.tick(1_000);
  expect(env.take()).toContain(`n${third} delivers g1 "acknowledged"`);
});

test("an acceptor takes the log of a new ballot only as a whole", () => {
  const env = started();
  env.crash(2);
  strand(env);
  const { last, logBallot } = env.view(1, 1)!;
  const lengths: number[] = [];
  env.mend();
  env.tick(10_000, () => {
    // n3 must not win: a coordinator does not receive its log entry by entry.
    env.drop(({ from, message }) => from === 3 && message.kind === "prepare");
    const view = env.view(3, 1)!;
    if (view.logBallot > logBallot) lengths.push(view.last);
    return lengths.length > 0;
  }, (id) => id === 1);
  expect(coordinates(env, 1)).toBe(true);
  expect(lengths).toEqual([last + 1]);
});

test("a new coordinator's timestamps are above the clocks in its promises", () => {
  const env = started({}, ["g1", "g2"]);
  const ahead = topStamp(env, 1) + 5_000_000;
  // No time passes from here on, so no heartbeat tells n2 of these clocks.
  for (const id of [1, 3]) env.input(id, { kind: "observe", stamp: ahead });
  env.input(1, { kind: "handover", group: 1, to: 2 });
  env.deliver();
  expect(coordinates(env, 2)).toBe(true);
  expect(topStamp(env, 2)).toBeGreaterThan(ahead);
});

test("a coordinator orders a proposal after the timestamp that its proposer follows", () => {
  const env = started({}, ["g1", "g2"]);
  const ahead = topStamp(env, 1) + 5_000_000;
  env.input(3, { kind: "follow", stamp: ahead });
  env.propose(3, 1, "later");
  env.deliver();
  expect(topStamp(env, 1)).toBeGreaterThan(ahead);
});

/** n3 proposes a command, and learns of its decision only from n1's checkpoint. */
function decidedInCheckpoint() {
  const env = started({ sparseIndexEvery: 2, retainBytes: 0, suffixBytes: 0 });
  env.propose(3, 1, "once");
  const proposal = env.flight.find(({ message }) => message.kind === "propose")!.message;
  env.deliver(({ to }) => to !== 3);
  isolate(env, 3);
  for (const text of ["a", "b", "c"]) {
    env.propose(1, 1, text);
    env.tick(100);
  }
  for (const id of [1, 2]) env.checkpoint(id);
  expect(env.view(3, 1)!.pendingCommands).toBe(1);
  env.takeOver(3, 1);
  env.mend();
  env.tick(1_000);
  return { env, proposal };
}

test("a proposer releases a command that an installed checkpoint contains", () => {
  expect(decidedInCheckpoint().env.view(3, 1)!.pendingCommands).toBe(0);
});

test("a late duplicate of a command in an installed checkpoint has no effect", () => {
  const { env, proposal } = decidedInCheckpoint();
  env.input(1, { kind: "handover", group: 1, to: 3 });
  env.deliver();
  expect(coordinates(env, 3)).toBe(true);
  env.input(3, { kind: "receive", from: 1, message: proposal });
  env.propose(3, 1, "next");
  env.tick(100);
  expect(env.take().filter((line) => /^n3 delivers .*"$/.test(line))).toEqual(['n3 delivers g1 "next"']);
});
