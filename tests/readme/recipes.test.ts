/**
 * The stores of docs/building/library.md, with the real packages. Keyv's suite takes the test runner as an argument, and
 * never loads its dependencies vitest and sqlite3, so package.json replaces them with compat/empty-package.
 */
import keyvSuite, { keyvIteratorTests } from "@keyv/test-suite";
import { afterAll, afterEach, beforeAll, beforeEach, describe, expect, test } from "bun:test";
import Keyv from "keyv";
import * as unstorage from "unstorage";
import type { Kv } from "../../mod.ts";
import type { Cluster } from "../harness/cluster.ts";
import { onVirtualTime } from "../harness/virtual_time.ts";
import { started } from "../services/revert/kit.ts";
import { guides } from "./guides.ts";

onVirtualTime();

/** What a block of the page exports under this name. */
function exported<T>(name: string): T {
  const { blocks } = guides.find(({ path }) => path === "docs/building/library.md")!;
  const { code } = blocks.find(({ code }) => code.includes(`export const ${name} `))!;
  const body = new Bun.Transpiler({ loader: "ts" }).transformSync(code)
    .replace(/^import (\{.*\}) from "unstorage";/m, "const $1 = unstorage;").replace("export const", "const");
  return new Function("unstorage", `${body}; return ${name};`)(unstorage);
}

let cluster: Cluster;
let kv: Kv;
beforeAll(async () => {
  cluster = await started(1);
  ({ kv } = await cluster.client(1));
});
afterAll(() => cluster[Symbol.asyncDispose]());

describe("Keyv", () => {
  const store = () => exported<(kv: Kv) => object>("keyvStore")(kv);
  let count = 0;
  const it = (name: string, body: (context: object) => Promise<void>): void => {
    count++;
    test(name, async () => void await body({ expect }));
  };
  for (const suite of [keyvSuite, keyvIteratorTests]) {
    suite({ it, beforeEach, afterEach } as never, Keyv, store);
  }

  test("the suite is complete, and the cluster deletes an expired entry", async () => {
    expect(count).toBe(42);
    await new Keyv({ store: store() }).set("brief", 1, 500);
    expect((await kv.count({ prefix: "keyv/" })).count).toBe(1);
    await cluster.sleep(2_000);
    expect((await kv.count({ prefix: "keyv/" })).count).toBe(0);
  });

  test("a negative TTL has expired, and an infinite one never does", async () => {
    const keyv = new Keyv({ store: store() });
    expect([await keyv.set("a", 1, Infinity), await keyv.get("a")]).toEqual([true, 1]);
    expect([await keyv.set("a", 2, -1), await keyv.get("a")]).toEqual([true, undefined]);
  });

  test("without Keyv's prefix, clear() deletes its own namespace", async () => {
    const caches = ["a", "a/b"].map((namespace) =>
      new Keyv({ store: store(), namespace, useKeyPrefix: false })
    );
    for (const keyv of caches) await keyv.set("key", 1);
    await caches[0]!.clear();
    expect(await Promise.all(caches.map((keyv) => keyv.get("key")))).toEqual([undefined, 1]);
  });
});

test("unstorage stores, lists, expires and clears its items, and no others", async () => {
  const driver = exported<(options: object) => unstorage.Driver>("carillonDriver");
  const storage = unstorage.createStorage({ driver: driver({ kv }) }).mount(
    "cache",
    driver({ kv, root: "c/" }),
  );
  await storage.setItems<unstorage.StorageValue>([{ key: "user/ada", value: { age: 36 } }, {
    key: "users",
    value: 1,
  }]);
  await storage.setItem("cache:page", "<p>", { ttl: 1 });
  await storage.setItemRaw("logo", Uint8Array.of(0, 127));
  expect(await storage.getKeys()).toEqual(["cache:page", "logo", "user:ada", "users"]);
  expect(await storage.getKeys("user")).toEqual(["user:ada"]);
  expect(await storage.getItem<unknown>("user:ada")).toEqual({ age: 36 });
  expect([...await storage.getItemRaw("logo")]).toEqual([0, 127]);
  await storage.removeItem("users");
  expect([await storage.hasItem("users"), await storage.getItem("users")]).toEqual([false, null]);
  expect(await storage.hasItem("cache:page")).toBeTrue();
  await cluster.sleep(2_000);
  expect(await storage.hasItem("cache:page")).toBeFalse();
  await kv.put("storage", "not an item");
  await storage.clear();
  expect([await storage.getKeys(), (await kv.get("storage"))!.text()]).toEqual([[], "not an item"]);
});
