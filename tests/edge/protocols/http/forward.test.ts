/** Any node serves any request, through a peer call to a node that has the data. */
import { afterAll, beforeAll, describe, expect, test } from "bun:test";
import { runtime } from "#runtime";
import { CarillonError } from "../../../../core/errors.ts";
import { Admission } from "../../../../edge/access/admission.ts";
import { PeerNetwork } from "../../../harness/peer_network.ts";
import { type Server, startServer } from "../../../harness/server.ts";
import { slow } from "../../../harness/slow.ts";
import { elapse, until } from "../../../harness/until.ts";
import { onVirtualTime } from "../../../harness/virtual_time.ts";
import { startNodes, type TestCluster } from "./nodes.ts";

onVirtualTime();

const groups = [
  { name: "eu", learners: ["n1", "n2"], keys: [{ to: "m" }] },
  { name: "us", learners: ["n1", "n2", "n3"], keys: [{ from: "m" }] },
];

describe("forwarding", () => {
  let cluster: TestCluster;
  const peers = new PeerNetwork();
  const servers = new Map<string, Server>();
  const url = (name: string): string => servers.get(name)!.url;
  beforeAll(async () => {
    for (const name of ["n1", "n2", "n3"]) {
      const fetch = (request: Request): Response | Promise<Response> =>
        cluster.nodes.find((node) => node.name === name)!.app.fetch(request);
      servers.set(name, await startServer(fetch));
    }
    const nodes = ["n1", "n2", "n3"].map((name) => ({ name, http: url(name) }));
    cluster = await startNodes({ nodes, groups }, undefined, { peers });
  });
  afterAll(async () => {
    for (const server of servers.values()) await server[Symbol.asyncDispose]();
    await cluster[Symbol.asyncDispose]();
  });

  test("a transaction is committed by a node that has all of it", async () => {
    const post = (name: string, body: unknown): Promise<Response> =>
      fetch(`${url(name)}/v1/txn`, { method: "POST", body: JSON.stringify(body) });
    await cluster.nodes[0]!.services.log("transfers").create({ group: "eu" });
    const done = await post("n3", { ops: [{ sum: "a/count" }, { append: "transfers", text: "x" }] });
    expect([done.status, (await done.json()).results]).toEqual([200, [{ value: 1 }, { offset: 0 }]]);
    expect(done.headers.get("carillon-served-by")).not.toBe("n3");
    // The third node learns one of these groups, and asks the others whether all checks hold.
    const apart = await post("n1", { ops: [{ sum: "a/count" }, { sum: "z/count" }] });
    expect([apart.status, (await apart.json()).results]).toEqual([200, [{ value: 2 }, { value: 1 }]]);
  });

  test("reads, writes and conditions work at a node that has none of it", async () => {
    const at = `${url("n3")}/v1/kv/ada?timeout=50s`;
    const written = await fetch(at, {
      method: "PUT",
      body: "hello",
      headers: { "content-type": "text/plain" },
    });
    expect([written.status, written.headers.get("carillon-via")]).toEqual([201, "n3"]);
    expect(["n1", "n2"]).toContain(written.headers.get("carillon-served-by")!);
    const lost = await fetch(at, { method: "PUT", body: "again", headers: { "if-none-match": "*" } });
    expect([lost.status, lost.headers.get("etag")]).toEqual([412, written.headers.get("etag")]);
    const read = await fetch(at, { headers: { "accept-encoding": "gzip" } });
    expect([read.headers.get("etag"), await read.text(), read.headers.get("content-type")]).toEqual([
      written.headers.get("etag"),
      "hello",
      "text/plain",
    ]);
    const head = await fetch(at, { method: "HEAD" });
    expect([head.status, head.headers.get("content-length")]).toEqual([200, "5"]);
    expect((await fetch(at, { method: "DELETE" })).status).toBe(204);
    const absent = await fetch(at);
    expect([absent.status, absent.headers.get("carillon-via")]).toEqual([404, "n3"]);
    // It serves the groups that it replicates without forwarding.
    expect((await fetch(`${url("n3")}/v1/kv/zoe`, { method: "PUT", body: "x" })).headers.get("carillon-via"))
      .toBe(null);
  });

  test("bad requests are refused the same way through another node", async () => {
    const limit = await fetch(`${url("n3")}/v1/kv/big`, { method: "PUT", body: "x".repeat((1 << 20) + 1) });
    expect([limit.status, (await limit.json()).limit]).toEqual([413, 1 << 20]);
    const far = await fetch(`${url("n3")}/v1/kv/big`, { method: "PUT", body: "x".repeat(3 << 20) });
    expect(far.status).toBe(413);
    expect((await fetch(`${url("n3")}/v1/kv/a?x=1`)).status).toBe(400);
    expect((await fetch(`${url("n3")}/v1/logs/none/records`)).status).toBe(404);
  });

  test("records are streamed as they arrive, and nothing is left at any node when the client leaves", async () => {
    const n3 = url("n3");
    expect((await fetch(`${n3}/v1/logs/l`, { method: "PUT" })).status).toBe(201);
    expect(
      (await fetch(`${n3}/v1/logs/l/records`, {
        method: "POST",
        body: "1\n2",
        headers: { "content-type": "application/x-ndjson" },
      }))
        .status,
    ).toBe(201);
    const both = await fetch(`${n3}/v1/append`, {
      method: "POST",
      body: '{"logs":["l"],"records":[{"text":"3"}]}',
    });
    expect(await both.json()).toMatchObject({ results: [{ log: "l", first: 2 }] });
    const client = new AbortController();
    const tail = await fetch(`${n3}/v1/logs/l/records?from=1`, {
      headers: { accept: "text/event-stream" },
      signal: client.signal,
    });
    const reader = tail.body!.getReader();
    let text = "";
    const readUntil = async (part: string): Promise<void> => {
      while (!text.includes(part)) text += new TextDecoder().decode((await reader.read()).value);
    };
    await readUntil("id: 2");
    await fetch(`${n3}/v1/logs/l/records`, { method: "POST", body: "4" });
    await readUntil("id: 3");
    const held = (): number => cluster.nodes.reduce((sum, { streams }) => sum + streams(), peers.open);
    expect(held()).toBeGreaterThan(0);
    client.abort();
    await until("the stream ends at both nodes", () => held() === 0);
  });

  test("a response without a position of its own has that of the serving node", async () => {
    const created = await fetch(`${url("n3")}/v1/logs/far`, { method: "PUT", body: '{"group":"eu"}' });
    const { position } = await created.json();
    const { headers } = await fetch(`${url("n3")}/v1/logs/far/consumers`);
    const server = cluster.nodes.find(({ name }) => name === headers.get("carillon-served-by"))!;
    expect([server.name, headers.get("carillon-position")! >= position]).toEqual(["n1", true]);
  });
});

