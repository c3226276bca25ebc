/** `?node=NAME`: through one node, a client can reach every other one. Over real sockets. */
import { afterAll, beforeAll, expect, test } from "bun:test";
import type { SendToNode } from "../../../../edge/access/access.ts";
import type { Session } from "../../../../edge/access/session.ts";
import { Tokens } from "../../../../edge/access/tokens.ts";
import { notSent } from "../../../../edge/requests/failure.ts";
import { passByFetch } from "../../../../edge/requests/send.ts";
import { PeerNetwork } from "../../../harness/peer_network.ts";
import { type Server, silence, startServer } from "../../../harness/server.ts";
import { elapse } from "../../../harness/until.ts";
import { onVirtualTime } from "../../../harness/virtual_time.ts";
import { startNodes, type TestCluster, type TestNode } from "./nodes.ts";

onVirtualTime();

let cluster: TestCluster;
const servers = new Map<string, Server>();
const url = (name: string): string => servers.get(name)!.url;
const seen: string[] = [];

beforeAll(async () => {
  for (const name of ["n1", "n2", "n3"]) {
    const fetch = (request: Request): Response | Promise<Response> => {
      seen.push(`${name} ${request.method} ${request.url.slice(url(name).length)}`);
      return cluster.nodes.find((node) => node.name === name)!.app.fetch(request);
    };
    servers.set(name, await startServer(fetch));
  }
  servers.set("silent", await startServer(silence));
  cluster = await startNodes({
    nodes: [
      ...["n1", "n2", "n3"].map((name) => ({ name, http: url(name) })),
      { name: "hidden" },
      { name: "gone", http: "http://127.0.0.1:9" },
      { name: "silent", http: url("silent") },
      // Its address is that of another node.
      { name: "mistaken", http: `${url("n2")}/` },
    ],
    // n3 learns only one of the two groups.
    groups: [
      { name: "eu", acceptors: ["n1", "n2"], learners: ["n1", "n2"], keys: [{ to: "m" }] },
      { name: "us", acceptors: ["n1", "n2", "n3"], learners: ["n1", "n2", "n3"], keys: [{ from: "m" }] },
    ],
  }, (_, { nodes }) => ({
    tokens: new Tokens(["open sesame"]),
    // Sockets stand in for the links.
    sendToNode(node, path, outgoing) {
      const { http } = nodes.find(({ id }) => id === node)!;
      return http === ""
        ? Promise.reject(notSent("there is no link to it"))
        : passByFetch()(http.replace(/\/$/, "") + path, outgoing);
    },
  }), { peers: new PeerNetwork() });
});
afterAll(async () => {
  for (const server of servers.values()) await server[Symbol.asyncDispose]();
  await cluster[Symbol.asyncDispose]();
});

function ask(at: string, path: string, init: RequestInit = {}): Promise<Response> {
  const headers = { authorization: "Bearer open sesame", ...init.headers as Record<string, string> };
  return fetch(url(at) + path, { ...init, headers });
}

test("every route under /v1 and /metrics can be addressed to each node", async () => {
  for (const name of ["n1", "n2", "n3"]) {
    const status = await ask("n1", `/v1/cluster?node=${name}`);
    expect((await status.json()).node).toBe(name);
    expect([status.headers.get("carillon-served-by"), status.headers.get("carillon-via")])
      .toEqual([name, name === "n1" ? null : "n1"]);
    expect(await (await ask("n2", `/metrics?node=${name}`)).text()).toContain(`,node="${name}"} 1\n`);
    expect((await (await ask("n3", `/v1/links?node=${name}`)).json()).node).toBe(name);
  }
  expect(seen).toContain("n3 GET /metrics?node=n3");
});

test("writes, conditions, bodies and streams go to the named node", async () => {
  const written = await ask("n1", "/v1/kv/zoe?timeout=5s&node=n2", { method: "PUT", body: "hello" });
  expect([written.status, written.headers.get("carillon-served-by")]).toEqual([201, "n2"]);
  const again = await ask("n1", "/v1/kv/zoe?node=n1", {
    method: "PUT",
    body: "x",
    headers: { "if-none-match": "*" },
  });
  expect([again.status, again.headers.get("carillon-served-by")]).toEqual([412, "n1"]);
  const stream = await ask("n1", "/v1/watch?key=zoe&node=n3&limit=1");
  expect([stream.headers.get("carillon-served-by"), await stream.text()]).toEqual([
    "n3",
    expect.stringContaining('"text":"hello"'),
  ]);
  expect((await ask("n1", "/v1/kv/zoe?node=n3", { method: "HEAD" })).headers.get("content-length")).toBe("5");
});

test("a named node that does not hold the data forwards the request once more", async () => {
  const written = await ask("n2", "/v1/kv/ada?node=n3", { method: "PUT", body: "hello" });
  expect([written.status, written.headers.get("carillon-via")]).toEqual([201, "n2, n3"]);
  expect(written.headers.get("carillon-served-by")).toMatch(/n[12]/);
  expect(await (await ask("n3", "/v1/kv/ada?node=n3")).text()).toBe("hello");
});

