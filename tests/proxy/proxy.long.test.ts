/**
 * A stock nginx that knows nothing of Carillon, with compression, rewritten host names and a path
 * rule, in front of three nodes.
 */
import { afterAll, beforeAll, expect } from "bun:test";
import { connect } from "node:net";
import { open } from "../../client.ts";
import { passByFetch, type Send, sendBy } from "../../edge/requests/send.ts";
import type { RealCluster } from "../harness/real_cluster.ts";
import { needs } from "../harness/prerequisite.ts";
import { nginx, Proxy, startCluster } from "./nginx.ts";

const behindNginx = needs("nginx", nginx !== null);

let cluster: RealCluster;
let proxy: Proxy;
beforeAll(async () => {
  if (nginx === null) return;
  cluster = await startCluster();
  proxy = await Proxy.start(cluster);
});
afterAll(async () => {
  await proxy?.[Symbol.asyncDispose]();
  await cluster?.[Symbol.asyncDispose]();
});

const ask = (path: string, init?: RequestInit): Promise<Response> => fetch(`${proxy.url}${path}`, init);
const inside = (path: string, init?: RequestInit): Promise<Response> =>
  fetch(`${cluster.nodes[0]!.url}${path}`, init);

/** Sends the path verbatim; `fetch` would normalize it. */
function status(method: string, path: string, url: string = proxy.url): Promise<number> {
  const { hostname, port } = new URL(url);
  return new Promise((resolve, reject) => {
    let text = "";
    const socket = connect(Number(port), hostname, () => {
      socket.write(
        `${method} ${path} HTTP/1.1\r\nHost: carillon\r\nContent-Length: 7\r\nConnection: close\r\n\r\nstolen!`,
      );
    });
    socket.on("data", (chunk) => text += chunk.toString("latin1"));
    socket.on("error", reject);
    socket.on("close", () => resolve(Number(/^HTTP\/1.1 (\d+)/.exec(text)?.[1])));
  });
}

behindNginx(
  "compare-and-set works with the ETag that the proxy weakened when it compressed the value",
  async () => {
    const headers = { "content-type": "application/json" };
    const value = JSON.stringify({ text: "long enough to be compressed ".repeat(20) });
    expect((await ask("/v1/kv/public/cas", { method: "PUT", headers, body: value })).status).toBe(201);
    const got = await ask("/v1/kv/public/cas", { headers: { "accept-encoding": "gzip" } });
    const tag = got.headers.get("etag")!;
    expect([await got.text(), tag.startsWith('W/"')]).toEqual([value, true]);
    const replace = (): Promise<Response> =>
      ask("/v1/kv/public/cas", { method: "PUT", headers: { ...headers, "if-match": tag }, body: "{}" });
    expect([(await replace()).status, (await replace()).status]).toEqual([204, 412]);
    expect((await ask("/v1/kv/public/cas", { headers: { "if-none-match": tag } })).status).toBe(200);
  },
);

behindNginx("keys go through as they are", async () => {
  for (
    const key of [
      "a%2Fb",
      "a//b",
      "sp%20ace",
      "%25",
      "%C3%A9",
      "back%5Cslash",
      "q%3Fuery",
      "https://example.com/",
      "a//b//c",
    ]
  ) {
    expect((await ask(`/v1/kv/public/${key}`, { method: "PUT", body: key })).status).toBe(201);
    expect(
      await (await inside(
        `/v1/kv?key64=${Buffer.from(`public/${decodeURIComponent(key)}`).toString("base64url")}`,
      )).text(),
    ).toBe(key);
  }
});

behindNginx("the proxy does not buffer streams", async () => {
  await inside("/v1/logs/orders", { method: "PUT" });
  for (const accept of ["text/event-stream", "application/x-ndjson"]) {
    const reader = (await ask("/v1/logs/orders/records?follow&from=tail-0", { headers: { accept } })).body!
      .getReader();
    await reader.read();
    await inside("/v1/logs/orders/records", { method: "POST", body: accept });
    const { value } = await reader.read();
    expect(new TextDecoder().decode(value)).toContain(`"text":"${accept}"`);
    await reader.cancel();
  }
});

