/** The client under a `fetch` that caches as Next.js does. tests/package/nextjs.release.test.ts has the real one. */
import { expect, spyOn, test } from "bun:test";
import { open as connect } from "../../../client.ts";
import { open } from "../../../mod.ts";

type Init = RequestInit & { readonly next?: unknown };

/** Reads a key before and after a change. `marks`: properties of the wrapper. */
async function readTwice(marks: object): Promise<{ values: unknown[]; sent: Init[] }> {
  await using node = await open();
  const [plain, cache, sent, values] = [fetch, new Map<string, Response>(), [] as Init[], [] as unknown[]];
  globalThis.fetch = Object.assign(async (url: string, init: Init) => {
    sent.push(init);
    const key = JSON.stringify([url, init.headers]);
    if (!cache.has(key)) cache.set(key, await node.fetch(new Request(url, init)));
    return cache.get(key)!.clone();
  }, marks) as never;
  try {
    for (const price of ["10", "20"]) {
      await node.kv.put("price", price);
      await using client = await connect("http://localhost:4100");
      values.push((await client.kv.get("price"))?.text());
    }
  } finally {
    globalThis.fetch = plain;
  }
  return { values, sent };
}

test("a read is neither cached nor memoized, and does not make its page dynamic", async () => {
  const { values, sent } = await readTwice({ __nextPatched: true });
  expect(values).toEqual(["10", "20"]);
  expect(sent.map(({ cache, next, signal }) => [cache, next, signal instanceof AbortSignal]))
    .toEqual(Array(2).fill([undefined, { internal: true }, true]));
});

test("also behind another wrapper", async () => {
  Reflect.set(globalThis, Symbol.for("next-patch"), true);
  const { values } = await readTwice({}).finally(() =>
    Reflect.deleteProperty(globalThis, Symbol.for("next-patch"))
  );
  expect(values).toEqual(["10", "20"]);
});

test("other wrappers get only standard options", async () => {
  const { sent } = await readTwice({});
  expect(Object.keys(sent[0]!)).toEqual(["method", "headers", "signal", "redirect"]);
});

test("reads do not use the wall clock, which would keep Next.js from prerendering their page", async () => {
  await using node = await open();
  await node.kv.put("price", "10");
  using _fetch = spyOn(globalThis, "fetch").mockImplementation(
    ((url: string, init: Init) => node.fetch(new Request(url, init))) as never,
  );
  await using client = await connect("http://localhost:4100");
  const readers: string[] = [];
  const now = Date.now;
  using _now = spyOn(Date, "now").mockImplementation(() => (readers.push(new Error().stack!), now()));
  await client.kv.get("price");
  const entries = await Promise.all(Array.from({ length: 50 }, () => client.kv.get("price")));
  expect(entries.map((entry) => entry?.text())).toEqual(Array(50).fill("10"));
  // The node in this process has its own clock.
  expect(readers.filter((stack) => !stack.includes("edge/runtime/clock.ts"))).toEqual([]);
});
