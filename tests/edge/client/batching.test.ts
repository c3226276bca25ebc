/** Concurrent calls share requests, and behave as they do alone. */
import { afterEach, beforeEach, expect, spyOn, test } from "bun:test";
import { connect, type ConnectOptions } from "../../../edge/client.ts";
import { encodeResponse } from "../../../edge/codec/cbor_response.ts";
import { type Outgoing, type Pass, sendBy } from "../../../edge/requests/send.ts";
import { type Carillon, type CarillonError, type Entry, open } from "../../../mod.ts";
import { until } from "../../harness/until.ts";
import { onVirtualTime } from "../../harness/virtual_time.ts";
import { startNodes, type TestCluster, type TestNode } from "../protocols/http/nodes.ts";

onVirtualTime();

let cluster: TestCluster;
let node: TestNode;
let sent: string[];
beforeEach(async () => {
  cluster = await startNodes({ nodes: [{ name: "n1" }] });
  node = cluster.nodes[0]!;
  sent = [];
});
afterEach(() => cluster[Symbol.asyncDispose]());

const serve: Pass = (url, init) => node.request(url, init as RequestInit);

const aborted = ({ signal }: Outgoing): Promise<never> =>
  new Promise((_, reject) => signal.addEventListener("abort", () => reject(new Error("aborted"))));

/** A batch without calls. */
const isCheck = ({ body }: Outgoing): boolean => body?.length === encodeResponse({ calls: [] }).length;

function clientOf(pass: Pass = serve, hosts = ["a"], options: ConnectOptions = {}): Carillon {
  return connect(hosts.map((host) => `http://${host}`), { nearest: false, ...options }, (url, outgoing) => {
    sent.push(url.slice("http://".length).replace("v1/batch", isCheck(outgoing) ? "check" : "$&"));
    return pass(url, outgoing);
  });
}

const failure = (call: Promise<unknown>): Promise<string> =>
  call.then(() => "ok", ({ code, outcome }: CarillonError) => `${code} ${outcome}`);

const times = <T>(count: number, make: (index: number) => T): T[] =>
  Array.from({ length: count }, (_, n) => make(n));

/** Reads of keys that begin with "blocked" never end. */
function blockReads(): Disposable {
  const { kv } = node.services;
  const read = kv.read.bind(kv);
  return spyOn(kv, "read").mockImplementation((key, options) =>
    String(key).startsWith("blocked") ? new Promise(() => {}) : read(key, options)
  );
}

