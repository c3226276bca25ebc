/** How often a busy route sends. */
import { expect, test } from "bun:test";
import { periodOf, waitMsFor } from "../../../services/commit/cadence.ts";

test.each([
  ["one busy route sends in every tick", 1, 200, 0, 5],
  ["each further one adds a tick, rounded down to a power of two", 7, 200, 0, 20],
  ["no route waits for more than eight ticks", 100, 300, 0, 40],
  ["a route sends at least twice in a round trip", 9, 25, 0, 10],
  ["a route for nearby groups sends in every tick", 9, 0, 0, 5],
  ["a route with much to send keeps its batches small", 9, 200, 160_000, 10],
])("%s", (_, busyRoutes, rttMs, openBytes, periodMs) => {
  expect(periodOf(busyRoutes, rttMs, openBytes)).toBe(periodMs * 1_000);
});

test("the next batch needs a timestamp one tick before its period begins", () => {
  expect([waitMsFor(20_000, 100_000, 96_000), waitMsFor(20_000, 115_000, 112_000)]).toEqual([19, 3]);
});
