/** A mirror on a scripted store, whose pages and watches arrive in the order that a test chooses. */
import { expect, test } from "bun:test";
import { CarillonError } from "../../../core/errors.ts";
import type { MirrorSink } from "../../../edge/mirror/api.ts";
import { digestOf, formatCursor } from "../../../edge/mirror/cursor.ts";
import type { Host } from "../../../edge/mirror/freshness.ts";
import { mapSink } from "../../../edge/mirror/map_sink.ts";
import { RunningMirror } from "../../../edge/mirror/mirror.ts";
import type { Entry, ScanOptions } from "../../../services/api.ts";
import { failure } from "../../harness/failure.ts";
import { fake, platformOn } from "../../harness/fakes.ts";
import { ManualClock } from "../../harness/manual_clock.ts";

const at = (position: number) => String(position).padStart(20, "0");
const entry = (key: string, version: number) => ({
  key,
  keyBytes: new TextEncoder().encode(key),
  version: at(version),
  bytes: () => new Uint8Array(),
});
const put = (key: string, version: number, more = false) => ({
  kind: "put",
  entry: entry(key, version),
  more,
});
const caughtUp = (position: number) => ({ kind: "caught-up", position: at(position) });
const onePage = () => ({ entries: [entry("a", 1)], cursor: null, position: at(1) });

function mirrorOf(scan: (options: ScanOptions) => object = onePage, sink?: MirrorSink, host?: Host) {
  const clock = new ManualClock();
  const map = new Map<string, Entry>();
  let latest: ReadableStreamDefaultController<object>;
  const watch = (_: unknown, { signal }: { signal: AbortSignal }) =>
    new ReadableStream<object>({
      start(controller) {
        latest = controller;
        signal.addEventListener("abort", () => controller.error(signal.reason));
      },
    });
  /** Time that passes without any timer firing. */
  const skipped = { mono: 0, unixMs: 0 };
  const timers = platformOn(clock).clock;
  const platform = {
    ...platformOn(clock),
    clock: {
      ...timers,
      mono: () => timers.mono() + skipped.mono,
      unixMs: () => timers.unixMs() + skipped.unixMs,
    },
  };
  const carillon = { kv: { scan, watch } };
  const states: string[] = [];
  const another = (into: MirrorSink | typeof map = sink ?? map) =>
    new RunningMirror(
      platform,
      fake(carillon),
      {},
      into,
      { onStatus: ({ state }) => states.push(state) },
      host,
    );
  const mirror = another();
  /** The latest watch delivers these events. Returns the committed keys with their versions. */
  const deliver = async (...events: object[]) => {
    await clock.pass(0);
    for (const event of events) event instanceof Error ? latest.error(event) : latest.enqueue(event);
    await clock.pass(0);
    return [...map].map(([key, { version }]) => `${key}${Number(version)}`).sort();
  };
  return Object.assign(mirror, { clock, deliver, skipped, states, another });
}

/** A transaction at 2 writes both keys after the first page. A replica that lags has yet to apply it. */
const twoPages = ({ cursor, consistency }: ScanOptions) => {
  const version = consistency === "linearizable" ? 2 : 1;
  return cursor
    ? { entries: [entry("b", version)], cursor: null, position: at(version) }
    : { ...onePage(), cursor: "b" };
};

test("a later page does not undo a change that the watch has delivered", async () => {
  await using mirror = mirrorOf(twoPages);
  await mirror.deliver(put("a", 2, true), put("b", 2), caughtUp(2));
  expect(await mirror.deliver(caughtUp(2))).toEqual(["a2", "b2"]);
});

test("a load is committed only when the watch has passed its last page", async () => {
  await using mirror = mirrorOf(({ cursor }) =>
    cursor ? { entries: [entry("b", 3)], cursor: null, position: at(3) } : { ...onePage(), cursor: "b" }
  );
  await mirror.deliver(caughtUp(1));
  expect(await mirror.deliver(put("a", 2))).toEqual([]);
  expect(await mirror.deliver(put("a", 3, true), put("b", 3), caughtUp(3))).toEqual(["a3", "b3"]);
});

test("half a transaction is not applied, however late the rest is", async () => {
  await using mirror = mirrorOf();
  await mirror.deliver(caughtUp(1));
  expect(await mirror.deliver(put("a", 2, true))).toEqual(["a1"]);
  expect(await mirror.deliver(put("b", 2))).toEqual(["a2", "b2"]);
});

test("a sync during a catch-up waits for a watch that has begun after it", async () => {
  await using mirror = mirrorOf();
  await mirror.deliver();
  const synced = mirror.sync().then(() => mirror.position);
  await mirror.deliver(caughtUp(1));
  await mirror.deliver(put("a", 2), caughtUp(2));
  await mirror.clock.pass(10_000);
  expect(await synced).toBe(at(2));
});

test("a silent watch stalls the mirror after five seconds, and a forbidden one stops it", async () => {
  await using mirror = mirrorOf();
  await mirror.clock.pass(4_999);
  expect(mirror.status.state).toBe("loading");
  await mirror.clock.pass(1);
  expect(mirror.status.state).toBe("stalled");
  const error = new CarillonError("forbidden", "Cannot watch");
  await mirror.deliver(error);
  expect(mirror.status).toEqual({ state: "stopped", error });
  const [refusal] = await Promise.all([failure(mirror.sync()), mirror.clock.pass(10_000)]);
  expect(refusal).toBe(error);
});

