/** The rates and latencies that the page computes from the metrics of several nodes. */
import { expect, test } from "bun:test";
import {
  backupsOf,
  commandRate,
  type Pair,
  sampleIn,
  writeLatencyMs,
} from "../../edge/console/health/metrics.ts";
import { Page } from "../../edge/protocols/http/metrics/page.ts";
import { Histogram } from "../../edge/util/histogram.ts";

interface Counted {
  readonly commands?: Readonly<Record<string, number>>;
  /** Seconds. */
  readonly writes?: readonly number[];
}

/** Two samples, a second apart. Slow long polls are in both, and must not count. */
function pair(...both: readonly [Counted, Counted]): Pair {
  const [older, newer] = both.map(({ commands = {}, writes = [] }, second) => {
    const [puts, polls, page] = [new Histogram(), new Histogram(), new Page()];
    for (const seconds of writes) puts.observe(seconds);
    for (let count = 0; count < 100 * second; count++) polls.observe(9);
    page.histogram("carillon_http_request_duration_seconds", "", [
      [{ route: "/v1/kv/{key}", method: "PUT", code: 204 }, puts],
      [{ route: "/v1/kv/{key}", method: "GET", code: 200 }, polls],
    ]);
    page.counter(
      "carillon_apply_commands_total",
      "",
      Object.entries(commands).map(([group, n]) => [{ group }, n]),
    );
    return sampleIn(page.toString(), second * 1_000);
  });
  return [older!, newer!];
}

test("a group's rate comes from the nodes that replicate it, and is unknown without one", () => {
  const samples = new Map([
    ["fra-1", pair({ commands: { fra: 10 } }, { commands: { fra: 30 } })],
    // It has just become a replica of fra.
    ["iad-1", pair({ commands: { iad: 5 } }, { commands: { iad: 5, fra: 9_000 } })],
  ]);
  expect(["fra", "iad", "sin"].map((group) => commandRate(samples, group))).toEqual([20, 0, null]);
});

test("latency covers the writes between two samples, of all nodes that have not restarted", () => {
  const times = (count: number, seconds: number): number[] => Array(count).fill(seconds);
  const samples = new Map([
    ["a", pair({ writes: times(50, 3) }, { writes: [...times(50, 3), ...times(80, 0.002)] })],
    ["b", pair({}, { writes: times(20, 0.2) })],
    ["restarted", pair({ writes: times(9, 3) }, { writes: times(5, 3) })],
  ]);
  expect(writeLatencyMs(samples, 0.5)).toBeCloseTo(1 + 1.5 * 50 / 80);
  expect(writeLatencyMs(samples, 0.99)).toBeCloseTo(100 + 150 * 19 / 20);
  expect(writeLatencyMs(new Map([["idle", pair({ writes: [1] }, { writes: [1] })]]), 0.5)).toBeNull();
});

test("the last backup is the newest that any node knows, and is overdue after two intervals", () => {
  const node = (last: number, failing = 0): Pair => [
    null,
    sampleIn(
      `carillon_backup_interval_seconds 60\ncarillon_backup_last_success_timestamp_seconds ${last}\ncarillon_backup_failing ${failing}\n`,
    ),
  ];
  const at = (seconds: number, ...pairs: Pair[]) =>
    backupsOf(new Map(pairs.map((one, index) => [`n${index}`, one])), seconds * 1_000);
  expect(at(1_030, node(940), node(1_000))).toEqual({ ageMs: 30_000, isOverdue: false });
  expect(at(1_121, node(1_000))).toEqual({ ageMs: 121_000, isOverdue: true });
  expect(at(1_000, node(0))).toEqual({ ageMs: null, isOverdue: false });
  expect(at(1_000, node(0), node(0, 1))).toEqual({ ageMs: null, isOverdue: true });
  expect(at(1_000, pair({}, {}))).toBe(null);
});
