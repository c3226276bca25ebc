/** Streams that share a merge: what that saves, and that no stream notices when it comes, falls behind or returns. */
import { afterEach, expect, test } from "bun:test";
import { Prng } from "../../../core/prng.ts";
import type { DeliveryEvent } from "../../../services/api.ts";
import type { Services } from "../../../services/services.ts";
import { failure } from "../../harness/failure.ts";
import { settled } from "../../harness/sequencer.ts";
import { closedAfterEach, twoGroups } from "../../harness/services_cluster.ts";
import { isExhaustive } from "../../harness/exhaustive.ts";
import { slow } from "../../harness/slow.ts";

const cluster = closedAfterEach(afterEach);

type Stream = AsyncIterator<DeliveryEvent>;

function listen(node: Services, groups: readonly string[], after?: string): Stream {
  return node.deliveries(groups, after === undefined ? {} : { after })[Symbol.asyncIterator]();
}

function follow(stream: Stream, seen: DeliveryEvent[]): void {
  (async () => {
    for (let next = await stream.next(); next.done !== true; next = await stream.next()) {
      seen.push(next.value);
    }
  })().catch(() => {});
}

const texts = (events: readonly DeliveryEvent[]): string[] =>
  events.map((event) => event.kind === "message" ? event.text() : event.kind);

test("streams that have caught up with the same groups share one merge, wherever they began", async () => {
  const { services: [a], orderers: [orderer] } = cluster({ nodes: 1, topology: twoGroups });
  const replicas = orderer!.open;
  const { position } = await a!.multicast(["eu"], "first");
  const seen = Array.from({ length: 60 }, (): DeliveryEvent[] => []);
  const streams = seen.map((events, index) => {
    const stream = listen(
      a!,
      index % 2 ? ["eu", "us"] : ["us", "eu"],
      [undefined, "start", position][index % 3],
    );
    follow(stream, events);
    return stream;
  });
  await settled();
  expect(orderer!.open).toBe(replicas + 1);
  for (let n = 0; n < 100; n++) await a!.kv.put(`${n}`, "");
  await a!.multicast(["us"], "second");
  await settled();
  for (const [index, events] of seen.entries()) {
    expect(texts(events)).toEqual([...index % 3 === 1 ? ["first"] : [], "caught-up", "second"]);
  }
  expect(orderer!.open).toBe(replicas + 1);
  for (const stream of streams) await stream.return!();
  expect(orderer!.open).toBe(replicas);
});

test("a command that no stream shows is delivered once for all of them", async () => {
  const { services: [a], orderers: [orderer] } = cluster({ nodes: 1 });
  let deliveries = 0;
  const subscribe = orderer!.subscribe.bind(orderer);
  orderer!.subscribe = (options) =>
    subscribe({
      ...options,
      onDelivery: (delivery) => {
        deliveries += delivery.to - delivery.from;
        options.onDelivery(delivery);
      },
    });
  for (let n = 0; n < 200; n++) follow(listen(a!, ["main"]), []);
  await settled();
  for (let n = 0; n < 50; n++) await a!.kv.put("k", `${n}`);
  await settled();
  // A repeated batch is delivered as well.
  expect(deliveries).toBeLessThan(50 * 2);
});

test("a stream that is too slow for the others continues alone, blocks no other, and rejoins", async () => {
  const { services: [a], orderers: [orderer] } = cluster({ nodes: 1, limits: { summaries: 5 } });
  const replicas = orderer!.open;
  const seen: DeliveryEvent[] = [];
  follow(listen(a!, ["main"]), seen);
  const slow = listen(a!, ["main"]);
  const read = async () => texts([(await slow.next()).value!])[0]!;
  expect(await read()).toBe("caught-up");
  const sent = Array.from({ length: 30 }, (_, n) => `${n}`);
  for (const text of sent) {
    await a!.multicast(["main"], text);
    await a!.kv.put(text, "");
  }
  await settled();
  expect(texts(seen)).toEqual(["caught-up", ...sent]);
  // Until its reader comes back, it costs no merge.
  expect(orderer!.open).toBe(replicas + 1);
  const heard = [await read()];
  expect(orderer!.open).toBe(replicas + 2);
  while (heard.length < 30) heard.push(await read());
  expect(heard).toEqual(sent);
  const next = read();
  await settled();
  expect(orderer!.open).toBe(replicas + 1);
  await a!.multicast(["main"], "last");
  expect(await next).toBe("last");
});

