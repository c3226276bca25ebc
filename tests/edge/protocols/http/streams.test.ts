/** Streaming responses: order, back-pressure, heartbeats, and how they end. */
import { beforeEach, expect, test } from "bun:test";
import { runtime } from "#runtime";
import { CarillonError } from "../../../../core/errors.ts";
import { type StreamOptions, streamReply } from "../../../../edge/protocols/http/streams/streams.ts";
import { roomOf } from "../../../../services/call/memory/stream_room.ts";
import { elapse, until } from "../../../harness/until.ts";
import { inRealTime, onVirtualTime } from "../../../harness/virtual_time.ts";
import { Readers } from "../../../../edge/access/readers.ts";
import { TimeSlices } from "../../../../edge/protocols/http/streams/time_slices.ts";

onVirtualTime();

const utf8 = new TextEncoder();
let pacing: Pick<StreamOptions, "clock" | "readers" | "slices">;

function paceByThisClock(): void {
  const { clock } = runtime;
  pacing = { clock, readers: new Readers(clock), slices: new TimeSlices(clock) };
}
beforeEach(paceByThisClock);

function options(open: StreamOptions["open"], more: Partial<StreamOptions> = {}): StreamOptions {
  return {
    ...pacing,
    format: "ndjson",
    heartbeatMs: 1_000,
    stallMs: 60_000,
    signal: new AbortController().signal,
    headOnly: false,
    open,
    ...more,
  };
}

async function bodyOf(options: StreamOptions): Promise<ReadableStream<Uint8Array>> {
  const { body } = await streamReply(options);
  return (body as (ended: () => void) => ReadableStream<Uint8Array>)(() => {});
}

async function textOf(options: StreamOptions): Promise<string> {
  return await new Response(await bodyOf(options)).text();
}

/** Yields nothing until the stream ends, as a tail without records does. */
// deno-lint-ignore require-yield
async function* silence(signal: AbortSignal): AsyncGenerator<Uint8Array> {
  await new Promise<void>((resolve) => signal.addEventListener("abort", () => resolve()));
}

test("items come out in order and the stream ends behind the last", async () => {
  const text = await textOf(options(async function* () {
    for (const item of ["a\n", "b\n", "c\n"]) yield utf8.encode(item);
  }));
  expect(text).toBe("a\nb\nc\n");
});

test("an immediate failure is thrown, so that it gets a status", async () => {
  // deno-lint-ignore require-yield
  const failing = options(async function* () {
    throw new CarillonError("trimmed", "Cannot read: trimmed");
  });
  await expect(streamReply(failing)).rejects.toThrow("Cannot read: trimmed");
});

test("what fails later is the last item", async () => {
  const text = await textOf(options(async function* () {
    yield utf8.encode("a\n");
    throw new CarillonError("closed", "Cannot go on: the node is closing");
  }));
  const [first, problem, rest] = text.split("\n");
  expect(first).toBe("a");
  expect(JSON.parse(problem!)).toEqual({
    type: "/problems/closed",
    title: "Closed",
    status: 503,
    code: "closed",
    detail: "Cannot go on: the node is closing",
    outcome: "none",
    retryable: true,
  });
  expect(rest).toBe("");
});

test("an idle stream opens immediately and sends heartbeats", async () => {
  const reader = (await bodyOf(options(silence, { heartbeatMs: 20, format: "sse" }))).getReader();
  for (let beat = 0; beat < 3; beat++) {
    expect(new TextDecoder().decode((await reader.read()).value)).toBe(": still here\n\n");
  }
  await reader.cancel();
});

test("nothing is produced for a client that does not read", async () => {
  let produced = 0;
  const body = await bodyOf(options(async function* () {
    for (;;) {
      produced++;
      yield new Uint8Array(16 << 10);
    }
  }, { heartbeatMs: 5 }));
  const reader = body.getReader();
  await elapse(50, "a client that does not read");
  const ahead = produced;
  expect(ahead).toBeLessThan(10);
  for (let read = 0; read < 20; read++) await reader.read();
  expect(produced).toBeGreaterThanOrEqual(20);
  expect(produced).toBeLessThan(20 + 10);
  await reader.cancel();
});

test(
  "streams that are read as fast as they are written leave time for everything else, and for each other",
  inRealTime(async () => {
    paceByThisClock();
    const client = new AbortController();
    const read = Array.from({ length: 20 }, () => 0);
    const bodies = await Promise.all(read.map(() =>
      bodyOf(options(
        async function* () {
          for (;;) yield new Uint8Array(1_000);
        },
        { signal: client.signal },
      ))
    ));
    const reading = bodies.map(async (body, index) => {
      const reader = body.getReader();
      while (!client.signal.aborted && !(await reader.read()).done) read[index]!++;
      await reader.cancel();
    });
    // Without time slices no timer would ever fire again.
    for (let timer = 0; timer < 20; timer++) await elapse(1, "timers have to fire");
    await until("every stream has been read", () => read.every((pieces) => pieces > 0));
    client.abort();
    await Promise.all(reading);
    expect(read.every((pieces) => pieces > 0)).toBe(true);
  }),
);

