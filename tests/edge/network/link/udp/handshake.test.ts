/** UDP handshakes: under loss, with unauthorized senders, and during key rotation. */
import { describe, expect, test } from "bun:test";
import type { KeyPair } from "../../../../../edge/network/link/keys/key.ts";
import { altered, Cluster, delayMs, keyPair } from "./nodes.ts";
import { testSeed } from "../../../../harness/seed.ts";

/** Connects two nodes over a lossy path, and dials again after a close, as the driver does. */
function attemptsUnderLoss(seed: number): number {
  const cluster = new Cluster(seed, 2);
  const [a, b] = [cluster.node(1), cluster.node(2)];
  cluster.net.join(a.host, b.host, { delayMs, loss: 0.3, burstMax: 3, duplicate: 0.05, corrupt: 0.05 });
  const both = (): boolean => a.connection(b) !== null && b.connection(a) !== null;
  const closes = (): number => a.log.filter((line) => line.includes("closed")).length;
  for (let attempt = 1; attempt <= 3; attempt++) {
    a.connect(b);
    cluster.net.run(cluster.net.now + 9_000, () => both() || closes() === attempt);
    // Each attempt logs that it has connected, and a failed one also its close.
    expect([seed, a.log.length]).toEqual([seed, 2 * attempt - Number(both())]);
    if (both()) return attempt;
  }
  throw new Error(`Three attempts did not connect with seed ${seed}`);
}

describe("a handshake", () => {
  test("takes one round trip; the responder counts on it with the first packet", () => {
    const cluster = new Cluster();
    const [a, b] = [cluster.node(1), cluster.node(2)];
    cluster.net.join(a.host, b.host, { delayMs, bytesPerMs: Infinity });
    a.connect(b);
    cluster.pass(200);
    expect([a.log, b.log]).toEqual([[`${2 * delayMs} connected 2`], [`${3 * delayMs} connected 1`]]);
    expect(a.sent.map(({ bytes }) => bytes.byteLength)[0]).toBe(1_200);
    a.say(b, "hello");
    b.say(a, "hello too");
    cluster.pass(100);
    expect([a.heard, b.heard]).toEqual([["hello too"], ["hello"]]);
    expect([a.endpoint.counts(), b.endpoint.counts()]).toEqual([
      { handshakes: 1, handshakesRefused: 0, datagramsIgnored: 0, agreements: 0, replies: 0 },
      { handshakes: 1, handshakesRefused: 0, datagramsIgnored: 0, agreements: 1, replies: 0 },
    ]);
    expect([a.agreements, b.agreements]).toEqual([4, 4]);
    expect([a.endpoint.size, b.endpoint.size]).toEqual([{ connections: 1, waiting: 0 }, {
      connections: 1,
      waiting: 0,
    }]);
  });

  test("connects 50 of 50 pairs where 30 % are lost both ways, with at most one redial", () => {
    // About one attempt in 5 000 loses so many packets after the response that it is closed, as with seed 4438.
    expect(attemptsUnderLoss(4438)).toBe(2);
    console.log(`seed ${testSeed}`);
    const attempts = Array.from({ length: 50 }, (_, run) => attemptsUnderLoss(testSeed + run));
    expect(attempts.reduce((sum, count) => sum + count)).toBeLessThanOrEqual(51);
  });

  test("times out without a response, and leaves retries to the driver", () => {
    const cluster = new Cluster();
    const [a, b] = [cluster.node(1), cluster.node(2)];
    const { there } = cluster.net.join(a.host, b.host, { loss: 1 });
    a.connect(b);
    cluster.pass(11_000);
    expect(a.log).toEqual(["10000 closed 2: no response within 10000 ms"]);
    expect(there.counts.sent).toBe(22);
    cluster.net.join(a.host, b.host, {});
    cluster.pass(5_000);
    expect(a.log).toHaveLength(1);
    a.connect(b);
    cluster.pass(100);
    expect(a.log.at(-1)).toMatch(/connected 2/);
  });

  test("that a repeated INIT asks for is answered the same, without new state", () => {
    const cluster = new Cluster();
    const [a, b] = [cluster.node(1), cluster.node(2)];
    cluster.net.join(a.host, b.host, {}, { loss: 1 });
    a.connect(b);
    cluster.pass(50);
    const init = a.sent[0]!.bytes;
    const first = b.sent[0]!.bytes;
    for (let again = 0; again < 20; again++) expect(b.answers(init, a.address)).toEqual([first]);
    expect([b.agreements, b.endpoint.size]).toEqual([4, { connections: 0, waiting: 1 }]);
    // From elsewhere it is not the peer who asks.
    expect(b.answers(init, { host: "10.0.0.9", port: 4000 })).toEqual([]);
    cluster.pass(25_000);
    expect([b.log, b.endpoint.size]).toEqual([[], { connections: 0, waiting: 0 }]);
  });

  test("accepts the peer's response despite forged ones", () => {
    const cluster = new Cluster();
    const [a, b] = [cluster.node(1), cluster.node(2)];
    a.connect(b);
    cluster.pass(delayMs + 5);
    const response = b.sent[0]!.bytes;
    for (let at = 0; at < response.byteLength; at++) {
      cluster.net.inject(altered(response, at), b.address, a.host);
    }
    expect([a.agreements, a.log]).toEqual([2, []]);
    cluster.pass(100);
    expect([a.log.length, b.log.length]).toEqual([1, 1]);
  });
});