/** Every kind of result and error, with what differs between runs replaced by its type. */
async function transcript(client: Carillon, name: string, companion: () => unknown): Promise<unknown[]> {
  const { kv } = client;
  const results: unknown[] = [];
  const note = async <T>(call: Promise<T>): Promise<T> => {
    const [result] = await Promise.all([
      call.catch(({ code, outcome, retryable }) => ({ code, outcome, retryable })),
      companion(),
    ]);
    const text = JSON.stringify(result, (field, value) => {
      if (typeof value?.bytes === "function") return { ...value, value: [...value.bytes()] };
      return /^(version|position|expiresAtMs|appendedAtMs|keyBytes|cursor|id)$/.test(field)
        ? typeof value
        : value;
    });
    // A job's key depends on the name of its log.
    results.push(
      JSON.parse(
        text.replaceAll(name, "NAME").replace(/-[0-9a-f]{24}/g, "-KEY").replace(/[0-9a-f]{20}/g, "VERSION"),
      ),
    );
    return result as T;
  };
  const [key, log] = [`${name}/ü`, client.log(name)];
  await node.services.log(name).create();
  await note(kv.read(key));
  await note(kv.update(key, "none"));
  await note(kv.insert(key, { json: [1] }, { ttlMs: 60_000.5 }));
  await note(kv.insert(key, "twice"));
  const entry = await note(kv.get(key)) as Entry;
  await note(kv.renew(key, entry.version, 90_000));
  for (let round = 0; round < 2; round++) {
    await note(kv.put(key, "new", { ifEntry: entry, idempotencyKey: `${name} "put"`, strict: true }));
    await note(kv.increment(`${name}/n`, 2.5, { idempotencyKey: `${name} sum`, ttlMs: 60_000 }));
    await note(kv.add(`${name}/`, "job", { idempotencyKey: `${name} add` }));
    await note(log.append("one", { expect: 0, delayMs: 5, idempotencyKey: `${name} append` }));
    await note(client.multicast(["main"], "hello", { idempotencyKey: `${name} send` }));
  }
  await note(kv.put(key, "other", { idempotencyKey: `${name} "put"` }));
  await note(kv.renew(key, entry.version, 90_000));
  await note(kv.get(key, { at: entry.version }));
  await note(kv.get(key, { consistency: "session", after: entry.version }));
  await note(kv.get(key, { at: "yesterday" }));
  await note(kv.delete(key, { ifEntry: entry }));
  await note(kv.increment(key));
  for (const type of ["application/octet-stream", "application/x-www-form-urlencoded", " a/b ", ""]) {
    await note(kv.put(key, { bytes: Uint8Array.of(0xff), type }));
    await note(kv.get(key, { consistency: "local" }));
  }
  await note(kv.delete(key));
  await note(kv.delete(key));
  await note(kv.get(Uint8Array.of(0xff)));
  await note(log.append("two", { expect: 0 }));
  await note(log.append("two", { generation: 3 }));
  await note(client.log("none").append("x"));
  await note(client.multicast(["none"], "x"));

  const ff = Uint8Array.of(0xff);
  const binary = Uint8Array.of(...new TextEncoder().encode(`${name}/`), 0xff);
  const [other, consumer] = [`${name}-other`, log.consumer("worker")];
  await node.services.log(other).create();
  for (let round = 0; round < 2; round++) {
    const keyed = (what: string): { idempotencyKey: string } => ({ idempotencyKey: `${name} ${what}` });
    const txn = client.txn().check(key, null).put(key, { json: [1] }, { ttlMs: 60_000.5 }).put(binary, ff)
      .sum(`${name}/n`, 0.25).max(`${name}/max`, -7).add(`${name}/added/`, "").append(name, "three")
      .delete(`${name}/none`).deleteRange({ prefix: `${name}/none/` });
    await note(txn.commit(keyed("txn")));
    await note(client.txn().check(key, null).checkValue(binary, "no").delete(key).commit(keyed("failed")));
    await note(log.appendAll(["four", ff, { json: 5 }], { delayMs: 0, ...keyed("all") }));
    await note(client.append([name, other], ["six", ff], keyed("several")));
  }
  await note(client.txn().get(key).get(`${name}/none`).list(`${name}/added/`, 2).commit());
  await note(client.txn().checkRange({ prefix: `${name}/` }, entry.version).commit());
  await note(client.txn().sum(key).commit());
  await note(client.txn().append("none", "x").commit());
  await note(log.appendAll(["x"], { expect: 0 }));
  await note(log.appendAll([]));
  await note(client.append([name, "none"], ["x"]));
  await note(client.append([], ["x"]));
  const { cursor } = await note(kv.scan({ prefix: `${name}/`, limit: 2, reverse: true }));
  await note(kv.scan({ prefix: `${name}/`, cursor: cursor!, reverse: true, keysOnly: true }));
  await note(kv.scan({ start: binary, end: `${name}0`, consistency: "session", after: entry.version }));
  await note(kv.scan({ prefix: key, at: entry.version }));
  await note(kv.count({ prefix: `${name}/`, end: binary }));
  for (const wrong of [{ limit: 0 }, { limit: 10_001 }, { cursor: "?" }, { at: "yesterday" }]) {
    await note(kv.scan(wrong));
  }
  const { jobs } = await note(consumer.take({ limit: 5, leaseMs: 60_000.5, maxTries: Infinity }));
  const [done, retry, release, extend, fail] = jobs.map(({ id }) => [id]) as [string[], ...never[]];
  await note(consumer.settle({ done, retry: retry!, afterMs: 60_000, release: release!, extend: extend! }));
  await note(consumer.settle({ fail: fail!, reason: "broken", failures: other }));
  await note(consumer.take({ limit: 2, generation: 0 }));
  for (const wrong of [{ limit: 1_001 }, { leaseMs: 1e10 }, { maxTries: 70_000 }, { generation: 3 }]) {
    await note(consumer.take(wrong));
  }
  await note(consumer.settle({}));
  await note(consumer.settle({ done: ["nonsense"] }));
  return results;
}

