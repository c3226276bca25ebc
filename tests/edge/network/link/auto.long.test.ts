/** Driver selection with UDP allowed and blocked, and the UDP driver on bad paths. */
import { describe, expect, test } from "bun:test";
import { runtime } from "#runtime";
import type { Message } from "../../../../core/message.ts";
import type { Link } from "../../../../edge/network/link/link.ts";
import type { Runtime } from "../../../../edge/runtime.ts";
import { Middlebox } from "../../../harness/middlebox.ts";
import { ask, closing, node, propose, type TestNode, tick } from "./kit.ts";
import { until } from "../../../harness/until.ts";

const entries = (last: number): Message => ({
  kind: "entries",
  group: 1,
  promised: 65_537,
  ballot: 0,
  base: 0,
  start: 0,
  last,
  decided: 0,
  entries: [],
});
const heartbeat = (sequence: number): Message => ({
  kind: "heartbeat",
  incarnation: 1,
  sequence,
  sentAt: 1,
  echoIncarnation: 0,
  echoSentAt: 0,
  echoHeldMs: 0,
  nextInMs: 50,
  hurry: false,
  probes: [],
  beats: [],
});

/** The two find each other through a middlebox. */
async function joinThrough(a: TestNode, b: TestNode): Promise<Middlebox> {
  const port = ({ link }: TestNode): number => Number(link.address.split(":")[1]);
  const middlebox = await Middlebox.start(new Map([["a", port(a)], ["b", port(b)]]));
  closing(() => middlebox[Symbol.asyncDispose]());
  return middlebox;
}

function open(middlebox: Middlebox, a: TestNode, b: TestNode): void {
  a.link.open(2, `127.0.0.1:${middlebox.port("a", "b")}`);
  b.link.open(1, `127.0.0.1:${middlebox.port("b", "a")}`);
}

const driver = (link: Link): string => link.stats()[0]!.driver;
const reason = (link: Link): string => link.stats()[0]!.reason;

/** Both send a message every few milliseconds, as nodes do. */
function chatter(...peerNodes: readonly TestNode[]): () => void {
  let sequence = 0;
  const timer = setInterval(() => {
    sequence++;
    peerNodes.forEach(({ link, identity: { self } }) =>
      link.send({ to: [3 - self], message: heartbeat(sequence) })
    );
  }, 20);
  closing(() => Promise.resolve(clearInterval(timer)));
  return () => clearInterval(timer);
}

/** The same machine, with what leaves noted. */
function noting(): {
  readonly runtime: Runtime;
  readonly streamed: () => number;
  readonly batches: number[];
} {
  let streamed = 0;
  const batches: number[] = [];
  return {
    runtime: {
      ...runtime,
      openStream: (url, headers, events) => {
        const stream = runtime.openStream(url, headers, events);
        return {
          write: (bytes) => {
            streamed += bytes.byteLength;
            return stream.write(bytes);
          },
          close: () => stream.close(),
        };
      },
      openDatagrams: async (address, events) => {
        const socket = await runtime.openDatagrams(address, events);
        return {
          ...socket,
          send: (datagrams) => {
            batches.push(datagrams.length);
            socket.send(datagrams);
          },
        };
      },
    },
    streamed: () => streamed,
    batches,
  };
}