describe("when a node that has the data fails", () => {
  const put = { method: "PUT", body: "x" };
  const keyed = { ...put, headers: { "idempotency-key": "1" } };

  /** n3 asks n1, and then n2. */
  async function start(
    peers: PeerNetwork,
  ): Promise<TestCluster & { ask(path: string, init?: RequestInit): Promise<Response> }> {
    const nodes = ["n1", "n2", "n3"].map((name) => ({ name }));
    const cluster = await startNodes({ nodes, groups }, undefined, { peers });
    return { ...cluster, ask: cluster.nodes[2]!.request };
  }

  test("a request that was not sent is certainly no write, and the next node is tried", async () => {
    const peers = new PeerNetwork();
    await using cluster = await start(peers);
    peers.fail(1, "down");
    const written = await cluster.ask("/v1/kv/k", put);
    expect([written.status, written.headers.get("carillon-served-by")]).toEqual([201, "n2"]);
    peers.fail(2, "down");
    const refused = await cluster.ask("/v1/kv/k", put);
    expect([refused.status, refused.headers.get("carillon-served-by")]).toEqual([502, "n3"]);
    expect(await refused.json()).toMatchObject({ code: "unreachable", outcome: "none", retryable: true });
  });

  test("a write whose connection breaks may have happened; a read goes to the next node", async () => {
    const peers = new PeerNetwork();
    await using cluster = await start(peers);
    peers.fail(1, "mute");
    const written = await cluster.ask("/v1/kv/k", put);
    expect(await written.json()).toMatchObject({ status: 502, code: "unreachable", outcome: "unknown" });
    expect(await (await cluster.ask("/v1/kv/k")).text()).toBe("x");
    peers.fail(2, "mute");
    expect(await (await cluster.ask("/v1/kv/k")).json()).toMatchObject({
      code: "unreachable",
      outcome: "none",
    });
  });

  test("a write with a key goes to the next although its connection broke; if no node is left, its outcome is unknown", async () => {
    const peers = new PeerNetwork();
    await using cluster = await start(peers);
    peers.fail(1, "mute");
    const written = await cluster.ask("/v1/kv/k", keyed);
    expect([written.status, written.headers.get("idempotent-replayed")]).toEqual([201, "true"]);
    peers.fail(2, "mute");
    const doubtful = await cluster.ask("/v1/kv/k", keyed);
    expect(await doubtful.json()).toMatchObject({ code: "unreachable", outcome: "unknown", retryable: true });
  });

  slow.test("a refusal by the second node does not undo the doubt about the first", async () => {
    for (const code of ["overloaded", "bad-request"] as const) {
      const peers = new PeerNetwork();
      await using cluster = await start(peers);
      cluster.nodes[1]!.admission.enter = () => {
        throw new CarillonError(code, "Cannot do this");
      };
      peers.fail(1, "mute");
      expect(await (await cluster.ask("/v1/kv/k", keyed)).json()).toMatchObject({ code, outcome: "unknown" });
    }
  });

  test("a stopping node is passed over", async () => {
    await using cluster = await start(new PeerNetwork());
    cluster.nodes[0]!.services.finish();
    const written = await cluster.ask("/v1/kv/k", put);
    expect([written.status, written.headers.get("carillon-served-by")]).toEqual([201, "n2"]);
  });

  test("the serving node admits each call, a long poll as a stream, and is passed over while it is full", async () => {
    await using cluster = await start(new PeerNetwork());
    const admissions = [1, 2].map(() => new Admission(runtime.clock, { requestsMax: 1 }));
    admissions.forEach((small, at) => cluster.nodes[at]!.admission.enter = small.enter.bind(small));
    await cluster.ask("/v1/logs/l", { method: "PUT", body: '{"group":"eu"}' });
    const poll = cluster.ask("/v1/logs/l/records?wait=50s");
    await until("the long poll waits", () => admissions[0]!.stats().streams === 1);
    const held = [admissions[0]!.enter(0)];
    const written = await cluster.ask("/v1/logs/l/records", { method: "POST", body: "x" });
    expect([written.status, written.headers.get("carillon-served-by")]).toEqual([201, "n2"]);
    expect((await (await poll).json()).records).toHaveLength(1);
    held.push(admissions[1]!.enter(0));
    const refused = await cluster.ask("/v1/kv/k", put);
    expect([refused.status, refused.headers.get("carillon-via"), (await refused.json()).outcome]).toEqual([
      429,
      "n3",
      "none",
    ]);
    for (const admitted of held) admitted.leave();
    for (const admission of admissions) {
      expect(admission.stats()).toMatchObject({ requests: 0, streams: 0, bytes: 0 });
    }
  });

  test("a write whose client leaves while a node has it may have been applied", async () => {
    const peers = new PeerNetwork();
    await using cluster = await start(peers);
    const client = new AbortController();
    peers.fail(1, "silent");
    await cluster.nodes[0]!.services.log("jobs").create({ group: "eu" });
    const taken = cluster.ask("/v1/logs/jobs/consumers/c/take", { method: "POST", signal: client.signal });
    await until("the request has been sent", () => peers.open > 0);
    client.abort();
    expect(await (await taken).json()).toMatchObject({ code: "cancelled", outcome: "unknown" });
  });

  function slowPut(headers: Record<string, string> = {}): RequestInit {
    const body = new ReadableStream({
      async start(controller) {
        await elapse(100, "a slow client");
        controller.close();
      },
    });
    return { method: "PUT", body, headers, duplex: "half" } as RequestInit;
  }

  slow.test.each([
    ["?timeout=1s", {}],
    ["", { "carillon-timeout": "1s" }],
  ])("the serving node is given the time that is left after the upload: %j %j", async (query, headers) => {
    const peers = new PeerNetwork();
    await using cluster = await start(peers);
    expect((await cluster.ask(`/v1/kv/k${query}`, slowPut(headers))).status).toBe(201);
    expect(peers.lastTimeoutMs).toBeWithin(890, 901);
  });

  test("a request without any time left is not sent", async () => {
    const peers = new PeerNetwork();
    await using cluster = await start(peers);
    const late = await cluster.ask("/v1/kv/k?timeout=50ms", slowPut());
    // 408 if the node looks for late bodies, as it does four times a second, before this one is complete.
    expect([408, 504]).toContain(late.status);
    // The nodes compare their files when they found the cluster.
    const sent = peers.requests.filter((request) => !request.endsWith("recovery.report"));
    expect([await late.json(), sent]).toMatchObject([{ code: "timeout", outcome: "none" }, []]);
  });

  test("a silent node is abandoned after the deadline, and leaves time to read from the next one", async () => {
    const peers = new PeerNetwork();
    await using cluster = await start(peers);
    peers.fail(1, "silent");
    const [written, read] = await Promise.all([
      cluster.ask("/v1/kv/k?timeout=1s", put),
      cluster.ask("/v1/kv/k"),
    ]);
    expect(await written.json()).toMatchObject({ code: "timeout", outcome: "unknown" });
    expect([read.status, read.headers.get("carillon-served-by")]).toEqual([404, "n2"]);
  });
});
