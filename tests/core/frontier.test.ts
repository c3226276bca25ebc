/** When an idle group lets others pass, and when it must not. Each case is a way the order once broke. */
import { expect, test } from "bun:test";
import type { Entry, EntryKind } from "../../core/entry.ts";
import { noSnapshotMetadata } from "../../core/snapshot_metadata.ts";
import { Frontier } from "../../core/group/frontier.ts";

const entry = (instance: number, ballot: number, stamp: number, kind: EntryKind): Entry => ({
  instance,
  ballot,
  stamp,
  count: 1,
  slotBase: 0,
  slots: 0,
  kind,
  batches: [],
});

function frontier(): Frontier {
  return new Frontier(1, { merge: "ts" }, 2);
}

/** Only the coordinator's clock holds it back. */
function heardByAll(ballot: number): Frontier {
  const f = frontier();
  for (const node of [1, 2]) f.acceptorStates(node, ballot, 1_000);
  return f;
}

const bound = (of: Frontier): number => of.nextUnknown().major - 1;

test("it is the smaller of the coordinator's clock and the quorum's", () => {
  const f = frontier();
  f.learn(entry(1, 10, 100, "start"));
  f.coordinatorStates(10, 1, 500);
  expect(bound(f)).toBe(100);
  f.acceptorStates(1, 10, 500);
  f.acceptorStates(2, 10, 400);
  f.acceptorStates(3, 10, 300);
  expect(bound(f)).toBe(400);
  f.acceptorStates(3, 10, 900);
  expect(bound(f)).toBe(500);
});

test("a statement waits until what was proposed before it is decided here", () => {
  const f = heardByAll(10);
  f.learn(entry(1, 10, 100, "start"));
  f.coordinatorStates(10, 2, 500);
  expect(bound(f)).toBe(100);
  f.learn(entry(2, 10, 200, "batch"));
  expect(bound(f)).toBe(500);
});

test("an acceptor that promised a higher ballot no longer counts for the lower one", () => {
  const f = frontier();
  f.learn(entry(1, 10, 100, "start"));
  f.coordinatorStates(10, 1, 500);
  f.acceptorStates(1, 10, 500);
  f.acceptorStates(2, 20, 600);
  expect(bound(f)).toBe(100);
  f.acceptorStates(3, 10, 600);
  expect(bound(f)).toBe(500);
});

test("nothing of a ballot counts before its start is decided", () => {
  const f = heardByAll(20);
  f.learn(entry(1, 10, 100, "start"));
  f.coordinatorStates(20, 1, 500);
  expect(bound(f)).toBe(100);
  f.learn(entry(2, 20, 200, "start"));
  f.coordinatorStates(20, 2, 600);
  expect(bound(f)).toBe(600);
});

test("an older report never overrides a newer one", () => {
  const f = heardByAll(10);
  f.learn(entry(1, 10, 100, "start"));
  f.coordinatorStates(10, 1, 500);
  f.coordinatorStates(10, 1, 300);
  f.coordinatorStates(9, 1, 900);
  expect(bound(f)).toBe(500);
});

test("what a journal's base does not cover is unknown again, though earlier records had it", () => {
  const f = frontier();
  f.learn(entry(1, 10, 100, "start"));
  f.learn(entry(2, 10, 200, "batch"));
  f.restore({ ...noSnapshotMetadata, instance: 1, ballot: 10, stamp: 100 });
  expect(bound(f)).toBe(100);
});

test("slots: the next unknown is the end of the decided prefix", () => {
  const f = new Frontier(3, { merge: "rr", turn: 4 }, 2);
  f.learn({ ...entry(1, 10, 100, "skip"), slots: 9 });
  expect(f.nextUnknown()).toEqual({ major: 2, group: 3, minor: 1 });
});

test("a statement of an acceptor's new incarnation applies, even after a higher promise of the previous one", () => {
  const f = frontier();
  f.learn(entry(1, 10, 100, "start"));
  f.coordinatorStates(10, 1, 500);
  f.acceptorStates(1, 10, 500);
  f.acceptorStates(2, 20, 300);
  f.forget(2);
  f.acceptorStates(2, 10, 400);
  expect(bound(f)).toBe(400);
});

test("the clocks of an epoch's acceptors do not count in the next", () => {
  const f = heardByAll(10);
  f.learn(entry(1, 10, 100, "start"));
  f.coordinatorStates(10, 2, 500);
  f.learn(entry(2, 10, 200, "epoch"));
  f.enterEpoch();
  expect(bound(f)).toBe(200);
});
