/** The tape of the order that the first page shows. */
import { expect, test } from "bun:test";
import type { Command } from "../../edge/console/api/order.ts";
import { rowsOf } from "../../edge/console/world/rows.ts";
import { Timeline } from "../../edge/console/world/timeline.ts";
import { placeOf } from "../../edge/util/places.ts";

const epoch = Date.UTC(2024, 0, 1);
const noon = Date.UTC(2026, 6, 1, 12) - epoch;

/** A position so many milliseconds after noon. */
const at = (ms: number): string => Math.round((noon + ms) * 1_000).toString(16).padStart(14, "0") + "000100";
const put = (ms: number, key = `k${ms}`): Command => ({
  kind: "put",
  position: at(ms),
  group: "fra",
  key,
  bytes: 1,
});
const many = (from: number, to: number, stepMs: number): Command[] =>
  Array.from({ length: (to - from) / stepMs }, (_, index) => put(from + index * stepMs));

const newTape = (): Timeline => {
  const timeline = new Timeline(["fra", "iad", "sin"], at(0));
  timeline.begin(at(0));
  return timeline;
};

test("what all regions have delivered is compared", () => {
  const timeline = newTape();
  for (const region of ["fra", "iad", "sin"]) timeline.deliver(region, many(0, 3_000, 500));
  // The last beat may still get more.
  expect([timeline.equal, timeline.different]).toEqual([5, 0]);
});

test("a region that has delivered something else is noticed", () => {
  const timeline = newTape();
  for (const region of ["fra", "iad"]) timeline.deliver(region, many(0, 3_000, 500));
  timeline.deliver("sin", [put(0), put(500, "another"), ...many(1_000, 3_000, 500)]);
  expect([timeline.equal, timeline.different]).toEqual([4, 1]);
});

test("a region that is cut off falls behind, and catches up", () => {
  const timeline = newTape();
  for (const region of ["fra", "iad", "sin"]) timeline.deliver(region, many(0, 1_000, 500));
  for (const region of ["fra", "iad"]) timeline.deliver(region, many(1_000, 5_000, 500));
  expect(["fra", "iad", "sin"].map((region) => timeline.missing(region))).toEqual([0, 0, 8]);
  expect(timeline.equal).toBe(1);
  timeline.deliver("sin", many(1_000, 5_000, 500));
  expect([timeline.missing("sin"), timeline.equal, timeline.different]).toEqual([0, 9, 0]);
});

test("a group that was left out comes back into the places where it belongs", () => {
  const timeline = newTape();
  const own: Command = { ...put(1_200, "sin/x"), group: "sin" };
  for (const region of ["fra", "iad"]) timeline.deliver(region, many(0, 3_000, 500));
  // The streams begin again with the group, where they had begun before.
  expect(timeline.begin(at(3_000))).toBe(at(-20_000).slice(0, 14) + "000000");
  const all = [...many(0, 3_000, 500), own].sort((a, b) => a.position < b.position ? -1 : 1);
  for (const region of ["fra", "iad", "sin"]) timeline.deliver(region, all);
  expect([timeline.equal, timeline.different]).toEqual([6, 0]);
  expect(rowsOf(timeline.buckets, 9).map(({ parts }) => parts.get("fra")?.map(({ key }) => key))).toEqual(
    [["k2500"], ["k2000"], ["k1500"], ["sin/x"], ["k1000"], ["k500"], ["k0"]],
  );
});

test("what one region no longer has is not compared", () => {
  const timeline = newTape();
  for (const region of ["fra", "iad"]) timeline.deliver(region, many(0, 3_000, 500));
  timeline.skip(at(1_100));
  timeline.deliver("sin", many(1_500, 3_000, 500));
  expect([timeline.equal, timeline.different]).toEqual([2, 0]);
});

test("after a long pause it begins near the present", () => {
  const timeline = newTape();
  for (const region of ["fra", "iad", "sin"]) timeline.deliver(region, many(0, 3_000, 500));
  const hour = 3_600_000;
  expect(timeline.begin(at(hour))).toBe(at(hour - 60_000).slice(0, 14) + "000000");
  expect(timeline.buckets).toEqual([]);
  for (const region of ["fra", "iad", "sin"]) timeline.deliver(region, many(hour, hour + 1_000, 500));
  expect([timeline.equal, timeline.different]).toEqual([6, 0]);
});

