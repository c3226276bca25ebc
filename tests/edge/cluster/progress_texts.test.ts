/** What an operator reads about changes in progress. */
import { expect, test } from "bun:test";
import type { ClusterDocument, KeyMove } from "../../../edge/cluster/document/document.ts";
import { startLogMoves } from "../../../edge/cluster/changes/log_moves.ts";
import { logMoveStatuses, moveStatuses } from "../../../edge/cluster/status/move_status.ts";
import { pendingChanges } from "../../../edge/cluster/status/pending.ts";
import { stuckVerdict } from "../../../edge/cluster/controllers/balancer/explain.ts";
import { emptyingProblem } from "../../../edge/cluster/changes/regions/shards.ts";
import { survivesText, writeText } from "../../../edge/cluster/regions/text.ts";
import { fake } from "../../harness/fakes.ts";
import { keyMove, plain, sharded, viewOf } from "./documents.ts";
import { withFields } from "./regional.ts";

test.each<[Partial<KeyMove>, string]>([
  [{}, "are moving to group b"],
  [{ stage: "committed", isOver: true }, "have moved; the old copies are being deleted"],
  [{ stage: "cancelled" }, "stay in group a, which is reclaiming them"],
  [{ stage: "reclaimed" }, "stay in group a; their copies in group b are being deleted"],
])("the keys of a move at %j %s", (fields, text) => {
  const [status] = moveStatuses({ ...plain, openMoves: [{ ...keyMove, ...fields }] }, viewOf(plain));
  expect(status!.description).toBe(`all keys from "c" before "d" ${text}`);
});

test("a blocked move of one log names it, and the command that cancels it", () => {
  const document = startLogMoves({ name: "-l" }, [1], "b")(plain);
  expect(logMoveStatuses(document, viewOf(plain, [], { 2: { missing: [2] } }))[0]!.description).toBe(
    'the records of log "-l" are moving to group b; group b has no quorum; to cancel: carillon log cancel b -- -l',
  );
});

test.each<[string[], ClusterDocument]>([
  [[], { ...sharded, lostGroups: [{ id: 9, name: "z", until: 0 }] }],
  [["region fra is removed as soon as its keys and logs have moved"], withFields(sharded, { successor: 9 })],
  [["region fra is adapting the number of its shards"], withFields(sharded, { shards: 1 })],
  [["shard fra.2 is removed as soon as its keys and logs have moved"], withFields(sharded, { emptying: 2 })],
])("pending: %j", (sentences, document) => {
  expect(pendingChanges(document, viewOf(document)).map(({ text }) => text)).toEqual(sentences);
});

test.each([
  [1, 100, "Shard fra is busy, but no other shard has room"],
  [2, 1, "Shard fra.2 is filled once the region has data"],
  [2, 100, "Shard fra.2 is empty, but it has no room"],
])("a balancer that is stuck at shard %d with %d keys reports: %s", (shard, count, text) => {
  expect(stuckVerdict(sharded.groups, { kind: "stuck", shard, why: "full" }, count).description).toStartWith(
    text,
  );
});

test("a region without a group has no cost of writes, and nothing that it survives", () => {
  expect([writeText(fake({ write: null })), survivesText(fake({ survives: null }))]).toEqual([null, null]);
});

test("the emptying of a shard counts as stopped only once its failed move is cleaned up", () => {
  const failed: ClusterDocument = {
    ...withFields(sharded, { emptying: 2, attempt: { job: 1, ranges: 1, targets: [1] } }),
    failedMoves: [{
      kind: "keys",
      number: 1,
      job: 1,
      message: "Cannot move it: no room. The move was cancelled",
    }],
  };
  const policy = failed.regions![0]!;
  expect(emptyingProblem(failed, policy)).toStartWith(
    "shard fra.2 is not being emptied: it cannot move it: no room.",
  );
  const openMoves = [{ ...keyMove, source: 2, target: 1, stage: "cancelled" } as const];
  expect(emptyingProblem({ ...failed, openMoves }, policy)).toBeNull();
});
