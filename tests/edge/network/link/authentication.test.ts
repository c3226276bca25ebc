/**
 * Authentication over HTTP/2: which senders are accepted, what an on-path attacker can do, and key rotation.
 */
import { describe, expect, test } from "bun:test";
import { connect, createServer, type Socket } from "node:net";
import { runtime } from "#runtime";
import { messageVersion } from "../../../../edge/codec/message.ts";
import type { StreamInitiator } from "../../../../edge/network/link/http2/handshake.ts";
import { confirmMs } from "../../../../edge/network/link/http2/incoming.ts";
import { headerNames } from "../../../../edge/network/link/requests.ts";
import { FrameWriter } from "../../../../edge/network/link/frames.ts";
import { type Identity, Roster } from "../../../../edge/network/link/keys/identity.ts";
import { keyText } from "../../../../edge/network/link/keys/key.ts";
import type { Sealer } from "../../../../edge/network/link/http2/records.ts";
import { streamPath } from "../../../../edge/network/link/http2/server.ts";
import type { OutgoingStream } from "../../../../edge/runtime.ts";
import { testKey } from "../../../harness/identity.ts";
import { slow } from "../../../harness/slow.ts";
import { ask, closing, joinUp, node, prepare, propose, release, stepped, type TestNode } from "./kit.ts";
import { until } from "../../../harness/until.ts";

const key = (number: number) => testKey(runtime.cryptography, number);
const listing = (...numbers: readonly (readonly number[])[]): Map<number, Uint8Array[]> =>
  new Map(numbers.map((keys, index) => [index + 1, keys.map((number) => key(number).publicKey)]));
/** Node `self`, holding some keys and believing in some listing. */
const identity = (self: number, keys = [self], listed = listing([1], [2], [3])): Identity => ({
  self,
  cluster: "tests",
  roster: new Roster(listed),
  keys: keys.map(key),
});

interface Answer {
  readonly status: number;
  readonly code: string;
  readonly detail: string;
}

async function answerOf(pending: Promise<Response>): Promise<Answer> {
  const response = await pending;
  if (response.status === 200) {
    await response.body?.cancel();
    return { status: 200, code: "", detail: "" };
  }
  expect(response.headers.get("content-type")).toBe("application/problem+json");
  const { status, code, detail } = await response.json() as Answer;
  expect(status).toBe(response.status);
  return { status, code, detail };
}

const post = (peerNode: TestNode, headers: Readonly<Record<string, string>>): Promise<Answer> =>
  answerOf(fetch(`http://${peerNode.link.address}${streamPath}`, { method: "POST", headers, body: "x" }));

/** A raw stream that sends whatever the test specifies. */
interface Handmade {
  readonly stream: OutgoingStream;
  readonly sealer: Sealer;
  closed: string;
}

async function handmade(
  caller: StreamInitiator,
  headers: Readonly<Record<string, string>>,
): Promise<Handmade> {
  let sealer: Sealer | null = null;
  let open = false;
  const made = { closed: "" };
  const stream = runtime.openStream(caller.url, headers, {
    onAnswer: (status, header) => sealer = status === 200 ? caller.accept(header) : null,
    onOpen: () => open = true,
    onDrain: () => {},
    onClose: (reason) => made.closed = reason,
  });
  closing(() => Promise.resolve(stream.close()));
  await until("it is open", () => open);
  return Object.assign(made, { stream, sealer: sealer! });
}

/** Everything that passes between a caller and `address`, and a way to send the callers' half once more. */
async function tapped(
  address: string,
): Promise<{ readonly address: string; readonly up: Buffer[][]; readonly down: Buffer[] }> {
  const [host, port] = address.split(":");
  const up: Buffer[][] = [];
  const down: Buffer[] = [];
  const sockets = new Set<Socket>();
  const server = createServer((near) => {
    const far = connect(Number(port), host!);
    const mine: Buffer[] = [];
    up.push(mine);
    for (const [from, to, record] of [[near, far, mine], [far, near, down]] as const) {
      sockets.add(from);
      from.on("data", (chunk: Buffer) => {
        record.push(chunk);
        to.write(chunk);
      });
      from.on("error", () => {});
      from.on("close", () => to.destroy());
    }
  });
  await new Promise<void>((resolve) => server.listen(0, "127.0.0.1", resolve));
  closing(async () => {
    for (const socket of sockets) socket.destroy();
    await new Promise((resolve) => server.close(resolve));
  });
  return { address: `127.0.0.1:${(server.address() as { port: number }).port}`, up, down };
}

