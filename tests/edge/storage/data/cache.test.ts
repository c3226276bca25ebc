/** The cache of items read from disk. */
import { expect, test } from "bun:test";
import { Prng } from "../../../../core/prng.ts";
import { Cache } from "../../../../edge/storage/data/cache.ts";

test("a cache stays within its bytes, and keeps what was used last", () => {
  const cache = new Cache(100_000);
  const random = new Prng(1);
  const sizes = Array.from({ length: 500 }, () => random.below(20_000));
  for (let n = 0; n < 20_000; n++) {
    const key = random.below(500);
    const item = cache.get(key) ?? new Uint8Array(sizes[key]!);
    expect(item.byteLength).toBe(sizes[key]!);
    cache.set(key, item);
    expect(cache.bytes).toBeLessThanOrEqual(100_000);
    // An oversized item does not evict the others.
    if (sizes[key]! <= 12_500) expect(cache.get(key)).toBe(item);
    else expect(cache.get(key)).toBeUndefined();
  }
  const held = sizes.flatMap((size, key) => cache.get(key) === undefined ? [] : [size + 200]);
  expect(held.reduce((sum, bytes) => sum + bytes, 0)).toBe(cache.bytes);
  expect(cache.bytes).toBeGreaterThan(40_000);
});

test("an item that is read again and again stays while others come and go", () => {
  const cache = new Cache(10_000);
  for (let key = 0; key < 100; key++) {
    cache.set(key, new Uint8Array(1_000));
    expect(cache.get(0)).toBeDefined();
  }
  expect([cache.get(50), cache.hits, cache.misses]).toEqual([undefined, 100, 1]);
});