test("a stream joins the others only once it has everything that they no longer keep", async () => {
  const { services: [a], orderers: [orderer] } = cluster({
    nodes: 1,
    limits: { summaries: 2, streamCommands: 2 },
  });
  const replicas = orderer!.open;
  const slow = listen(a!, ["main"], "start");
  expect(texts([(await slow.next()).value!])).toEqual(["caught-up"]);
  follow(listen(a!, ["main"]), []);
  const sent = Array.from({ length: 10 }, (_, n) => `${n}`);
  for (const text of sent) await a!.multicast(["main"], text);
  await settled();
  // Requested together, so that the reader waits for what is in the log but not yet in memory.
  const heard = await Promise.all(sent.map(() => slow.next()));
  expect(texts(heard.map(({ value }) => value!))).toEqual(sent);
  const next = slow.next();
  await settled();
  expect(orderer!.open).toBe(replicas + 1);
  await slow.return!();
  await next;
});

test("a stream that resumes in a silent group joins those that have begun later", async () => {
  const { services: [a], orderers: [orderer] } = cluster({ nodes: 1, topology: twoGroups });
  const replicas = orderer!.open;
  const { position } = await a!.multicast(["eu"], "last");
  // The other group's clock advances, so readers that begin now get a later position.
  await a!.kv.put("z", "");
  for (const after of [undefined, position, position]) follow(listen(a!, ["eu"], after), []);
  await settled();
  expect(orderer!.open).toBe(replicas + 1);
});

test("a stream that begins now does not begin where a slow one is", async () => {
  const { services: [a] } = cluster({ nodes: 1, limits: { streamCommands: 2 } });
  const slow = listen(a!, ["main"], "start");
  expect(texts([(await slow.next()).value!])).toEqual(["caught-up"]);
  for (let n = 0; n < 10; n++) await a!.multicast(["main"], `${n}`);
  await settled();
  // Once it has read the two that were in memory, others may share its source.
  const [, , next] = [slow.next(), slow.next(), slow.next()];
  const seen: DeliveryEvent[] = [];
  follow(listen(a!, ["main"]), seen);
  expect(texts([(await next!).value!])).toEqual(["2"]);
  await settled();
  await a!.multicast(["main"], "last");
  await settled();
  expect(texts(seen)).toEqual(["caught-up", "last"]);
});

test("streams of all commands share as well", async () => {
  const { services: [a], orderers: [orderer] } = cluster({ nodes: 1 });
  const replicas = orderer!.open;
  const streams = Array.from({ length: 20 }, () => a!.commands([])[Symbol.asyncIterator]());
  for (const stream of streams) expect((await stream.next()).value).toMatchObject({ kind: "caught-up" });
  await a!.kv.put("k", "");
  for (const stream of streams) expect((await stream.next()).value).toMatchObject({ kind: "put", key: "k" });
  expect(orderer!.open).toBe(replicas + 1);
  for (const stream of streams) await stream.return!();
});

test("what is no longer retained ends the slow stream, and no other", async () => {
  const { services: [a], sequencer } = cluster({ nodes: 1, limits: { summaries: 5, retainedMessages: 9 } });
  const seen: DeliveryEvent[] = [];
  follow(listen(a!, ["main"]), seen);
  const slow = listen(a!, ["main"]);
  await slow.next();
  for (let n = 0; n < 10; n++) await a!.multicast(["main"], `${n}`);
  sequencer.trim();
  expect(await failure(slow.next())).toMatchObject({ code: "compacted" });
  const { position } = await a!.multicast(["main"], "last");
  await settled();
  expect(texts(seen).slice(-2)).toEqual(["9", "last"]);
  // Of what has been trimmed since this position, a stream would show nothing.
  await a!.kv.put("k", "");
  sequencer.trim();
  const resumed = listen(a!, ["main"], position);
  expect(texts([(await resumed.next()).value!])).toEqual(["caught-up"]);
  await resumed.return!();
});

test("each listener may change the bytes that it gets", async () => {
  const { services: [a] } = cluster({ nodes: 1 });
  const [one, other] = [listen(a!, ["main"]), listen(a!, ["main"])];
  for (const stream of [one, other]) await stream.next();
  const events = [one.next(), other.next()];
  await a!.multicast(["main"], "abc");
  for (const { value } of await Promise.all(events)) {
    if (value?.kind !== "message") throw new Error("Cannot go on: no message");
    expect(value.bytes()).toEqual(new Uint8Array([97, 98, 99]));
    value.bytes().fill(0);
  }
});