test("a stalled client is cut off, and receives the resume point after its unread items", async () => {
  let cuts = 0;
  let stopped = false;
  let last = 0;
  const body = await bodyOf(options(async function* (signal) {
    signal.addEventListener("abort", () => stopped = true);
    for (;;) yield utf8.encode(`${++last}${" ".repeat(16 << 10)}\n`);
  }, { stallMs: 40, resume: () => ({ from: last + 1 }), onCut: () => cuts++ }));
  await until("the client is cut off", () => cuts > 0);
  expect(stopped).toBe(true);
  const lines = (await new Response(body).text()).trimEnd().split("\n");
  expect(lines.slice(0, -1).map(Number)).toEqual(Array.from({ length: last }, (_, index) => index + 1));
  expect(last).toBeLessThan(10);
  expect(JSON.parse(lines.at(-1)!)).toMatchObject({
    code: "slow-reader",
    retryable: true,
    outcome: "none",
    resume: { from: last + 1 },
  });
  expect(cuts).toBe(1);
});

test("above the limit of queued bytes, the longest stalled clients are dropped, and idle ones stay", async () => {
  const idle = (await bodyOf(options(silence, { heartbeatMs: 60_000 }))).getReader();
  await idle.read();
  const ended: number[] = [];
  const open = (index: number): Promise<ReadableStream<Uint8Array>> =>
    bodyOf(options(async function* (signal) {
      signal.addEventListener("abort", () => ended.push(index));
      for (;;) yield new Uint8Array(1 << 20);
    }));
  const bodies: ReadableStream<Uint8Array>[] = [];
  for (let index = 0; index < 70; index++) {
    bodies.push(await open(index));
    if (index < 10) await elapse(2, "these clients have to stall at different times");
  }
  await until("streams end", () => ended.length > 0);
  // 56 fit, with a megabyte and two chunks each.
  expect(ended).toEqual(Array.from({ length: 14 }, (_, index) => index));
  await expect(bodies[0]!.getReader().read()).rejects.toThrow("its client does not read");
  expect((await bodies[69]!.getReader().read()).value!.byteLength).toBe(64 << 10);
  const waiting = idle.read();
  await idle.cancel();
  expect((await waiting).done).toBe(true);
});

/** A stream of `count` pieces of a megabyte. */
function large(
  count: number,
  more: Partial<StreamOptions>,
  onPiece = (): void => {},
): Promise<ReadableStream<Uint8Array>> {
  return bodyOf(options(async function* (signal) {
    for (let piece = 0; piece < count; piece++) {
      await roomOf(signal)!.reserve(1 << 20);
      onPiece();
      yield new Uint8Array(1 << 20).fill(65);
    }
  }, { heartbeatMs: 60_000, format: "cbor-seq", ...more }));
}

test("a burst ends no client that reads, even if one piece takes it long", async () => {
  pacing = { ...pacing, readers: new Readers(runtime.clock, 1 << 20) };
  let cuts = 0;
  const bodies = await Promise.all(Array.from({ length: 12 }, () => large(3, { onCut: () => cuts++ })));
  const read = await Promise.all(bodies.map(async (body) => {
    let bytes = 0;
    for await (const chunk of body) {
      // A stream that waits for room begins with a heartbeat.
      if (chunk.byteLength > 1) bytes += chunk.byteLength;
      await elapse(chunk.byteLength / 256, "a client that reads a piece in four seconds");
    }
    return bytes;
  }));
  expect([cuts, read]).toEqual([0, bodies.map(() => 3 << 20)]);
});

test("clients that have stopped reading delay large pieces until they are dropped, but not small ones", async () => {
  const readers = new Readers(runtime.clock, 1 << 20);
  pacing = { ...pacing, readers };
  let [cuts, pieces] = [0, 0];
  for (let index = 0; index < 2; index++) await large(Infinity, { onCut: () => cuts++ });
  const bytes = new Response(await large(3, {}, () => pieces++)).arrayBuffer();
  const small = await textOf(options(async function* (signal) {
    expect(roomOf(signal)!.reserve(60_000)).toBeNull();
    yield utf8.encode("a\n");
  }));
  await elapse(1_000, "they still count as reading");
  expect([cuts, pieces, small]).toEqual([0, 0, "a\n"]);
  await elapse(1_500, "now they have stalled");
  expect([cuts, pieces]).toEqual([2, 3]);
  expect((await bytes).byteLength).toBe((3 << 20) + 1);
  await until("nothing is counted", () => readers.bytes === 0);
});

