/** When a replica may decide a command whose vote in another group names a predecessor. */
import { expect, test } from "bun:test";
import { CarillonError } from "../../../core/errors.ts";
import type { NodeId } from "../../../core/ids.ts";
import { parseTopology } from "../../../core/topology.ts";
import { fenceOf } from "../../../services/commit/fence.ts";
import { Resolver, type ResolverOptions } from "../../../services/commit/resolver.ts";
import { encodeNote, type Note } from "../../../services/commit/vote_notes.ts";
import type { VoteStatus } from "../../../services/commit/votes.ts";
import { headerBytes, txnService } from "../../../services/machines/command.ts";
import { readResolve, type Resolve } from "../../../services/machines/parking/command.ts";
import { nameOf, type Parked, readParked } from "../../../services/machines/parking/parked.ts";
import type { MultiGroupId } from "../../../services/machines/parking/parking.ts";
import { Reader } from "../../../services/memory/bytes.ts";
import type { Orderer } from "../../../services/replica/orderer.ts";
import { IdleOrderer } from "../../harness/idle_orderer.ts";

const topology = parseTopology({
  nodes: [{ name: "n1" }],
  groups: [1, 2, 3].map((id) => ({ name: `g${id}` })),
});

function commandAt(major: number, participants: readonly number[]): MultiGroupId {
  const id = { position: { major, group: participants.at(-1)!, minor: 0 }, origin: 7 };
  return { ...id, name: nameOf(id), service: txnService, participants };
}

const [earlier, later] = [commandAt(10, [2, 3]), commandAt(20, [1, 2])];

/** A command on which group 1 has voted yes. */
function parkedAs(command: MultiGroupId): Parked {
  const taken = {
    ...command,
    bytes: new Uint8Array(32).fill(txnService, 0, 1),
    isShared: false,
    isDelegated: true,
  };
  return Object.assign(readParked(taken, null, new Reader())!, { vote: { isYes: true, result: {} } });
}

/** A node with a replica of group 1, which has voted yes on `later`. Group 2 has voted yes after `earlier`. */
async function setUp(
  orderer: Partial<Orderer> = {},
  after: ResolverOptions["after"] = () => () => {},
) {
  const parked = parkedAs(later);
  const parking = {
    all: [parked],
    find: (name: string): Parked | undefined => parking.all.find((one) => one.name === name),
    certainVotes: { of: ({ vote }: Parked) => vote },
    commits: { size: 0 },
    block() {},
    decide: (one: Parked, commits: boolean) => one.decision = commits,
  };
  const replica = { home: 1, trust: "valid", isHealthy: true, applied: later.position, parking };
  let onNote = (_from: NodeId, _bytes: Uint8Array): void => {};
  const node = Object.assign(new IdleOrderer(1, topology, 1), {
    listen: (listener: typeof onNote) => onNote = listener,
  }, orderer);
  const resolver = new Resolver({
    orderer: node,
    after,
    replicas: {
      arbiter: null,
      ofUsers: [replica],
      replicaOf: (group: number) => group === 1 ? replica : undefined,
    },
    commitsKept: 1,
    courier: { tell() {}, flush() {} },
    pacer: {},
    demand: { has: () => false },
  } as unknown as ResolverOptions);
  /** Resolves to the decision on `later`. */
  const hear = async (group: number, command: MultiGroupId, status: VoteStatus) => {
    const note: Note = { kind: "votes", asker: 1, group, statuses: [{ ...command, status }] };
    onNote(2, encodeNote(note));
    await Promise.resolve();
    return parked.decision;
  };
  resolver.changed(parked);
  expect(await hear(2, later, { kind: "yes", predecessors: [earlier] })).toBeNull();
  const park = (command: MultiGroupId): void => {
    parking.all.push(parkedAs(command));
    resolver.changed(parking.all.at(-1)!);
  };
  return Object.assign(hear, { fence: fenceOf(node), park });
}

test("a command waits for all votes on its predecessor", async () => {
  const hear = await setUp();
  expect(await hear(2, earlier, { kind: "yes" })).toBeNull();
  expect(await hear(3, earlier, { kind: "no" })).toBe(true);
});

test("a fence drops the votes of a lost group, and ignores late ones until their sender is back", async () => {
  const hear = await setUp();
  let isLost = true;
  hear.fence.raise([2], () => isLost);
  expect(await hear(3, earlier, { kind: "committed" })).toBeNull();
  expect(await hear(2, later, { kind: "yes" })).toBeNull();
  isLost = false;
  expect(await hear(2, later, { kind: "yes" })).toBe(true);
});

test("a void predecessor is ready when the commands before it are", async () => {
  const [hear, first] = [await setUp(), commandAt(5, [2, 3])];
  await hear(3, earlier, { kind: "absent" });
  expect(await hear(2, earlier, { kind: "absent", predecessors: [first] })).toBeNull();
  expect(await hear(2, first, { kind: "committed" })).toBe(true);
});

test.each([["pending", 3], ["refused", 20]])(
  "in ten seconds, a %s decision is proposed %d times",
  async (fate, times) => {
    let [proposals, nowMs, next] = [0, 0, (): void => {}];
    const hear = await setUp({
      coordinatorOf: () => 1,
      propose(_group, _payload, refused) {
        proposals++;
        if (fate === "refused") refused(new CarillonError("overloaded", "Cannot propose"));
      },
    }, (ms, tick) => {
      next = () => {
        nowMs += ms;
        tick();
      };
      return () => {};
    });
    await hear(2, later, { kind: "yes" });
    while (nowMs < 10_000) next();
    expect(proposals).toBe(times);
  },
);

test("in a slow group, a replica repeats overdue decisions together, and none of them late", async () => {
  let [nowMs, next] = [0, (): void => {}];
  const proposals: { atMs: number; majors: number[] }[] = [];
  const hear = await setUp({
    coordinatorOf: () => 1,
    propose(_group, payload) {
      const { decisions } = readResolve(new Reader().reset(payload, headerBytes)) as Resolve;
      proposals.push({ atMs: nowMs, majors: decisions.map(({ position }) => position.major) });
    },
  }, (ms, tick) => {
    next = () => {
      nowMs += ms;
      tick();
    };
    return () => {};
  });
  // A command is decided in every tick, and the group logs nothing.
  const decided: number[] = [];
  while (nowMs < 1_000) {
    const command = commandAt(1_000 + nowMs, [1, 2]);
    hear.park(command);
    await hear(2, command, { kind: "yes" });
    decided.push(command.position.major);
    next();
  }
  while (nowMs < 6_000) next();
  expect(proposals).toEqual([
    { atMs: 500, majors: decided.slice(0, 10) },
    { atMs: 1_000, majors: decided.slice(10) },
    { atMs: 4_500, majors: decided },
  ]);
});
