/** The client reads streams as CBOR wherever that is safe, and gives the same results as with server-sent events. */
import { expect, test } from "bun:test";
import { encodeSequence } from "../../../edge/codec/cbor_response.ts";
import { type Answer, passByFetch, type Send, sendBy } from "../../../edge/requests/send.ts";
import { joined } from "../../../edge/util/text.ts";
import { type Carillon, open } from "../../../mod.ts";
import { failure } from "../../harness/failure.ts";
import { freePorts } from "../../harness/ports.ts";
import { startServer } from "../../harness/server.ts";
import { slow } from "../../harness/slow.ts";
import { elapse, until } from "../../harness/until.ts";
import { onVirtualTime } from "../../harness/virtual_time.ts";

onVirtualTime();

const [cbor, text] = ["application/cbor-seq", "text/event-stream"];
const byFetch = sendBy(passByFetch());
const position = (n: number): string => n.toString(16).padStart(16, "0") + "0100";
const values = [Uint8Array.of(0xff, 0, 0xf6), "\ufeffé\n", { json: { n: 1 } }, "", "x".repeat(300)];

interface Proxy {
  /** Changes the body of a CBOR stream. */
  readonly chunks?: (chunks: AsyncIterable<Uint8Array>) => AsyncIterable<Uint8Array>;
  readonly holdsHeaders?: boolean;
}

/** A node, and a client behind `proxy`. `types` has the type of each stream. */
async function serve({ chunks = (same) => same, holdsHeaders }: Proxy = {}) {
  const [port] = await freePorts(1);
  const node = await open({ http: { host: "127.0.0.1", port: port! } });
  const types: string[] = [];
  const send: Send = async (url, outgoing): Promise<Answer> => {
    const answer = await byFetch(url, outgoing);
    const type = answer.header("content-type")!;
    if (outgoing.headers["accept"]?.includes(text)) types.push(type);
    if (type !== cbor) return answer;
    if (holdsHeaders) await answer.bytes();
    return { ...answer, chunks: () => chunks(answer.chunks()) };
  };
  const client = await open(`http://127.0.0.1:${port}`, { send });
  const log = node.log("l");
  await log.create();
  await log.appendAll(values);
  await node.kv.put("k/first", "1");
  const { position: before } = await node.multicast(["main"], "before");
  for (const [index, value] of values.entries()) {
    await node.txn().put(`k/${index}`, value).put(`k/${index}/too`, value).commit();
    await node.multicast(["main"], value);
  }
  await node.kv.delete("k/first");
  const close = async (): Promise<void> => {
    await client.close();
    await node.close();
  };
  return { node, client, types, before, [Symbol.asyncDispose]: close };
}

/** The first `count` items, as plain data. */
async function take(stream: AsyncIterable<object>, count: number): Promise<unknown[]> {
  const items: unknown[] = [];
  for await (const item of stream) {
    const { kind, entry = item, more } = item as Record<string, unknown>;
    if (kind === "caught-up") continue;
    const { offset, position, version, key, groups, type, bytes } = entry as Record<string, unknown>;
    const value = (bytes as (() => Uint8Array) | undefined)?.call(entry);
    items.push({
      kind,
      more,
      offset,
      position: version ?? position,
      key,
      groups,
      type,
      value: value && [...value],
    });
    if (items.length === count) break;
  }
  return items;
}

async function resumable(carillon: Carillon, after: string): Promise<unknown[]> {
  return [
    await take(carillon.log("l").tail({ from: 0 }), values.length),
    await take(carillon.kv.watch({ prefix: "k/" }, { after }), 2 * values.length + 1),
    await take(carillon.deliveries(["main"], { after }), values.length),
  ];
}

/** Passes on only whole buffers. */
const buffering = (size: number): Proxy["chunks"] & object =>
  async function* (chunks) {
    let held: Uint8Array = new Uint8Array(0);
    for await (const chunk of chunks) {
      for (held = joined([held, chunk]); held.length >= size; held = held.subarray(size)) {
        yield held.slice(
          0,
          size,
        );
      }
    }
  };

test("tails, watches and deliveries are read as CBOR, from chunks that end anywhere", async () => {
  await using served = await serve({ chunks: buffering(1) });
  const { node, client, types, before } = served;
  expect(await resumable(client, before)).toEqual(await resumable(node, before));
  expect(await take(client.kv.watch({ prefix: "k/" }), 10)).toEqual(
    await take(node.kv.watch({ prefix: "k/" }), 10),
  );
  expect(types).toEqual([cbor, cbor, cbor, cbor]);
});

