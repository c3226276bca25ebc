/** When a replica may tell an entry node that its command has been missed, so that it is sent again. */
import { expect, test } from "bun:test";
import type { Miss } from "../../../core/effects.ts";
import { CarillonError } from "../../../core/errors.ts";
import { type Position, start } from "../../../core/position.ts";
import { parseTopology } from "../../../core/topology.ts";
import { Commits } from "../../../services/machines/parking/commits.ts";
import { nameOf } from "../../../services/machines/parking/parked.ts";
import { Delegate, type DelegateOptions } from "../../../services/commit/delegate.ts";
import { type Message, positionOf } from "../../../services/commit/notes.ts";
import { IdleOrderer } from "../../harness/idle_orderer.ts";

const [origin, groups, stamp] = [2 ** 33 + 1, [1, 2], 1_000];
const position = positionOf(stamp, groups);
const later = positionOf(stamp + 1, groups);
const query = { kind: "query", group: 1, service: 4, groups, stamp } as const;
const part = {
  kind: "part",
  group: 1,
  sentMs: 0,
  service: 4,
  groups,
  at: stamp,
  payloads: [Uint8Array.of(4)],
} as const;

function setUp() {
  const replica = {
    home: 1,
    isHealthy: true,
    applied: start as Position,
    restoredAt: start as Position,
    parking: { find: () => undefined, commits: new Commits() },
    waits: [] as (() => void)[],
    confirm: (_: unknown, passed: () => void) => (replica.waits.push(passed), () => {}),
  };
  const state = {
    replica,
    sent: [] as string[],
    proposed: 0,
    earliest: 0,
    miss: (_: Miss) => {},
    refusal: null as CarillonError | null,
    expire: () => {},
  };
  const delegate = new Delegate({
    orderer: Object.assign(new IdleOrderer(1, parseTopology({ nodes: [{ name: "n1" }] }), 0), {
      multiGroup: {
        timing: () => ({ coordinator: 1, earliest: state.earliest }),
        propose: () => state.proposed++,
        onMiss: (listener: typeof state.miss) => state.miss = listener,
      },
    }),
    courier: { send: (_: number, { kind }: Message) => state.sent.push(kind) },
    after: (_: number, callback: () => void) => (state.expire = callback, () => {}),
    requests: { closed: false },
    pacer: {},
    replicas: { replicaOf: () => replica },
    resolver: { announceAbsent: () => {} },
    refusal: () => state.refusal,
  } as unknown as DelegateOptions);
  return Object.assign(state, { delegate });
}

test("a replica that has passed the position without the command reports a miss", () => {
  const { delegate, replica, sent } = setUp();
  delegate.receive(origin, query);
  expect(sent).toEqual([]);
  replica.applied = later;
  delegate.receive(origin, query);
  expect(sent).toEqual(["missed"]);
});

test("a replica that has passed it through a checkpoint does not", () => {
  const { delegate, replica, sent } = setUp();
  replica.applied = replica.restoredAt = later;
  delegate.receive(origin, query);
  expect(sent).toEqual([]);
});

test("nor does one whose group has been recovered since", () => {
  const { delegate, replica, sent } = setUp();
  replica.applied = replica.parking.commits.recoveredAt = later;
  delegate.receive(origin, query);
  expect(sent).toEqual([]);
});

test("nor does one that has dropped its vote", () => {
  const state = setUp();
  const { delegate, replica, sent } = state;
  replica.applied = later;
  const command = { position, origin, name: nameOf({ position, origin }), service: 4, participants: groups };
  delegate.onCommitVote(command, {
    group: 1,
    position,
    isYes: true,
    reply: { position, result: { kind: "done" } },
  });
  for (let period = 0; period < 2; period++) {
    delegate.receive(origin, query);
    state.expire();
  }
  delegate.receive(origin, query);
  expect(sent).toEqual(["vote", "vote"]);
});

test.each([true, false])(
  "the duplicate of a part is neither proposed nor refused (first refused: %p)",
  (isRefused) => {
    const state = setUp();
    for (const refuses of [isRefused, !isRefused]) {
      state.refusal = refuses ? new CarillonError("no-quorum", "blocked") : null;
      state.delegate.receive(origin, part);
    }
    expect([state.proposed, state.sent]).toEqual(isRefused ? [0, ["missed"]] : [1, []]);
  },
);

test("a part that arrives in time gets no response and no wait, until the group has missed it", () => {
  const state = setUp();
  const { delegate, replica, sent } = state;
  delegate.receive(origin, part);
  expect([state.proposed, sent, replica.waits]).toEqual([1, [], []]);
  state.miss({ group: 1, at: stamp, count: 1, late: 1, delegated: { by: origin, groups } });
  for (const passed of replica.waits) passed();
  expect(sent).toEqual(["missed"]);
});

test("a late part corrects the entry node's estimate", () => {
  const state = setUp();
  state.earliest = stamp + 1;
  state.delegate.receive(origin, part);
  expect([state.proposed, state.sent]).toEqual([1, ["state"]]);
});
