/** Unauthenticated clients on the link port are rejected or disconnected, whatever they send. Peers are unaffected. */
import { expect } from "bun:test";
import { runtime } from "#runtime";
import { connect } from "node:net";
import { parseTopology } from "../../core/topology.ts";
import { openHttp2Link } from "../../edge/network/link/http2/driver.ts";
import type { Link } from "../../edge/network/link/link.ts";
import { headerNames } from "../../edge/network/link/requests.ts";
import { streamPath } from "../../edge/network/link/http2/server.ts";
import { testIdentity } from "../harness/identity.ts";
import { slow } from "../harness/slow.ts";
import { elapse, until } from "../harness/until.ts";
import { mutate } from "./mutate.ts";
import { Random } from "./random.ts";
import { testSeed } from "../harness/seed.ts";

const seed = Number(process.env.FUZZ_SEED ?? testSeed);
const rounds = Number(process.env.FUZZ_ROUNDS ?? 300);
const text = (string: string): Uint8Array => new TextEncoder().encode(string);

const preface = text("PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n");
const settings = Uint8Array.of(0, 0, 0, 4, 0, 0, 0, 0, 0);
const post = text(
  `POST ${streamPath} HTTP/1.1\r\nhost: x\r\n${headerNames.from}: 2\r\n${headerNames.lane}: 0\r\n` +
    `${headerNames.nonce}: ${"0".repeat(78)}\r\n${headerNames.handshake}: ${
      "A".repeat(128)
    }\r\ncontent-length: 4\r\n\r\nabcd`,
);
const get = text(`GET ${streamPath} HTTP/1.1\r\nhost: x\r\n\r\n`);
const seeds = [new Uint8Array(Buffer.concat([preface, settings])), post, get];

async function open(self: number, heard: () => void): Promise<Link> {
  const topology = parseTopology({ nodes: [{ name: "a" }, { name: "b" }] });
  return await openHttp2Link({
    runtime,
    topology,
    identity: testIdentity(runtime.cryptography, topology, self),
    listen: { host: "127.0.0.1", port: 0 },
  }, {
    onMessage: heard,
    onUnreachable: () => {},
    onNotice: () => {},
  });
}

/** Sends the bytes and returns the first response. An incomplete request gets none, so the wait is bounded. */
function intrude(address: string, bytes: Uint8Array): Promise<string> {
  return new Promise((resolve) => {
    const [host, port] = address.split(":");
    let answer = "";
    const socket = connect(Number(port), host!);
    socket.on("connect", () => {
      socket.write(bytes);
      void elapse(20, "a client that stalls and then disconnects").then(() => socket.destroy());
    });
    socket.on("data", (chunk) => {
      answer += chunk.toString("latin1");
      socket.destroy();
    });
    socket.on("error", () => {});
    socket.on("close", () => {
      resolve(answer);
    });
  });
}

slow.test("garbage on the port", async () => {
  console.log(`FUZZ_SEED=${seed} FUZZ_ROUNDS=${rounds}`);
  const random = new Random(seed);
  let heard = 0;
  const [a, b] = [await open(1, () => heard++), await open(2, () => {})];
  b.open(1, a.address);
  a.open(2, b.address);
  const greet = async (times: number): Promise<void> => {
    b.send({ to: [1], message: { kind: "release", group: 1, ballot: 1 } });
    await until("the peer's message", () => heard >= times);
    expect(heard).toBe(times);
  };
  try {
    await greet(1);
    const statuses = new Set<string>();
    // On a busy machine most clients disconnect before the response, so more rounds may be needed to see one.
    for (let round = 0; round < rounds || !statuses.has("401") && round < 20 * rounds; round += 10) {
      // Keep the link active: a node reconnects to a peer that stays silent.
      a.send({ to: [2], message: { kind: "release", group: 1, ballot: 1 } });
      const inputs = Array.from(
        { length: 10 },
        () => random.chance(0.2) ? random.bytes(200) : mutate(random, random.pick(seeds), random.pick(seeds)),
      );
      for (const answer of await Promise.all(inputs.map((bytes) => intrude(a.address, bytes)))) {
        const status = /^HTTP\/1.1 (\d+)/.exec(answer);
        if (status !== null) statuses.add(status[1]!);
      }
    }
    // The HTTP parser responds 501 to an unknown method, and 505 to an unknown version.
    expect([...statuses].filter((status) => !/^4|^50[15]$/.test(status))).toEqual([]);
    // Some inputs passed the HTTP parser and reached authentication.
    expect(statuses).toContain("401");
    await greet(2);
    expect(b.stats()[0]!.reconnects).toBe(0);
  } finally {
    await Promise.all([a.close(), b.close()]);
  }
}, 60_000);
