/**
 * Bad input to every route. Each line of the table is refused with a problem document that names the problem and
 * has the outcome "none". Afterwards the node holds exactly what it held before.
 */
import { afterAll, beforeAll, expect, test } from "bun:test";
import { defaultServiceLimits } from "../../../../services/limits.ts";
import { startNodes, type TestCluster } from "./nodes.ts";

let cluster: TestCluster;
let before: Readonly<Record<string, string>>;
beforeAll(async () => {
  cluster = await startNodes({ nodes: [{ name: "n1", link: "n1:4101" }] });
  const { services } = cluster.nodes[0]!;
  await services.kv.put("k", "v");
  await services.log("l").create();
  await services.log("l").append("r");
  before = services.digest();
});
afterAll(() => cluster[Symbol.asyncDispose]());

const version = "0000000a3f2100010000";
const big = "x".repeat(defaultServiceLimits.valueBytesMax + 1);
const json = { "content-type": "application/json" };
const ndjson = { "content-type": "application/x-ndjson" };
const cborSeq = { "content-type": "application/cbor-seq" };
const records = { "content-type": "application/vnd.carillon.records+json" };
const sse = { accept: "text/event-stream" };

type Row = readonly [
  status: number,
  code: string,
  method: string,
  path: string,
  headers?: Record<string, string>,
  body?: BodyInit,
];