test("every call has the same result in a batch as alone", async () => {
  await using client = clientOf();
  const alone = await transcript(client, "solo", () => null);
  expect(sent.splice(0)).not.toContain("a/v1/batch");
  expect(await transcript(client, "joined", () => client.kv.get("other"))).toEqual(alone);
  expect(sent).toEqual(["a/check", ...alone.map(() => "a/v1/batch")]);
});

test("a lone call is sent before any timer or I/O, as an ordinary request", async () => {
  await using client = clientOf();
  const call = client.kv.get("k");
  await Promise.resolve();
  expect(sent).toEqual(["a/v1/kv/k"]);
  await call;
});

test("an idempotency key is shared between a batch and a single request", async () => {
  await using client = clientOf();
  const put = (): Promise<unknown> =>
    client.kv.put("k", "v", { ttlMs: 1_234_567.891, idempotencyKey: "once" });
  const [first] = await Promise.all([put(), client.kv.get("other")]);
  expect(await put()).toEqual({ ...first as object, replayed: true });
});

test("a burst far above what a node admits succeeds, and getMany keeps the order", async () => {
  await using client = clientOf();
  await Promise.all(times(3_000, (n) => client.kv.put(`k${n}`, `${n}`)));
  expect(sent.length).toBeLessThan(300);
  for (const { kv } of [client, node.services]) {
    expect((await kv.getMany(["k7", "none", "k3", "k7"])).map((entry) => entry?.text() ?? null))
      .toEqual(["7", null, "3", "7"]);
    expect(await kv.getMany([])).toEqual([]);
    expect(await failure(kv.getMany(times(1_001, String)))).toBe("too-large none");
    expect(await failure(kv.getMany("k7" as never))).toBe("bad-request none");
  }
});

test("values that do not fit into a response are read separately", async () => {
  await using client = clientOf();
  for (const key of "abc") await node.services.kv.put(key, key.repeat(600_000));
  const entries = await client.kv.getMany(["a", "b", "c"]);
  expect(entries.map((entry) => entry!.text().slice(599_999))).toEqual(["a", "b", "c"]);
  expect(sent).toEqual(["a/check", "a/v1/batch", "a/v1/kv/b", "a/v1/kv/c"]);
});

test("scans of 50 KB share requests, and send binary values as they are, also alone", async () => {
  const value = new Uint8Array(1_000).fill(0xff);
  await Promise.all(times(50, (n) => node.services.kv.put(`k${n}`, value)));
  let received = 0;
  await using client = clientOf(
    async (url, outgoing) => {
      const response = await serve(url, outgoing);
      const body = await response.arrayBuffer();
      received += body.byteLength;
      return new Response(body, response);
    },
    ["a"],
    { batch: true },
  );
  const scan = async (): Promise<Uint8Array[]> =>
    (await client.kv.scan()).entries.map((entry) => entry.bytes());
  // The client learns the size of a page.
  for (let n = 0; n < 60; n++) expect(await scan()).toEqual(times(50, () => value));
  expect(received / 60).toBeLessThan(54_000);
  sent = [];
  for (const values of await Promise.all(times(40, scan))) expect(values).toEqual(times(50, () => value));
  expect(sent).toEqual(["a/check", ...times(4, () => "a/v1/batch")]);
});

