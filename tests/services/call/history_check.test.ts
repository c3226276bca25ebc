/** The history check rejects positions from another history, but never those that are merely ahead. */
import { expect, test } from "bun:test";
import { Gaps } from "../../../services/replica/gaps.ts";

const at = (major: number) => ({ major, group: 1, minor: 0 });

test("only positions strictly between two ballots are in a gap", () => {
  const gaps = new Gaps();
  gaps.add(at(0), at(100));
  gaps.add(at(200), at(300));
  const inside = [1, 99, 201, 299];
  const outside = [0, 100, 150, 200, 300, 1_000];
  expect([inside.map((major) => gaps.has(at(major))), outside.map((major) => gaps.has(at(major)))]).toEqual([
    [true, true, true, true],
    [false, false, false, false, false, false],
  ]);
});

test("old gaps are joined, so no lost position is accepted", () => {
  const gaps = new Gaps();
  for (let ballot = 0; ballot < 2_000; ballot++) gaps.add(at(ballot * 10 + 5), at(ballot * 10 + 10));
  const lost = Array.from({ length: 2_000 }, (_, ballot) => at(ballot * 10 + 7));
  expect(lost.filter((position) => !gaps.has(position))).toEqual([]);
  expect([gaps.all.length, gaps.has(at(19_992))]).toEqual([1_024, false]);
});
