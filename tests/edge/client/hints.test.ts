/** What a hint reveals, and the bounds on hints and on the client's cache. */
import { expect, test } from "bun:test";
import { runtime } from "#runtime";
import { Nodes } from "../../../edge/client/nodes.ts";
import { RangeCache } from "../../../edge/client/range_cache.ts";
import { Routes } from "../../../edge/client/routes.ts";
import { groupFields, hintsBytesMax, parseHints, rangeField } from "../../../edge/formats/hints.ts";
import { testSeed } from "../../harness/seed.ts";
import { slow } from "../../harness/slow.ts";
import { elapse } from "../../harness/until.ts";
import { onVirtualTime } from "../../harness/virtual_time.ts";
import { Prng } from "../../sim/prng.ts";
import { high, low, twoShards } from "./shards.ts";

onVirtualTime();

const root = "a-root-token-for-this-test";
const tenant = (at: number): string => `t/${String(at).padStart(5, "0")}/`;

slow.test("a hint covers only what its caller has a grant on, and is sent only on request", async () => {
  await using cluster = await twoShards({}, {
    options: () => ({ token: root, origins: ["https://app.example"] }),
  });
  const client = await cluster.client("a1", root);
  await client.log("jobs").create({ group: "high" });
  const { token } = await client.admin.createToken("ada", {
    grants: [{ kind: "keys", prefix: "t/ada/", rights: ["read"] }],
  });
  await cluster.sleep(500);
  const get = (path: string, token: string, more: Record<string, string> = { "carillon-hints": "names" }) =>
    fetch(`${cluster.url("a1")}/v1/${path}`, { headers: { authorization: `Bearer ${token}`, ...more } });
  const hints = async (...request: Parameters<typeof get>) =>
    parseHints((await get(...request)).headers.get("carillon-hints") ?? "");
  const common = { group: "high", version: expect.any(Number), nodes: high, urls: [], ranges: [], logs: [] };
  expect(await hints("kv/t/ada/1", root)).toEqual([{ ...common, ranges: [{ from: "m", to: null }] }]);
  expect(await hints("kv/t/ada/1", token!)).toEqual([{
    ...common,
    ranges: [{ from: "t/ada/", to: "t/ada0" }],
  }]);
  expect(await hints("logs/jobs", root, { "carillon-hints": "urls" }))
    .toEqual([{ ...common, logs: ["jobs"], urls: high.map((node) => cluster.url(node)) }]);
  for (const path of ["kv/t/bob/1", "kv?prefix=t/bob/", "logs/jobs"]) {
    expect(await hints(path, token!)).toEqual([]);
  }
  expect(await hints("kv/a", root)).toEqual([]);
  const plain = await get("kv/z", root, { origin: "https://app.example" });
  expect(plain.headers.get("carillon-hints")).toBeNull();
  expect(plain.headers.get("access-control-expose-headers")).toMatch(/Carillon-Region.*Carillon-Hints/);
});

slow.test("the coordinator is named only after eight to twelve commands of one loop, and with a grant", async () => {
  await using cluster = await twoShards({}, { options: () => ({ token: root }) });
  const client = await cluster.client("a2", root);
  await client.log("jobs").create({ group: "low" });
  const { token } = await client.admin.createToken("ada", {
    grants: [{ kind: "keys", prefix: "ada/", rights: ["read", "write"] }],
  });
  const after = async (writes: number, loop: string, path = "kv/ada/1", method = "PUT") => {
    for (let at = 1; at < writes; at++) await client.kv.put("a", "1");
    const { headers } = await fetch(`${cluster.url("a2")}/v1/${path}`, {
      method,
      headers: { authorization: `Bearer ${token}`, "carillon-hints": `loop=${loop}` },
    });
    return parseHints(headers.get("carillon-hints") ?? "")[0]?.coordinator ?? null;
  };
  // The nodes order commands of their own after a start.
  await cluster.sleep(3_000);
  const named = [];
  for (const writes of [8, 7, 8, 12, 13]) named.push(await after(writes, "1"));
  expect(named).toEqual([null, null, "a1", "a1", null]);
  expect(await after(8, "2")).toBeNull();
  expect(await after(8, "2", "kv/bob/1")).toBeNull();
  expect(await after(0, "2", "logs/jobs/records", "POST")).toBeNull();
  expect(await after(0, "2", "kv/ada/1", "GET")).toBeNull();
  expect(await after(0, "2")).toBe("a1");
});

