/** A policy sees decoded keys, ranges, logs, groups and transaction steps, however a request spells them. */
import { afterAll, beforeAll, expect, test } from "bun:test";
import { needsOf } from "../../../edge/access/intents.ts";
import type { Need, Policy } from "../../../edge/access/policy.ts";
import type { Service } from "../../../edge/access/service.ts";
import type { Session } from "../../../edge/access/session.ts";
import { Tokens } from "../../../edge/access/tokens.ts";
import { kvOperations } from "../../../services/operations/kv.ts";
import { startNodes, type TestCluster, type TestNode } from "../protocols/http/nodes.ts";

const seen: Need[] = [];

/** Keys under `shop/`, reading under `public/`, appending to and consuming `orders`, and sending to `main`. */
const policy: Policy = {
  allows(_, need) {
    seen.push(need);
    switch (need.resource) {
      case "keys": {
        const within = (name: string): boolean =>
          need.from >= `${name}/` && need.to !== null && need.to <= `${name}0`;
        return within("shop") || need.right === "read" && within("public");
      }
      case "log":
        return need.name === "orders" && (need.right === "append" || need.right === "consume");
      case "group":
        return need.name === "main" && need.right === "send";
      default:
        return false;
    }
  },
};

let cluster: TestCluster;
let node: TestNode;
let service: Service;
beforeAll(async () => {
  cluster = await startNodes({ nodes: [{ name: "n1" }] }, () => ({ tokens: new Tokens(["shop"]), policy }));
  node = cluster.nodes[0]!;
  service = (node.access.authenticate({ token: "shop", tokenField: "token" }) as Session).service;
  for (const key of ["secret", "public/a", "shop/a", "shopping"]) await node.services.kv.put(key, "before");
  for (const name of ["orders", "audit"]) await node.services.log(name).create();
});
afterAll(() => cluster[Symbol.asyncDispose]());

function send(method: string, path: string, body?: string): Promise<Response> {
  const type = path === "/v1/kv" ? "application/x-ndjson" : "application/json";
  const headers = { authorization: "Bearer shop", "content-type": type };
  return node.request(path, { method, headers, ...body !== undefined && { body } });
}

const lines = (...keys: string[]): string => keys.map((key) => JSON.stringify({ key, text: "x" })).join("\n");

test.each<[string, string, string?]>([
  ["GET", "/v1/kv/secret"],
  ["GET", "/v1/kv/shopping"],
  ["GET", `/v1/kv?key64=${btoa("secret")}`],
  ["PUT", "/v1/kv/public%2Fa", "x"],
  ["GET", "/v1/kv?prefix=shop"],
  ["GET", "/v1/kv?start=shop/"],
  ["GET", "/v1/watch?start=shop/&end=t"],
  ["DELETE", "/v1/kv?prefix=public/"],
  ["DELETE", "/v1/kv?everything"],
  ["POST", "/v1/add?prefix=shop", "x"],
  ["POST", "/v1/kv", lines("shop/b", "secret")],
  ["POST", "/v1/txn", '{"ops":[{"put":"shop/b","text":"x"},{"get":"secret"}]}'],
  ["POST", "/v1/txn", '{"checks":[{"key":"secret","text":"before"}],"ops":[{"delete":"shop/a"}]}'],
  ["POST", "/v1/txn", '{"ops":[{"delete":"shop/a"},{"append":"audit","text":"x"}]}'],
  ["POST", "/v1/txn", '{"ops":[{"list":"sho"}]}'],
  ["POST", "/v1/append?logs=orders,audit", "x"],
  ["GET", "/v1/logs/orders/records"],
  ["POST", "/v1/logs/orders/consumers/c/take?failures=audit"],
  ["GET", "/v1/deliveries?groups=main"],
])("%s %s %s is refused as a whole", async (method, path, body = undefined) => {
  const before = node.services.digest();
  const response = await send(method, path, body);
  expect([response.status, await response.json()]).toMatchObject([403, {
    code: "forbidden",
    outcome: "none",
  }]);
  await node.services.barrier();
  expect(node.services.digest()).toEqual(before);
});

test.each<[string, string, string?]>([
  ["GET", "/v1/kv/public/a"],
  ["PUT", "/v1/kv/%73hop%2Fb", "x"],
  ["GET", "/v1/kv?start=shop/&end=shop/z"],
  ["GET", "/v1/watch?prefix=shop/&limit=1"],
  ["POST", "/v1/add?prefix=shop/", "x"],
  ["POST", "/v1/kv", lines("shop/b", "shop/c")],
  ["POST", "/v1/txn", '{"ops":[{"get":"public/a"},{"sum":"shop/n"},{"append":"orders","text":"x"}]}'],
  ["POST", "/v1/logs/orders/consumers/c/take"],
  ["POST", "/v1/multicast?groups=main", "x"],
])("%s %s %s is allowed", async (method, path, body = undefined) => {
  const response = await send(method, path, body);
  expect([response.ok, await response.text()]).toEqual([true, expect.any(String)]);
});

test("text and bytes are the same key, and each step of a transaction has its own need", async () => {
  seen.length = 0;
  await service.txn().check("public/a", null).put(new TextEncoder().encode("shop/é"), "x").get("shop/é")
    .list("public/").append("orders", "x").commit();
  const key = { from: "shop/\xc3\xa9", to: "shop/\xc3\xa9\0" };
  expect(seen).toEqual([
    { resource: "keys", right: "read", from: "public/a", to: "public/a\0" },
    { resource: "keys", right: "write", ...key },
    { resource: "keys", right: "read", ...key },
    { resource: "keys", right: "read", from: "public/", to: "public0" },
    { resource: "log", right: "append", name: "orders" },
  ]);
});

test("neither a cursor nor a field that scans ignore leads outside the allowed range", async () => {
  const { cursor } = await node.services.kv.scan({ limit: 1 });
  const { entries } = await service.kv.scan({ prefix: "shop/", cursor: cursor! });
  expect([...new Set(entries.map(({ key }) => key.slice(0, 5)))]).toEqual(["shop/"]);
  await expect(service.kv.scan({ key: "shop/a" } as object)).rejects.toMatchObject({ code: "forbidden" });
});

test("authorizing a request by one intent does not authorize its other calls", async () => {
  const session = node.access.authenticate({ token: "shop", tokenField: "token" }) as Session;
  const admitted = session.admit(false, 0);
  session.authorize(needsOf(kvOperations.get, ["shop/a"]));
  await expect(session.service.kv.get("secret")).rejects.toThrow(
    'Cannot serve this request: the caller lacks the right "read" on key "secret"',
  );
  admitted.leave();
});