describe("with both drivers", () => {
  test("UDP is used as soon as it responds, and HTTP/2 for bulk data", async () => {
    const noted = noting();
    const [a, b] = [
      await node(1, { driver: "auto", runtime: noted.runtime }),
      await node(2, { driver: "auto" }),
    ];
    a.link.open(2, b.link.address);
    b.link.open(1, a.link.address);
    await until("UDP is used", () => driver(a.link) === "udp" && driver(b.link) === "udp");
    expect(reason(a.link)).toBe("UDP works");
    await until("the HTTP/2 control lane has sent its first record", () => noted.streamed() > 0);
    const before = noted.streamed();
    for (let request = 1; request <= 100; request++) a.link.send({ to: [2], message: ask(request) });
    for (let sequence = 1; sequence <= 20; sequence++) {
      a.link.send({ to: [2], message: propose(sequence, 10_000) });
    }
    await until("all have come", () => b.heard.length === 120);
    expect(noted.streamed()).toBe(before);
    expect(b.heard.filter(({ message }) => message.kind === "ask").map(({ message }) => message)).toEqual(
      Array.from({ length: 100 }, (_, index) => ask(index + 1)),
    );
    a.link.send({ to: [2], message: entries(7) });
    await until("the entries have come", () => b.heard.length === 121);
    expect(noted.streamed()).toBeGreaterThan(before);
    expect(a.link.stats()[0]).toMatchObject({
      driver: "udp",
      sent: 121,
      dropped: 0,
      reconnects: 0,
      udp: { state: "open", failure: null },
    });
  });

  test(
    "payloads use HTTP/2 on a low-latency, low-loss path with small packets, and UDP otherwise",
    async () => {
      const noted = noting();
      const a = await node(1, { driver: "auto", runtime: noted.runtime, mtuBytesMax: 1_452 });
      const b = await node(2, { driver: "auto", mtuBytesMax: 1_452 });
      const middlebox = await joinThrough(a, b);
      open(middlebox, a, b);
      chatter(a, b);
      const proposes = (): number => b.heard.filter(({ message }) => message.kind === "propose").length;
      const short = "UDP works, and HTTP/2 for payloads: the path has low latency and low loss";
      middlebox.delayAll(20);
      await until(
        "UDP is used for all",
        () => reason(a.link) === "UDP works" && a.link.stats()[0]!.rttMs! > 30,
      );
      const before = noted.streamed();
      a.link.send({ to: [2], message: propose(1, 50_000) });
      await until("it has come", () => proposes() === 1);
      expect(noted.streamed() - before).toBeLessThan(25_000);
      middlebox.delayAll(0);
      // Other work on this machine may make a short way long.
      await until("the way is found to be short", () => reason(a.link) === short);
      a.link.send({ to: [2], message: propose(2, 50_000) });
      await until("it has come", () => proposes() === 2);
      expect(noted.streamed() - before).toBeGreaterThan(50_000);
      expect(driver(a.link)).toBe("udp");
      middlebox.set("a", "b", { lossRatio: 0.3 });
      await until("losses are noticed", () => reason(a.link) === "UDP works");
    },
    60_000,
  );

  test(
    "if UDP is blocked, HTTP/2 is used from the first message, and the reason is reported",
    async () => {
      const [a, b] = [await node(1, { driver: "auto" }), await node(2, { driver: "auto" })];
      const middlebox = await joinThrough(a, b);
      middlebox.block("a", true);
      open(middlebox, a, b);
      a.link.send({ to: [2], message: ask(1) });
      await until("it has come", () => b.heard.length === 1);
      expect(a.link.stats()[0]).toMatchObject({
        driver: "h2",
        reason: "UDP has not responded yet",
        sent: 1,
        dropped: 0,
      });
      await until("UDP is given up", () => reason(a.link).startsWith("UDP failed: "));
      expect(a.link.stats()[0]!.udp).toMatchObject({ state: "failing" });
      expect(a.unreachable).toEqual([]);
    },
    60_000,
  );

  test(
    "messages from a member that was never dialled are received, and it leaves no state behind",
    async () => {
      const [a, b] = [await node(1, { driver: "auto" }), await node(2, { driver: "auto" })];
      // b has no reason to look for a: they have no group in common, or it has not come to that yet.
      a.link.open(2, b.link.address);
      await until("UDP is used", () => driver(a.link) === "udp");
      a.link.send({ to: [2], message: ask(1) });
      await until("it has come", () => b.heard.length === 1);
      b.link.send({ to: [1], message: ask(2) });
      await a.link.close();
      const keys = new Map([1, 2].map((id) => [id, id === 1 ? [] : b.identity.roster.keysOf(id)]));
      b.identity.roster.replace(keys);
      await until("b is done with a", () => b.link.stats().length === 0);
      expect([b.unreachable, b.heard.length]).toEqual([[], 1]);
    },
    60_000,
  );

  test(
    "blocking UDP falls back to HTTP/2 without reporting the peer unreachable, and unblocking restores UDP",
    async () => {
      const [a, b] = [await node(1, { driver: "auto" }), await node(2, { driver: "auto" })];
      const middlebox = await joinThrough(a, b);
      open(middlebox, a, b);
      await until("UDP is used", () => driver(a.link) === "udp" && driver(b.link) === "udp");
      chatter(a, b);
      await until("they hear each other", () => a.heard.length > 0 && b.heard.length > 0);
      middlebox.block("a", true);
      await until("HTTP/2 is used", () => driver(a.link) === "h2" && driver(b.link) === "h2");
      expect(reason(a.link)).toStartWith("UDP failed: ");
      const heard = b.heard.length;
      a.link.send({ to: [2], message: ask(1) });
      await until(
        "a message finds its way",
        () => b.heard.slice(heard).some(({ message }) => message.kind === "ask"),
      );
      middlebox.block("a", false);
      await until("UDP is used again", () => driver(a.link) === "udp" && driver(b.link) === "udp");
      expect(reason(a.link)).toBe("UDP works again");
      expect([a.unreachable, b.unreachable]).toEqual([[], []]);
    },
    60_000,
  );

  test("a peer that is gone is reported once, whichever driver notices first", async () => {
    const noted = noting();
    const a = await node(1, { driver: "auto", runtime: noted.runtime });
    const b = await node(2, { driver: "auto" });
    a.link.open(2, b.link.address);
    b.link.open(1, a.link.address);
    await until("both drivers are connected", () => driver(a.link) === "udp" && noted.streamed() > 0);
    await b.link.close();
    await until("the host is told", () => a.unreachable.length > 0);
    await until("both drivers have noticed", () => a.link.stats()[0]!.reconnects >= 2);
    await new Promise<void>((resolve) => runtime.clock.soon(resolve));
    expect(a.unreachable).toEqual([2]);
  });
});

