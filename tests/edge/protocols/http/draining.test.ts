/** A draining node completes its requests, and sends clients to other nodes. */
import { expect, test } from "bun:test";
import { startNodes } from "./nodes.ts";

test("a node that is draining serves reads, refuses writes, and closes each connection after its response", async () => {
  let draining = false;
  await using cluster = await startNodes({ nodes: [{ name: "n1" }] }, () => ({ draining: () => draining }));
  const [node] = cluster.nodes;
  const put = async () => await node!.request("/v1/kv/a", { method: "PUT", body: "1" });
  const outline = (
    { status, headers }: Response,
  ) => [status, headers.get("connection"), headers.get("retry-after")];
  expect(outline(await put())).toEqual([201, null, null]);
  draining = true;
  const refused = await put();
  // Clients that came back after one second met the port while it was being closed, and were cut off.
  expect(outline(refused)).toEqual([503, "close", "3"]);
  expect(await refused.json()).toMatchObject({ code: "draining", outcome: "none", retryable: true });
  expect(outline(await node!.request("/v1/kv/a"))).toEqual([200, "close", null]);
  expect(outline(await node!.request("/v1/kv/nothing"))).toEqual([404, "close", null]);
});