slow.test("CBOR streams that break inside items and positions repeat and miss nothing", async () => {
  let connections = 0;
  await using served = await serve({
    async *chunks(chunks) {
      let left = 37 * (++connections % 40);
      for await (const chunk of chunks) {
        yield chunk.subarray(0, left);
        if ((left -= chunk.length) <= 0) throw new Error("reset");
      }
    },
  });
  const { node, client, types, before } = served;
  expect(await resumable(client, before)).toEqual(await resumable(node, before));
  expect(types.length).toBeGreaterThan(12);
  expect(new Set(types)).toEqual(new Set([cbor]));
});

test("a record owns its bytes, in a stream and in a page", async () => {
  await using served = await serve();
  const log = served.client.log("l");
  const records = [...(await log.read({ from: 0 })).records];
  for await (const record of log.tail({ from: 0 })) if (records.push(record) === 2 * values.length) break;
  expect(records.map((record) => [record.bytes().constructor, record.bytes().buffer.byteLength]))
    .toEqual(records.map((record) => [Uint8Array, record.bytes().byteLength]));
});

slow.test.each(
  [
    ["the whole body", { chunks: buffering(1 << 20) }],
    ["a part of an item", { chunks: buffering(211) }],
    ["the headers", { holdsHeaders: true }],
  ] as const,
)("a client uses server-sent events once a proxy has held back %s", async (_, proxy) => {
  await using served = await serve(proxy);
  const { node, client, types, before } = served;
  expect(await resumable(client, before)).toEqual(await resumable(node, before));
  expect(types).toEqual([cbor, text, text, text]);
});

/** Passes on what it has once that is `size` bytes, and so only whole items. */
const gathering = (size: number): Proxy["chunks"] & object =>
  async function* (chunks) {
    let held: Uint8Array = new Uint8Array(0);
    for await (const chunk of chunks) {
      if ((held = joined([held, chunk])).length < size) continue;
      yield held;
      held = new Uint8Array(0);
    }
  };

slow.test.each(
  [
    ["the whole body", { chunks: buffering(1 << 20) }],
    ["the last entries", { chunks: buffering(700) }],
    ["the headers", { holdsHeaders: true }],
  ] as const,
)("a first watch gives each existing entry once if a proxy holds back %s", async (_, proxy) => {
  await using served = await serve(proxy);
  const { node, client, types } = served;
  expect(await take(client.kv.watch({}), 10)).toEqual(await take(node.kv.watch({}), 10));
  expect(types).toEqual([cbor, text]);
});

slow.test("a watch with too many existing entries to hold back begins again without a report", async () => {
  await using served = await serve();
  const { node, client, types } = served;
  for (let n = 0; n < 12; n++) await node.kv.put(`large/${n}`, new Uint8Array(100_000));
  const seen: unknown[] = [];
  for await (
    const change of client.kv.watch({ prefix: "large/" }, { onReconnect: (why) => seen.push(why) })
  ) {
    if (change.kind !== "put") break;
    seen.push(change.entry.key);
  }
  expect(seen.sort()).toEqual(Array.from({ length: 12 }, (_, n) => `large/${n}`).sort());
  await take(client.log("l").tail({ from: 0 }), 1);
  expect(types).toEqual([cbor, text, cbor]);
});

slow.test("a tail is delayed by a few seconds if a proxy holds back whole items", async () => {
  await using served = await serve({ chunks: gathering(600) });
  const { node, client, types } = served;
  const tail = client.log("l").tail({ from: 0 })[Symbol.asyncIterator]();
  for (const _ of values) await tail.next();
  const sentAt = performance.now();
  await node.log("l").append("live");
  expect((await tail.next()).value.text()).toBe("live");
  expect(performance.now() - sentAt).toBeLessThan(6_000);
  expect(types).toEqual([cbor, cbor, text]);
});

slow.test("without a proxy, a silent stream stays on its connection after one probe", async () => {
  await using served = await serve();
  const { node, client, types } = served;
  const heard = take(client.log("l").tail({ from: 0 }), values.length + 1);
  await elapse(20_000, "no further request may follow the probe");
  await node.log("l").append("live");
  await heard;
  expect(types).toEqual([cbor, cbor]);
});

test("deliveries from now do not begin as CBOR, since a second attempt would begin later", async () => {
  await using served = await serve({ holdsHeaders: true });
  const { node, client, types } = served;
  const heard = take(client.deliveries(["main"]), 1);
  await until("the stream to open", () => types.length > 0);
  expect(types).toEqual([text]);
  const { position } = await node.multicast(["main"], "now");
  expect(await heard).toMatchObject([{ position }]);
});