test("a page of the first node's own origin may write through it", async () => {
  const headers = { origin: url("n1") };
  expect((await ask("n1", "/v1/kv/zed?node=n2", { method: "PUT", body: "x", headers })).status).toBe(201);
});

test("an error names its cause", async () => {
  const refusal = async (path: string, init?: RequestInit): Promise<Record<string, unknown>> => {
    const { status, code, detail, outcome } = await (await ask("n1", path, init)).json();
    return { status, code, detail, outcome };
  };
  expect(await refusal("/v1/nodes?node=n22")).toEqual({
    status: 400,
    code: "bad-request",
    detail:
      'Cannot forward to node "n22": this cluster has n1, n2, n3, hidden, gone, silent, mistaken; did you mean "n2"?',
    outcome: "none",
  });
  expect(await refusal("/v1/nodes?node=hidden")).toEqual({
    status: 502,
    code: "unreachable",
    detail: "Cannot get a response from node hidden: there is no link to it; " +
      "nothing was done, so retry later, or use another node",
    outcome: "none",
  });
  expect(await refusal("/v1/kv/k?node=gone", { method: "PUT", body: "x" })).toEqual({
    status: 502,
    code: "unreachable",
    detail: "Cannot get a response from node gone: no server is listening; " +
      "nothing was done, so retry later, or use another node",
    outcome: "none",
  });
  expect(await refusal("/v1/kv/k?node=silent&timeout=2s", { method: "PUT", body: "x" })).toEqual({
    status: 502,
    code: "unreachable",
    detail: expect.stringMatching(
      /^Cannot get a response from node silent: it has not responded within (1\d\d\d|2\d\d\d|3000) ms; the write may/,
    ),
    outcome: "unknown",
  });
  expect(await refusal("/v1/nodes?node=mistaken")).toEqual({
    status: 508,
    code: "unreachable",
    detail: "Cannot serve this request: node n1 sent this to node n2, but it is for node mistaken; " +
      "compare their configurations",
    outcome: "none",
  });
  expect((await fetch(`${url("n1")}/v1/nodes?node=n2`)).status).toBe(401);
  // Health is about the node that is asked, and needs no token.
  expect((await fetch(`${url("n1")}/livez?node=n2`)).status).toBe(400);
});

test("the timeout is that of the request, for its body too, and a wrong one is refused", async () => {
  const asked: string[] = [];
  const sendToNode: SendToNode = (_, path, { method, headers }) => {
    asked.push(`${path.slice(path.indexOf("?"))} ${headers["carillon-timeout"]}`);
    return Promise.resolve(method === "GET" ? Response.json({}) : new Response(null, { status: 204 }));
  };
  await using pair = await startNodes(
    { nodes: [{ name: "n1" }, { name: "n2", http: "http://n2" }] },
    () => ({ sendToNode, limits: { timeoutMs: 300 } }),
  );
  const { request } = pair.nodes[0]!;
  const slow = new ReadableStream<Uint8Array>({
    async start(controller) {
      await elapse(1_000, "a body that takes longer than the default timeout");
      controller.close();
    },
  });
  const upload = { method: "PUT", body: slow, duplex: "half" } as RequestInit;
  expect((await request("/v1/kv/k?node=n2&timeout=1m", upload)).status).toBe(204);
  expect(asked.splice(0)).toEqual([expect.stringMatching(/^\?node=n2 [1-5]\d{4}ms$/)]);

  const refused = await request("/v1/kv/k?node=n2&timeout=banana");
  expect([refused.status, (await refused.json()).parameter, asked]).toEqual([400, "timeout", []]);
  // Not every route has a use for the header, and one that has none does not check it.
  const headers = { "carillon-timeout": "banana" };
  expect(await (await request("/v1/nodes?node=n2", { headers })).json()).toEqual({});
  expect(asked).toEqual([expect.stringMatching(/^\?node=n2 ([12]?\d?\d|300)ms$/)]);
});

test("every caller without a root token is marked as restricted", async () => {
  const sendToNode: SendToNode = (_, __, { headers }) =>
    Promise.resolve(Response.json("carillon-restricted" in headers));
  await using pair = await startNodes({ nodes: [{ name: "n1" }, { name: "n2" }] }, (name) => ({
    sendToNode,
    tokens: new Tokens(name === "n1" ? ["root"] : []),
  }));
  const [guarded, open] = pair.nodes;
  const admin =
    (guarded!.access.authenticate({ token: "root", tokenField: "token" }) as Session).service.admin;
  const { token } = await admin.createToken("scoped", {
    grants: [{ kind: "keys", prefix: "a", rights: ["read"] }],
  });
  const isMarked = async (node: TestNode, to: string, token: string): Promise<boolean> =>
    await (await node.request(`/v1/nodes?node=${to}`, { headers: { authorization: `Bearer ${token}` } }))
      .json();
  expect([
    await isMarked(guarded!, "n2", "root"),
    await isMarked(guarded!, "n2", token!),
    await isMarked(open!, "n1", "any"),
  ])
    .toEqual([false, true, false]);
});