test("streams get room in turn, also for an item that is larger than all of it, and may leave the queue", async () => {
  const readers = new Readers(runtime.clock, 1 << 20);
  const [holder, huge, leaving, last] = [readers.open(), readers.open(), readers.open(), readers.open()];
  const granted: string[] = [];
  expect(holder.reserve(2 << 20)).toBeNull();
  void huge.reserve(8 << 20)!.then(() => granted.push("huge"));
  const left = leaving.reserve(1 << 20)!;
  void last.reserve(100_000)!.then(() => granted.push("last"));
  leaving.close();
  await left;
  holder.close();
  await elapse(1, "the next gets its turn");
  expect([granted, readers.bytes]).toEqual([["huge"], 8 << 20]);
  await until("the unused reservation is given up", () => granted.length === 2, 11_000);
  expect(readers.bytes).toBe(100_000);
  for (const room of [huge, last]) room.close();
});

test("a client does not count as stalled while the event loop is blocked", async () => {
  const { clock } = runtime;
  let [blockedMs, cuts] = [0, 0];
  const late = { ...clock, mono: () => clock.mono() + blockedMs };
  pacing = { ...pacing, clock: late, readers: new Readers(late, 1 << 10) };
  await large(1, { onCut: () => cuts++ });
  blockedMs = 5_000;
  await elapse(1_000, "it has had only a second to read");
  expect(cuts).toBe(0);
  await elapse(2_000, "now it has stalled");
  expect(cuts).toBe(1);
});

test("neither a heartbeat nor the final problem lands inside a large piece", async () => {
  const body = await large(Infinity, { heartbeatMs: 10, stallMs: 500, format: "ndjson" });
  await elapse(1_000, "the client is cut off");
  const text = await new Response(body).text();
  expect(text.search(/[^A]/)).toBe(1 << 20);
  expect(JSON.parse(text.slice(1 << 20))).toMatchObject({ code: "slow-reader" });
});

test("a slow client that keeps reading is not cut off", async () => {
  let cuts = 0;
  const body = await bodyOf(options(async function* () {
    for (let item = 0; item < 16; item++) yield new Uint8Array(64 << 10).fill(10);
  }, { stallMs: 2_000, onCut: () => cuts++ }));
  let bytes = 0;
  const reader = body.getReader();
  for (;;) {
    const { done, value } = await reader.read();
    if (done) break;
    bytes += value.byteLength;
    await elapse(150, "a slow client, for longer in total than it may stall");
  }
  expect([bytes, cuts]).toEqual([16 * (64 << 10), 0]);
});

test("a client that cancels ends what is behind it, also while it waits", async () => {
  let [waits, ended] = [false, false];
  const body = await bodyOf(options(async function* (signal) {
    yield utf8.encode("a\n");
    waits = true;
    yield* silence(signal);
    ended = true;
  }));
  const reader = body.getReader();
  expect(new TextDecoder().decode((await reader.read()).value)).toBe("a\n");
  const waiting = reader.read();
  await until("the source waits", () => waits);
  await reader.cancel();
  expect((await waiting).done).toBe(true);
  await until("the source ends", () => ended);
  expect(ended).toBe(true);
});

test("a request that is aborted ends its stream", async () => {
  const client = new AbortController();
  let ended = false;
  const body = await bodyOf(options(async function* (signal) {
    yield* silence(signal);
    ended = true;
  }, { signal: client.signal }));
  const reader = body.getReader();
  expect(new TextDecoder().decode((await reader.read()).value)).toBe("\n");
  const rest = reader.read();
  client.abort();
  expect((await rest).done).toBe(true);
  expect(ended).toBe(true);
});

test("HEAD starts nothing", async () => {
  let started = false;
  const reply = await streamReply(options(async function* () {
    started = true;
    yield utf8.encode("a");
  }, { headOnly: true, format: "cbor-seq" }));
  expect(reply.headers?.["content-type"]).toBe("application/cbor-seq");
  expect(reply.body).toBeUndefined();
  expect(started).toBe(false);
});

test("streams read no more than the limit in one tick, even if their clients take everything", async () => {
  const readers = new Readers(runtime.clock, 1 << 20);
  let count = 0;
  const reads = Array.from({ length: 10 }, async () => {
    const room = readers.open();
    await room.reserve(400_000);
    count++;
    room.close();
  });
  for (let turn = 0; turn < 100; turn++) await Promise.resolve();
  expect(count).toBe(3);
  await Promise.all(reads);
});

test("a slow client is not dropped for the reservation of the items after the one that it reads", async () => {
  const readers = new Readers(runtime.clock, 1 << 20);
  const body = await bodyOf(options(async function* (signal) {
    await roomOf(signal)!.reserve(2_000_000);
    yield new Uint8Array(1_000_000);
    yield new Uint8Array(1_000_000);
  }, { readers, format: "cbor-seq" }));
  let bytes = 0;
  for await (const chunk of body) {
    bytes += chunk.byteLength;
    await elapse(1_000, "a slow link");
  }
  expect(bytes).toBeGreaterThanOrEqual(2_000_000);
});