test("the cursor of an empty copy proves nothing, so the range is loaded again", async () => {
  const loaded = new Map<string, Entry>();
  const cursor = () => formatCursor({ position: at(1), witness: null }, digestOf({}));
  await using mirror = mirrorOf(onePage, { ...mapSink(loaded), cursor });
  await mirror.deliver(caughtUp(1));
  expect([mirror.status, [...loaded.keys()]]).toEqual([{ state: "live" }, ["a"]]);
});

test("wrong arguments are refused, and bounds may be bytes", async () => {
  const create = (carillon: object, range = {}, options = {}) =>
    new RunningMirror(platformOn(new ManualClock()), fake(carillon), range, new Map(), options);
  const carillon = { kv: { watch() {} } };
  expect(() => create(Promise.resolve(carillon))).toThrow("await open()");
  expect(() => create(carillon, {}, { heartbeatMs: 99 })).toThrow("at least 100");
  await using mirror = create(carillon, { prefix: new Uint8Array(1) }, { signal: AbortSignal.abort() });
  await expect(mirror.sync({ after: "1" })).rejects.toThrow("after is not a position");
  await expect(mirror.sync({ timeoutMs: NaN })).rejects.toThrow("must be a duration");
});

for (
  const [host, name, ms] of [["process", "mono", 6_000], ["process", "unixMs", 6_000], [
    "browser",
    "unixMs",
    36_000,
  ]] as const
) {
  test(`a ${host} that was suspended, by ${name}, is not live until a new watch has caught up`, async () => {
    await using mirror = mirrorOf(onePage, undefined, host);
    await mirror.deliver(caughtUp(1));
    mirror.skipped[name] += ms;
    expect(mirror.status.state).toBe("stalled");
    expect(mirror.status).toBe(mirror.status);
    await mirror.clock.pass(1_000);
    await mirror.deliver(put("a", 2));
    expect(mirror.states).toEqual(["live", "stalled"]);
    await mirror.deliver(caughtUp(2));
    expect(mirror.states).toEqual(["live", "stalled", "live"]);
  });
}

test("a trickle of old changes does not keep a mirror live, but confirmations do", async () => {
  await using mirror = mirrorOf();
  for (let second = 1; second < 100; second += 2) {
    await mirror.deliver(second < 62 ? caughtUp(second) : put("a", second));
    await mirror.clock.pass(2_000);
    expect(mirror.states).toEqual(second < 95 ? ["live"] : ["live", "stalled"]);
  }
});

test("on Workers, a mirror whose timers have ended says so, and gives up its sink", async () => {
  const mirror = mirrorOf(onePage, undefined, "workers");
  await mirror.deliver(caughtUp(1));
  mirror.skipped.unixMs += 2_001;
  expect(mirror.status).toMatchObject({ state: "stalled", error: { code: "closed" } });
  const [refusal] = await Promise.all([failure(mirror.sync()), mirror.clock.pass(100)]);
  expect(refusal.message).toContain("Durable Object");
  const next = mirror.another();
  expect(await mirror.deliver(put("a", 2), caughtUp(2))).toEqual(["a2"]);
  await Promise.all([mirror.close(), next.close(), mirror.clock.pass(10)]);
});

/** A live mirror whose sink is in a call of `apply` until `finish`. */
async function blockedMirror() {
  const { promise, resolve: finish } = Promise.withResolvers<void>();
  const calls: string[] = [];
  const sink: MirrorSink = {
    ...mapSink(new Map()),
    cursor: () => void calls.push("cursor"),
    apply: () => promise.then(() => void calls.push("applied")),
  };
  const mirror = mirrorOf(onePage, sink);
  await mirror.deliver(caughtUp(1));
  await mirror.deliver(put("a", 2));
  return { mirror, sink, calls, finish };
}

test("a mirror whose sink hangs is not live", async () => {
  const { mirror, finish } = await blockedMirror();
  await mirror.clock.pass(30_000);
  await mirror.deliver(caughtUp(2));
  await mirror.clock.pass(6_000);
  expect(mirror.states).toEqual(["live", "stalled"]);
  finish();
  await mirror.deliver();
  expect(mirror.status.state).toBe("live");
  await mirror.close();
});

test("a successor waits for the last call of all its predecessors", async () => {
  const { mirror, calls, finish } = await blockedMirror();
  void mirror.close();
  expect(mirror.status.state).toBe("stopped");
  void mirror.another().close();
  await using last = mirror.another();
  await mirror.clock.pass(6_000);
  const { error } = last.status;
  finish();
  await mirror.clock.pass(20);
  await mirror.deliver(caughtUp(2));
  expect(calls).toEqual(["cursor", "applied", "cursor"]);
  expect(error?.message).toContain("the previous mirror");
  expect(mirror.states).toEqual(["live", "stalled", "stopped", "stopped", "loading", "live"]);
});

test("a successor with another sink object waits too, but only for five seconds", async () => {
  const { mirror, sink, calls, finish } = await blockedMirror();
  void mirror.close();
  await using _ = mirror.another({ ...sink });
  await mirror.clock.pass(4_990);
  const before = [...calls];
  await mirror.clock.pass(10);
  expect([before, calls]).toEqual([["cursor"], ["cursor", "cursor"]]);
  finish();
});

test("closing ends ready and sync, although the sink hangs", async () => {
  const mirror = mirrorOf(onePage, { ...mapSink(new Map()), cursor: () => new Promise(() => {}) });
  const codes: string[] = [];
  await mirror.deliver();
  const pending = [mirror.ready, mirror.sync()];
  void mirror.close();
  for (const promise of [...pending, mirror.sync()]) promise.catch(({ code }) => codes.push(code));
  await mirror.deliver();
  expect(codes).toEqual(["closed", "closed", "closed"]);
});
