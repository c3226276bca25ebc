/** One lane of a link between two local processes, over each driver. */
import { runtime } from "#runtime";
import { type ChildProcess, spawn } from "node:child_process";
import process from "node:process";
import { createInterface } from "node:readline";
import type { Message } from "../../core/message.ts";
import { parseTopology } from "../../core/topology.ts";
import type { Link } from "../../edge/network/link/link.ts";
import { type LinkDriver, openLink } from "../../edge/network/link/open.ts";
import type { Runtime } from "../../edge/runtime.ts";
import { testIdentity } from "../../tests/harness/identity.ts";
import { childCommand, reply } from "../command/child.ts";
import { flag, parseFlags } from "../command/flags.ts";
import { printLine, printTable } from "../report/results.ts";
import { percentile } from "../report/statistics.ts";
import { count, decimal } from "../report/table.ts";

const options = parseFlags(
  "link",
  {
    drivers: flag.choices(["h2", "udp"], "link drivers"),
    mtu: flag.count("largest UDP packet in bytes (default: no limit)"),
    peer: flag.internal,
  },
  `Measures the round trip on a busy and on an idle link, one-way throughput, and the sender's CPU time. On Deno:
deno run -A bench/run.ts link`,
);
const mtuBytesMax = options.mtu ?? Infinity;
const topology = parseTopology({ nodes: [{ name: "here" }, { name: "there" }] });
const listen = { host: "127.0.0.1", port: 0 };
/** The receiver acknowledges each step of this many bytes; four steps may be in flight. */
const stepBytes = 1 << 20;
const aheadSteps = 4;
/** Bytes that a busy host sends per tick. */
const tickBytes = 64 << 10;
const secondsEach = 2;

/** Datagrams sent and received. */
let datagrams = 0;
const counting: Runtime = {
  ...runtime,
  openDatagrams: async (address, events) => {
    const socket = await runtime.openDatagrams(address, {
      ...events,
      onDatagram: (datagram) => {
        datagrams++;
        events.onDatagram(datagram);
      },
    });
    return {
      ...socket,
      send: (batch) => {
        datagrams += batch.length;
        socket.send(batch);
      },
    };
  },
};

const ask = (request: number): Message => ({ kind: "ask", group: 1, request });

const optionsOf = (self: number) => ({
  runtime: counting,
  topology,
  identity: testIdentity(runtime.cryptography, topology, self),
  listen,
  mtuBytesMax,
});

if (options.peer !== undefined) await receive(options.drivers[0]!, options.peer);
else {
  printLine(`Links on ${runtime.name} ${runtime.version}, two processes, one lane\n`);
  for (const driver of options.drivers) await measure(driver);
  if (options.drivers.includes("udp")) await measureFloor();
  process.exit();
}

/** The child process: responds to pings, and acknowledges every step of proposals. */
async function receive(driver: LinkDriver, address: string): Promise<void> {
  let received = 0;
  let reportedSteps = 0;
  const link = await openLink(driver, optionsOf(2), {
    onMessage: (_, message) => {
      if (message.kind === "ask") {
        link.send({
          to: [1],
          message: { kind: "answer", group: 1, request: message.request, stamp: 0, slots: 0 },
        });
      }
      if (message.kind !== "propose") return;
      received += message.batches[0]!.bytes.byteLength;
      const steps = Math.floor(received / stepBytes);
      if (steps > reportedSteps) {
        link.send({
          to: [1],
          message: { kind: "answer", group: 2, request: reportedSteps = steps, stamp: 0, slots: 0 },
        });
      }
    },
    onUnreachable: () => process.exit(),
    onNotice: (sentence) => console.error(sentence),
  });
  link.open(1, address);
  reply(link.address);
}

async function measure(driver: LinkDriver): Promise<void> {
  let onResponse = (_: Message & { readonly kind: "answer" }): void => {};
  const link = await openLink(driver, optionsOf(1), {
    onMessage: (_, message) => {
      if (message.kind === "answer") onResponse(message);
    },
    onUnreachable: () => {},
    onNotice: (sentence) => console.error(sentence),
  });
  const [program, ...args] = childCommand("--drivers", driver, "--peer", link.address);
  const child = spawn(program!, args, { stdio: ["ignore", "pipe", "inherit"] });
  link.open(2, await firstLine(child));

  const ping = (request: number): Promise<void> =>
    new Promise((resolve) => {
      onResponse = () => resolve();
      link.send({ to: [2], message: ask(request) });
    });
  while (link.stats()[0]!.connectedSince === null) await sleep(5);
  await sleep(100);
  for (let request = 0; request < 500; request++) await ping(request);

  printTable([`${driver}: round trip`, "p50 µs", "p99 µs"], [
    row("busy", await pings(ping, 5_000, 0)),
    row("idle, every 5 ms", await pings(ping, 300, 5)),
  ]);
  const rows: string[][] = [];
  for (const bytes of [100, 1_024, 65_536]) {
    const before = datagrams;
    const { messages, seconds, cpuMicros } = await flood(link, bytes, (callback) => onResponse = callback);
    rows.push([
      ...[bytes, messages / seconds, messages * bytes / seconds / 1e6].map(count),
      decimal(cpuMicros / messages),
      count(cpuMicros / (messages * bytes / 1e6)),
      count((datagrams - before) / seconds),
    ]);
  }
  printTable(["bytes", "messages/s", "MB/s", "sender's CPU µs/message", "CPU µs/MB", "datagrams/s"], rows);
  const { dropped } = link.stats()[0]!;
  if (dropped > 0) printLine(`${dropped} messages were dropped: the figures are invalid`);
  child.kill();
  await link.close();
  if (dropped > 0) process.exit(1);
}