const table: readonly Row[] = [
  // Paths and methods.
  [404, "not-found", "GET", "/v1"],
  [404, "not-found", "GET", "/v2/kv/k"],
  [404, "not-found", "GET", "/v1/logs/"],
  [404, "not-found", "GET", "/v1/logs//records"],
  [404, "not-found", "GET", "/v1/logs/l/records/0/more"],
  [404, "not-found", "GET", "/v1/cluster/"],
  [404, "not-found", "GET", "/%"],
  [404, "not-found", "POST", "/problems"],
  [404, "not-found", "GET", "/problems/__proto__"],
  [405, "bad-request", "POST", "/v1/kv/k"],
  [405, "bad-request", "PATCH", "/v1/kv/k"],
  [405, "bad-request", "PATCH", "/v1/kv"],
  [405, "bad-request", "POST", "/v1/backup"],
  [405, "bad-request", "POST", "/v1/logs/l"],
  [405, "bad-request", "GET", "/v1/logs/l/consumers/c/take"],
  [405, "bad-request", "PUT", "/v1/logs/l/records"],
  [405, "bad-request", "DELETE", "/v1/logs/l/records/0"],
  [405, "bad-request", "GET", "/v1/logs/l/trim"],
  [405, "bad-request", "GET", "/v1/logs/l/retention"],
  [405, "bad-request", "GET", "/v1/append"],
  [405, "bad-request", "GET", "/v1/multicast"],
  [405, "bad-request", "POST", "/v1/deliveries"],
  [405, "bad-request", "POST", "/v1/cluster"],
  [405, "bad-request", "DELETE", "/metrics"],
  [405, "bad-request", "PUT", "/livez"],
  // Changes of the cluster.
  [400, "bad-request", "GET", "/v1/config?all"],
  [400, "bad-request", "POST", "/v1/nodes"],
  [400, "bad-request", "POST", "/v1/nodes?name=n%2F2"],
  [400, "bad-request", "POST", "/v1/nodes?name=n1"],
  [400, "bad-request", "POST", "/v1/nodes?name=n2&link=n2"],
  [400, "bad-request", "POST", "/v1/nodes?name=n2&http=n2:4100"],
  [400, "bad-request", "DELETE", "/v1/nodes/n1"],
  [400, "bad-request", "DELETE", "/v1/nodes/%ff"],
  [400, "bad-request", "PUT", "/v1/nodes/n2/drain"],
  [400, "bad-request", "PUT", "/v1/nodes/n1/drain?dry-run=perhaps"],
  [400, "bad-request", "DELETE", "/v1/nodes/n2/drain"],
  [400, "bad-request", "PUT", "/v1/nodes/n1/successor"],
  [400, "bad-request", "PUT", "/v1/nodes/n1/successor?by=n1"],
  [400, "bad-request", "PUT", "/v1/nodes/n1/successor?by=n2"],
  [400, "bad-request", "GET", "/v1/recovery?lost=n2"],
  [400, "bad-request", "PUT", "/v1/splits?key=a&group=none"],
  [400, "bad-request", "DELETE", "/v1/splits"],
  [400, "bad-request", "POST", "/v1/recovery"],
  [400, "bad-request", "DELETE", "/v1/recovery"],
  [400, "bad-request", "DELETE", "/v1/recovery?lost=n1"],
  [400, "bad-request", "GET", "/v1/check?group=main"],
  [400, "bad-request", "POST", "/v1/upgrade?dry-run=1"],
  [400, "bad-request", "POST", "/v1/repair?dry-run=1"],
  [400, "bad-request", "POST", "/v1/restores?file=backup"],
  [400, "bad-request", "POST", "/v1/regions?name=syd"],
  [400, "bad-request", "POST", "/v1/regions?name=local&prefix="],
  [400, "bad-request", "PUT", "/v1/regions/local?survive=zone"],
  [400, "bad-request", "PUT", "/v1/regions/local?local-reads=true"],
  [400, "bad-request", "PUT", "/v1/global"],
  [400, "bad-request", "DELETE", "/v1/global"],
  [400, "bad-request", "DELETE", "/v1/regions/local?keep-group=perhaps"],
  [400, "bad-request", "GET", "/v1/writes?limit=1"],
  [400, "bad-request", "GET", "/v1/usage?limit=1"],
  [400, "bad-request", "GET", "/v1/backup/check?limit=1"],
  [400, "bad-request", "PUT", "/v1/groups/main/keys?prefix="],
  [400, "bad-request", "POST", "/v1/groups?name=asia"],
  [400, "bad-request", "PUT", "/v1/groups/none/keys?from=a"],
  [400, "bad-request", "DELETE", "/v1/groups/none/keys?from=a"],
  [400, "bad-request", "DELETE", "/v1/groups/main/keys?from=b&to=a"],
  [400, "bad-request", "PUT", "/v1/groups/none?acceptors=n1"],
  [400, "bad-request", "PUT", "/v1/groups/main?acceptors="],
  [400, "bad-request", "PUT", "/v1/groups/main?acceptors=n1,n1"],
  [400, "bad-request", "PUT", "/v1/groups/main?acceptors=n2"],
  [400, "bad-request", "PUT", "/v1/groups/main?q1=two"],
  [400, "bad-request", "PUT", "/v1/groups/main?q2=2"],
  [400, "bad-request", "PUT", "/v1/groups/main?shape=triangle"],
  [400, "bad-request", "DELETE", "/v1/groups/main"],
  // Keys.
  [400, "bad-key", "GET", "/v1/kv/"],
  [400, "bad-key", "PUT", "/v1/kv/", {}, "x"],
  [400, "bad-key", "DELETE", "/v1/kv/"],
  [400, "bad-key", "GET", "/v1/kv/%"],
  [400, "bad-key", "GET", "/v1/kv/%zz"],
  [400, "bad-key", "PUT", "/v1/kv/%ff%fe", {}, "x"],
  [400, "bad-key", "DELETE", "/v1/kv/%c0%80"],
  [413, "too-large", "GET", `/v1/kv/${"k".repeat(2_177)}`],
  [413, "too-large", "PUT", `/v1/kv/${"%C3%A9".repeat(1_089)}`, {}, "x"],
  [400, "bad-key", "GET", "/v1/kv?key64=***"],
  [400, "bad-key", "GET", "/v1/kv?key64="],
  [400, "bad-key", "PUT", "/v1/kv?key64=a", {}, "x"],
  [400, "bad-request", "PUT", "/v1/kv", {}, "x"],
  [400, "bad-request", "DELETE", "/v1/kv"],
  [400, "bad-request", "GET", "/v1/kv?key64=aa&prefix=a"],
  // Bulk writes.
  [415, "unsupported-type", "POST", "/v1/kv", {}, '{"key":"k","text":"x"}'],
  [415, "unsupported-type", "POST", "/v1/kv", json, '{"key":"k","text":"x"}'],
  [400, "bad-request", "POST", "/v1/kv", ndjson, ""],
  [400, "bad-request", "POST", "/v1/kv", ndjson, '{"key":"k","text":"x"}\n{"key":"k"'],
  [400, "bad-request", "POST", "/v1/kv", ndjson, '{"key":"k","text":"x"}\n{"key":"k","version":"7"}'],
  [400, "bad-request", "POST", "/v1/kv", ndjson, '{"key":"k","text":"x","base64":"eA=="}'],
  [400, "bad-request", "POST", "/v1/kv", ndjson, '{"key":"k","base64":"*"}'],
  [400, "bad-request", "POST", "/v1/kv", ndjson, '{"text":"x"}'],
  [400, "bad-request", "POST", "/v1/kv", ndjson, '{"key":"k","value":"x"}'],
  [400, "bad-request", "POST", "/v1/kv", cborSeq, Uint8Array.of(0xa0)],
  [400, "bad-request", "POST", "/v1/kv", cborSeq, Uint8Array.of(0xff)],
  [400, "bad-request", "POST", "/v1/kv", { ...ndjson, "if-match": "*" }, '{"key":"k","text":"x"}'],
  [400, "bad-request", "POST", "/v1/kv", { ...ndjson, "idempotency-key": "a" }, '{"key":"k","text":"x"}'],
  [413, "too-large", "POST", "/v1/kv", ndjson, `{"key":"${"k".repeat(2_177)}","text":"x"}`],
  [413, "too-large", "POST", "/v1/kv", ndjson, `{"key":"k","text":"${big}"}`],
  [413, "too-large", "POST", "/v1/kv", ndjson, '{"key":"k","text":"x"}\n'.repeat(10_001)],
  [400, "bad-request", "GET", "/v1/backup?consistency=local"],
  [400, "bad-request", "GET", "/v1/backup?timeout=0"],
  // Conditions and versions.
  [412, "check-failed", "PUT", "/v1/kv/k", { "if-match": '"7"' }, "x"],
  [412, "check-failed", "PUT", "/v1/kv/k", { "if-match": `"${version.toUpperCase()}"` }, "x"],
  [412, "check-failed", "DELETE", "/v1/kv/k", { "if-match": '"ffffffffffffffffffff"' }],
  [400, "bad-request", "PUT", "/v1/kv/k", { "if-match": version }, "x"],
  [412, "check-failed", "PUT", "/v1/kv/k", { "if-match": `W/"${version}"` }, "x"],
  [400, "bad-request", "PUT", "/v1/kv/k", {
    "if-match": `"${version}", "${"0".repeat(20)}"`,
    "idempotency-key": "a",
  }, "x"],
  [400, "bad-request", "PUT", "/v1/kv/k", { "if-none-match": `"${version}"` }, "x"],
  [400, "bad-request", "PUT", "/v1/kv/k", { "if-match": "*", "if-none-match": "*" }, "x"],
  [400, "bad-request", "DELETE", "/v1/kv/k", { "if-none-match": "*" }],
  [412, "check-failed", "PUT", "/v1/kv/k", { "if-match": `"${version}"` }, "x"],
  [412, "check-failed", "PUT", "/v1/kv/k", { "if-none-match": "*" }, "x"],
  [412, "check-failed", "GET", "/v1/kv/k", { "if-match": `"${version}"` }],
  // Bodies and types.
  [413, "too-large", "PUT", "/v1/kv/k", {}, big],
  [413, "too-large", "PUT", "/v1/kv/k", { "content-length": String(big.length) }, big],
  [413, "too-large", "POST", "/v1/logs/l/records", {}, big],
  [413, "too-large", "POST", "/v1/multicast?groups=main", {}, big],
  [413, "too-large", "POST", "/v1/append?logs=l", {}, big],
  [
    413,
    "too-large",
    "POST",
    "/v1/logs/l/records",
    ndjson,
    "1\n".repeat(defaultServiceLimits.batchRecordsMax + 1),
  ],
  [413, "too-large", "POST", "/v1/logs/l/records", ndjson, `"${big}"`],
  [413, "too-large", "PUT", "/v1/logs/l", json, " ".repeat(3 << 20)],
  [400, "bad-request", "PUT", "/v1/kv/k", { "content-type": `text/${"x".repeat(300)}` }, "x"],
  // Times to live, ranges, and what renews an entry.
  [400, "bad-request", "PUT", "/v1/kv/k", { "carillon-ttl": "30x" }, "x"],
  [400, "bad-request", "PUT", "/v1/kv/k", { "carillon-ttl": "0" }, "x"],
  [400, "bad-request", "POST", "/v1/logs/l/records", { "carillon-ttl": "30" }, "x"],
  [400, "bad-request", "POST", "/v1/add", {}, "x"],
  [400, "bad-request", "POST", "/v1/add?prefix=a", { "if-match": "*" }, "x"],
  [400, "bad-key", "POST", "/v1/add?prefix=", {}, "x"],
  [400, "bad-request", "POST", "/v1/renew?key=k", { "if-match": `"${version}"` }],
  [400, "bad-request", "POST", "/v1/renew?key=k", { "if-none-match": "*", "carillon-ttl": "30" }],
  [400, "bad-request", "POST", "/v1/increment"],
  [400, "bad-request", "POST", "/v1/increment?key=n&by=many"],
  [400, "bad-request", "POST", "/v1/increment?key=n", { "carillon-ttl": "0" }],
  [400, "bad-request", "POST", "/v1/increment?key=n", { "if-none-match": "*" }],
  [404, "not-found", "POST", "/v1/renew?key=none", { "carillon-ttl": "30" }],
  [412, "check-failed", "POST", "/v1/renew?key=k", { "if-match": `"${version}"`, "carillon-ttl": "30" }],
  [400, "bad-request", "DELETE", "/v1/kv"],
  [400, "bad-request", "DELETE", "/v1/kv?prefix="],
  [400, "bad-request", "DELETE", "/v1/kv?everything=0"],
  [400, "bad-request", "DELETE", "/v1/kv?everything=1&prefix=k"],
  [400, "bad-request", "DELETE", "/v1/kv?prefix=k&key64=aw"],
  [400, "bad-request", "DELETE", "/v1/kv?prefix=k", { "if-match": "*" }],
  [400, "bad-request", "DELETE", "/v1/kv?prefix=k", { "idempotency-key": "a" }],
  // Uploads that are resumed, and bodies that only their sender could read.
  [400, "bad-request", "PUT", "/v1/kv/k", { "content-range": "bytes 10-19/20" }, "x"],
  [400, "bad-request", "PUT", "/v1/kv?key64=aw", { "content-range": "bytes 10-19/20" }, "x"],
  [400, "bad-request", "POST", "/v1/logs/l/records", { "content-range": "bytes 10-19/20" }, "x"],
  [415, "unsupported-type", "PUT", "/v1/kv/k", { ...json, "content-encoding": "gzip" }, "x"],
  [415, "unsupported-type", "POST", "/v1/logs/l/records", { ...ndjson, "content-encoding": "br, gzip" }, "1"],
  [415, "unsupported-type", "PUT", "/v1/logs/new", { "content-encoding": "gzip" }, "{}"],
  [415, "unsupported-type", "POST", "/v1/append?logs=l", { "content-encoding": "gzip" }, "x"],
  [415, "unsupported-type", "POST", "/v1/multicast?groups=main", { "content-encoding": "gzip" }, "x"],
  [400, "bad-request", "DELETE", "/v1/kv/k", { "idempotency-key": "" }],
  [400, "bad-request", "DELETE", "/v1/kv/k", { "idempotency-key": '"a' }],
  [400, "bad-request", "PUT", "/v1/kv/k", { "idempotency-key": "k".repeat(256) }, "x"],
  [400, "bad-request", "PUT", "/v1/logs/new", { "idempotency-key": "a" }],
  [400, "bad-request", "POST", "/v1/multicast?groups=main", { "idempotency-key": '"a' }, "x"],
  [400, "bad-request", "POST", "/v1/logs/l/records", { "producer-id": "a" }, "x"],
  // Events.
  [400, "bad-request", "GET", "/v1/whoami?name=root"],
  [400, "bad-request", "GET", "/v1/credentials?local=maybe"],
  [400, "bad-request", "POST", "/v1/credentials?dry-run", json, '{"name":"a","grants":[]}'],
  [400, "bad-request", "POST", "/v1/credentials?dry-run", json, '{"name":"a","grants":[{"kind":tru}]}'],
  [400, "bad-request", "PUT", "/v1/credentials", json, '{"credentials":[null]}'],
  [400, "bad-request", "PUT", "/v1/credentials?existing=merge", json, '{"credentials":[]}'],
  [400, "bad-request", "DELETE", "/v1/credentials/root"],
  [400, "bad-request", "DELETE", "/v1/credentials/a?subject="],
  [400, "bad-request", "GET", "/v1/audit?before=yesterday"],
  [400, "bad-request", "GET", "/v1/audit?limit=1001"],
  [400, "bad-request", "GET", "/v1/events?after=yesterday"],
  [400, "bad-request", "GET", "/v1/events?follow"],
  [400, "bad-request", "GET", "/v1/events", { accept: "text/event-stream", "last-event-id": "-1" }],
  // Queries.
  [400, "bad-request", "GET", "/v1/kv/k?consistency=strong"],
  [400, "bad-request", "GET", "/v1/kv/k?consistency=local&consistency=local"],
  [400, "bad-request", "GET", "/v1/kv/k?limit=1"],
  [400, "bad-request", "GET", "/v1/kv/k?timeout=0"],
  [400, "bad-request", "GET", "/v1/kv/k?timeout=1h"],
  [400, "bad-request", "GET", "/v1/kv/k", { "carillon-timeout": "soon" }],
  [400, "bad-request", "GET", "/v1/kv/k", { "carillon-strict": "perhaps" }],
  [400, "bad-request", "PUT", "/v1/kv/k?consistency=local", {}, "x"],
  [400, "bad-request", "GET", "/v1/kv/k?%ff=1"],
  [400, "bad-position", "GET", "/v1/kv/k?consistency=session", { "carillon-position": "yesterday" }],
  [400, "bad-request", "GET", "/v1/kv?limit=0"],
  [400, "bad-request", "GET", "/v1/kv?limit=-1"],
  [400, "bad-request", "GET", "/v1/kv?limit=10001"],
  [400, "bad-request", "GET", "/v1/kv?limit=ten"],
  [400, "bad-request", "GET", "/v1/kv?reverse=maybe"],
  [400, "bad-request", "GET", "/v1/kv?prefix=a&prefix64=YQ"],
  [400, "bad-request", "GET", "/v1/kv?prefx=a"],
  [400, "bad-key", "GET", "/v1/kv?start64=!"],
  [400, "bad-cursor", "GET", "/v1/kv?cursor=made-up"],
  [400, "bad-request", "GET", "/v1/kv?wait=1s"],
  [400, "bad-request", "GET", "/v1/kv/k?wait=61s"],
  [400, "bad-request", "GET", "/v1/kv/k?wait=long"],
  [400, "bad-request", "GET", "/v1/kv?key64=aw&wait=-1s"],
  [404, "not-found", "GET", "/v1/kv/none?wait=10ms"],
  [400, "bad-request", "PUT", "/v1/kv/k?wait=1s", {}, "x"],
  // Watches.
  [405, "bad-request", "POST", "/v1/watch"],
  [400, "bad-request", "GET", "/v1/watch?keys=k"],
  [400, "bad-request", "GET", "/v1/count?key=k"],
  [400, "bad-position", "GET", "/v1/count?at=1"],
  [400, "bad-request", "POST", "/v1/revert?prefix=a"],
  [400, "bad-request", "POST", "/v1/revert?to=1m+ago&prefix=a&everything"],
  [400, "bad-request", "POST", "/v1/revert?to=1m+ago&prefix=a&key=a"],
  [400, "bad-position", "POST", "/v1/revert?prefix=a&to=1m"],
  [400, "bad-position", "POST", "/v1/revert?prefix=a&to=2999-01-01T00:00:00Z"],
  [400, "bad-request", "GET", "/v1/watch?progress=1ms"],
  [400, "bad-request", "GET", "/v1/watch?key=k&prefix=k"],
  [400, "bad-request", "GET", "/v1/watch?key64=aw&start=a"],
  [400, "bad-request", "GET", "/v1/watch?key=k&key64=aw"],
  [400, "bad-request", "GET", "/v1/watch?prefix=&limit=0"],
  [400, "bad-request", "GET", "/v1/watch?prefix=&wait=1s"],
  [400, "bad-key", "GET", "/v1/watch?key="],
  [400, "bad-key", "GET", "/v1/watch?prefix64=!"],
  [413, "too-large", "GET", `/v1/watch?key=${"k".repeat(2_177)}`],
  [413, "too-large", "GET", `/v1/watch?end=${"k".repeat(2_177)}`, sse],
  [422, "no-partition", "GET", "/v1/watch?start=b&end=a"],
  [400, "bad-position", "GET", "/v1/watch?prefix=&after=start"],
  [400, "bad-position", "GET", "/v1/watch?prefix=", { ...sse, "last-event-id": "7" }],
  // Logs.
  [400, "bad-request", "GET", "/v1/logs?prefix=l"],
  [400, "bad-request", "GET", "/v1/logs?limit=0"],
  [400, "bad-cursor", "GET", "/v1/logs?cursor=a:b"],
  [404, "not-found", "GET", "/v1/logs/none"],
  [404, "not-found", "GET", "/v1/logs/none/records"],
  [404, "not-found", "GET", "/v1/logs/none/records", sse],
  [404, "not-found", "GET", "/v1/logs/none/records/0"],
  [404, "not-found", "POST", "/v1/logs/none/records", {}, "x"],
  [404, "not-found", "POST", "/v1/logs/none/trim?before=0"],
  [400, "bad-request", "PUT", "/v1/logs/%00"],
  [400, "bad-request", "PUT", "/v1/logs/%ff"],
  [400, "bad-request", "PUT", "/v1/logs/a%2F%2Fb"],
  [400, "bad-request", "PUT", "/v1/groups/main/logs?name=a&prefix=b"],
  [400, "bad-request", "DELETE", "/v1/groups/main/logs?name=a%20b"],
  [400, "bad-request", "PUT", `/v1/logs/${"n".repeat(300)}`],
  [400, "bad-request", "PUT", "/v1/logs/new", json, "{"],
  [400, "bad-request", "PUT", "/v1/logs/new", json, "[]"],
  [400, "bad-request", "PUT", "/v1/logs/new", json, "null"],
  [400, "bad-request", "PUT", "/v1/logs/new", json, '{"grup":"main"}'],
  [400, "bad-request", "PUT", "/v1/logs/new", json, '{"group":7}'],
  [404, "not-found", "PUT", "/v1/logs/new", json, '{"group":"none"}'],
  [415, "unsupported-type", "PUT", "/v1/logs/new", { "content-type": "text/plain" }, "{}"],
  [400, "bad-request", "POST", "/v1/logs/l/records", ndjson, "{"],
  [400, "bad-request", "POST", "/v1/logs/l/records", ndjson, ""],
  [400, "bad-request", "POST", "/v1/logs/l/records", cborSeq, Uint8Array.of(0xff)],
  [400, "bad-request", "POST", "/v1/logs/l/records", cborSeq, new Uint8Array(1_000).fill(0x81)],
  [400, "bad-request", "POST", "/v1/logs/l/records", records, "{}"],
  [400, "bad-request", "POST", "/v1/logs/l/records", records, '{"records":[{}]}'],
  [400, "bad-request", "POST", "/v1/logs/l/records", records, "[".repeat(100_000)],
  [400, "bad-request", "POST", "/v1/logs/l/records", { "carillon-expect-offset": "-1" }, "x"],
  [400, "bad-request", "POST", "/v1/logs/l/records", { "carillon-expect-offset": "1.0" }, "x"],
  [412, "unexpected-offset", "POST", "/v1/logs/l/records", { "carillon-expect-offset": "9" }, "x"],
  [412, "check-failed", "PUT", "/v1/logs/l", { "if-none-match": "*" }],
  [400, "bad-request", "PUT", "/v1/logs/l", { "if-match": "*" }],
  [400, "bad-request", "POST", "/v1/logs/l/records", { "if-match": "*" }, "x"],
  [400, "bad-request", "POST", "/v1/logs/l/records", { "if-none-match": "*" }, "x"],
  [400, "bad-request", "POST", "/v1/logs/l/trim?before=0", { "if-match": "*" }],
  [400, "bad-request", "POST", "/v1/append?logs=l", { "if-match": "*" }, "x"],
  [400, "bad-request", "GET", "/v1/logs/l/records?from=-1"],
  [400, "bad-request", "GET", "/v1/logs/l/records?from=tail"],
  [400, "bad-request", "GET", "/v1/logs/l/records?from=9007199254740993"],
  [400, "bad-request", "GET", "/v1/logs/l/records?limit=-5"],
  [400, "bad-request", "GET", "/v1/logs/l/records?bytes=0"],
  [400, "bad-request", "GET", "/v1/logs/l/records?bytes=16777217"],
  [400, "bad-request", "GET", "/v1/logs/l/records?wait=61s"],
  [400, "bad-request", "GET", "/v1/logs/l/records?wait=1s", sse],
  [400, "bad-request", "GET", "/v1/logs/l/records?follow"],
  [416, "past-tail", "GET", "/v1/logs/l/records?from=2"],
  [416, "past-tail", "GET", "/v1/logs/l/records?from=2", sse],
  [416, "past-tail", "GET", "/v1/logs/l/records/1"],
  [400, "bad-request", "GET", "/v1/logs/l/records", { ...sse, "last-event-id": "-1" }],
  [400, "bad-request", "GET", "/v1/logs/l/records/-1"],
  [400, "bad-request", "GET", "/v1/logs/l/records/x"],
  [400, "bad-request", "GET", "/v1/logs/l/records/99999999999999999999"],
  [400, "bad-request", "POST", "/v1/logs/l/trim"],
  [400, "bad-request", "POST", "/v1/logs/l/trim?before=-1"],
  [400, "bad-request", "POST", "/v1/logs/l/trim?before=1", json, '{"before":1}'],
  [400, "bad-request", "POST", "/v1/logs/l/trim", json, '{"before":"1"}'],
  [400, "bad-request", "POST", "/v1/logs/l/trim", json, '{"before":1.5}'],
  [416, "past-tail", "POST", "/v1/logs/l/trim?before=2"],
  [400, "bad-request", "PUT", "/v1/logs/new?first=-1"],
  [409, "exists-differently", "PUT", "/v1/logs/l?first=7"],
  [400, "bad-request", "PUT", "/v1/logs/new?max-age=7"],
  [400, "bad-request", "PUT", "/v1/logs/new?max-bytes=0"],
  [409, "exists-differently", "PUT", "/v1/logs/l?max-records=1"],
  [400, "bad-request", "DELETE", "/v1/logs/l", { "if-match": "*" }],
  [400, "bad-request", "DELETE", "/v1/logs/a%20b"],
  // Consumers.
  [400, "bad-request", "PUT", "/v1/logs/l?consumers=a,,b"],
  [400, "bad-request", "POST", "/v1/logs/l/records?delay=8d", {}, "x"],
  [400, "bad-request", "POST", "/v1/logs/l/delays", {}, '{"delays":[{"offset":0}]}'],
  [400, "bad-request", "POST", "/v1/logs/l/delays", {}, '{"delays":7}'],
  [404, "not-found", "GET", "/v1/logs/none/consumers"],
  [404, "not-found", "GET", "/v1/logs/l/consumers/none"],
  [400, "bad-request", "GET", "/v1/logs/l/consumers/a%20b"],
  [400, "bad-request", "DELETE", "/v1/logs/l/consumers/%ff"],
  [400, "bad-request", "POST", "/v1/logs/l/consumers/c/take?limit=0"],
  [400, "bad-request", "POST", "/v1/logs/l/consumers/c/take?lease=8d"],
  [400, "bad-request", "POST", "/v1/logs/l/consumers/c/take?lease=0"],
  [400, "bad-request", "POST", "/v1/logs/l/consumers/c/take?failures=l"],
  [400, "bad-request", "POST", "/v1/logs/l/consumers/c/take", { "idempotency-key": "a" }],
  [400, "bad-request", "POST", "/v1/logs/l/consumers/c/settle"],
  [400, "bad-request", "POST", "/v1/logs/l/consumers/c/settle?done="],
  [400, "bad-request", "POST", "/v1/logs/l/consumers/c/settle?done=0-1-1,7"],
  [412, "check-failed", "POST", "/v1/logs/l/consumers/c/settle?done=0-1-1"],
  [400, "bad-request", "POST", "/v1/logs/l/consumers/c/seek"],
  [400, "bad-request", "POST", "/v1/logs/l/consumers/c/seek?from=newest"],
  [416, "past-tail", "POST", "/v1/logs/l/consumers/c/seek?from=99"],
  [400, "bad-request", "POST", "/v1/logs/l/consumers/c/seek?from=0", {}, '{"unfinished":["0"]}'],
  [400, "bad-request", "POST", "/v1/logs/l/consumers/c/seek?from=0", {}, '{"unfinished":7}'],
  [400, "bad-request", "POST", "/v1/logs/l/consumers/c/seek?from=0", {}, '{"finished":[]}'],
  [400, "bad-request", "POST", "/v1/logs/l/consumers/c/seek?from=0", { "idempotency-key": "a" }],
  [400, "bad-request", "PUT", "/v1/logs/l/retention"],
  [400, "bad-request", "PUT", "/v1/logs/l/retention?max-age="],
  [400, "bad-request", "PUT", "/v1/logs/l/retention?max-age=-7d"],
  [400, "bad-request", "PUT", "/v1/logs/l/retention?max-age=7y"],
  [400, "bad-request", "PUT", "/v1/logs/l/retention?max-bytes=10XB"],
  [400, "bad-request", "PUT", "/v1/logs/l/retention?max-bytes=99999999TB"],
  [400, "bad-request", "PUT", "/v1/logs/l/retention?max-records=1.5"],
  [400, "bad-request", "PUT", "/v1/logs/l/retention?max-records=1", { "idempotency-key": "k" }],
  [404, "not-found", "PUT", "/v1/logs/none/retention?max-records=1"],
  [400, "bad-request", "DELETE", "/v1/logs/l/retention?max-records=1"],
  [404, "not-found", "DELETE", "/v1/logs/none/retention"],
  [400, "bad-request", "POST", "/v1/append", json, ""],
  [400, "bad-request", "POST", "/v1/append", json, '{"logs":[],"records":[{"text":"a"}]}'],
  [400, "bad-request", "POST", "/v1/append", json, '{"logs":"l","records":[{"text":"a"}]}'],
  [400, "bad-request", "POST", "/v1/append", json, '{"logs":["l","l"],"records":[{"text":"a"}]}'],
  [400, "bad-request", "POST", "/v1/append", json, '{"logs":["l"],"records":[]}'],
  [400, "bad-request", "POST", "/v1/append", json, '{"logs":["l"],"records":[{"text":"a"}],"x":1}'],
  [400, "bad-request", "POST", "/v1/batch", json, "{"],
  [400, "bad-request", "POST", "/v1/batch", json, "7"],
  [400, "bad-request", "POST", "/v1/txn", json, '{"ops":[]}'],
  [400, "bad-request", "POST", "/v1/txn", json, '{"ops":[{"deleteRange":{}}]}'],
  [400, "bad-request", "POST", "/v1/txn", json, '{"ops":[{"deleteRange":"a"}]}'],
  [400, "bad-request", "POST", "/v1/txn", json, '{"ops":[{"deleteRange":{"everything":true,"prefix":"a"}}]}'],
  [400, "bad-request", "POST", "/v1/txn", json, '{"ops":[{"deleteRange":{"start":"a","ende":"b"}}]}'],
  [400, "bad-request", "POST", "/v1/txn", json, '{"checks":[{"range":{"prefix":"a"}}]}'],
  [400, "bad-request", "POST", "/v1/txn", { "if-match": "*" }, '{"ops":[{"get":"a"}]}'],
  [404, "not-found", "POST", "/v1/append", json, '{"logs":["l","none"],"records":[{"text":"a"}]}'],
  [415, "unsupported-type", "POST", "/v1/append", { "content-type": "text/plain" }, "x"],
  [400, "bad-request", "POST", "/v1/append?logs=l", { "carillon-expect-offset": "1" }, "x"],
  [400, "bad-request", "POST", "/v1/append?logs=", {}, "x"],
  [400, "bad-request", "POST", "/v1/append?logs=l,,l", {}, "x"],
  // Multicast.
  [400, "bad-request", "POST", "/v1/multicast", {}, "x"],
  [400, "bad-request", "POST", "/v1/multicast?groups=", {}, "x"],
  [400, "bad-request", "POST", "/v1/multicast?groups=main,main", {}, "x"],
  [400, "bad-request", "POST", "/v1/multicast?group=main", {}, "x"],
  [404, "not-found", "POST", "/v1/multicast?groups=none", {}, "x"],
  [400, "bad-request", "POST", "/v1/multicast?groups=main", { "if-match": "*" }, "x"],
  [400, "bad-request", "GET", "/v1/deliveries"],
  [404, "not-found", "GET", "/v1/deliveries?groups=none"],
  [400, "bad-position", "GET", "/v1/deliveries?groups=main&after=0"],
  [400, "bad-position", "GET", "/v1/deliveries?groups=main", { ...sse, "last-event-id": "7" }],
  [400, "bad-request", "GET", "/v1/deliveries?groups=main&limit=0"],
  [400, "bad-request", "GET", "/v1/order?every=never"],
  // The rest.
  [400, "bad-request", "GET", "/?page=2"],
  [400, "bad-request", "GET", "/v1/cluster?verbose"],
  [400, "bad-request", "GET", "/v1/nodes?region=eu"],
  [400, "bad-request", "GET", "/v1/groups?name=main"],
  [400, "bad-request", "GET", "/v1/links?x=1"],
  [400, "bad-request", "GET", "/livez?verbos"],
  [400, "bad-request", "GET", "/readyz?verbose=perhaps"],
  [400, "bad-request", "GET", "/readyz?exclude=everything"],
  [400, "bad-request", "GET", "/metrics?format=json"],
  [400, "bad-request", "GET", "/version?x"],
  [400, "bad-request", "GET", "/openapi.json?version=2"],
  [400, "bad-request", "GET", "/docs?page=2"],
];

