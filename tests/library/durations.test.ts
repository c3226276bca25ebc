/** Durations have one form and a checked range, wherever they are given. */
import { afterAll, beforeAll, expect, jest, test } from "bun:test";
import { millis, read } from "../../edge/config/read.ts";
import { later } from "../../edge/util/timer.ts";
import { type Carillon, type LocalCarillon, open } from "../../mod.ts";
import {
  checkDuration,
  formatDuration,
  parseDuration,
  readDuration,
} from "../../services/call/arguments/duration.ts";
import { failure } from "../harness/failure.ts";
import { runProgram } from "../harness/program.ts";
import { until } from "../harness/until.ts";

let node: LocalCarillon;
let client: Carillon;

beforeAll(async () => {
  node = await open({ http: { host: "127.0.0.1", port: 0 } });
  client = await open(node.url!);
});

afterAll(async () => {
  await client.close();
  await node.close();
});

test("the spellings of all inputs are read", () => {
  const cases = {
    "250ms": 250,
    "1.1s": 1_100,
    "30": 30_000,
    "0.000001": 0.001,
    " 2m ": 120_000,
    "007s": 7_000,
    "1.2345678h": 4_444_444.08,
    "7 D": 604_800_000,
    "1H30M": 5_400_000,
    "2w": 1_209_600_000,
    "1h30m": 5_400_000,
    "1m500ms": 60_500,
    "0": 0,
  };
  expect(Object.keys(cases).map((text) => parseDuration(text))).toEqual(Object.values(cases));
  const wrong = [
    "",
    "s",
    "-1s",
    "1e3",
    "NaN",
    "Infinity",
    "1h30",
    "1,5s",
    "1y",
    "1M",
    "5min",
    "١s",
    "9".repeat(400),
  ];
  expect(wrong.map((text) => parseDuration(text))).toEqual(wrong.map(() => null));
  expect([parseDuration("5", "ms"), parseDuration("5", null)]).toEqual([5, null]);
  for (const ms of [0, 1, 1_500, 60_000, 86_400_000, 2 ** 31]) {
    expect(parseDuration(formatDuration(ms))).toBe(ms);
  }
  expect([5, "5", "1e1", "0.25s"].map((value) => read(millis, value, "leadMs"))).toEqual([5, 5, 10, 250]);
});

test("a duration outside its range names the limit", () => {
  const range = { minMs: 500, maxMs: 600_000 };
  expect(["0.1", "1h", "10m"].map((text) => readDuration(text, range))).toEqual([
    { trouble: expect.stringContaining("at least 500ms") },
    { trouble: expect.stringContaining("at most 10m") },
    600_000,
  ]);
  expect([checkDuration(500.2, "ttlMs", range), checkDuration("900" as never, "ttlMs", range)]).toEqual([
    501,
    900,
  ]);
  for (const ms of [NaN, -0.5, Infinity, "5s", null]) {
    expect(() => checkDuration(ms as number, "waitMs")).toThrow("Cannot use waitMs");
  }
});

test("a timer above 2^31 ms fires on time, and can be cancelled", () => {
  jest.useFakeTimers();
  try {
    const fired: string[] = [];
    later(2 ** 32, () => fired.push("kept"));
    const cancel = later(2 ** 32, () => fired.push("cancelled"));
    jest.advanceTimersByTime(2 ** 31);
    cancel();
    jest.advanceTimersByTime(2 ** 31 - 1);
    expect(fired).toEqual([]);
    jest.advanceTimersByTime(1);
    expect(fired).toEqual(["kept"]);
  } finally {
    jest.useRealTimers();
  }
});

test("headers, query parameters, bodies and flags take the same units", async () => {
  const send = (path: string, init: RequestInit) => node.fetch(new Request(`http://localhost${path}`, init));
  await send("/v1/kv/header?timeout=0.1h", { method: "PUT", body: "v", headers: { "carillon-ttl": "2d" } });
  const body = JSON.stringify({ ops: [{ put: "body", text: "v", ttl: "2d" }] });
  await send("/v1/txn", { method: "POST", body, headers: { "content-type": "application/json" } });
  await runProgram(["kv", "put", "flag", "v", "--ttl", "2d", "--url", node.url!]);
  for (const key of ["header", "body", "flag"]) {
    const hours = ((await node.kv.get(key))!.expiresAtMs! - Date.now()) / 3_600_000;
    expect([key, Math.round(hours)]).toEqual([key, 48]);
  }
  const refused = await runProgram(["lock", "x", "--ttl", "0", "--url", node.url!, "--", "true"]);
  expect([refused.code, refused.stderr]).toEqual([2, expect.stringMatching(/--ttl .* at least 500ms/)]);
});

test("a timeout that is out of range is refused, embedded and over HTTP, and nothing is written", async () => {
  for (const { kv } of [node, client]) {
    for (const timeoutMs of [0, -1, NaN, Infinity, 2 ** 31]) {
      const error = await failure(kv.put("never", "v", { timeoutMs }));
      expect([timeoutMs, error.code, error.outcome]).toEqual([timeoutMs, "bad-request", "none"]);
    }
  }
  expect(await node.kv.get("never")).toBeNull();
  expect(await failure(node.ready(NaN))).toMatchObject({ code: "bad-request" });
  expect(await failure(open(node.url!, { quietMs: NaN }))).toMatchObject({ code: "bad-request" });
});

test("a wait may be a fraction, or longer than a timer", async () => {
  await node.log("waits").create();
  for (const carillon of [node, client]) {
    expect((await carillon.log("waits").read({ waitMs: 1.5 })).records).toEqual([]);
    const held = await node.kv.lock("long", { ttlMs: 2 ** 33 });
    const next = carillon.kv.lock("long", { waitMs: 2 ** 32 });
    await until(
      "the second caller waits",
      async () => (await node.kv.scan({ prefix: "long.lock/" })).entries.length >= 2,
    );
    expect(held.signal.aborted).toBe(false);
    await held.release();
    await (await next).release();
  }
});