/** What a sender cannot avoid for a full datagram on Ethernet. On loopback, the system call includes the delivery. */
async function measureFloor(): Promise<void> {
  const [batches, batchSize] = [500, 45];
  const silent = { onDatagram: () => {}, onError: () => {} };
  const [from, to] = [
    await runtime.openDatagrams(listen, silent),
    await runtime.openDatagrams(listen, silent),
  ];
  const aead = runtime.cryptography.aead(new Uint8Array(32));
  const [nonce, header, plain] = [new Uint8Array(12), new Uint8Array(13), new Uint8Array(1_423)];
  const [seals, sends]: [number[], number[]] = [[], []];
  for (let turn = 0; turn < batches; turn++) {
    const began = performance.now();
    const batch = Array.from(
      { length: batchSize },
      () => ({ host: to.host, port: to.port, bytes: aead.seal(nonce, header, plain, header.byteLength) }),
    );
    const sealed = performance.now();
    from.send(batch);
    sends.push((performance.now() - sealed) * 1_000 / batchSize);
    seals.push((sealed - began) * 1_000 / batchSize);
    await sleep(1);
  }
  await Promise.all([from.close(), to.close()]);
  printTable(["floor for a datagram of 1 452 bytes", "p50 µs"], [
    ["encryption", decimal(percentile(seals, 0.5))],
    [`sending, ${batchSize} at a time`, decimal(percentile(sends, 0.5))],
  ]);
}

async function pings(
  ping: (request: number) => Promise<void>,
  count: number,
  pauseMs: number,
): Promise<number[]> {
  const micros: number[] = [];
  for (let request = 0; request < count; request++) {
    if (pauseMs > 0) await sleep(pauseMs);
    const from = performance.now();
    await ping(request);
    micros.push((performance.now() - from) * 1_000);
  }
  return micros;
}

function row(name: string, micros: readonly number[]): string[] {
  return [name, count(percentile(micros, 0.5)), count(percentile(micros, 0.99))];
}

/** Sends with at most `aheadSteps` steps unacknowledged, and counts the acknowledged messages. */
function flood(
  link: Link,
  bytes: number,
  listenTo: (callback: (response: { readonly group: number; readonly request: number }) => void) => void,
): Promise<{ messages: number; seconds: number; cpuMicros: number }> {
  return new Promise((resolve) => {
    const payload = new Uint8Array(bytes);
    const cpu = process.cpuUsage();
    const from = performance.now();
    let sent = 0;
    let first: number | null = null;
    let acknowledged = 0;
    let sequence = 0;
    const tick = (): void => {
      if (performance.now() - from > secondsEach * 1_000) {
        const { user, system } = process.cpuUsage(cpu);
        const seconds = (performance.now() - from) / 1_000;
        // Let messages in flight arrive, so that the next measurement does not count them.
        setTimeout(() => resolve({ messages: acknowledged / bytes, seconds, cpuMicros: user + system }), 300);
        return;
      }
      for (let sentInTick = 0; sentInTick < tickBytes; sentInTick += bytes) {
        if (sent - acknowledged > aheadSteps * stepBytes) return;
        link.send({
          to: [2],
          message: {
            kind: "propose",
            group: 1,
            batches: [{ origin: 1, sequence: ++sequence, count: 1, bytes: payload }],
          },
        });
        sent += bytes;
      }
      runtime.clock.soon(tick);
    };
    listenTo(({ group, request }) => {
      if (group !== 2) return;
      first ??= request - 1;
      const waited = sent - acknowledged > aheadSteps * stepBytes;
      acknowledged = (request - first) * stepBytes;
      if (waited) runtime.clock.soon(tick);
    });
    tick();
  });
}

function firstLine(child: ChildProcess): Promise<string> {
  return new Promise((resolve) => createInterface({ input: child.stdout! }).once("line", resolve));
}

function sleep(ms: number): Promise<void> {
  return new Promise((resolve) => setTimeout(resolve, ms));
}
