/** Paths that mean one thing to this node and another to a URL parser on the way. */
import { afterAll, beforeAll, expect, test } from "bun:test";
import { startNodes, type TestCluster } from "./nodes.ts";

let cluster: TestCluster;
beforeAll(async () => {
  cluster = await startNodes({ nodes: [{ name: "n1" }] });
  for (const key of ["mail", "share/docs/x"]) {
    await cluster.nodes[0]!.request(`/v1/kv/${key}`, { method: "PUT", body: "before" });
  }
});
afterAll(() => cluster[Symbol.asyncDispose]());

/** As the runtimes hand it over: `new Request` would parse the path. */
function sent(method: string, path: string): Promise<Response> {
  const request = new Request("http://localhost/", {
    method,
    ...(method === "GET" ? {} : { body: "after" }),
  });
  return Promise.resolve(
    cluster.nodes[0]!.app.fetch(Object.defineProperty(request, "url", { value: `http://localhost${path}` })),
  );
}

test.each([
  ["PUT", "/v1/kv/share\\docs\\x"],
  ["PUT", "/v1/kv/tenants/../mail"],
  ["DELETE", "/v1/kv/tenants/%2e%2E/mail"],
  ["PUT", "/v1/kv/tenants/./mail"],
  ["PUT", "/v1/kv/tenants/.."],
  ["GET", "/v1/kv/tenants/../mail?consistency=local"],
  ["PUT", "/v1/logs/.."],
  ["POST", "/v1/logs/../append"],
  ["GET", "/readyz/.."],
])("%s %s is refused and touches no other key", async (method, path) => {
  const response = await sent(method, path);
  expect([response.status, await response.json()]).toMatchObject([400, { code: "bad-key", outcome: "none" }]);
  for (const key of ["mail", "share/docs/x"]) {
    expect(await (await cluster.nodes[0]!.request(`/v1/kv/${key}`)).text()).toBe("before");
  }
});

test("dots and backslashes that mean themselves are part of a key", async () => {
  for (const key of ["a/..b/.c/d..", "a%5Cb", "a%2F..%2Fb", "a//b/", "..."]) {
    expect([key, (await sent("PUT", `/v1/kv/${key}?timeout=5s`)).status]).toEqual([key, 201]);
  }
  const { entries } = await (await cluster.nodes[0]!.request("/v1/kv?keys-only&prefix=a")).json();
  expect(entries.map(({ key }: { key: string }) => key)).toEqual(["a/../b", "a/..b/.c/d..", "a//b/", "a\\b"]);
});
