/** The timestamps, retries and send rate of multi-group commands at their entry node. */
import { expect, test } from "bun:test";
import type { Miss } from "../../../core/effects.ts";
import { CarillonError } from "../../../core/errors.ts";
import type { GroupId } from "../../../core/ids.ts";
import { lanesOf } from "../../../core/lanes.ts";
import { defaultLimits } from "../../../core/limits.ts";
import type { Attempt } from "../../../core/multi_group.ts";
import { parseTopology } from "../../../core/topology.ts";
import type { Message } from "../../../services/commit/notes.ts";
import { Pacer } from "../../../services/commit/pacer.ts";
import { Proposer, type ProposerOptions } from "../../../services/commit/proposer.ts";
import { headerBytes, parkingService } from "../../../services/machines/command.ts";
import { IdleOrderer } from "../../harness/idle_orderer.ts";
import { Timers } from "../../harness/sequencer.ts";

/** A node that can propose in groups 1 to 3. Group 4 has a delegate on another node. Group 5 is being removed. */
function setUp() {
  const parsed = parseTopology({
    nodes: [{ name: "n1" }, { name: "n2" }],
    groups: [1, 2, 3, 4, 5].map((id) => ({ name: `g${id}` })),
  });
  const groups = parsed.groups.map((group) => group.id === 5 ? { ...group, closed: [] } : group);
  const [timers, due] = [new Timers(), [] as (() => void)[]];
  const state = {
    nowMs: 0,
    /** The earliest timestamp of groups 1 to 3. */
    earliest: 1_000,
    attempts: [] as Attempt[],
    sent: [] as Message[],
    failed: [] as [number, string][],
    miss: (_: Miss) => {},
    refuse: (_: CarillonError) => {},
  };
  const multiGroup = {
    propose: (attempt: Attempt, refused: typeof state.refuse) => {
      state.attempts.push(attempt);
      state.refuse = refused;
    },
    onMiss: (listener: typeof state.miss) => state.miss = listener,
    beforeTick: (callback: () => void) => due.push(callback),
    lanes: () => lanesOf(parsed, 1),
    clock: () => ({ mono: state.nowMs, stamp: 0 }),
  };
  const orderer = Object.assign(new IdleOrderer(1, { ...parsed, groups }, 1), { multiGroup });
  const proposer = new Proposer({
    orderer,
    pacer: new Pacer({ orderer, after: timers.after, underWay: () => proposer.underWay }),
    courier: { send: (_: number, message: Message) => state.sent.push(message), flush() {} },
    after: timers.after,
    localState: (group: GroupId) => ({
      timing: group === 4 ? null : { coordinator: 1, earliest: state.earliest },
      missing: [],
    }),
    requests: { fail: (request: number, { code }: CarillonError) => state.failed.push([request, code]) },
  } as unknown as ProposerOptions);
  let requests = 0;
  const tick = (): void => due.splice(0).forEach((callback) => callback());
  return Object.assign(state, {
    proposer,
    timers,
    tick,
    propose: (groups: readonly GroupId[], bytes = 1, timeoutMs = Infinity) =>
      proposer.propose({
        request: ++requests,
        what: () => "test",
        service: 1,
        timeoutMs,
        prepares: false,
        parts: new Map(groups.map((group) => [group, new Uint8Array(bytes)])),
      }),
    missAll() {
      for (const { at, groups: [group], payloads } of state.attempts.splice(0)) {
        state.miss({ group: group!, at, count: payloads.get(group!)!.length, late: 1 });
      }
      tick();
    },
  });
}

const sizes = (attempts: readonly Attempt[]): number[] =>
  attempts.map(({ groups, payloads }) => payloads.get(groups[0]!)!.length);

test("the commands of one tick form one batch, except for a large one", () => {
  const node = setUp();
  for (const bytes of [1, 1, 1 << 20, 1]) node.propose([1, 2], bytes);
  node.tick();
  expect(sizes(node.attempts)).toEqual([2, 1, 1]);
});

test("a direct and a delegated command never get the same timestamp, which would give them one name", () => {
  const node = setUp();
  node.propose([3, 4]);
  node.tick();
  const timing = { coordinator: 2, earliest: 0 };
  node.proposer.receive(2 ** 33, { kind: "state", group: 4, sentMs: 0, timing, missing: [] });
  node.tick();
  const { at } = node.sent.find((message) => message.kind === "part")!;
  node.earliest = at;
  node.propose([1, 3]);
  node.tick();
  expect(node.attempts.map((attempt) => attempt.at)).toEqual([at + 1]);
});

test("a distant group does not delay the timestamps of other routes", () => {
  const node = setUp();
  node.propose([3, 4]);
  node.tick();
  const timing = { coordinator: 2, earliest: 150_000 };
  node.proposer.receive(2 ** 33, { kind: "state", group: 4, sentMs: 0, timing, missing: [] });
  node.tick();
  node.propose([1, 2]);
  node.tick();
  const { at } = node.sent.find((message) => message.kind === "part")!;
  expect([at, node.attempts[0]!.at]).toEqual([150_528, 1_024]);
});

test("a busy route sends once per tick, and aims at the start of one", async () => {
  const node = setUp();
  node.earliest = 41_000;
  for (let count = 0; count < 5; count++) {
    node.propose([1, 2]);
    node.tick();
  }
  expect(sizes(node.attempts)).toEqual([1, 1]);
  await node.timers.advance(node.nowMs = 5);
  node.tick();
  expect(sizes(node.attempts)).toEqual([1, 1, 3]);
  expect(node.attempts.map(({ at }) => at)).toEqual([41_000, 41_001, 45_056]);
});