function replay(address: string, bytes: Buffer): Promise<Buffer> {
  const [host, port] = address.split(":");
  return new Promise((resolve) => {
    const answer: Buffer[] = [];
    const socket = connect(Number(port), host!, () => socket.write(bytes));
    socket.on("data", (chunk: Buffer) => answer.push(chunk));
    socket.on("error", () => {});
    socket.on("close", () => resolve(Buffer.concat(answer)));
    closing(() => Promise.resolve(void socket.destroy()));
    // The server reads all replayed bytes before it sees the end and closes its side.
    socket.once("data", () => socket.end());
  });
}

describe("authentication", () => {
  test("accepts only listed nodes with their listed keys", async () => {
    const a = await node(1);
    const stranger = { status: 403, code: "forbidden", detail: "access denied" };
    const notKnown = (claimed: number, held: number) =>
      `Cannot accept a sender that claims to be node ${claimed}: its key ${
        keyText(key(held).publicKey)
      } is not listed for it`;
    const notMeant =
      "Cannot accept a sender that claims to be node 2: its handshake is for another node or cluster, or for a key that this node does not hold";
    const cases:
      readonly (readonly [string, Identity, { to?: number; lane?: number }, Answer, string | null])[] = [
        ["a member", identity(2), {}, { status: 200, code: "", detail: "" }, null],
        ["somebody with a key of their own", identity(2, [9]), {}, stranger, notKnown(2, 9)],
        ["a member that says it is another", identity(3, [2]), {}, stranger, notKnown(3, 2)],
        ["a node that is not in the cluster", identity(4, [9]), {}, stranger, notKnown(4, 9)],
        ["one that says it is ourselves", identity(1, [2]), {}, stranger, notKnown(1, 2)],
        ["a member of another cluster", { ...identity(2), cluster: "other" }, {}, stranger, notMeant],
        ["one that looks for node 3", identity(2), { to: 3 }, stranger, notMeant],
        ["one that has another key for us", identity(2, [2], listing([9], [2], [3])), {}, stranger, notMeant],
        ["one that wants a lane there is not", identity(2), { lane: 99 }, {
          status: 403,
          code: "forbidden",
          detail: "there is no group for lane 99",
        }, "Cannot accept a sender that claims to be node 2: there is no group for lane 99"],
      ];
    for (const [who, as, call, answer, notice] of cases) {
      const { headers } = await prepare(as, a, call);
      const told = new Set(a.notices);
      expect([who, await post(a, headers)]).toEqual([who, answer]);
      if (notice !== null) {
        await until(`it is said: ${notice}`, () => a.notices.includes(notice) || told.has(notice));
      }
    }
    expect(a.link.counts().handshakesRefused).toBe(cases.length - 1);
    expect(a.heard).toEqual([]);
    expect(new Set(a.notices).size).toBe(a.notices.length);
  });

  test("binds the handshake to its lane, sender and nonce", async () => {
    const a = await node(1);
    const { headers } = await prepare(identity(2), a);
    const { headers: later } = await prepare(identity(2), a);
    for (
      const altered of [
        { ...headers, [headerNames.lane]: "2" },
        { ...headers, [headerNames.from]: "3" },
        { ...headers, [headerNames.nonce]: later[headerNames.nonce]! },
        { ...headers, [headerNames.handshake]: headers[headerNames.handshake]!.slice(0, -1) + "!" },
        { ...headers, [headerNames.handshake]: "A".repeat(128) },
        { ...headers, [headerNames.handshake]: "A".repeat(4_000) },
      ]
    ) expect((await post(a, altered)).status).toBe(403);
    expect((await post(a, { ...headers, [headerNames.lane]: "x" })).status).toBe(400);
    expect((await post(a, headers)).status).toBe(200);
    expect(await post(a, headers)).toEqual({
      status: 401,
      code: "unauthenticated",
      detail: "the nonce is spent, expired or from another process",
    });
  });

  slow.test("logs a refusal once on each side, and the initiator keeps retrying", async () => {
    const [a, b] = [await node(1, { identity: identity(1, [9]) }), await node(2)];
    a.link.open(2, b.link.address);
    await until("both have said it", () => a.notices.length > 0 && b.notices.length > 0);
    await until("it tries again", () => b.link.counts().handshakesRefused > 3);
    expect(a.notices).toEqual([
      `Cannot reach node b at ${b.link.address}: the peer answered 403 (this node's key is not listed there, its key is not listed here, or it belongs to another cluster)`,
    ]);
    expect(b.notices).toEqual([
      `Cannot accept a sender that claims to be node 1: its key ${
        keyText(key(9).publicKey)
      } is not listed for it`,
    ]);
    expect([a.unreachable, b.heard]).toEqual([[], []]);
  });

  test("sends nothing to a responder that lacks the node's key", async () => {
    let came = 0;
    let bytes = 0;
    const server = await runtime.serveHttp({ host: "127.0.0.1", port: 0 }, async (request) => {
      came++;
      if (came === 1) return new Response("", { status: 401, headers: { [headerNames.nonce]: "n" } });
      const [reader, first] = [request.body!.getReader(), new Uint8Array(1)];
      const answer = new ReadableStream({ start: (controller) => controller.enqueue(first) });
      reader.read().then(({ value }) => bytes += value?.byteLength ?? 0, () => {});
      const message = { [headerNames.handshake]: request.headers.get(headerNames.handshake) ?? "" };
      return await Promise.resolve(new Response(answer, { headers: message }));
    });
    closing(() => server.close());
    const a = await node(1);
    a.link.open(2, `127.0.0.1:${server.port}`);
    a.link.send({ to: [2], message: release });
    await until("it has tried some times", () => came >= 4);
    expect([bytes, a.link.stats()[0]!.connectedSince, a.link.stats()[0]!.sent]).toEqual([0, null, 0]);
  });

  slow.test("rate-limits a flood of failing handshakes without affecting open streams", async () => {
    // The clocks are stopped, so however long this takes, the token bucket does not refill and no peer counts as silent.
    const { runtime: stopped } = stepped();
    const [a, b] = [await node(1, { runtime: stopped }), await node(2, { runtime: stopped })];
    joinUp(a, b);
    await until(
      "they are connected",
      () => a.link.stats()[0]!.connectedSince !== null && b.link.stats()[0]!.connectedSince !== null,
    );
    const { headers } = await prepare(identity(2, [9]), a);
    const statuses = new Map<number, number>();
    for (let round = 0; round < 30; round++) {
      for (const { status } of await Promise.all(Array.from({ length: 50 }, () => post(a, headers)))) {
        statuses.set(status, (statuses.get(status) ?? 0) + 1);
      }
    }
    expect([...statuses.keys()].sort()).toEqual([403, 429]);
    b.link.send({ to: [1], message: release });
    await until("it has come", () => a.heard.length === 1);
    expect(b.link.stats()[0]!.reconnects).toBe(0);
  });

  test("closes only the stream of a member that sends malformed data", async () => {
    const [a, b] = [await node(1), await node(2)];
    joinUp(a, b);
    b.link.send({ to: [1], message: release });
    await until("it has come", () => a.heard.length === 1);
    const sealed = (bytes: Uint8Array) => ({ sealer }: Handmade) => sealer.seal(bytes);
    for (
      const [record, sentence] of [
        [sealed(Uint8Array.of(5, 0, 0, 0, messageVersion, 99, 0, 0, 0)), "99 is not a known message kind"],
        [sealed(Uint8Array.of(0xff, 0xff, 0xff, 0xff)), "a frame claims 4294967295 bytes"],
        [
          sealed(new FrameWriter().write(release).map((byte, index) => index === 4 ? 77 : byte)),
          `the message has version 77 and this node speaks ${messageVersion}`,
        ],
        [
          () => new FrameWriter().write(release),
          "a record failed authentication or is out of order",
        ],
        [() => Uint8Array.of(0xff, 0xff, 0xff, 0xff), "a frame claims 4294967295 bytes"],
      ] as const
    ) {
      const { caller, headers } = await prepare(identity(3), a);
      const made = await handmade(caller, headers);
      made.stream.write(record(made));
      await until("the stream is ended", () => made.closed !== "");
      await until(
        "it is said",
        () => a.notices.includes(`Cannot read the link stream of node 3: Cannot decode: ${sentence}`),
      );
    }
    b.link.send({ to: [1], message: release });
    await until("the others go on", () => a.heard.length === 2);
  });
});