slow.test("the hints of a batch name each range once, and fit into a proxy's buffer", async () => {
  const keys = (odd: number) =>
    Array.from({ length: 100 }, (_, at) => ({ from: tenant(2 * at + odd), to: tenant(2 * at + odd + 1) }));
  await using cluster = await twoShards({
    groups: [
      { name: "low", acceptors: low, learners: low, keys: keys(0) },
      { name: "high", acceptors: high, learners: high, keys: keys(1) },
    ],
  });
  const hintsOf = async (tenants: number): Promise<string> => {
    const calls = Array.from({ length: 400 }, (_, at) => ({ get: tenant(at % tenants) + at }));
    const response = await fetch(`${cluster.url("a1")}/v1/batch`, {
      method: "POST",
      headers: { "carillon-hints": "names" },
      body: JSON.stringify({ calls }),
    });
    await response.text();
    return response.headers.get("carillon-hints")!;
  };
  expect(parseHints(await hintsOf(6))[0]!.ranges).toEqual(keys(1).slice(0, 3));
  const many = await hintsOf(200);
  expect(many.length).toBeLessThanOrEqual(hintsBytesMax);
  expect(parseHints(many)[0]!.ranges.length).toBeGreaterThan(50);
});

slow.test("a client remembers 50 000 tenants, and ignores late and malformed hints", async () => {
  const routes = new Routes({ nodes: new Nodes(runtime, ["http://a"]), wantsUrls: false, onUnusable() {} });
  const learn = (group: string, version: number, at: number) =>
    routes.learn({
      header: () =>
        groupFields({ group, version, nodes: [], urls: [] }) +
        rangeField({ from: tenant(at), to: tenant(at + 1) }),
    });
  const groupOf = (at: number) => routes.shardOf({ key: `${tenant(at)}key` })?.lane.slice(1, -1);
  const all = Array.from({ length: 50_000 }, (_, at) => at * 7_919 % 50_000);
  for (const at of all) learn(`g${at % 3}`, 7, at);
  expect(all.filter((at) => groupOf(at) !== `g${at % 3}`)).toEqual([]);
  learn("late", 6, 0);
  for (
    const text of ["", "group=x&version=z&range=.", "group=x&version=7&range=*.*&range=YQ&range=Yg.YQ", "%"]
  ) {
    routes.learn({ header: () => text });
  }
  expect(groupOf(0)).toBe("g0");
  await elapse(2_001, "a restored cluster counts its versions anew");
  learn("restored", 1, 0);
  expect(groupOf(0)).toBe("restored");
});

test("the cache returns the latest range around a key, or nothing once it is full", () => {
  const prng = new Prng(testSeed);
  const letters = [..."abcdefghijklmnopqrst"];
  const [whole, small] = [Infinity, 500].map((bytesMax) =>
    new RangeCache<number>(bytesMax, () => prng.unit())
  );
  const model = new Map<string, number>();
  for (let value = 0; value < 500; value++) {
    const start = Math.floor(prng.range(0, letters.length));
    const range = { from: letters[start]!, to: letters[start + Math.floor(prng.range(1, 5))] ?? null };
    for (const cache of [whole!, small!]) cache.set(range, value);
    for (const key of letters) {
      if (key >= range.from && (range.to === null || key < range.to)) model.set(key, value);
    }
    expect(letters.map((key) => whole!.get(key))).toEqual(letters.map((key) => model.get(key)));
    expect(letters.filter((key) => (small!.get(key) ?? model.get(key)) !== model.get(key))).toEqual([]);
    expect(small!.size).toBeLessThanOrEqual(5);
  }
});