const nameOf = ([status, code, method, path, headers = {}, body]: Row): string => {
  const said = Object.entries(headers).map(([name, value]) => `${name}: ${value.slice(0, 24)}`).join(", ");
  const sent = body === undefined
    ? ""
    : ` ${typeof body === "string" ? JSON.stringify(body.slice(0, 24)) : "bytes"}`;
  return `${method} ${path.slice(0, 64)} ${said}${sent} → ${status} ${code}`;
};

test.each(table.map((row) => [nameOf(row), row] as const))(
  "%s",
  async (_name, [status, code, method, path, headers = {}, body]) => {
    const response = await cluster.nodes[0]!.request(path, {
      method,
      headers,
      ...(body === undefined ? {} : { body }),
    });
    expect(response.headers.get("content-type")).toBe("application/problem+json");
    const problem = await response.json();
    expect({ status: response.status, code: problem.code }).toEqual({ status, code });
    expect(problem).toMatchObject({
      type: `/problems/${code}`,
      status,
      outcome: "none",
      detail: expect.stringMatching(/^Cannot /),
    });
    expect(problem.title).toBeString();
    expect(response.headers.get("carillon-position")).toMatch(/^[0-9a-f]{20}$/);
  },
);

test("the refusal of a quorum size states a plausible range", async () => {
  const response = await cluster.nodes[0]!.request("/v1/groups/main?q1=two", { method: "PUT" });
  expect((await response.json()).detail).toBe(
    'Cannot use q1 "two": it must be a whole number from 1 to 65535',
  );
});

test("every route of the API is in the table", () => {
  const routes = cluster.nodes[0]!.app.routes.map(({ method, path }) => `${method} ${path}`);
  const uncovered = routes.filter((route) => {
    const [method, path] = route.split(" ") as [string, string];
    const pattern = new RegExp(
      `^${
        path.split("/").map((part) => part.startsWith(":") ? (part.includes("{") ? ".+" : "[^/]+") : part)
          .join("/")
      }$`,
    );
    return !table.some(([status, , sent, url]) =>
      status !== 405 && sent === method && pattern.test(url.split("?")[0]!)
    );
  });
  expect(uncovered).toEqual([]);
});

test("none of it changed anything", () => {
  expect(cluster.nodes[0]!.services.digest()).toEqual(before);
});
