/** POST /v1/batch: its formats and limits, and that each call passes the service boundary alone. */
import { expect, spyOn, test } from "bun:test";
import * as fc from "fast-check";
import { runtime } from "#runtime";
import { Admission } from "../../../../edge/access/admission.ts";
import { Tokens } from "../../../../edge/access/tokens.ts";
import { DecodeError } from "../../../../edge/codec/bytes.ts";
import { decodeCbor, encodeCbor } from "../../../../edge/codec/cbor.ts";
import { CborReader } from "../../../../edge/codec/cbor_reader.ts";
import { cborItems } from "../../../../edge/formats/cbor_items.ts";
import { newToken } from "../../../../edge/security/credentials/secret.ts";
import { CredentialStore } from "../../../../edge/security/credentials/store.ts";
import { PeerNetwork } from "../../../harness/peer_network.ts";
import { slow } from "../../../harness/slow.ts";
import { until } from "../../../harness/until.ts";
import { onVirtualTime } from "../../../harness/virtual_time.ts";
import { grants } from "../../security/credentials/callers.ts";
import { resultsOf } from "./batches.ts";
import { startNodes, type TestCluster, type TestNode } from "./nodes.ts";

onVirtualTime();

const one = { nodes: [{ name: "n1" }] };

function post(node: TestNode, calls: unknown, token?: string): Promise<Response> {
  const headers = token === undefined ? {} : { authorization: `Bearer ${token}` };
  return node.request("/v1/batch", { method: "POST", headers, body: JSON.stringify({ calls }) });
}

async function codesOf(response: Promise<Response>): Promise<string[]> {
  return (await resultsOf(await response)).map(({ error }) => error?.code ?? "ok");
}

test("JSON is stored as it was sent, an invalid call fails alone, and the metrics count calls", async () => {
  await using cluster = await startNodes(one);
  const node = cluster.nodes[0]!;
  const body =
    `\ufeff{"calls":[{"put":"a","json":12345678901234567890},{"put64":"_w","base64":"AP8=","ttl":"1h"},
    {"gett":"a"},{"get":"a","timout":1},{"get":"a","get":"b"},7,{"put":"b"},{"get":""},{"get":"a","put":"a"},
    {"increment":"n","by":9007199254740993},{"get":"a","timeout":"1d"},{"multicast":"main","text":""}]}`;
  const results = await resultsOf(await node.request("/v1/batch", { method: "POST", body }));
  expect(results.slice(0, 2)).toMatchObject([{ ok: true, created: true }, {
    expiresAtMs: expect.any(Number),
  }]);
  expect(results.slice(2).map(({ error }) => `${error.status} ${error.outcome} ${error.detail}`)).toEqual(
    [
      'mean "get"',
      'mean "timeout"',
      "twice",
      "not an object",
      "exactly one",
      "empty",
      'not "put"',
      "rounding",
    ]
      .concat("timeout", "list of group").map((part) => expect.stringMatching(`^400 none .*${part}`)),
  );
  expect((await node.services.kv.get("a"))!.text()).toBe("12345678901234567890");
  expect((await node.services.kv.get(Uint8Array.of(0xff)))!.bytes()).toEqual(Uint8Array.of(0, 0xff));
  expect(await (await node.request("/metrics")).text()).toMatch(
    /^carillon_http_request_duration_seconds_count\{(?=.*"\/v1\/kv\/\{key\}")(?=.*"PUT")(?=.*"201").*\} 2$/m,
  );
  expect(await resultsOf(await post(node, []))).toEqual([]);
  expect((await post(node, {})).status).toBe(400);
  expect(await (await post(node, Array(1_001).fill({ get: "a" }))).json()).toMatchObject({ limit: 1_000 });
});