test("a scan gets as many entries as its limit allows, even more than a page in CBOR has", async () => {
  await Promise.all(times(5_001, (n) => node.services.kv.put(`k${n}`, "")));
  await using client = clientOf();
  for (const limit of [5_000, 5_001]) expect((await client.kv.scan({ limit })).entries).toHaveLength(limit);
});

test("entries and jobs that do not fit into a response are fetched separately, and no job loses an attempt", async () => {
  await using client = clientOf();
  const log = node.services.log("jobs");
  await log.create();
  for (const key of "ab") {
    await node.services.kv.put(key, key.repeat(600_000));
    await log.append(key.repeat(600_000));
  }
  const [page, txn, { jobs }] = await Promise.all([
    client.kv.scan(),
    client.txn().get("a").get("b").commit(),
    client.log("jobs").consumer("worker").take({ limit: 2 }),
  ]);
  expect([page.entries.length, txn.ok && txn.results.length, jobs.map(({ tries }) => tries)])
    .toEqual([2, 2, [1, 1]]);
  expect(sent.splice(0).sort())
    .toEqual([
      "a/check",
      "a/v1/batch",
      "a/v1/kv",
      "a/v1/logs/jobs/consumers/worker/take?limit=2&wait=0ms",
      "a/v1/txn",
    ]);
  // Large pages keep later scans out of batches, but not gets.
  await Promise.all([client.kv.scan(), client.kv.getMany(["x", "y"])]);
  expect(sent).toEqual(["a/v1/kv", "a/v1/batch"]);
});

test("only a take that waits is a request of its own", async () => {
  await using client = clientOf();
  await node.services.log("jobs").create();
  const consumer = client.log("jobs").consumer("worker");
  const waiting = consumer.take({ waitMs: 30_000 });
  await Promise.all([
    consumer.take({ signal: new AbortController().signal }),
    consumer.take(),
    consumer.take(),
  ]);
  expect(sent.map((url) => url.replace(/.*\/take.*/, "take")).sort()).toEqual([
    "a/check",
    "a/v1/batch",
    "take",
  ]);
  await client.log("jobs").append("job");
  expect((await waiting).jobs).toHaveLength(1);
});

test("results that arrive a byte at a time are put together", async () => {
  await using client = clientOf(async (url, outgoing) => {
    const response = await serve(url, outgoing);
    const bytes = [...await response.bytes()];
    const pull = (stream: ReadableStreamDefaultController): void =>
      bytes.length === 0 ? stream.close() : stream.enqueue(Uint8Array.of(bytes.shift()!));
    return new Response(new ReadableStream({ pull }), response);
  });
  await node.services.kv.put("a", "hello");
  expect((await client.kv.getMany(["a", "b"])).map((entry) => entry?.text())).toEqual(["hello", undefined]);
});

test("each call has its own timeout and signal, and blocked calls hold back no others", async () => {
  using _ = blockReads();
  const client = clientOf();
  await client.kv.getMany(["x", "y"]);
  sent = [];
  const stop = new AbortController();
  const late = failure(client.kv.get("blocked", { timeoutMs: 20 }));
  const cancelled = failure(client.kv.get("blocked", { signal: stop.signal }));
  const unsent = new AbortController();
  const never = failure(client.kv.put("never", "v", { signal: unsent.signal }));
  unsent.abort();
  expect((await client.kv.put("k", "v")).ok).toBeTrue();
  stop.abort();
  expect([await late, await cancelled, await never, sent]).toEqual([
    "timeout none",
    "cancelled none",
    "cancelled none",
    ["a/v1/batch"],
  ]);
  // More than the client's limit of calls in flight.
  const blocked = times(300, () => failure(client.kv.get("blocked", { timeoutMs: 600_000 })));
  expect(await client.kv.get("never")).toBeNull();
  await client.close();
  expect(new Set(await Promise.all(blocked))).toEqual(new Set(["closed none"]));
});