test("a large batch takes several of its node's lanes", () => {
  const node = setUp();
  for (let count = 0; count < 100; count++) node.propose([1, 2]);
  node.tick();
  expect([sizes(node.attempts), node.attempts.map(({ at }) => at)]).toEqual([[64, 36], [1_024, 1_152]]);
});

test("no replica is queried about a direct attempt, which is repeated once after a miss in both groups", async () => {
  const node = setUp();
  node.propose([1, 2]);
  node.tick();
  await node.timers.advance(node.nowMs = 5_000);
  node.tick();
  expect([node.attempts.length, node.sent]).toEqual([1, []]);
  const { at } = node.attempts[0]!;
  for (const group of [1, 2]) {
    node.miss({ group, at, count: 1, late: 1 });
    node.tick();
  }
  expect(node.attempts.map((attempt) => attempt.at > at)).toEqual([false, true]);
});

test.each([
  ["a short delay", 1, 200, [200, 400]],
  ["a stall", 1, 700, [1, 701]],
  ["the transfer of a large part", 200_000, 700, [700, 900]],
])("how far ahead the retries aim after %s", (_, bytes, lateMs, aheadMs) => {
  const node = setUp();
  node.propose([1, 2], bytes);
  node.tick();
  const miss = (): number => {
    node.nowMs += lateMs;
    node.earliest += 1_000_000;
    node.miss({ group: 2, at: node.attempts.at(-1)!.at, count: 1, late: lateMs * 1_000 });
    node.tick();
    return (node.attempts.at(-1)!.at - node.earliest) / 1_000;
  };
  // The group's margin adds a little.
  expect([miss(), miss()].map((ms, at) => ms >= aheadMs[at]! && ms < aheadMs[at]! + 3)).toEqual([true, true]);
});

test("a route sends less while timestamps are missed, holds up no other, and recovers", () => {
  const node = setUp();
  const send = (count: number, groups = [1, 2]) =>
    Array.from({ length: count }, () => {
      node.nowMs += 5;
      const end = node.propose(groups);
      node.tick();
      return end;
    });
  const ends = send(1);
  for (let round = 0; round < 8; round++) node.missAll();
  ends.push(...send(10));
  expect(sizes(node.attempts)).toEqual([1]);
  send(10, [1, 3]);
  expect(node.attempts.length).toBe(11);
  for (let round = 0; round < 5; round++) {
    for (const end of ends.splice(0, Infinity, ...send(10))) end();
  }
  for (const end of ends) end();
  node.attempts.length = 0;
  send(3);
  expect(sizes(node.attempts)).toEqual([1, 1, 1]);
});

test("the misses of one stall do not stop a route from sending in every tick", () => {
  const node = setUp();
  const send = () => {
    for (let tick = 0; tick < 10; tick++) {
      node.nowMs += 5;
      node.propose([1, 2]);
      node.tick();
    }
    node.nowMs += 5;
  };
  send();
  node.missAll();
  send();
  expect(sizes(node.attempts)).toEqual([10, ...Array(10).fill(1)]);
});

test("a refusal fails all commands of its batch", () => {
  const node = setUp();
  node.propose([1, 2]);
  node.propose([1, 2]);
  node.tick();
  node.refuse(new CarillonError("overloaded", "Cannot order a command"));
  expect(node.failed).toEqual([[1, "overloaded"], [2, "overloaded"]]);
});

test("a full disk refuses only those commands of a batch that need space", () => {
  const node = setUp();
  const freeing = new Uint8Array(headerBytes).fill(parkingService, 0, 1);
  for (const [request, payload] of [new Uint8Array(headerBytes), freeing].entries()) {
    const parts = new Map([[1, payload], [2, payload]]);
    node.proposer.propose({
      request,
      what: () => "test",
      service: 1,
      timeoutMs: Infinity,
      prepares: false,
      parts,
    });
  }
  const full = new CarillonError("disk-full", "Cannot order a command");
  node.tick();
  node.refuse(full);
  node.tick();
  expect([node.failed, sizes(node.attempts)]).toEqual([[[0, "disk-full"]], [2, 1]]);
  // The reserve may be exhausted too.
  node.refuse(full);
  expect(node.failed).toEqual([[0, "disk-full"], [1, "disk-full"]]);
});

test("a command whose deadline passes before its tick is rejected, not ordered", () => {
  const node = setUp();
  for (const timeoutMs of [60_000, 5, 60_000]) node.propose([1, 2], 1, timeoutMs);
  node.propose([1, 3], 1, 5);
  node.nowMs = 10;
  node.tick();
  expect([node.failed, sizes(node.attempts)]).toEqual([[[2, "timeout"], [4, "timeout"]], [2]]);
});

test("a node that knows of a group's removal refuses commands for it", () => {
  const node = setUp();
  node.propose([1, 5]);
  node.tick();
  expect([node.failed, node.attempts]).toEqual([[[1, "joining"]], []]);
});

test("a route whose commands do not end refuses further ones, and other routes do not", () => {
  const node = setUp();
  const bytes = defaultLimits.pendingBytes / 2;
  const end = node.propose([1, 4], bytes);
  node.propose([1, 4], bytes);
  node.propose([1, 4]);
  node.propose([1, 2]);
  end();
  node.propose([1, 4]);
  expect(node.failed).toEqual([[3, "overloaded"]]);
});