test("JSON holds transactions, scans, records and queue calls", async () => {
  await using cluster = await startNodes(one);
  const node = cluster.nodes[0]!;
  await node.services.log("jobs").create();
  const body = `{"calls":[{"txn":{"ops":[{"put":"a","json":12345678901234567890},{"put":"b","text":""}]}},
    {"appendAll":"jobs","records":[{"json":1.50},{"base64":"AP8="}]},{"appendTo":["jobs"],"records":[{"text":"c"}]}]}`;
  expect(await resultsOf(await node.request("/v1/batch", { method: "POST", body }))).toMatchObject([
    { ok: true, results: [{}, {}] },
    { first: 0, next: 2 },
    { results: [{ log: "jobs", first: 2, next: 3 }] },
  ]);
  const consumer = { consumer: "worker" };
  const results = await resultsOf(
    await post(node, [
      { scan: "", end64: "Yg" },
      { count64: "Yg" },
      { txn: { checks: [{ key: "none", text: "" }], ops: [{ delete: "a" }] } },
      { take: "jobs", ...consumer, limit: 2, lease: "1m" },
    ]),
  );
  expect(results).toMatchObject([
    { entries: [{ key: "a", text: "12345678901234567890" }], cursor: null },
    { count: 1 },
    { ok: false, failed: [{ check: 0, version: null }] },
    { jobs: [{ text: "1.50", tries: 1 }, { base64: "AP8=" }] },
  ]);
  expect(await resultsOf(await post(node, [{ settle: "jobs", ...consumer, done: [results[3].jobs[0].id] }])))
    .toMatchObject([{ lost: [] }]);
  const invalid = [
    { txn: { ops: [{ get: "a" }, { delete: "a" }] } },
    { txn: { ops: [{ delete: "a" }], dryRun: true } },
    { txn: [] },
    { take: "jobs" },
    { take: "jobs", ...consumer, wait: 1 },
    { settle: "jobs", ...consumer, done: "1" },
    { scan: "", start: "a", start64: "YQ" },
    { appendAll: "jobs" },
    { appendAll: "jobs", records: [{ text: "", ttl: 1 }] },
    { appendTo: ["jobs"], records: [7] },
  ];
  expect(await codesOf(post(node, invalid))).toEqual(invalid.map(() => "bad-request"));
  expect(await node.services.kv.get("a")).not.toBeNull();
});

test("a CBOR batch of another encoder gets a CBOR sequence", async () => {
  await using cluster = await startNodes(one);
  const send = (body: Uint8Array<ArrayBuffer>): Promise<Response> =>
    cluster.nodes[0]!.request("/v1/batch", {
      method: "POST",
      headers: { "content-type": "application/cbor" },
      body,
    });
  const [key, bytes] = [Uint8Array.of(0xff), Uint8Array.of(1, 2)];
  await (await send(encodeCbor({ calls: [{ put: key, bytes, ttl: 60.5 }] }))).text();
  const get = encodeCbor({ calls: [{ get: key }] });
  const results = [...cborItems(await (await send(get)).bytes())].map(decodeCbor);
  expect(results).toMatchObject([{ index: 0, entry: { key64: "_w", bytes } }]);
  expect((await send(get.slice(0, -1))).status).toBe(400);
});

slow.test("the CBOR reader agrees with the general decoder, waits for the rest, and survives any bytes", async () => {
  const hasOddKey = (value: unknown): boolean => JSON.stringify(value).includes("__proto__");
  const numbers = (_: string, part: unknown): unknown => typeof part === "number" ? part % 1e9 + 0.5 : part;
  await fc.assert(fc.property(fc.jsonValue({ maxDepth: 4, stringUnit: "binary" }), (value) => {
    fc.pre(!hasOddKey(value));
    const bytes = encodeCbor(JSON.parse(JSON.stringify(value, numbers)));
    expect(new CborReader(bytes).next()).toEqual(decodeCbor(bytes));
    const short = new CborReader(bytes.subarray(0, -1));
    expect([short.next(), short.at, short.needed]).toEqual([undefined, 0, bytes.length]);
  }));
  await fc.assert(
    fc.property(fc.uint8Array(), (bytes) => {
      try {
        new CborReader(bytes).next();
      } catch (error) {
        expect(error).toBeInstanceOf(DecodeError);
      }
    }),
    { numRuns: 1_000 },
  );
  // Indefinite lengths and a half-precision float.
  expect(new CborReader(Uint8Array.fromHex("bf61619ff93e00ffff")).next()).toEqual({ a: [1.5] });
});