describe("an endpoint ignores an initiator", () => {
  test("that is not listed", () => {
    const cluster = new Cluster();
    const b = cluster.node(2);
    const stranger = cluster.node(1, {
      keys: [keyPair(99)],
      listed: new Map([...cluster.listed, [1, [keyPair(99).publicKey]]]),
    });
    const outsider = cluster.node(7, {
      keys: [keyPair(98)],
      listed: new Map([...cluster.listed, [7, [keyPair(98).publicKey]]]),
    });
    stranger.connect(b);
    outsider.connect(b);
    cluster.pass(3_000);
    expect([b.sent, b.endpoint.size]).toEqual([[], { connections: 0, waiting: 0 }]);
    // Identifying the sender costs one key agreement, and none if it does not even claim to be a node.
    expect(b.agreements).toBe(b.endpoint.counts().agreements);
    expect(new Set(b.log.map((line) => line.replace(/^\d+ /, "")))).toEqual(
      new Set([
        "notice Cannot accept a link from 10.0.0.2: its key is not listed here for node 1, or its cluster has another name",
      ]),
    );
  });

  test("of another cluster, or one that addresses another node", () => {
    const cluster = new Cluster();
    const [b, c] = [cluster.node(2), cluster.node(3)];
    const foreign = cluster.node(1, { cluster: "other" });
    foreign.connect(b);
    cluster.pass(2_000);
    expect([b.sent, b.endpoint.size.waiting]).toEqual([[], 0]);
    expect(b.log[0]).toContain("notice Cannot accept a link from 10.0.0.3: its key is not listed here");
    const confused = cluster.node(1, { listed: new Map([...cluster.listed, [2, cluster.listed.get(3)!]]) });
    confused.endpoint.connect(2, c.address, cluster.net.now);
    cluster.net.turn(confused.host);
    cluster.pass(2_000);
    expect([c.sent, c.endpoint.size.waiting]).toEqual([[], 0]);
  });

  test("that is a member but claims to be another", () => {
    const cluster = new Cluster();
    const b = cluster.node(2);
    cluster.node(1, { keys: [cluster.keys.get(3)!] }).connect(b);
    cluster.pass(2_000);
    expect([b.sent, b.endpoint.size.waiting]).toEqual([[], 0]);
  });

  test("that does not know its public key, without a key agreement", () => {
    const cluster = new Cluster();
    const b = cluster.node(2);
    const ignorant = cluster.node(1, { listed: new Map([...cluster.listed, [2, [keyPair(50).publicKey]]]) });
    ignorant.connect(b);
    cluster.pass(3_000);
    expect([b.sent, b.agreements, b.log]).toEqual([[], 0, []]);
  });

  test("whose INIT is altered in any byte of what its first MAC covers", () => {
    const cluster = new Cluster();
    const [a, b] = [cluster.node(1), cluster.node(2)];
    cluster.net.join(a.host, b.host, { loss: 1 });
    a.connect(b);
    const init = a.sent[0]!.bytes;
    for (let at = 0; at < init.byteLength - 16; at++) {
      expect(b.answers(altered(init, at), a.address)).toEqual([]);
    }
    for (const length of [0, 1, 9, 10, 43, 44, 1_199]) {
      expect(b.answers(init.subarray(0, length), a.address)).toEqual([]);
    }
    expect([b.agreements, b.endpoint.size.waiting]).toEqual([0, 0]);
    expect(b.answers(init, a.address)).toHaveLength(1);
  });
});