test("where positions count turns, it begins some seconds before the present as well", () => {
  const turn = (major: number): string => major.toString(16).padStart(14, "0") + "000000";
  const timeline = new Timeline(["fra"], turn(10_000_000));
  expect(timeline.begin(turn(10_000_000))).toBe(turn(10_000_000 - 20 * 9_000));
});

test("a region is late if it lacks what another one has shown seconds ago", () => {
  const timeline = newTape();
  timeline.deliver("fra", many(0, 3_000, 500));
  const soon = performance.now() + 1_000;
  expect([timeline.isLate("iad", soon), timeline.isLate("iad", soon + 4_000)]).toEqual([false, true]);
  timeline.deliver("iad", many(0, 3_000, 500));
  expect(timeline.isLate("iad", soon + 4_000)).toBe(false);
});

test("regions show the same, also if only some were read before a group came back", () => {
  const timeline = newTape();
  const [own, other] = [{ ...put(1_000.2, "sin/x"), group: "sin" }, put(1_000.9)];
  timeline.deliver("fra", [other]);
  timeline.begin(at(3_000));
  // Both are of one period, and a stream has only the first.
  for (const region of ["fra", "iad"]) timeline.deliver(region, [own]);
  const [row, ...more] = rowsOf(timeline.buckets, 9);
  expect([row!.parts.get("fra"), more]).toEqual([row!.parts.get("iad"), []]);
});

test("a line stands for as many commands in a region that is cut off as in the others", () => {
  const timeline = newTape();
  for (const region of ["fra", "sin"]) timeline.deliver(region, [{ ...put(1_000), skipped: 1 }]);
  timeline.begin(at(3_000));
  timeline.deliver("fra", [{ ...put(1_000), skipped: 0 }]);
  const { parts } = rowsOf(timeline.buckets, 1)[0]!;
  expect([parts.get("fra")![0]!.skipped, parts.get("fra")]).toEqual([1, parts.get("sin")]);
});

test("regions that are read in turn are shown as far as all have been read", () => {
  const timeline = newTape();
  timeline.deliver("fra", many(0, 3_000, 500));
  timeline.deliver("iad", many(0, 2_000, 500));
  expect(timeline.reachedBy(["fra", "iad"])[0]!.at).toEqual(new Date("2026-07-01T12:00:01.500Z"));
  expect(timeline.reachedBy(["fra", "sin"])).toEqual(timeline.buckets);
});

test("an interrupted stream resumes before its current bucket", () => {
  expect(newTape().resume(at(1_130))).toBe(
    ((noon + 1_000) * 1_000 - 1).toString(16).padStart(14, "0") + "000000",
  );
});

test("a line has the time at which it was ordered", () => {
  const timeline = newTape();
  timeline.deliver("fra", [put(1_000)]);
  expect(rowsOf(timeline.buckets, 1)[0]!.at).toEqual(new Date("2026-07-01T12:00:01Z"));
});

test("few commands have a line each, many share one", () => {
  const [slow, fast] = [newTape(), newTape()];
  slow.deliver("fra", many(0, 4_000, 400));
  fast.deliver("fra", many(0, 4_000, 20));
  expect(rowsOf(slow.buckets, 40)).toHaveLength(10);
  expect(rowsOf(fast.buckets, 40)).toHaveLength(16);
  expect(rowsOf(fast.buckets, 40)[8]!.parts.get("fra")).toHaveLength(12);
});

test("regions are known by their usual names, and zones by those of their region", () => {
  const cities = ["fra", "IAD", "us-east-1", "us-east-1c", "europe-west3-b", "westus2", "my-cellar"].map((
    name,
  ) => placeOf(name)?.city ?? null);
  expect(cities).toEqual(["Frankfurt", "Ashburn", "Ashburn", "Ashburn", "Frankfurt", "Portland", null]);
});
