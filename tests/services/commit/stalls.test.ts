/** Which group is named as the cause when a parked command has waited too long. */
import { expect, test } from "bun:test";
import type { GroupId } from "../../../core/ids.ts";
import { start } from "../../../core/position.ts";
import { Ledger } from "../../../services/commit/ledger.ts";
import type { LocalVotes } from "../../../services/commit/local_votes.ts";
import { blockedMs, Stalls } from "../../../services/commit/stalls.ts";
import { absent, unknown, type VoteStatus } from "../../../services/commit/votes.ts";
import { stamp, txnService } from "../../../services/machines/command.ts";
import { link, nameOf, readParked } from "../../../services/machines/parking/parked.ts";
import { Reader } from "../../../services/memory/bytes.ts";
import type { Replica } from "../../../services/replica/replica.ts";

const bytes = stamp(new Uint8Array(32), txnService, 0);

/** Whom group 1 blames, `ageMs` after group 2 has responded that it cannot vote yet. */
function blamed(ageMs: number, leaderless: readonly GroupId[]): readonly GroupId[] | null {
  const command = { position: start, origin: 7, participants: [1, 2], bytes };
  const parked = readParked({ ...command, isShared: false, isDelegated: true }, null, new Reader())!;
  const parking = {
    find: () => parked,
    congest() {},
    block: (_: unknown, groups: GroupId[] | null) => parked.blockedBy = groups,
  };
  const replicaOf = (home: GroupId) => ({ home, parking }) as unknown as Replica;
  const local = { isLeaderless: (group: GroupId) => leaderless.includes(group), healthy: () => undefined };
  const ledger = {
    nowMs: blockedMs,
    of: () => ({}),
    statusOf: () => status,
    reportOf: () => ({ status, atMs: blockedMs - ageMs }),
  };
  const stalls = new Stalls(local as unknown as LocalVotes, ledger as unknown as Ledger);
  const status: VoteStatus = { kind: "waiting", blockedBy: stalls.causesAt(2)(replicaOf(2), parked) };
  stalls.mark(replicaOf(1), parked, { sinceMs: 0, missedMs: 0 }, false, new Map());
  return parked.blockedBy;
}

test("a group that cannot say why it waits is blamed only once it is silent", () => {
  expect([blamed(0, []), blamed(blockedMs, [])]).toEqual([null, [2]]);
});

test("a group without a quorum is blamed although its replicas respond", () => {
  expect(blamed(0, [2])).toEqual([2]);
});

test("behind a blocked command, a group is blamed only once its own vote is overdue", () => {
  const parkedWith = (group: GroupId) => {
    const command = { position: start, origin: group, participants: [1, group], bytes };
    return readParked({ ...command, isShared: false, isDelegated: true }, null, new Reader())!;
  };
  const parked = parkedWith(3);
  link(Object.assign(parkedWith(2), { blockedBy: [2] }), parked);
  const parking = { block: (_: unknown, groups: GroupId[] | null) => parked.blockedBy = groups };
  const replica = { home: 1, applied: start, parking } as unknown as Replica;
  const local = { isLeaderless: () => false, healthy: () => undefined };
  const ledger = { nowMs: 0, of: () => ({}), statusOf: () => unknown, reportOf: () => undefined };
  const stalls = new Stalls(local as unknown as LocalVotes, ledger as unknown as Ledger);
  const blamedAt = (nowMs: number) => {
    ledger.nowMs = nowMs;
    stalls.mark(replica, parked, { sinceMs: 0, missedMs: 0 }, false, new Map());
    return parked.blockedBy;
  };
  expect([blamedAt(450), blamedAt(blockedMs)]).toEqual([[2], [3, 2]]);
});

test("a group whose old vote is dropped gets time to respond again", () => {
  const command = { position: start, origin: 7, participants: [1, 2, 3], bytes };
  const parked = readParked({ ...command, isShared: false, isDelegated: true }, null, new Reader())!;
  const parking = {
    congest() {},
    block: (_: unknown, groups: GroupId[] | null) => parked.blockedBy = groups,
  };
  const local = {
    isLeaderless: () => false,
    isRemoved: () => false,
    healthy: () => undefined,
    statusOf: () => unknown,
    lost: { includesAny: () => false },
  } as unknown as LocalVotes;
  const ledger: Ledger = new Ledger(local, () => ledger.nowMs);
  const blamedAfter = (ms: number) => {
    ledger.tick(ms);
    const replica = { home: 1, parking } as unknown as Replica;
    new Stalls(local, ledger).mark(replica, parked, { sinceMs: 0, missedMs: 0 }, false, new Map());
    return parked.blockedBy;
  };
  ledger.record(2, parked, { kind: "yes" });
  expect(blamedAfter(blockedMs)).toEqual([3]);
  expect(ledger.dropOldVotes(ledger.record(3, parked, absent))).toBe(true);
  expect([blamedAfter(50), blamedAfter(blockedMs)]).toEqual([null, [2]]);
});

test("a vote grows old without ticks, and although a lagging replica responds", () => {
  const command = {
    position: start,
    origin: 7,
    name: nameOf({ position: start, origin: 7 }),
    service: txnService,
    participants: [1, 2, 3],
  };
  const isDroppedAfter = (ms: number) => {
    let mono = 0;
    const ledger = new Ledger({} as LocalVotes, () => mono);
    ledger.record(2, command, { kind: "yes" });
    mono = ms;
    ledger.record(2, command, { kind: "waiting", blockedBy: [3] });
    return ledger.dropOldVotes(ledger.of(command));
  };
  expect([999, 1_000].map(isDroppedAfter)).toEqual([false, true]);
});