describe("keys", () => {
  test("are tried pair by pair, while nodes learn of new ones at different times", () => {
    const cluster = new Cluster();
    const [old, fresh] = [cluster.keys.get(1)!, keyPair(41)];
    const [oldB, freshB] = [cluster.keys.get(2)!, keyPair(42)];
    const listed = (a: KeyPair[], b: KeyPair[]): ReadonlyMap<number, Uint8Array[]> =>
      new Map([[1, a.map(({ publicKey }) => publicKey)], [2, b.map(({ publicKey }) => publicKey)]]);
    // Node 1 would rather be known by its new key, and know node 2 by its new one. Node 2 has neither.
    const a = cluster.node(1, { keys: [old, fresh], listed: listed([fresh, old], [freshB, oldB]) });
    const b = cluster.node(2, { keys: [oldB], listed: listed([old], [oldB]) });
    a.connect(b);
    cluster.pass(8_000);
    expect([a.log.length, b.log.at(-1)]).toEqual([1, expect.stringContaining("connected 1")]);
    a.say(b, "hello");
    cluster.pass(100);
    expect(b.heard).toEqual(["hello"]);
    // More listed, and in another order, ends nothing; its own key taken away does.
    a.identity.roster.replace(listed([old, fresh, keyPair(43)], [oldB, freshB]));
    expect(a.log).toHaveLength(1);
    a.identity.roster.replace(listed([fresh], [oldB, freshB]));
    expect(a.log.at(-1)).toContain("closed 2: one of its keys is no longer listed");
  });

  test("that are newly listed are tried immediately by an attempt in progress", () => {
    const cluster = new Cluster();
    const wrong = new Map([...cluster.listed, [2, [keyPair(40).publicKey]]]);
    const [a, b] = [cluster.node(1, { listed: wrong }), cluster.node(2)];
    a.connect(b);
    cluster.pass(1_000);
    a.identity.roster.replace(cluster.listed);
    cluster.net.turn(a.host);
    cluster.pass(50);
    expect(a.log).toHaveLength(1);
    const unknown = cluster.node(3, { listed: new Map([[3, cluster.listed.get(3)!]]) });
    unknown.connect(b);
    cluster.pass(1);
    expect([unknown.log.map((line) => line.replace(/^\d+ /, "")), unknown.sent]).toEqual([[
      "closed 2: no key is listed for it",
    ], []]);
  });

  test("that are no longer listed end their connections, immediately and permanently", () => {
    const cluster = new Cluster();
    const [a, b, c] = [cluster.node(1), cluster.node(2), cluster.node(3)];
    a.connect(b);
    c.connect(b);
    cluster.pass(200);
    expect(b.log).toHaveLength(2);
    b.identity.roster.replace(new Map([...cluster.listed, [1, [keyPair(60).publicKey]]]));
    expect(b.log.at(-1)).toBe("200 closed 1: one of its keys is no longer listed");
    expect(b.connection(a)).toBe(null);
    cluster.net.turn(b.host);
    cluster.pass(100);
    expect(a.log.at(-1)).toContain("closed 2: one of its keys is no longer listed");
    const sent = b.sent.length;
    a.connect(b);
    cluster.pass(2_000);
    expect(b.connection(a)).toBe(null);
    expect(b.sent.slice(sent).filter(({ host }) => host === a.address.host)).toEqual([]);
    c.say(b, "still here");
    cluster.pass(100);
    expect(b.heard).toEqual(["still here"]);
  });
});
