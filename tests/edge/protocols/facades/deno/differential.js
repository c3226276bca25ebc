/**
 * Run by Deno with a seed and the URLs of empty databases. It sends the same random calls to Deno's local KV and to each
 * of them, and exits with an error at the first result, error or event that differs. It prints what it has compared.
 */
import { deepStrictEqual, ok } from "node:assert/strict";
import { Prng } from "../../../../../core/prng.ts";

const [seed, steps, ...urls] = Deno.args;
const prng = new Prng(Number(seed));
const pick = (items) => items[prng.below(items.length)];
const some = (most, make) => Array.from({ length: prng.below(most + 1) }, make);
const u64 = (value) => new Deno.KvU64(value);
const numbers = [0n, 1n, 7n, 7n, 2n ** 53n - 1n, 2n ** 63n, 2n ** 64n - 1n, 2n ** 64n - 5n];
const parts = ["a", "b", "a\0", 1, -2.5, 3n, true, Uint8Array.of(0, 255)];
const region = () => pick(["eu", "europe", "us"]);
const key = () => prng.below(30) === 0 ? [pick(["eu", "x".repeat(2_046)])] : [region(), pick(parts)];
const counter = () => [pick(["eu", "us"]), "n"];
const value = () =>
  pick([
    null,
    "é",
    { a: [1n, new Date(0)] },
    new Uint8Array(),
    Uint8Array.of(49, 50),
    new Uint8Array(40_000),
    u64(pick(numbers)),
  ]);
const watched = [["eu", "n"], ["us", "n"], ["eu", "a"]];

class Side {
  /** The versionstamps of this side's commits, which are compared by index. */
  stamps = [];
  events = [];
  #onEvent = () => {};

  constructor(kv) {
    this.kv = kv;
    (async () => {
      for await (const entries of kv.watch(watched)) {
        this.events.push(entries);
        this.#onEvent();
      }
    })();
  }

  /** Waits until the watch shows the current entries. */
  async settle() {
    const stamps = (entries) => entries?.map(({ versionstamp }) => versionstamp).join();
    const current = stamps(await this.kv.getMany(watched));
    while (stamps(this.events.at(-1)) !== current) await new Promise((resolve) => this.#onEvent = resolve);
  }

  comparable(item) {
    if (typeof item === "string" && /^[0-9a-f]{20}$/.test(item)) return this.stamps.indexOf(item);
    if (Array.isArray(item)) return item.map((one) => this.comparable(one));
    if (item?.constructor !== Object) return item;
    return Object.fromEntries(Object.entries(item).map(([name, one]) => [name, this.comparable(one)]));
  }

  async run(call) {
    try {
      const result = await call(this);
      if (result.ok) this.stamps.push(result.versionstamp);
      return this.comparable(result);
    } catch (error) {
      return { error: error.message };
    }
  }
}

function write() {
  const checks = pick([[], [], some(2, () => [counter(), pick(["current", "current", "absent", "other"])])]);
  const mutations = some(4, () =>
    pick([
      { type: "set", key: key(), value: value() },
      { type: "set", key: key(), value: value(), expireIn: 1e8 },
      { type: "set", key: counter(), value: u64(pick(numbers)) },
      { type: "delete", key: pick([key, counter])() },
      { type: "sum", key: counter(), value: u64(pick(numbers)) },
      { type: pick(["sum", "min", "max"]), key: counter(), value: u64(pick(numbers)) },
      { type: "set", key: [region(), "log"], value: value(), hasSuffix: true },
    ]));
  // Deno's local KV keeps the earlier mutations of a write that throws, so one that may throw has no others.
  const kept = prng.below(8) > 0 ? mutations : [{ type: pick(["sum", "max"]), key: key(), value: u64(1n) }];
  // Without a mutation, a commit has no versionstamp of its own.
  kept.push({ type: "delete", key: [pick(["eu", "us"]), "none"] });
  return async ({ kv }) => {
    const atomic = kv.atomic();
    for (const [key, kind] of checks) {
      const { versionstamp } = await kv.get(key);
      atomic.check({
        key,
        versionstamp: { current: versionstamp, absent: null, other: "f".repeat(20) }[kind],
      });
    }
    for (const { hasSuffix, ...one } of kept) {
      atomic.mutate(hasSuffix ? { ...one, key: [...one.key, kv.commitVersionstamp()] } : one);
    }
    return await atomic.commit();
  };
}

function list() {
  const prefix = [region()];
  const selector = pick([{ prefix: [] }, { prefix }, { prefix, start: [...prefix, pick(parts)] }, {
    start: key(),
    end: key(),
  }]);
  const options = { limit: pick([1, 3, 500]), batchSize: pick([1, 4, 100]), reverse: pick([true, false]) };
  if (options.limit === 500) options.batchSize = 100;
  return ({ kv }) => Array.fromAsync(kv.list(selector, options));
}

function get() {
  const keys = some(10, () => pick([key, counter])());
  return ({ kv }) => keys.length === 1 ? kv.get(keys[0]) : kv.getMany(keys);
}

const sides = await Promise.all([":memory:", ...urls].map(async (url) => new Side(await Deno.openKv(url))));
const seen = { committed: 0, failed: 0, errors: 0, entries: 0, events: 0 };
await Promise.all(sides.map((side) => side.settle()));
for (let step = 0; step < Number(steps); step++) {
  const call = pick([write, write, write, list, get])();
  const [expected, ...results] = await Promise.all(sides.map((side) => side.run(call)));
  for (const result of results) {
    const where = `seed ${seed}, step ${step}: ${Deno.inspect([expected, result], { depth: 5 })}`;
    // The client puts its own words before a server's error.
    if (expected.error !== undefined) ok(result.error?.includes(expected.error), where);
    else deepStrictEqual(result, expected, where);
  }
  if (expected.ok) await Promise.all(sides.map((side) => side.settle()));
  if (Array.isArray(expected)) seen.entries += expected.length;
  else if ("ok" in expected || "error" in expected) {
    seen[expected.ok ? "committed" : expected.error ? "errors" : "failed"]++;
  }
}
for (const side of sides) deepStrictEqual(side.comparable(side.events), sides[0].comparable(sides[0].events));
console.log(JSON.stringify({ ...seen, events: sides[0].events.length }));
Deno.exit(0);
