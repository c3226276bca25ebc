/** Which key moves may run concurrently, and which can be cancelled. */
import { expect, test } from "bun:test";
import { ownerOf } from "../../../core/key_ranges.ts";
import { parseTopology } from "../../../core/topology.ts";
import type { Change } from "../../../edge/cluster/document/change.ts";
import {
  type ClusterDocument,
  initialDocument,
  movesOf,
  withMeta,
} from "../../../edge/cluster/document/document.ts";
import { assertChange } from "../../../edge/cluster/rules/invariants.ts";
import {
  advanceMove,
  cancelMoves,
  endMove,
  moveIn,
  startMove,
  switchKeys,
} from "../../../edge/cluster/changes/keys.ts";
import { removeGroup } from "../../../edge/cluster/changes/removal.ts";
import { startOlderMove } from "../../harness/older_formats.ts";

const found = initialDocument(
  withMeta(parseTopology({
    nodes: [{ name: "n1" }],
    groups: [{ name: "eu", keys: [{}] }, { name: "us", keys: [] }, { name: "asia", keys: [] }],
  })),
  {},
);
const after = (...changes: Change[]): ClusterDocument =>
  changes.reduce((document, change) => change(document), found);
const move = (group: string, from = "g", to = "i"): Change => startMove(from, to, group);
const cancel = cancelMoves("", null, "asia");
const commit = (number: number): Change => (document) =>
  advanceMove(moveIn(document, number)!, "committed")(document);
const reclaim: Change = (document) => advanceMove(moveIn(document, 1)!, "reclaimed")(document);
const finish = (number: number): Change => (document) => switchKeys(moveIn(document, number)!)(document);
const end: Change = (document) => endMove(moveIn(document, 1)!)(document);
const stages = (document: ClusterDocument) =>
  movesOf(document).map(({ stage, isOver }) => isOver ? "moved" : stage);

test("a move is either cancelled or committed, whichever comes first", () => {
  const cancelled = after(move("asia"), cancel, commit(1), finish(1));
  expect([stages(cancelled), cancelled.groups]).toEqual([["cancelled"], found.groups]);
  expect(cancel(cancelled)).toBe(cancelled);
  expect(() => after(move("asia"), commit(1), cancel)).toThrow("may already have accepted writes");
  expect(() => after(move("asia"), commit(1), finish(1), cancel)).toThrow("have already moved to group asia");
  expect(stages(after(move("asia"), finish(1)))).toEqual(["copying"]);
});

test("a move of an earlier release cannot be cancelled, but blocks no other after the upgrade", () => {
  const old = startOlderMove("g", "i", "asia");
  expect(() => after(old, cancel)).toThrow("was begun by a release before 0.1.2");
  expect(stages(after(old, move("us", "a", "b"), finish(1)))).toEqual(["moved", "copying"]);
});

test("only moves of the same keys wait for each other", () => {
  const both = after(move("asia"), move("asia", "i", "k"), move("asia"));
  expect(stages(cancelMoves("j", null, "asia")(both))).toEqual(["copying", "cancelled"]);
  expect(cancelMoves("", null, "us")(both)).toBe(both);
  expect(() => move("us", "h", "j")(both)).toThrow("try: carillon keys cancel asia --from g --before i");
  const arrived = [commit(2), finish(2), commit(1), finish(1)].reduce(
    (document, change) => change(document),
    both,
  );
  expect(arrived.groups[2]!.arrivals!.map(({ move }) => move)).toEqual([1, 2]);
});

test("keys move on while a group has yet to clean up, but not from or to that group", () => {
  expect(() => after(move("asia"), cancel, move("us"))).toThrow("group eu has yet to clean up");
  const cancelled = [move("asia"), cancel, reclaim];
  expect(stages(after(...cancelled, move("us")))).toEqual(["reclaimed", "copying"]);
  expect(() => after(...cancelled, move("asia"))).toThrow("group asia has yet to clean up");
  expect(() => after(...cancelled, removeGroup("asia"))).toThrow("keys are moving from or to");
  expect(stages(after(...cancelled, end, move("asia")))).toEqual(["copying"]);
  const moved = [move("asia"), commit(1), finish(1)];
  expect(stages(after(...moved, move("us")))).toEqual(["moved", "copying"]);
  expect(() => after(...moved, move("eu"))).toThrow("group eu has yet to clean up");
});

test("moves that are switched together give the same document as one after the other", () => {
  const letters = [..."abcdefghijkl"];
  const ownerAt = (digits: number, at: number) => ["eu", "us", "asia"][Math.floor(digits / 3 ** at) % 3]!;
  const committed = (before: ClusterDocument, digits: number) => {
    const started = letters.slice(1).reduce(
      (next, to, at) => move(ownerAt(digits, at), letters[at], to)(next),
      before,
    );
    return movesOf(started).reduce((next, one) => advanceMove(one, "committed")(next), started);
  };
  let document = found;
  for (let round = 1; round <= 200; round++) {
    const digits = round * 7_919 % 3 ** 11;
    const ready = committed(document, digits);
    const moves = movesOf(ready).toReversed();
    // A repeated move counts once.
    const together = switchKeys(...moves, ...moves)(ready);
    expect(together).toEqual(moves.reduce((next, one) => switchKeys(one)(next), ready));
    assertChange(ready, together);
    expect(letters.slice(0, -1).map((key) => ownerOf(together.groups, key)?.name))
      .toEqual(letters.slice(0, -1).map((_, at) => ownerAt(digits, at)));
    document = moves.reduce((next, one) => endMove(one)(next), together);
  }
});