slow.test.each([
  ["change to CBOR once they are busy", false, true],
  ["continue as text if a proxy holds back the change", true, false],
])("deliveries from now %s, and miss or repeat nothing", async (_, holdsHeaders, readsCbor) => {
  let cborBytes = 0;
  async function* chunks(all: AsyncIterable<Uint8Array>) {
    for await (const chunk of all) {
      cborBytes += chunk.byteLength;
      yield chunk;
    }
  }
  await using served = await serve({ chunks, holdsHeaders });
  const { node, client, types } = served;
  const events: object[] = [];
  const heard = (async () => {
    for await (const event of client.deliveries(["main"])) if (events.push(event) > 40) break;
    return events;
  })();
  await until("the stream to begin", () => events.length > 0);
  const sent: object[] = [{ kind: "caught-up" }];
  for (let at = 0; at < 40; at++) {
    sent.push({
      position: (await node.multicast(["main"], new Uint8Array(10_000).fill(0x80 + at))).position,
    });
  }
  expect(await heard).toMatchObject(sent);
  expect([types, cborBytes > 100_000]).toEqual([[text, cbor], readsCbor]);
});

test.each([
  ["a problem", { code: "compacted", detail: "Cannot continue: the messages are no longer retained" }],
  ["a stall", { kind: "stalled", group: "main", forMs: 1_000 }],
])("deliveries from now continue as text if the change to CBOR begins with %s", async (_, item) => {
  let isClosed = false;
  await using served = await serve({
    async *chunks(chunks) {
      try {
        for await (const _ of chunks) yield* [encodeSequence([null]), encodeSequence([item])];
      } finally {
        isClosed = true;
      }
    },
  });
  const { node, client, types } = served;
  const stream = client.deliveries(["main"])[Symbol.asyncIterator]();
  await stream.next();
  for (const value of [new Uint8Array(300_000), "next", "last"]) {
    const { position } = await node.multicast(["main"], value);
    expect((await stream.next()).value).toMatchObject({ position });
  }
  expect([types, isClosed]).toEqual([[text, cbor], true]);
});

/** Responds with this body, and then ends the stream. */
function mock(body: Uint8Array<ArrayBuffer> | string): ReturnType<typeof startServer> {
  const headers = {
    "content-type": typeof body === "string" ? text : cbor,
    "carillon-position": position(7),
  };
  return startServer(() => new Response(body, { headers }));
}

const message = { kind: "message", position: position(8), groups: ["main"], bytes: Uint8Array.of(1) };

test("deliveries from now that begin with a stall report their start position", async () => {
  const items = [{ kind: "stalled", group: "main", forMs: 1_000 }, {
    kind: "caught-up",
    position: position(8),
  }];
  await using node = await mock(
    items.map((item) => `event: ${item.kind}\ndata: ${JSON.stringify(item)}\n\n`).join(""),
  );
  await using client = await open(node.url);
  const seen: string[] = [];
  for await (const { kind } of client.deliveries(["main"], { onBegin: (place) => seen.push(place) })) {
    seen.push(kind);
    if (kind === "caught-up") break;
  }
  expect(seen).toEqual(["stalled", position(8), "caught-up"]);
});

test("a stream whose `onBegin` throws closes its response", async () => {
  const [port] = await freePorts(1);
  await using _node = await open({ http: { host: "127.0.0.1", port: port! } });
  await using client = await open(`http://127.0.0.1:${port}`, { send: byFetch });
  const streams = async () => /^carillon_streams (\d+)/m.exec(await client.admin.metrics())![1];
  const before = await streams();
  const onBegin = (): never => {
    throw new Error("The program has failed");
  };
  await expect(take(client.deliveries(["main"], { after: "start", onBegin }), 1)).rejects.toThrow(
    "has failed",
  );
  await until("the stream has ended", async () => await streams() === before);
});

test("a problem in CBOR has the facts that it has in JSON", async () => {
  await using node = await mock(encodeSequence([{ code: "forbidden", absent: undefined, empty: null }]));
  await using client = await open(node.url);
  expect((await failure(take(client.log("l").tail({ from: 0 }), 1))).facts).toStrictEqual({ empty: null });
});

test("a problem ends a CBOR stream after the items before it", async () => {
  const problem = { code: "forbidden", detail: "Cannot continue: revoked", kind: "message" };
  await using node = await mock(encodeSequence([message, problem]));
  await using client = await open(node.url);
  const stream = client.deliveries(["main"], { after: position(7) })[Symbol.asyncIterator]();
  expect((await stream.next()).value).toMatchObject({ position: position(8) });
  expect(await failure(stream.next())).toMatchObject({ code: "forbidden", message: problem.detail });
});

test.each([
  ["it is not CBOR", [0xff]],
  ["an item is too large", [0x5a, 0x7f, 0, 0, 0]],
])("a stream fails if %s", async (why, bytes) => {
  await using node = await mock(Uint8Array.from(bytes));
  await using client = await open(node.url);
  expect((await failure(take(client.log("l").tail({ from: 0 }), 1))).message).toContain(why);
});
