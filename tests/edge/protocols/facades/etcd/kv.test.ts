/** Keys, transactions, watches and leases through the etcd port of one node. */
import { afterAll, expect, test } from "bun:test";
import * as m from "../../../../../edge/protocols/facades/etcd/messages.ts";
import { timestampOf } from "../../../../../edge/protocols/facades/etcd/layout.ts";
import { atomicKeysMax } from "../../../../../edge/protocols/facades/etcd/leases.ts";
import { slow } from "../../../../harness/slow.ts";
import { until } from "../../../../harness/until.ts";
import { bytes, Client, eventsOf, openWithEtcd, shown, span, text } from "./kit.ts";

const node = await openWithEtcd({ store: { valueKb: 1_536 } });
const etcd = new Client(node.etcdUrl);
afterAll(async () => {
  etcd[Symbol.dispose]();
  await node.close();
});

test("an empty store has revision 1, from which lists and watches work", async () => {
  expect((await etcd.range({ ...span("a"), revision: 1 })).header!.revision).toBe(1);
  await etcd.put("first", "1");
  const watch = etcd.watch().send({ create_request: { key: bytes("first"), start_revision: 2 } });
  await watch.next();
  expect(eventsOf(await watch.next())).toEqual(["+first=1"]);
  expect(await etcd.list("first", { revision: 1 })).toEqual([]);
});

test("a key has a creation revision, a version and a history", async () => {
  const [first, second] = [await etcd.put("k/a", "1"), await etcd.put("k/a", "2")];
  expect(await etcd.get("k/a")).toMatchObject({ create_revision: first, mod_revision: second, version: 2 });
  expect(await etcd.list("k/", { revision: second - 1 })).toEqual(["k/a=1"]);
  await expect(etcd.list("k/", { revision: 2 ** 52 })).rejects.toThrow(
    "11 etcdserver: mvcc: required revision is a",
  );
  await etcd.put("k/b", "0");
  expect(await etcd.range({ ...span("k/"), limit: 1 })).toMatchObject({ count: 2, more: true });
  expect(await etcd.list("k/", { sort_order: 1, sort_target: 4, limit: 1 })).toEqual(["k/b=0"]);
  expect((await etcd.range({ key: bytes("z"), range_end: bytes("a") })).header!.revision).toBeGreaterThan(
    second,
  );
  expect((await node.kv.get("etcd/keys/k/a"))!.text()).toBe("2");
});

test("concurrent puts of one key all count", async () => {
  await Promise.all(Array.from({ length: 30 }, (_, at) => etcd.put("hot", String(at))));
  expect((await etcd.get("hot"))!.version).toBe(30);
});

test("reads in a transaction see exactly the writes before them", async () => {
  await etcd.put("t/old", "1");
  const read = { request_range: span("t/") };
  const { responses, header } = await etcd.txn({
    compare: [{ ...span("t/"), target: 0, result: 1, version: 0 }],
    success: [
      read,
      { request_put: { key: bytes("t/new"), value: bytes("2") } },
      read,
      { request_delete_range: { ...span("t/o"), prev_kv: true } },
      read,
    ],
  });
  expect([0, 2, 4].map((at) => shown(responses[at]!.response_range!.kvs)))
    .toEqual([["t/old=1"], ["t/new=2", "t/old=1"], ["t/new=2"]]);
  expect(responses[2]!.response_range!.kvs[0]!.create_revision).toBe(header!.revision);
  expect(responses[3]!.response_delete_range).toMatchObject({
    deleted: 1,
    prev_kvs: [{ value: bytes("1") }],
  });
});

test("of many transactions that need a range to be empty, one succeeds", async () => {
  const results = await Promise.all(Array.from({ length: 12 }, (_, at) =>
    etcd.txn({
      compare: [{ ...span("only/"), target: 0, version: 0 }],
      success: [{ request_put: { key: bytes(`only/${at}`) } }],
    })));
  expect(results.filter(({ succeeded }) => succeeded).length).toBe(1);
  expect((await etcd.list("only/")).length).toBe(1);
});

test("invalid and unsupported calls get etcd's errors", async () => {
  const put = { request_put: { key: bytes("d") } };
  await expect(etcd.put("", "")).rejects.toThrow("3 etcdserver: key is not provided");
  await expect(etcd.put("d", "", { lease: 5n })).rejects.toThrow("5 etcdserver: requested lease not found");
  await expect(etcd.txn({ success: [put, { request_txn: { failure: [put] } }] })).rejects.toThrow(
    "duplicate key",
  );
  await expect(etcd.txn({ success: Array(129).fill(put) })).rejects.toThrow("too many operations");
  await expect(etcd.call("Maintenance/Defragment")).rejects.toThrow("12 Cannot serve");
  await expect(etcd.put("d".repeat(3_000), "")).rejects.toThrow("3 etcdserver: request is too large");
  await expect(etcd.put("d", "x".repeat(1_600_000))).rejects.toThrow("3 etcdserver: request is too large");
  const huge = etcd.open("KV/Put", [m.PutRequest, m.PutResponse]);
  huge.raw.write(Uint8Array.of(0, 255, 255, 255, 255));
  expect(await huge.status).toStartWith("8 grpc: received message larger than max");
  huge.raw.end();
  expect(await etcd.get("d")).toBeUndefined();
});