test("after a lost response, reads and keyed writes fail over together, and other writes are unknown", async () => {
  await using client = clientOf(async (url, outgoing) => {
    const response = await serve(url, outgoing);
    if (url !== "http://a/v1/batch") return response;
    await response.text();
    return new Response(new Uint8Array(0), { headers: { "content-type": "application/cbor-seq" } });
  }, ["a", "b"]);
  const { kv } = client;
  expect(
    await Promise.all([
      kv.increment("n", 1, { idempotencyKey: "k" }),
      kv.get("x"),
      failure(kv.increment("m")),
    ]),
  )
    .toMatchObject([{ value: 1, replayed: true }, null, "unreachable unknown"]);
  expect(sent).toEqual(["a/livez", "a/check", "a/v1/batch", "b/livez", "b/check", "b/v1/batch"]);
  expect((await kv.get("m"))!.text()).toBe("1");
});

test("a node that hangs gets no write that could not fail over, and only a share of the timeout", async () => {
  const hangs: Pass = (url, outgoing) =>
    url.startsWith("http://b") ? serve(url, outgoing) : aborted(outgoing);
  await using writer = clientOf(hangs, ["a", "b"]);
  await using reader = clientOf(hangs, ["a", "b"]);
  const options = { timeoutMs: 3_000 };
  await Promise.all([
    ...times(2, (n) => writer.kv.put(`${n}`, "v", options)),
    reader.kv.getMany(["x", "y"], options),
  ]);
  expect([...new Set(sent.filter((url) => url.startsWith("a/")))].sort()).toEqual([
    "a/check",
    "a/livez",
    "a/v1/kv/x",
    "a/v1/kv/y",
  ]);
});

test("closing or cancelling leaves a write that was sent unknown", async () => {
  const client = clientOf((url, outgoing) =>
    isCheck(outgoing) ? serve(url, outgoing) : new Promise(() => {})
  );
  const stop = new AbortController();
  const calls = [client.kv.put("a", "v", { signal: stop.signal }), client.kv.put("b", "v")].map(failure);
  await until("the batch is sent", () => sent.includes("a/v1/batch"));
  stop.abort();
  await client.close();
  expect(await Promise.all(calls)).toEqual(["cancelled unknown", "closed unknown"]);
});

test.each([403, 200, 302, 503, "close", "hang"])(
  "no call is lost to a proxy that lacks the route: %p",
  async (how) => {
    await using client = clientOf((url, outgoing) => {
      if (!url.endsWith("/batch")) return serve(url, outgoing);
      if (typeof how === "number") return Promise.resolve(new Response("no", { status: how }));
      return how === "close" ? Promise.reject(new Error("closed")) : new Promise(() => {});
    });
    for (let round = 0; round < 2; round++) await Promise.all(times(2, () => client.kv.increment("n")));
    expect([sent.filter((url) => !url.includes("increment")), (await client.kv.get("n"))!.text()]).toEqual([[
      "a/check",
    ], "4"]);
  },
);

test("requests are sent in the order of their calls", async () => {
  await using client = clientOf();
  const puts = (): unknown[] => times(2, (n) => client.kv.put(`${n}`, "v"));
  await Promise.all([...puts(), client.txn().put("0", "v").get("1").commit(), ...puts()]);
  await Promise.all([...puts(), client.status()]);
  expect(sent).toEqual(["a/check", "a/v1/batch", "a/v1/txn", "a/v1/batch", "a/v1/batch", "a/v1/cluster"]);
});

test("a later put does not overtake a transaction of the same batch", async () => {
  await using client = clientOf();
  await Promise.all([client.txn().put("k", "first").commit(), client.kv.put("k", "second")]);
  expect([sent, (await node.services.kv.get("k"))!.text()]).toEqual([["a/check", "a/v1/batch"], "second"]);
});