describe("an on-path attacker", () => {
  const canary = new TextEncoder().encode("a canary that must not be heard");
  const withCanary = (sequence: number) => ({
    ...propose(sequence, 0),
    batches: [{ origin: 1, sequence, count: 1, bytes: canary }],
  } as ReturnType<typeof propose>);

  test("sees no byte of a message", async () => {
    const [a, b] = [await node(1), await node(2)];
    const tap = await tapped(a.link.address);
    b.link.open(1, tap.address);
    for (let sequence = 1; sequence <= 50; sequence++) {
      b.link.send({ to: [1], message: withCanary(sequence) });
    }
    await until("all have come", () => a.heard.length === 50);
    const seen = Buffer.concat([...tap.up.flat(), ...tap.down]);
    expect(seen.byteLength).toBeGreaterThan(50 * canary.byteLength);
    // Two bytes of it would be chance; eight are not.
    for (let at = 0; at + 8 <= canary.byteLength; at++) {
      expect(seen.includes(Buffer.from(canary.subarray(at, at + 8)))).toBe(false);
    }
    const [held] = b.identity.keys;
    for (const secret of [held!.privateKey, held!.publicKey]) {
      expect(seen.includes(Buffer.from(secret))).toBe(false);
    }
  });

  test("gains nothing by a replay: no message is duplicated and no stream ends", async () => {
    const [a, b] = [await node(1), await node(2)];
    const tap = await tapped(a.link.address);
    b.link.open(1, tap.address);
    for (let request = 0; request < 10; request++) b.link.send({ to: [1], message: ask(request) });
    await until("all have come", () => a.heard.length === 10);
    const before = a.link.counts().handshakes;
    expect(before).toBe(1);
    // The connection that asked for a nonce, and the one that had the handshake and the messages.
    const recorded = tap.up.map((chunks) => Buffer.concat(chunks));
    expect(recorded.length).toBe(2);
    for (const bytes of [...recorded, ...recorded]) {
      const answer = await replay(a.link.address, bytes);
      expect(answer.byteLength).toBeGreaterThan(0);
    }
    b.link.send({ to: [1], message: release });
    await until("the running stream goes on", () => a.heard.length === 11);
    expect(b.link.stats()[0]!.reconnects).toBe(0);
    expect(a.link.counts().handshakes).toBe(before);

    // Nor at a node that remembers nothing.
    const [host, port] = a.link.address.split(":");
    await a.link.close();
    const again = await node(1, { listen: { host: host!, port: Number(port) } });
    for (const bytes of recorded) await replay(again.link.address, bytes);
    expect(again.heard).toEqual([]);
  });

  test("gains nothing by delaying a request: without a record it replaces no stream, and times out", async () => {
    const time = stepped();
    const [a, b] = [await node(1, { runtime: time.runtime }), await node(2)];
    joinUp(a, b);
    b.link.send({ to: [1], message: release });
    await until("it has come", () => a.heard.length === 1);
    const chatter = setInterval(() => b.link.send({ to: [1], message: release }), 5);
    closing(() => Promise.resolve(clearInterval(chatter)));
    const kept = await prepare(identity(2), a);
    const silent = await handmade(kept.caller, kept.headers);
    time.advance(confirmMs);
    await until("it is ended", () => silent.closed !== "");
    const garbled = await prepare(identity(2), a);
    const talking = await handmade(garbled.caller, garbled.headers);
    talking.stream.write(new Uint8Array(64).fill(20));
    await until("it is ended", () => talking.closed !== "");
    const heard = a.heard.length;
    await until("the running stream goes on", () => a.heard.length > heard + 5);
    expect(b.link.stats()[0]!.reconnects).toBe(0);

    // With a record it is the peer itself, which has restarted.
    const { caller, headers } = await prepare(identity(2), a);
    const renewed = await handmade(caller, headers);
    renewed.stream.write(renewed.sealer.seal(new Uint8Array(0)));
    await until("the older one is ended", () => b.link.stats()[0]!.reconnects > 0);
  });
});

