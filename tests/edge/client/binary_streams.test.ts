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
import { until } from "../../harness/until.ts";
import { onVirtualTime } from "../../harness/virtual_time.ts";

onVirtualTime();

const [cbor, text] = ["application/cbor-seq", "text/event-stream"];
const byFetch = sendBy(passByFetch());
const position = (n: number): string => n.toString(16).padStart(16, "0") + "0100";
const values = [Uint8Array.of(0xff, 0, 0xf6), "\ufeffé\n", { json: { n: 1 } }, "", "x".repeat(300)];

interface Proxy {
  readonly headers?: Record<string, string>;
  /** Changes the body of a CBOR stream. */
  readonly chunks?: (chunks: AsyncIterable<Uint8Array>) => AsyncIterable<Uint8Array>;
  readonly holdsHeaders?: boolean;
}

/** A node, and a client behind `proxy`. `types` has the type of each stream. */
async function serve({ headers, chunks = (same) => same, holdsHeaders }: Proxy = {}) {
  const [port] = await freePorts(1);
  const node = await open({ http: { host: "127.0.0.1", port: port! } });
  const types: string[] = [];
  const send: Send = async (url, outgoing): Promise<Answer> => {
    const answer = await byFetch(url, { ...outgoing, headers: { ...outgoing.headers, ...headers } });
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

test("behind a proxy, only a stream that can resume is read as CBOR", async () => {
  await using served = await serve({ headers: { "x-forwarded-for": "192.0.2.1" } });
  const { node, client, types, before } = served;
  await take(client.kv.watch({}), 1);
  await take(client.deliveries(["main"], { onBegin: () => void node.multicast(["main"], "now") }), 1);
  await resumable(client, before);
  expect(types).toEqual([text, text, cbor, cbor, cbor]);
});

slow.test("deliveries from now miss nothing that an unannounced proxy has held back", async () => {
  await using served = await serve({ chunks: buffering(1 << 20) });
  const { node, client, types } = served;
  const heard = take(client.deliveries(["main"]), 1);
  await until("the stream to open", () => types.length > 0);
  const { position } = await node.multicast(["main"], "held");
  expect(await heard).toMatchObject([{ position }]);
  expect(types).toEqual([cbor, text]);
});

/** Gives each request the next body, and then ends its stream. */
async function mock(...bodies: Uint8Array<ArrayBuffer>[]) {
  const asked: (string | null)[] = [];
  const server = await startServer(({ url }) => {
    asked.push(new URL(url).searchParams.get("after"));
    return new Response(bodies.shift(), {
      headers: { "content-type": cbor, "carillon-position": position(7) },
    });
  });
  return { ...server, asked };
}

const message = { kind: "message", position: position(8), groups: ["main"], bytes: Uint8Array.of(1) };

test("deliveries from now resume after the position in the headers", async () => {
  await using node = await mock(encodeSequence([null]), encodeSequence([message]));
  await using client = await open(node.url);
  const begun: string[] = [];
  await take(client.deliveries(["main"], { onBegin: (place) => begun.push(place) }), 1);
  expect([node.asked, begun]).toEqual([[null, position(7)], [position(7)]]);
});

test("the position in the headers is no start position if the stream begins with a stall", async () => {
  await using node = await mock(encodeSequence([{ kind: "stalled", group: "main", forMs: 1_000 }]));
  await using client = await open(node.url);
  expect((await failure(take(client.deliveries(["main"]), 2))).message).toContain("its start position");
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