test("closing ends every stream, shared, alone or waiting for its reader", async () => {
  const { services: [a], orderers: [orderer] } = cluster({ nodes: 1, limits: { summaries: 2 } });
  const streams = [listen(a!, ["main"]), listen(a!, ["main"]), listen(a!, ["main"], "start")];
  for (const stream of streams) await stream.next();
  const endings = [failure(streams[0]!.next())];
  for (let n = 0; n < 5; n++) await a!.kv.put("k", "");
  await a!.close();
  endings.push(...streams.slice(1).map((stream) => failure(stream.next())));
  expect((await Promise.all(endings)).map(({ code }) => code)).toEqual(["closed", "closed", "closed"]);
  expect(orderer!.open).toBe(0);
});

/**
 * A reader that is sometimes slow and sometimes disconnects, to resume after the last position it received. Records
 * what it received.
 */
async function wander(node: Services, random: Prng, groups: readonly string[], isOver: () => boolean) {
  const heard: string[] = [];
  let [upTo, began] = ["", random.unit() < 0.5 ? "start" : undefined];
  const from = began;
  for (let over = false; !over;) {
    const stream = listen(node, groups, upTo === "" ? began : upTo);
    let caughtUp = false;
    for (let left = 1 + random.below(60); left > 0; left--) {
      if (random.unit() < 0.1) {
        for (let wait = random.below(40); wait > 0; wait--) await Promise.resolve();
      }
      if (random.unit() < 0.02) await settled();
      const { value: event } = await stream.next();
      if (event!.kind === "stalled") continue;
      // `caught-up` comes once, and after everything up to its position.
      expect(event!.position > upTo || event!.kind === "caught-up" && !caughtUp && event!.position >= upTo)
        .toBe(true);
      upTo = event!.position;
      if (event!.kind === "message") heard.push(event!.text());
      else caughtUp = true;
      over = isOver() && heard.at(-1) === "end";
      if (over) break;
    }
    await stream.return!();
    began = "start";
  }
  return { from, heard };
}

slow.test("whatever their readers do, streams miss nothing, repeat nothing and keep the order", async () => {
  for (let seed = 1; seed <= (isExhaustive ? 40 : 6); seed++) {
    const { services: [a, b], orderers } = cluster({
      topology: twoGroups,
      seed,
      limits: { summaries: 4, streamCommands: 3 },
    });
    const random = new Prng(seed);
    let isOver = false;
    const sets = [["eu"], ["us"], ["eu", "us"]];
    const readers = Array.from(
      { length: 12 },
      (_, index) => wander(a!, new Prng(seed * 100 + index), sets[index % 3]!, () => isOver),
    );
    for (let n = 0; n < 150; n++) {
      const node = random.unit() < 0.5 ? a! : b!;
      const groups = sets[random.below(3)]!;
      const sent = [
        node.multicast(groups, `${n}`, random.unit() < 0.3 ? { idempotencyKey: `${n >> 1}` } : {}),
      ];
      if (random.unit() < 0.5) sent.push(node.multicast(groups, `${n}+`));
      const put = node.kv.put(`${n}`, "");
      // A node that is paused for a while then delivers a larger burst.
      if (random.unit() < 0.05) orderers[0]!.pause();
      const all = Promise.allSettled([...sent, put]);
      if (random.unit() < 0.7) {
        orderers[0]!.resume();
        await all;
      }
    }
    orderers[0]!.resume();
    await settled();
    isOver = true;
    await b!.multicast(["eu", "us"], "end");
    const expected: string[][] = [];
    for (const groups of sets) {
      const events: DeliveryEvent[] = [];
      for await (const event of b!.deliveries(groups, { after: "start" })) {
        if (event.kind === "caught-up") break;
        events.push(event);
      }
      expected.push(texts(events));
    }
    for (const [index, { from, heard }] of (await Promise.all(readers)).entries()) {
      const all = expected[index % 3]!;
      expect([seed, index, heard]).toEqual([seed, index, from === "start" ? all : all.slice(-heard.length)]);
    }
    expect(a!.stats().streams).toBe(0);
  }
}, 60_000);