describe("over UDP", () => {
  test("the messages of one tick leave in one batch", async () => {
    const noted = noting();
    const [a, b] = [
      await node(1, { driver: "udp", runtime: noted.runtime }),
      await node(2, { driver: "udp" }),
    ];
    a.link.open(2, b.link.address);
    b.link.open(1, a.link.address);
    await until("it is connected", () => a.link.stats()[0]!.connectedSince !== null);
    await until("path MTU discovery has finished", () => a.link.stats()[0]!.mtuBytes! > 60_000);
    noted.batches.length = 0;
    for (let request = 0; request < 50; request++) a.link.send({ to: [2], message: ask(request) });
    for (let sequence = 1; sequence <= 3; sequence++) {
      a.link.send({ to: [2], message: propose(sequence, 1_000) });
    }
    await Promise.resolve();
    expect(noted.batches.length).toBe(1);
    expect(noted.batches[0]).toBeLessThanOrEqual(5);
    await until("all have come", () => b.heard.length === 53);
  });

  test("a lost heartbeat is not retransmitted, but a lost request is", async () => {
    const [a, b] = [await node(1, { driver: "udp" }), await node(2, { driver: "udp" })];
    const middlebox = await joinThrough(a, b);
    open(middlebox, a, b);
    await until(
      "it is connected",
      () => a.link.stats()[0]!.connectedSince !== null && b.link.stats()[0]!.connectedSince !== null,
    );
    middlebox.block("a", true);
    a.link.send({ to: [2], message: heartbeat(1) });
    a.link.send({ to: [2], message: ask(1) });
    await until("two probes have followed the lost packet", () => a.link.stats()[0]!.retransmitted! >= 2);
    middlebox.block("a", false);
    await until("the request has arrived", () => b.heard.length > 0);
    a.link.send({ to: [2], message: ask(2) });
    await until("the next as well", () => b.heard.length > 1);
    expect(b.heard.map(({ message }) => message)).toEqual([ask(1), ask(2)]);
  });

  test(
    "everything arrives in order on a slow path with loss, jitter and a small MTU",
    async () => {
      const [a, b] = [await node(1, { driver: "udp" }), await node(2, { driver: "udp" })];
      const middlebox = await joinThrough(a, b);
      for (const [from, to] of [["a", "b"], ["b", "a"]] as const) {
        middlebox.set(from, to, {
          lossRatio: 0.05,
          delayMs: 10,
          jitterMs: 5,
          bytesPerSecond: 2 << 20,
          datagramBytesMax: 1_300,
        });
      }
      open(middlebox, a, b);
      const sizes = Array.from({ length: 60 }, (_, index) => index % 10 === 0 ? 50_000 : 1_000);
      sizes.forEach((bytes, index) => a.link.send({ to: [2], message: propose(index + 1, bytes) }));
      await until("all have come", () => b.heard.length === sizes.length);
      expect(b.heard.map(({ message }) => message)).toEqual(
        sizes.map((bytes, index) => propose(index + 1, bytes)),
      );
      const [stats] = a.link.stats();
      expect(stats!.retransmitted).toBeGreaterThan(0);
      expect(stats!.rttMs).toBeGreaterThanOrEqual(20);
      expect(stats!.mtuBytes).toBeLessThanOrEqual(1_300);
    },
    60_000,
  );

  test("a stalled peer costs at most 32 MiB and does not affect others", async () => {
    const [a, b, c] = [
      await node(1, { driver: "udp" }),
      await node(2, { driver: "udp" }),
      await node(3, { driver: "udp" }),
    ];
    const middlebox = await joinThrough(a, b);
    open(middlebox, a, b);
    a.link.open(3, c.link.address);
    await until(
      "both are connected",
      () => a.link.stats().every(({ connectedSince }) => connectedSince !== null),
    );
    middlebox.block("b", true);
    // Soon: a link over which nothing comes back for seconds is given up, and what waits for it with it.
    for (let sequence = 1; sequence <= 100; sequence++) {
      a.link.send({ to: [2], message: propose(sequence, 500_000) });
      await tick();
    }
    const [toB] = a.link.stats();
    for (let sequence = 1; sequence <= 20; sequence++) {
      a.link.send({ to: [3], message: propose(sequence, 500_000) });
      await until("the other has it", () => c.heard.length === sequence);
    }
    const [, toC] = a.link.stats();
    expect(toB!.queuedBytes).toBeGreaterThan(31 << 20);
    expect(toB!.queuedBytes).toBeLessThanOrEqual(32 << 20);
    expect(toB!.dropped).toBeGreaterThan(20);
    expect(toC).toMatchObject({ sent: 20, dropped: 0 });
  }, 60_000);

  test("the addresses of a name are tried in turn", async () => {
    const b = await node(2, { driver: "udp", listen: { host: "127.0.0.2", port: 0 } });
    const several: Runtime = {
      ...runtime,
      resolve: (name, attempt = 0) =>
        Promise.resolve(name === "b.example" ? `127.0.0.${3 - attempt % 2}` : name),
    };
    const a = await node(1, { driver: "udp", runtime: several, listen: { host: "0.0.0.0", port: 0 } });
    a.link.open(2, `b.example:${b.link.address.split(":")[1]}`);
    await until("it is found", () => a.link.stats()[0]!.connectedSince !== null);
  }, 60_000);

  test("a name is resolved again when its host stops responding", async () => {
    const [b, c] = [
      await node(2, { driver: "udp" }),
      await node(2, { driver: "udp", listen: { host: "127.0.0.2", port: 0 } }),
    ];
    let host = "127.0.0.3";
    const moving: Runtime = {
      ...runtime,
      resolve: (name) => Promise.resolve(name === "b.example" ? host : name),
    };
    const a = await node(1, { driver: "udp", runtime: moving, listen: { host: "0.0.0.0", port: 0 } });
    void b;
    a.link.open(2, `b.example:${c.link.address.split(":")[1]}`);
    await until("it is given up", () => a.link.stats()[0]!.udp!.state === "failing");
    host = "127.0.0.2";
    await until("it is found", () => a.link.stats()[0]!.connectedSince !== null);
  }, 60_000);
});
