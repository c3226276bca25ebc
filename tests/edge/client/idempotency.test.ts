/** Automatic retries over connections that break after the request and before the response. */
import { expect, test } from "bun:test";
import { type Carillon, CarillonError, type LocalCarillon, open } from "../../../mod.ts";
import { until } from "../../harness/until.ts";
import { brokenConnection, startServer } from "../../harness/server.ts";
import { onVirtualTime } from "../../harness/virtual_time.ts";

onVirtualTime();

interface Middlebox extends AsyncDisposable {
  readonly url: string;
  /** Responses that were dropped by cutting the connection. */
  readonly cuts: number;
}

/** Passes requests to the node, but cuts the connection instead of the first `count` responses. Liveness probes are exempt. */
async function cutting(node: LocalCarillon, count: number): Promise<Middlebox> {
  let cuts = 0;
  const server = await startServer(async (request) => {
    const response = await node.fetch(request);
    if (request.url.endsWith("/livez") || cuts >= count) return response;
    cuts++;
    return brokenConnection();
  });
  return {
    ...server,
    get cuts() {
      return cuts;
    },
  };
}

const anyNode = { durability: "memory", http: { host: "127.0.0.1", port: 0 } } as const;

async function failure(action: Promise<unknown>): Promise<CarillonError> {
  const error = await action.then(() => null, (thrown) => thrown);
  if (!(error instanceof CarillonError)) {
    throw new Error(`Cannot go on: expected a CarillonError, got ${error}`);
  }
  return error;
}

const writes:
  readonly (readonly [string, (carillon: Carillon, idempotencyKey: string) => Promise<object>])[] = [
    ["put", ({ kv }, idempotencyKey) => kv.put("k", "v", { idempotencyKey })],
    ["insert", ({ kv }, idempotencyKey) => kv.insert("k", "v", { idempotencyKey })],
    ["delete", ({ kv }, idempotencyKey) => kv.delete("there", { idempotencyKey })],
    ["append", (carillon, idempotencyKey) => carillon.log("audit").append("x", { idempotencyKey })],
    [
      "append at an offset",
      (carillon, idempotencyKey) => carillon.log("audit").append("x", { idempotencyKey, expect: 1 }),
    ],
    ["trim", (carillon, idempotencyKey) => carillon.log("audit").trim(1, { idempotencyKey })],
    [
      "append to several",
      async (carillon, idempotencyKey) => (await carillon.append(["audit"], ["x"], { idempotencyKey }))[0]!,
    ],
  ];

test.each(writes)(
  "%s with an idempotency key is retried until there is a response, and applied once",
  async (_, write) => {
    await using node = await open(anyNode);
    await node.log("audit").create();
    await node.log("audit").append("before");
    await node.kv.put("there", "x");
    await using middlebox = await cutting(node, 3);
    await using client = await open(middlebox.url);
    const result = await write(client, 'a "key" with \\ in it');
    expect([middlebox.cuts, (result as { replayed?: true }).replayed]).toEqual([3, true]);
    // The node reports the same for the same key. A second write without a key would have another outcome.
    expect(await write(node, 'a "key" with \\ in it')).toEqual(result);
    expect((await node.log("audit").info()).next).toBeLessThanOrEqual(2);
  },
);

test("a write without an idempotency key is not retried", async () => {
  await using node = await open(anyNode);
  await node.log("audit").create();
  await using middlebox = await cutting(node, 1);
  await using client = await open([middlebox.url, node.url!]);
  expect(await failure(client.log("audit").append("x"))).toMatchObject({
    code: "unreachable",
    outcome: "unknown",
  });
  expect([middlebox.cuts, (await node.log("audit").info()).next]).toEqual([1, 1]);
});

test("a transaction that only reads goes to the next node, as every read does", async () => {
  await using node = await open(anyNode);
  await using middlebox = await cutting(node, 1);
  await using client = await open([middlebox.url, node.url!]);
  expect(await client.txn().check("k", null).get("k").commit()).toMatchObject({ ok: true });
  expect(middlebox.cuts).toBe(1);
});

test("a lock survives the node that was asked for it", async () => {
  await using node = await open(anyNode);
  await using middlebox = await cutting(node, 1);
  await using client = await open([middlebox.url, node.url!]);
  // An orphaned entry would block the lock for an hour.
  await using lock = await client.kv.lock("x", { ttlMs: 3_600_000, waitMs: 10_000 });
  expect([middlebox.cuts, lock.signal.aborted]).toEqual([1, false]);
  expect((await node.kv.scan()).entries.map(({ version }) => version)).toEqual([lock.token]);
});

test("the next node is asked first, and the deadline ends it", async () => {
  await using node = await open(anyNode);
  await using middlebox = await cutting(node, Infinity);
  await using two = await open([middlebox.url, node.url!]);
  expect(await two.kv.put("k", "v", { idempotencyKey: "1" })).toMatchObject({
    ok: true,
    created: true,
    replayed: true,
  });
  expect(middlebox.cuts).toBe(1);

  await using one = await open(middlebox.url);
  const error = await failure(one.kv.put("k", "v", { idempotencyKey: "2", timeoutMs: 1_500 }));
  expect([error.code, error.outcome]).toEqual(["timeout", "unknown"]);
  expect(error.message).toContain("no response in 1500 ms");
  expect(middlebox.cuts).toBeGreaterThan(2);
  // The client's last attempt may still be running at the node.
  const again = await until(
    "the last attempt has ended",
    () =>
      node.kv.put("k", "v", { idempotencyKey: "2" }).catch((error) => {
        if (error.code !== "in-progress") throw error;
        return null;
      }),
  );
  expect(again).toMatchObject({ ok: true, created: false, replayed: true });
});

test("a refusal by the last node does not make an unknown outcome certain", async () => {
  await using node = await open(anyNode);
  await using guarded = await open({ ...anyNode, token: "a token nobody has told us" });
  await using middlebox = await cutting(node, Infinity);
  await using client = await open([middlebox.url, guarded.url!]);
  const error = await failure(client.kv.put("k", "v", { idempotencyKey: "1" }));
  expect([error.code, error.outcome]).toEqual(["unauthenticated", "unknown"]);
});