test("rights, the rate and idempotency keys apply to each call", async () => {
  const credentials = new CredentialStore(runtime.clock);
  await using cluster = await startNodes(one, () => ({ tokens: new Tokens(["root"]), credentials }));
  const node = cluster.nodes[0]!;
  const shop = newToken("shop", { grants: grants("keys shop/*=write") }, runtime.entropy);
  const slow = newToken("slow", { grants: grants("keys shop/*=write"), rate: 1 }, runtime.entropy);
  credentials.configure([shop.credential, slow.credential]);
  const keyed = (text: string): object => ({ put: "shop/a", text, idempotencyKey: "same" });
  expect(await codesOf(post(node, [keyed("root")], "root"))).toEqual(["ok"]);
  expect(await codesOf(post(node, [{ get: "bank/a" }, keyed("shop"), { append: "x", text: "" }], shop.token)))
    .toEqual(["forbidden", "ok", "forbidden"]);
  const txn = (...keys: string[]): object => ({ txn: { ops: keys.map((put) => ({ put, text: "" })) } });
  expect(await codesOf(post(node, [txn("shop/b"), { scan: "shop/" }, { count: "shop/" }], shop.token)))
    .toEqual(["ok", "ok", "ok"]);
  const [records, consumer] = [[{ text: "" }], "worker"];
  const others = [txn("shop/b", "bank/a"), { scan: "" }, { count: "", start: "shop/" }, {
    take: "x",
    consumer,
  }];
  others.push({ settle: "x", consumer }, { appendAll: "x", records }, { appendTo: ["x"], records });
  expect(await codesOf(post(node, others, shop.token))).toEqual(others.map(() => "forbidden"));
  expect(await codesOf(post(node, [{ get: "shop/a" }, { get: "shop/b" }], slow.token))).toEqual([
    "ok",
    "overloaded",
  ]);
});

test("each call is admitted, and a draining node still serves the reads", async () => {
  const admission = new Admission(runtime.clock, { requestsMax: 3 });
  let isDraining = false;
  await using cluster = await startNodes(one, () => ({ admission, draining: () => isDraining }));
  const node = cluster.nodes[0]!;
  const put = { put: "a", text: "1" };
  // An idle node serves more calls than it admits at a time.
  expect(await codesOf(post(node, Array(9).fill(put)))).toEqual(Array(9).fill("ok"));
  const other = admission.enter(0);
  expect(await codesOf(post(node, [put, put]))).toEqual(["ok", "overloaded"]);
  other.leave();
  isDraining = true;
  expect(await codesOf(post(node, [put, { get: "a" }]))).toEqual(["draining", "ok"]);
  expect(admission.stats()).toMatchObject({ requests: 0, bytes: 0 });
});

test("results stream past a blocked read, which fails if its token is revoked meanwhile", async () => {
  const [tokens, admission] = [new Tokens(["old", "new"]), new Admission(runtime.clock)];
  await using cluster = await startNodes(one, () => ({ tokens, admission }));
  const node = cluster.nodes[0]!;
  for (const isCancelled of [true, false]) {
    const blocked = Promise.withResolvers<{ entry: null; position: string }>();
    using _ = spyOn(node.services.kv, "read").mockReturnValue(blocked.promise);
    const reader = (await post(node, [{ get: "a" }, { put: "b", text: "" }], "old")).body!.getReader();
    const next = async (): Promise<unknown> =>
      JSON.parse(new TextDecoder().decode((await reader.read()).value));
    expect(await next()).toMatchObject({ index: 1, ok: true });
    if (isCancelled) await reader.cancel();
    else tokens.change(["new"]);
    blocked.resolve({ entry: null, position: node.services.position() });
    if (!isCancelled) expect(await next()).toMatchObject({ index: 0, error: { code: "unauthenticated" } });
    await until(
      "the batch has left",
      () => admission.stats().requests === 0 && admission.stats().bytes === 0,
    );
  }
});

slow.test("calls for other nodes are served by those nodes", async () => {
  const nodes = ["n1", "n2"].map((name) => ({ name, http: `http://${name}` }));
  const groups = [
    { name: "eu", acceptors: ["n1"], learners: ["n1"], keys: [{ to: "m" }] },
    { name: "us", acceptors: ["n2"], learners: ["n2"], keys: [{ from: "m" }] },
  ];
  const peers = new PeerNetwork();
  await using cluster: TestCluster = await startNodes({ nodes, groups }, undefined, { peers });
  const node = cluster.nodes[0]!;
  const calls = ["a", "y", "z"].map((put) => ({ put, text: put }));
  expect(await codesOf(post(node, calls))).toEqual(["ok", "ok", "ok"]);
  // The nodes compare their files when they found the cluster.
  const sent = peers.requests.filter((request) => !request.endsWith("recovery.report"));
  expect(sent).toEqual(["1>2 method", "1>2 method"]);
  expect((await cluster.nodes[1]!.services.kv.get("z"))!.text()).toBe("z");
  const again = { method: "POST", headers: { "carillon-hop": "n2" }, body: JSON.stringify({ calls }) };
  expect(await codesOf(node.request("/v1/batch", again))).toEqual(["ok", "ok", "ok"]);
});