test("a value of 1.5 MiB fits, and a large revision comes in fragments", async () => {
  const watch = etcd.watch().send({ create_request: { ...span("big/"), prev_kv: true, fragment: true } });
  await watch.next();
  for (const key of ["big/1", "big/2"]) await etcd.put(key, "x".repeat(1.5 * 2 ** 20));
  expect((await etcd.get("big/2"))!.value.length).toBe(1.5 * 2 ** 20);
  await etcd.call("KV/DeleteRange", span("big/"));
  await until("four messages", () => watch.received.length === 5);
  expect(watch.received.slice(1).map(({ fragment, events }) => [fragment, events.length]))
    .toEqual([[false, 1], [false, 1], [true, 1], [false, 1]]);
});

test("a stream carries several watches, with filters, previous values and cancellation", async () => {
  const start_revision = await etcd.put("w/a", "1");
  const watch = etcd.watch()
    .send({ create_request: { ...span("w/"), start_revision, prev_kv: true } })
    .send({ create_request: { ...span("w/"), filters: [0], watch_id: 7n } });
  await until("both are created", () => watch.received.filter(({ created }) => created).length === 2);
  await etcd.txn({
    success: ["w/b", "w/a"].map((key) => ({ request_put: { key: bytes(key), value: bytes("2") } })),
  });
  await etcd.call("KV/DeleteRange", span("w/"));
  const of = (id: bigint): string[][] =>
    watch.received.filter(({ watch_id, events }) => watch_id === id && events.length > 0).map(eventsOf);
  await until("the deletions", () => of(0n).length === 3 && of(7n).length === 1);
  expect(of(0n)).toEqual([["+w/a=1"], ["+w/b=2", "+w/a=2 (1)"], ["-w/a (2)", "-w/b (2)"]]);
  expect(of(7n)).toEqual([["-w/a", "-w/b"]]);
  watch.send({ cancel_request: { watch_id: 7n } }).raw.end();
  await until("the cancellation", () => watch.received.at(-1)!.canceled);
  await etcd.put("w/c", "3");
  await until("an event after the client's half has ended", () => of(0n).length === 4);
});

test("a progress response follows all events up to its revision, and precedes all later ones", async () => {
  const start_revision = await etcd.put("p/first", "");
  for (let at = 0; at < 40; at++) await etcd.put(`p/${at % 3}`, "");
  const watch = etcd.watch();
  for (const prev_kv of [false, true]) {
    watch.send({ create_request: { ...span("p/"), start_revision, prev_kv } });
  }
  const puts = Array.from({ length: 60 }, (_, at) => etcd.put(`p/${at % 3}`, ""));
  for (let at = 0; at < 10; at++) watch.send({ progress_request: {} });
  const last = Math.max(...await Promise.all(puts));
  watch.send({ progress_request: {} });
  const isProgress = ({ watch_id }: m.WatchResponse): boolean => watch_id === -1n;
  await until("all responses", () => watch.received.filter(isProgress).length === 11);
  const messages = watch.received.filter(({ created }) => !created);
  expect(messages.length).toBe(11 + 2 * 101);
  expect(messages.at(-1)!.header!.revision).toBeGreaterThanOrEqual(last);
  messages.forEach((progress, at) => {
    if (!isProgress(progress)) return;
    const misplaced = messages.filter((one, other) =>
      !isProgress(one) && one.header!.revision <= progress.header!.revision !== other < at
    );
    expect(misplaced).toEqual([]);
  });
});

test("revisions of another history, and compacted ones, are refused with one that works", async () => {
  const resumeAt = async (start_revision: number): Promise<number> => {
    const watch = etcd.watch().send({ create_request: { key: bytes("c"), start_revision } });
    expect(await watch.next()).toMatchObject({ created: true, canceled: false });
    return (await watch.next()).compact_revision;
  };
  const [first, second] = [await etcd.put("c", "1"), await etcd.put("c", "2")];
  // An earlier release has handed it out.
  const timestamp = timestampOf((await node.kv.read("c")).position) - 1;
  expect(await resumeAt(timestamp)).toBe(second);
  await expect(etcd.list("c", { revision: timestamp })).rejects.toThrow("future revision");
  await etcd.call("KV/Compact", { revision: second });
  await expect(etcd.call("KV/Compact", { revision: first })).rejects.toThrow("has been compacted");
  await expect(etcd.list("c", { revision: first })).rejects.toThrow("has been compacted");
  expect(await resumeAt(first)).toBe(second);
  expect(await resumeAt(second)).toBe(0);
});

