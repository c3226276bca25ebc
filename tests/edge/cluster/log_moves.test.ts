/** How log moves start, advance in batches, follow keys and are cancelled in the cluster's configuration. */
import { expect, test } from "bun:test";
import { parseTopology, type TopologyInput } from "../../../core/topology.ts";
import type { Change } from "../../../edge/cluster/document/change.ts";
import { type ClusterDocument, initialDocument, withMeta } from "../../../edge/cluster/document/document.ts";
import { cancelMoves, startMove } from "../../../edge/cluster/changes/keys.ts";
import {
  advanceBatch,
  cancelLogMoves,
  endBatch,
  startLogMoves,
  waitsForKeys,
} from "../../../edge/cluster/changes/log_moves.ts";
import { removeGroup } from "../../../edge/cluster/changes/removal.ts";

const groups = [{ name: "eu", keys: [{}] }, { name: "us" }, { name: "asia" }];
const founded = (more: Partial<TopologyInput> = {}): ClusterDocument =>
  initialDocument(withMeta(parseTopology({ nodes: [{ name: "n1" }], groups, ...more })), {});
const after = (...changes: Change[]): ClusterDocument =>
  changes.reduce((next, change) => change(next), founded());
const ofFirst =
  (change: (move: NonNullable<ClusterDocument["logMoves"]>[number]) => Change): Change => (document) =>
    change(document.logMoves![0]!)(document);
const start = startLogMoves({ prefix: "a/" }, [1], "us");
const cancel = cancelLogMoves({ name: "a/jobs" }, "us");
const commit = ofFirst((move) => advanceBatch(move, "committed"));
const moved = ofFirst((move) => advanceBatch(move, "moved"));
const next = ofFirst((move) => endBatch(move, true));

test("a batch is either cancelled or committed, and no batch follows a cancel", () => {
  expect(after(start, start, commit, moved, next).logMoves).toMatchObject([{
    id: 1,
    number: 2,
    stage: "copying",
  }]);
  expect(after(start, cancel, commit, moved).logMoves).toMatchObject([{ stage: "cancelled" }]);
  expect(after(start, commit, cancel).logMoves).toMatchObject([{ stage: "committed" }]);
  expect(after(start, commit, cancel, moved, next).logMoves).toEqual([]);
});

test("a driver with an outdated view ends no batch that has steps left", () => {
  const cancelled = after(start, cancel);
  expect(endBatch(after(start).logMoves![0]!, false)(cancelled)).toBe(cancelled);
});

test("moves that would compete for logs are refused, and so is the removal of their groups", () => {
  for (
    const other of [startLogMoves({ name: "a/b" }, [1], "asia"), startLogMoves({ prefix: "" }, [2], "eu")]
  ) {
    expect(() => after(start, other)).toThrow("try: carillon log cancel us --prefix=a/");
  }
  expect(after(start, startLogMoves({ prefix: "b" }, [1, 2], "asia")).logMoves).toHaveLength(3);
  expect(() => after(start, removeGroup("us"))).toThrow("logs are moving from or to");
});

test("logs do not move with the merge rr, or in a group that another spans", () => {
  expect(() => start(founded({ merge: "rr" }))).toThrow('cluster.merge = "ts"');
  const spanned = founded({ groups: [...groups, { name: "all", spans: ["eu", "asia"] }] });
  expect(() => start(spanned)).toThrow("another group spans group eu");
});

test("logs follow the keys of their prefix from every group, and are cancelled with them", () => {
  const both = after(startMove("a/", "a0", "us"), startLogMoves({ prefix: "a/" }, [1, 2, 3], "us", true));
  expect(both.logMoves!.map((move) => [move.source, waitsForKeys(both, move)])).toEqual([[1, true], [
    3,
    true,
  ]]);
  expect(cancelMoves("", null, "us")(both).logMoves!.map(({ stage }) => stage)).toEqual([
    "cancelled",
    "cancelled",
  ]);
});