behindNginx("the library tails a log as CBOR, without a delay", async () => {
  await inside("/v1/logs/orders", { method: "PUT" });
  const types: (string | null)[] = [];
  const send: Send = async (url, outgoing) => {
    const answer = await sendBy(passByFetch())(url, outgoing);
    types.push(answer.header("content-type"));
    return answer;
  };
  await using direct = await open(cluster.nodes[0]!.url);
  await using client = await open(proxy.url, { send });
  const { next: from } = await direct.log("orders").info();
  await direct.log("orders").append("0");
  for await (const record of client.log("orders").tail({ from })) {
    expect(record.text()).toBe(String(record.offset - from));
    if (record.text() === "3") break;
    await direct.log("orders").append(String(record.offset - from + 1));
  }
  expect(types).toEqual(["application/cbor-seq"]);
});

behindNginx("no spelling of a path gets past the path rule", async () => {
  expect((await inside("/v1/kv/secret/x", { method: "PUT", body: "kept" })).status).toBe(201);
  expect(await status("PUT", "/v1/kv/public/x")).toBe(201);
  const spellings = [
    "/v1/kv/secret/x",
    "/v1/kv/public/../secret/x",
    "/v1/kv/public/%2e%2e/secret/x",
    "/v1/kv/public/.%2E/secret/x",
    "/v1/kv/public/..%2fsecret%2fx",
    "/v1/kv/public/..\\secret/x",
    "/v1/kv/public/%2e%2e\\secret\\x",
    "/v1/kv/public\\..\\secret\\x",
    "/v1/kv/public/..%5csecret/x",
    "/v1/kv/public//../../secret/x",
    `/v1/kv/public/${"a/".repeat(20)}${"..\\".repeat(21)}secret/x`,
    `/v1/kv/public/a//b//c${"\\..".repeat(6)}\\secret/x`,
    "/v1//kv/secret/x",
    "/v1/kv?key64=c2VjcmV0L3g",
    "/v1/kv/public/?key64=c2VjcmV0L3g",
    "http://kv.example/v1/kv/public/..\\secret/x",
  ];
  for (const spelling of spellings) {
    await status("PUT", spelling);
    await status("DELETE", spelling);
    expect([spelling, await (await inside("/v1/kv/secret/x")).text()]).toEqual([spelling, "kept"]);
  }
  for (const key of ["secret/https://example.com/", "secret/a//b//c", `secret/${"a/".repeat(20)}x`]) {
    await inside(`/v1/kv/${key}`, { method: "PUT", body: "kept" });
    for (const method of ["GET", "PUT", "DELETE"]) {
      expect([key, await status(method, `/v1/kv/public/..\\${key}`)]).toEqual([key, 400]);
      // The node refuses it too, for proxies that pass it on.
      expect([key, await status(method, `/v1/kv/public/..\\${key}`, cluster.nodes[0]!.url)]).toEqual([
        key,
        400,
      ]);
    }
    expect(await (await inside(`/v1/kv/${key}`)).text()).toBe("kept");
  }
  for (const more of ["key=secret/x", "prefix64=c2VjcmV0", "pre%66ix=secret/", "PREFIX=secret/"]) {
    expect([more, await status("GET", `/v1/watch?prefix=public/&${more}`)]).toEqual([more, 403]);
  }
  const reads = [
    "/v1/kv?prefix=secret",
    "/v1/watch?prefix=secret/",
    "/v1/watch?key=secret/x",
    "/v1/watch?prefix=public/&prefix=secret/",
  ];
  expect(await Promise.all(reads.map((path) => status("GET", path)))).toEqual([403, 403, 403, 403]);
  const put = await inside("/v1/kv/public/gone", { method: "PUT", body: "mistake" });
  const version = put.headers.get("etag")!.slice(1, -1);
  await inside("/v1/kv/public/gone", { method: "DELETE" });
  for (const name of ["at", "%61t"]) {
    expect(await status("GET", `/v1/kv/public/gone?${name}=${version}`)).toBe(403);
  }
  const headers = { accept: "text/event-stream", "last-event-id": "0".repeat(20) };
  let events = "";
  for await (const chunk of (await ask("/v1/watch?prefix=public/", { headers })).body!) {
    if ((events += Buffer.from(chunk)).includes("caught-up")) break;
  }
  expect(events).not.toContain("mistake");
});

behindNginx("if no node responds, a browser is told to retry", async () => {
  await Promise.all(cluster.nodes.map((node) => node.kill()));
  const follow = await ask("/v1/logs/orders/records", { headers: { accept: "text/event-stream" } });
  expect([follow.status, follow.headers.get("content-type"), await follow.text()]).toEqual([
    200,
    "text/event-stream",
    "retry: 1000\n\n",
  ]);
  expect((await ask("/v1/kv/public/x")).status).toBe(502);
});
