/** YCSB's mixes, keys and distributions. */
import { expect, test } from "bun:test";
import {
  anyValue,
  keyAt,
  keyOf,
  type YcsbRequest,
  YcsbRequests,
  type YcsbWorkload,
} from "../../bench/load/ycsb.ts";
import { mean, sum } from "../../bench/report/statistics.ts";
import { Prng } from "../sim/prng.ts";

const records = 1_000;
const draws = 40_000;

function table(): YcsbRequests {
  const prng = new Prng(1);
  return new YcsbRequests(records, () => prng.next() / 2 ** 32);
}

const draw = (workload: YcsbWorkload, from = table()): YcsbRequest[] =>
  Array.from({ length: draws }, () => from.next(workload));
const share = (all: readonly YcsbRequest[], is: (request: YcsbRequest) => boolean): number =>
  all.filter(is).length / all.length;
const zipf = (rank: number): number =>
  rank ** -0.99 / sum(Array.from({ length: records }, (_, at) => (at + 1) ** -0.99));

test.each(
  [
    ["A", "read", 0.5, "update"],
    ["B", "read", 0.95, "update"],
    ["C", "read", 1, "read"],
    ["D", "read", 0.95, "insert"],
    ["E", "scan", 0.95, "insert"],
    ["F", "read", 0.5, "read-modify-write"],
  ] as const,
)("workload %s is %s with a share of %d, and otherwise %s", (workload, main, expected, other) => {
  const all = draw(workload);
  expect(Math.abs(share(all, ({ operation }) => operation === main) - expected)).toBeLessThan(0.01);
  expect(new Set(all.map(({ operation }) => operation))).toEqual(new Set([main, other]));
});

test("requests are zipfian, and in D the newest record is the most popular", () => {
  const [plain, latest] = [draw("C"), draw("D").filter(({ operation }) => operation === "read")];
  for (const rank of [1, 2, 10]) {
    expect(share(plain, ({ record }) => record === rank - 1)).toBeCloseTo(zipf(rank), 2);
    expect(share(latest, ({ record }) => record === records - rank)).toBeCloseTo(zipf(rank), 2);
  }
});

test("a new record is read only once it and all before it are acknowledged", () => {
  const requests = table();
  const newest = (): number =>
    Math.max(
      ...draw("D", requests).filter(({ operation }) => operation === "read").map(({ record }) => record),
    );
  requests.inserted(records + 1);
  expect(newest()).toBe(records - 1);
  requests.inserted(records);
  expect(newest()).toBe(records + 1);
});

test("scans ask for 1 to 100 records, uniformly", () => {
  const lengths = draw("E").filter(({ operation }) => operation === "scan").map(({ length }) => length);
  expect([Math.min(...lengths), Math.max(...lengths)]).toEqual([1, 100]);
  expect(mean(lengths)).toBeCloseTo(50.5, 0);
});

test("keys are distinct, and spread evenly over the partitions", () => {
  const keys = Array.from({ length: 30_000 }, (_, record) => keyOf(record));
  expect(new Set(keys).size).toBe(keys.length);
  for (const bound of [1 / 3, 2 / 3]) {
    expect(keys.filter((key) => key < keyAt(bound)).length / keys.length).toBeCloseTo(bound, 2);
  }
});

test("an update almost always changes the record, so that no system can skip it", () => {
  const values = Array.from({ length: draws }, anyValue);
  expect(values.filter((value, at) => at > 0 && value.equals(values[at - 1]!)).length).toBeLessThan(
    draws / 100,
  );
});