slow.test("a revocation deletes the keys that still have the lease, at one revision", async () => {
  const [lease, other] = [await etcd.grant(600), await etcd.grant(600)];
  await etcd.fill("l/", 1_200, lease);
  await etcd.put("l/0", "kept");
  await etcd.put("l/1", "moved", { lease: other });
  await etcd.call("KV/DeleteRange", span("l/999"));
  await etcd.put("l/999", "again");
  const { keys } = await etcd.call<{ keys: Uint8Array[] }>("Lease/LeaseTimeToLive", {
    ID: other,
    keys: true,
  });
  expect(keys.map(text)).toEqual(["l/1"]);
  const watch = etcd.watch().send({ create_request: span("l/") });
  await watch.next();
  await etcd.call("Lease/LeaseRevoke", { ID: lease });
  expect((await watch.next()).events.length).toBe(1_197);
  expect(await etcd.list("l/")).toEqual(["l/0=kept", "l/1=moved", "l/999=again"]);
  expect(await etcd.call("Lease/LeaseKeepAlive", { ID: lease })).toMatchObject({ TTL: 0 });
  expect(await etcd.call("Lease/LeaseKeepAlive", { ID: other })).toMatchObject({ TTL: 600 });
  await etcd.call("Lease/LeaseRevoke", { ID: other });
  await expect(etcd.call("Lease/LeaseRevoke", { ID: other })).rejects.toThrow("lease not found");
});

slow.test("a lease with more keys than one command can delete leaves nothing behind", async () => {
  const lease = await etcd.grant(600);
  await etcd.fill("many/", atomicKeysMax + 10, lease);
  // On a busy machine the steps outlast the call, and the node's expiry completes them.
  await etcd.call("Lease/LeaseRevoke", { ID: lease }).catch((error) =>
    expect(error.message).toContain("timed out")
  );
  await until(
    "the lease is deleted",
    async () => (await node.kv.count({ prefix: "etcd/leases/granted/" })).count === 0,
  );
  expect((await node.kv.count({ prefix: "etcd/keys/many/" })).count).toBe(0);
  expect((await node.kv.count({ prefix: "etcd/leases/attached/" })).count).toBe(0);
});

slow.test("a lease expires unless it is renewed, and never early", async () => {
  const renewed = await etcd.grant(3);
  const grantedAt = performance.now();
  await etcd.put("e/renewed", "", { lease: renewed });
  const abandoned = await etcd.grant(3);
  await etcd.put("e/abandoned", "", { lease: abandoned });
  await until("the expiry", async () => {
    await etcd.call("Lease/LeaseKeepAlive", { ID: renewed });
    return await etcd.get("e/abandoned") === undefined;
  });
  expect(performance.now() - grantedAt).toBeGreaterThan(3_000);
  expect(await etcd.list("e/")).toEqual(["e/renewed="]);
});

test("the JSON gateway has etcd's spelling of requests, responses, streams and errors", async () => {
  const post = (path: string, body: string, headers = {}): Promise<Response> =>
    fetch(`${node.etcdUrl}/v3/${path}`, { method: "POST", body, headers });
  const json = async (path: string, body: string): Promise<unknown> => await (await post(path, body)).json();
  expect(await (await fetch(`${node.etcdUrl}/version`)).json()).toMatchObject({ etcdcluster: "3.5.0" });
  expect(await (await fetch(`${node.etcdUrl}/health`)).json()).toEqual({ health: "true" });
  const ID = "7587862072907665937";
  expect(await json("lease/grant", `\ufeff{"TTL": 60, "ID": ${ID}}\r\n`)).toMatchObject({ ID, TTL: "60" });
  const watch = await post("watch", '{"create_request": {"key": "ag=="}}');
  await json(
    "kv/txn",
    JSON.stringify({
      compare: [{ key: "ag==", target: "CREATE", createRevision: "0" }],
      success: [{ requestPut: { key: "ag==", value: "dg==", lease: ID } }],
    }),
  );
  expect(await json("kv/range", '{"key": "ag"}'))
    .toMatchObject({ count: "1", kvs: [{ key: "ag==", value: "dg==", version: "1", lease: ID }] });
  expect(await json("lease/keepalive", `{"ID": "${ID}"}`)).toMatchObject({ result: { ID, TTL: "60" } });
  await json("kv/lease/revoke", `{"ID": "${ID}"}`);
  let lines = "";
  for await (const chunk of watch.body!) if ((lines += text(chunk)).split("\n").length > 3) break;
  expect(lines.trim().split("\n").map((line) => JSON.parse(line).result))
    .toMatchObject([{ created: true }, { events: [{ kv: { value: "dg==" } }] }, {
      events: [{ type: "DELETE" }],
    }]);
  expect(await json("cluster/member/list", "")).toMatchObject({ members: [{ clientURLs: [node.etcdUrl] }] });
  const refused = await post("kv/put", "{}");
  expect([refused.status, await refused.json()]).toMatchObject([400, {
    code: 3,
    error: "etcdserver: key is not provided",
  }]);
  expect(await json("kv/put", '{"key": "not base64!"}')).toMatchObject({ code: 3 });
  expect((await post("kv/put", '{"key": "ag=="}', { origin: "https://page.example" })).status).toBe(403);
});