describe("when keys change", () => {
  class CountedRoster extends Roster {
    listeners = 0;
    override onChange(listener: () => void): () => void {
      this.listeners++;
      const stop = super.onChange(listener);
      return () => {
        this.listeners--;
        return stop();
      };
    }
  }

  const both = async (first: Identity, second: Identity): Promise<readonly [TestNode, TestNode]> => {
    const [a, b] = [await node(1, { identity: first }), await node(2, { identity: second })];
    joinUp(a, b);
    await connected(a, b);
    return [a, b];
  };
  const connected = (...peerNodes: readonly TestNode[]): Promise<boolean> =>
    until(
      "they are connected",
      () => peerNodes.every(({ link }) => link.stats()[0]!.connectedSince !== null),
    );

  test("an unlisted node's streams end immediately in both directions, and reopen when it is listed again", async () => {
    const [a, b] = await both(identity(1), identity(2));
    a.identity.roster.replace(listing([1], [], [3]));
    await until(
      "both ways are lost",
      () => a.link.stats()[0]!.connectedSince === null && b.link.stats()[0]!.connectedSince === null,
      3_000,
    );
    await until(
      "it is refused",
      () => b.notices.some((notice) => notice.includes("the peer answered 403")),
    );
    b.link.send({ to: [1], message: release });
    await until("nothing is sent", () => b.link.stats()[0]!.dropped === 1);
    expect(a.heard).toEqual([]);
    a.identity.roster.replace(listing([1], [2], [3]));
    await connected(a, b);
    b.link.send({ to: [1], message: release });
    await until("it has come", () => a.heard.length === 1);
  });

  test("a node switches automatically when its listed key is replaced", async () => {
    const roster = listing([1], [2], [3]);
    const [a, b] = await both(identity(1, [1], roster), identity(2, [2, 12]));
    b.identity.roster.replace(listing([1], [12], [3]));
    await until(
      "it is refused where the new key is not known yet",
      () => a.link.counts().handshakesRefused > 0,
    );
    a.identity.roster.replace(listing([1], [12], [3]));
    await connected(a, b);
    expect(a.link.stats()[0]!.reconnects).toBeGreaterThan(0);
  });

  test("adding a key ends nothing, and any pair of listed keys will do while nodes learn of it one by one", async () => {
    const [a, b] = await both(identity(1), identity(2, [2, 12]));
    for (const each of [a, b]) each.identity.roster.replace(listing([1], [2, 12], [3]));
    b.link.send({ to: [1], message: release });
    await until("it has come", () => a.heard.length === 1);
    expect([a, b].map(({ link }) => link.stats()[0]!.reconnects)).toEqual([0, 0]);
    // One lists the new key only, the other both, the old one first: the old one is
    // refused, the new one tried.
    a.identity.roster.replace(listing([1], [12], [3]));
    await until("the old key's stream is ended", () => b.link.stats()[0]!.reconnects > 0);
    await connected(a, b);
    b.link.send({ to: [1], message: release });
    await until("it has come", () => a.heard.length === 2);
  });

  slow.test("of several keys listed for a peer, the one it has is found", async () => {
    const [a] = await both(identity(1, [1], listing([1], [22, 23, 2], [3])), identity(2));
    expect(a.link.stats()[0]!.connectedSince).not.toBe(null);
  });

  test("a closed link ignores them", async () => {
    const roster = new CountedRoster(listing([1], [2], [3]));
    const a = await node(1, { identity: { ...identity(1), roster } });
    expect(roster.listeners).toBe(1);
    await a.link.close();
    expect(roster.listeners).toBe(0);
  });
});