test("no request overtakes the calls that wait for the first check", async () => {
  await using client = clientOf();
  const puts = times(2, (n) => client.kv.put(`${n}`, "v"));
  await Promise.all([...puts, client.status(), client.fetch(new Request("http://gateway/v1/kv/0"))]);
  expect(sent).toEqual(["a/check", "a/v1/batch", "a/v1/cluster", "a/v1/kv/0"]);
});

test("a gateway fails over where errors do not tell whether a request was sent, and never repeats a write", async () => {
  const lost = (): Promise<never> => Promise.reject(new Error("Network connection lost."));
  const request = (method: string): Request => new Request("http://gateway/v1/kv/k", { method });
  for (const method of ["PUT", "GET"]) {
    await using client = clientOf((url, outgoing) => url.includes("//a") ? lost() : serve(url, outgoing), [
      "a",
      "b",
    ]);
    expect((await client.fetch(request(method))).ok).toBeTrue();
  }
  expect(sent.splice(0)).toEqual([
    "a/livez",
    "b/livez",
    "b/v1/kv/k",
    "a/livez",
    "a/v1/kv/k",
    "b/livez",
    "b/v1/kv/k",
  ]);
  await using client = clientOf(
    (url, outgoing) => outgoing.method === "PUT" ? lost() : serve(url, outgoing),
    ["a", "b"],
  );
  expect(await failure(Promise.resolve(client.fetch(request("PUT"))))).toBe("unreachable unknown");
  expect(sent).toEqual(["a/livez", "a/v1/kv/k"]);
});

test("with one URL, a refused stream is sent again, and after a broken connection only reads are", async () => {
  let errors: Error[] = [];
  await using client = clientOf((url, outgoing) =>
    errors.length === 0 || isCheck(outgoing) ? serve(url, outgoing) : Promise.reject(errors.shift())
  );
  const refused = Object.assign(new Error("GOAWAY"), { code: "REFUSED_STREAM" });
  for (const [error, ofWrite] of [[refused, "ok"], [new Error("reset"), "unreachable unknown"]] as const) {
    errors = [error, error];
    expect(await Promise.all([client.kv.get("n"), client.kv.increment("n")].map(failure))).toEqual([
      "ok",
      ofWrite,
    ]);
  }
  expect((await client.kv.get("n"))!.text()).toBe("1");
});

test("calls that hang neither queue those for other prefixes, nor move the client from a node that responds", async () => {
  using _ = blockReads();
  await using client = clientOf((url, outgoing) => Promise.race([serve(url, outgoing), aborted(outgoing)]), [
    "a",
    "b",
  ]);
  // Only the first node is tried for a write, and it never reports the timeout.
  using _writes = spyOn(node.services.kv, "delete").mockReturnValue(new Promise(() => {}));
  for (const count of [1, 2]) {
    await Promise.all(times(count, () => failure(client.kv.delete("blocked", { timeoutMs: 1_000 }))));
    await client.kv.get("fra/k");
    expect(sent.at(-1)).toBe("a/v1/kv/fra%2Fk");
  }
  times(10_000, () => failure(client.kv.get("blocked/k", { timeoutMs: 600_000 })));
  expect(await failure(client.kv.put("fra/k", "v"))).toBe("ok");
});

test("a program's own transport sees one request for each call, unless it asks for batches", async () => {
  const send = sendBy((url, outgoing) => (sent.push(url), serve(url, outgoing)));
  for (const options of [{ send }, { send, batch: true }]) {
    await using client = await open("http://a", options);
    await client.kv.getMany(["x", "y"]);
  }
  expect(sent).toEqual(["http://a/v1/kv/x", "http://a/v1/kv/y", "http://a/v1/batch", "http://a/v1/batch"]);
});
