/** The join responder, driven by handcrafted requests: which senders it accepts, and what each costs. */
import { beforeEach, describe, expect, test } from "bun:test";
import { mkdtempSync, rmSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { runtime } from "#runtime";
import { parseTopology } from "../../../../../core/topology.ts";
import { OwnIdentity } from "../../../../../edge/node/membership/identity.ts";
import { OwnJoins } from "../../../../../edge/node/membership/joins.ts";
import { headerNames } from "../../../../../edge/network/link/requests.ts";
import { type KeyPair, keyText } from "../../../../../edge/network/link/keys/key.ts";
import { JoinInitiator, joinPath } from "../../../../../edge/network/link/join/handshake.ts";
import type { JoinEvent } from "../../../../../edge/network/link/keys/joins.ts";
import { newToken, parseToken } from "../../../../../edge/network/link/join/token.ts";
import { keyFileText, newKeyPair, randomBytes } from "../../../../../edge/network/link/keys/node_key.ts";
import { LinkServer, streamPath } from "../../../../../edge/network/link/http2/server.ts";
import type { Disk, Runtime } from "../../../../../edge/runtime.ts";

const { cryptography } = runtime;
const topology = parseTopology({
  cluster: "tests",
  nodes: [{ name: "a" }, { name: "b" }, { name: "c" }, { name: "d" }],
});
const pair = (): KeyPair => newKeyPair(cryptography, runtime.entropy);
const inAnHour = (): number => Date.now() + 3_600_000;
const made = (expiresAt = inAnHour()) => {
  const { token, listing } = newToken(runtime, expiresAt);
  return { listing, key: parseToken(token, "test", cryptography) };
};
const a = pair();
const [b, c] = [made(), made()];
const d = pair();

let agreements = 0;
/** The responder's clock is stopped, so that a slow machine changes nothing, and offset by this much. */
let aheadMs = 0;
const began = runtime.clock.now();
const counting: Runtime = {
  ...runtime,
  clock: {
    ...runtime.clock,
    now: () => ({ mono: began.mono + aheadMs, wall: began.wall + aheadMs * 1_000 }),
  },
  cryptography: {
    ...cryptography,
    agree(privateKey, publicKey) {
      agreements++;
      return cryptography.agree(privateKey, publicKey);
    },
  },
};

interface House {
  readonly server: LinkServer;
  readonly identity: OwnIdentity;
  readonly told: JoinEvent[];
  readonly notices: string[];
}

/** Node a, which knows d by its key, b and c by tokens. */
async function house(listed: Record<string, string> = {}, data?: string): Promise<House> {
  const keys = {
    a: keyText(a.publicKey),
    b: b.listing.text,
    c: c.listing.text,
    d: keyText(d.publicKey),
    ...listed,
  };
  const options = { keys, privateKey: keyFileText([a]), ...(data === undefined ? {} : { data }) };
  const identity = await OwnIdentity.of({ ...options, runtime }, topology, 1);
  const [told, notices]: [JoinEvent[], string[]] = [[], []];
  identity.joins.onEvent = (event) => told.push(event);
  const nobody = () => {
    throw new Error("no stream is opened here");
  };
  const server = new LinkServer({ runtime: counting, topology, identity }, {
    onOpen: nobody,
    onFrame: nobody,
    onNotice: (sentence) => notices.push(sentence),
  });
  return { server, identity, told, notices };
}

interface JoinRequest {
  readonly from?: number;
  readonly as?: number;
  readonly to?: number;
  readonly cluster?: string;
  readonly token?: KeyPair;
  readonly remote?: Uint8Array;
  readonly staticKey?: Uint8Array;
  readonly challenge?: Uint8Array | null;
}

/**
 * The initiator is b by default. `as`: the number in the header, if it is not the one the request is bound to.
 */
function initiatorOf(
  {
    from = 2,
    to = 1,
    cluster = "tests",
    token = b.key,
    remote = a.publicKey,
    staticKey = pair().publicKey,
    challenge = null,
  }: JoinRequest,
): JoinInitiator {
  return new JoinInitiator({
    cryptography,
    parties: { cluster, from, to },
    token,
    remote,
    staticKey,
    challenge,
    ephemeral: randomBytes(32, runtime.entropy),
  });
}

async function say(
  server: LinkServer,
  from: number | string,
  encoded: string,
  body?: BodyInit,
): Promise<Response> {
  const headers = { [headerNames.from]: String(from), [headerNames.handshake]: encoded };
  return await server.fetch(
    new Request(`http://a${joinPath}`, { method: "POST", headers, ...(body === undefined ? {} : { body }) }),
  );
}

const parsePayload = (initiator: JoinInitiator, answer: Response) =>
  initiator.readResponse(answer.headers.get(headerNames.handshake) ?? "");

/** Like a real node, repeats the request with the challenge if the response asks for it. */
async function send({ server }: Pick<House, "server">, how: JoinRequest = {}): Promise<number> {
  const [from, staticKey] = [how.as ?? how.from ?? 2, how.staticKey ?? pair().publicKey];
  const initiator = initiatorOf({ ...how, staticKey });
  const answer = await say(server, from, initiator.encoded!);
  if (answer.status !== 202) return answer.status;
  return (await say(
    server,
    from,
    initiatorOf({ ...how, staticKey, challenge: parsePayload(initiator, answer)!.challenge }).encoded!,
  ))
    .status;
}

beforeEach(() => {
  agreements = 0;
  aheadMs = 0;
});

test("the token's holder exchanges static keys with the responder, idempotently", async () => {
  const { server, identity, told } = await house();
  const staticKey = pair().publicKey;
  const statuses: number[] = [];
  let challenge: Uint8Array | null = null;
  for (let time = 0; time < 4; time++) {
    const initiator = initiatorOf({ staticKey, challenge });
    const answer = await say(server, 2, initiator.encoded!);
    statuses.push(answer.status);
    const heard = parsePayload(initiator, answer)!;
    expect(heard.key).toEqual(a.publicKey);
    // Once it is known, with or without the challenge.
    challenge = time < 2 ? heard.challenge : null;
    expect(identity.roster.keysOf(2)).toEqual(time === 0 ? [] : [staticKey]);
  }
  expect(statuses).toEqual([202, 200, 200, 200]);
  expect(told).toEqual([{ kind: "key-learned", peer: "b", key: keyText(staticKey) }]);
  // Four secrets each, and never one for nothing.
  expect(agreements).toBe(16);
});

test("a challenge is valid only for its key, token and node", async () => {
  const one = await house();
  const initiator = initiatorOf({});
  const { challenge } = parsePayload(initiator, await say(one.server, 2, initiator.encoded!))!;
  for (const how of [{ from: 2 }, { from: 3, token: c.key }]) {
    expect((await say(one.server, how.from, initiatorOf({ ...how, challenge }).encoded!)).status).toBe(202);
  }
  expect([one.identity.roster.keysOf(2), one.identity.roster.keysOf(3)]).toEqual([[], []]);
});

test("a request forged with the responder's stolen key, without the token, stores nothing", async () => {
  const one = await house();
  const impostor = { publicKey: b.key.publicKey, privateKey: pair().privateKey };
  // What the token and this node's key make of each other can be had from either.
  const forging: typeof cryptography = {
    ...cryptography,
    agree: (privateKey, publicKey) =>
      privateKey === impostor.privateKey
        ? cryptography.agree(a.privateKey, b.key.publicKey)
        : cryptography.agree(privateKey, publicKey),
  };
  for (const challenge of [null, randomBytes(16, runtime.entropy)]) {
    const parties = { cluster: "tests", from: 2, to: 1 };
    const ephemeral = randomBytes(32, runtime.entropy);
    const staticKey = pair().publicKey;
    const initiator = new JoinInitiator({
      cryptography: forging,
      parties,
      token: impostor,
      remote: a.publicKey,
      staticKey,
      challenge,
      ephemeral,
    });
    const answer = await say(one.server, 2, initiator.encoded!);
    expect(answer.status).toBe(202);
    expect(parsePayload(initiator, answer)).toBe(null);
  }
  expect([one.identity.roster.keysOf(2), one.told]).toEqual([[], []]);
});

test("a second key with the same token is refused, and reported once with the node's name", async () => {
  const one = await house();
  const [first, second] = [pair(), pair()];
  expect(await send(one, { staticKey: first.publicKey })).toBe(200);
  for (let time = 0; time < 3; time++) expect(await send(one, { staticKey: second.publicKey })).toBe(409);
  expect(one.identity.roster.keysOf(2)).toEqual([first.publicKey]);
  expect(one.told.slice(1)).toEqual([
    { kind: "join-used-twice", peer: "b", key: keyText(first.publicKey), other: keyText(second.publicKey) },
  ]);
});

test("of two concurrent requests with different keys, one is accepted", async () => {
  const directory = mkdtempSync(join(tmpdir(), "carillon-door-"));
  try {
    // The second comes while the first is being written.
    const one = await house({}, directory);
    const statuses = await Promise.all([send(one), send(one)]);
    expect(statuses.sort()).toEqual([200, 409]);
    expect(one.identity.roster.keysOf(2).length).toBe(1);
    expect(one.told.map(({ kind }) => kind)).toEqual(["key-learned", "join-used-twice"]);
  } finally {
    rmSync(directory, { recursive: true });
  }
});

test("a key that belongs to another node or a token is refused", async () => {
  const one = await house();
  expect(await send(one, { from: 3, token: c.key, staticKey: pair().publicKey })).toBe(200);
  const ofC = one.identity.roster.keysOf(3)[0]!;
  for (const staticKey of [a.publicKey, d.publicKey, ofC, b.key.publicKey, c.key.publicKey]) {
    expect(await send(one, { staticKey })).toBe(409);
  }
  expect(one.identity.roster.keysOf(2)).toEqual([]);
  expect(one.told.slice(1).map(({ kind, peer }) => [kind, peer])).toEqual([["join-refused", "b"]]);
});

describe("no key agreement is computed for", () => {
  const old = made(Date.now() - 60_000);
  test.each<[string, JoinRequest, Record<string, string>?]>([
    ["a node that is listed by its key", { from: 4 }],
    ["a node that nobody has heard of", { from: 99 }],
    ["this node itself", { from: 1 }],
    ["who means another node", { remote: d.publicKey }],
    ["a token that is not listed", { token: made().key }],
    ["the token of another node", { token: c.key }],
    ["a token that is not listed any more", {}, { b: made().listing.text }],
    ["a token that has expired", { token: old.key }, { b: old.listing.text }],
  ])("%s", async (_, how, listed) => {
    const one = await house(listed);
    expect(await send(one, how)).toBe(403);
    expect([agreements, one.server.refused]).toEqual([0, 1]);
  });
});

test("an expired token is reported once with the node's name, and a key learned earlier stays valid", async () => {
  const one = await house();
  const staticKey = pair().publicKey;
  expect(await send(one, { staticKey })).toBe(200);
  aheadMs = 3_700_000;
  expect(one.identity.roster.keysOf(2)).toEqual([staticKey]);
  // A node that joined in time still gets a confirmation; others are refused.
  expect(await send(one, { staticKey })).toBe(200);
  expect(await send(one)).toBe(409);
  for (let time = 0; time < 2; time++) expect(await send(one, { from: 3, token: c.key })).toBe(403);
  expect(one.told.slice(2)).toEqual([{ kind: "join-expired", peer: "c", of: "c" }]);
});

test("a sender that knows the configuration but has no token is refused, and rate-limited after twenty requests", async () => {
  const one = await house();
  // As b's token would, but without its private half.
  const impostor = { publicKey: b.key.publicKey, privateKey: pair().privateKey };
  for (let time = 0; time < 20; time++) expect(await send(one, { token: impostor })).toBe(403);
  const before = agreements;
  expect(await send(one, { token: impostor })).toBe(429);
  expect(agreements).toBe(before);
  // The joining node, at another address, is not affected.
  const elsewhere = { fetch: (request: Request) => one.server.fetch(request, "10.0.0.2") } as LinkServer;
  expect(await send({ server: elsewhere })).toBe(200);
  // Requests without a valid MAC neither use the rate limit nor are subject to it.
  expect(await send(one, { remote: d.publicKey })).toBe(403);
});

test("a sender that knows the configuration and uses its own key is refused after one key agreement", async () => {
  const one = await house();
  const stranger = pair();
  let asked = 0;
  const token: KeyPair = {
    privateKey: stranger.privateKey,
    // Its own in the handshake, b's token in the code.
    get publicKey() {
      return asked++ === 0 ? stranger.publicKey : b.key.publicKey;
    },
  };
  expect((await say(one.server, 2, initiatorOf({ token }).encoded!)).status).toBe(403);
  expect([asked, agreements]).toEqual([2, 1]);
});

test("a request for another sender, receiver or cluster fails authentication", async () => {
  for (const how of [{ from: 3, as: 2 }, { to: 4 }, { cluster: "test" }]) {
    const one = await house();
    expect(await send(one, how)).toBe(403);
    expect(one.identity.roster.keysOf(2)).toEqual([]);
  }
});

test("a replayed request has no effect, whether or not its token is still listed", async () => {
  const one = await house();
  const staticKey = pair().publicKey;
  const first = initiatorOf({ staticKey });
  const { challenge } = parsePayload(first, await say(one.server, 2, first.encoded!))!;
  const { encoded } = initiatorOf({ staticKey, challenge });
  // The first alone, once more, is asked to come again.
  expect((await say(one.server, 2, first.encoded!)).status).toBe(202);
  expect((await say(one.server, 2, encoded!)).status).toBe(200);
  const keys = one.identity.roster.keysOf(2);
  for (const recorded of [first.encoded, encoded]) {
    expect((await say(one.server, 2, recorded!)).status).toBe(200);
  }
  expect([one.identity.roster.keysOf(2), one.told.length]).toEqual([keys, 1]);
  const listed = {
    a: keyText(a.publicKey),
    b: made().listing.text,
    c: c.listing.text,
    d: keyText(d.publicKey),
  };
  await one.identity.change(listed);
  expect(one.identity.roster.keysOf(2)).toEqual([]);
  for (const recorded of [first.encoded, encoded]) {
    expect((await say(one.server, 2, recorded!)).status).toBe(403);
  }
  expect(one.identity.roster.keysOf(2)).toEqual([]);
});

test("a key takes effect only once it is durable", async () => {
  const one = await house();
  const steps: string[] = [];
  let full = true;
  const facts = { listed: new Map([["b", [b.listing.text]]]), held: [a], token: null };
  const disk = {
    list: () => Promise.resolve([]),
    replace(file: string, bytes: Uint8Array) {
      steps.push(`write ${file}, known: ${joins.learnedOf(2) !== null}`);
      if (full) return Promise.reject(new Error("no space left"));
      expect(new TextDecoder().decode(bytes)).toEndWith(`\nb ${b.listing.text} ${keyText(staticKey)}\n`);
      return Promise.resolve();
    },
  } as unknown as Disk;
  const joins = await OwnJoins.open(topology, disk, facts);
  joins.onLearned = () => steps.push(`known: ${joins.learnedOf(2) !== null}`);
  const server = new LinkServer({
    runtime,
    topology,
    identity: { ...one.identity, self: 1, cluster: "tests", keys: [a], joins },
  }, {
    onOpen: () => {},
    onFrame: () => {},
    onNotice: (sentence) => steps.push(sentence),
  });
  const staticKey = pair().publicKey;
  const repeatStatus = async (): Promise<void> =>
    void steps.push(String(await send({ server }, { staticKey })));
  await repeatStatus();
  full = false;
  await repeatStatus();
  expect(steps).toEqual([
    "write learned.keys, known: false",
    "Cannot store the key of node b: no space left",
    "503",
    "write learned.keys, known: false",
    "known: true",
    "200",
  ]);
});

test("garbage of any length, in headers and body, is answered and changes nothing", async () => {
  const one = await house();
  const { encoded } = initiatorOf({});
  const random = (below: number): number => runtime.entropy() % below;
  const seen = new Map<number, number>();
  for (let time = 0; time < 4_000; time++) {
    const kind = time % 4;
    let text = Buffer.from(randomBytes(4 * random(70), runtime.entropy)).toString("base64url");
    if (kind === 1) text = encoded!.slice(0, random(encoded!.length));
    if (kind === 2) text = encoded! + "A".repeat(1 + random(400));
    if (kind === 3) {
      const at = random(encoded!.length);
      text = `${encoded!.slice(0, at)}${encoded![at] === "A" ? "B" : "A"}${encoded!.slice(at + 1)}`;
    }
    const from = random(3) === 0 ? "x".repeat(random(20)) : random(3) === 0 ? random(1_000_000) : 2;
    const { status } = await say(
      one.server,
      from,
      text,
      new Blob([randomBytes(4 * random(200), runtime.entropy).slice()]),
    );
    seen.set(status, (seen.get(status) ?? 0) + 1);
  }
  // A damaged code is found out by a hash, whatever it covers.
  expect([...seen.keys()].sort()).toEqual([400, 403]);
  expect([agreements, one.identity.roster.keysOf(2).length, one.told.length]).toEqual([0, 0, 0]);
  expect(await send(one)).toBe(200);
  const get = await one.server.fetch(new Request(`http://a${joinPath}`));
  expect(get.status).toBe(405);
});

test("failing stream handshakes use up only the limit of their own address", async () => {
  const { server } = await house();
  const post = async (host: string, more: Record<string, string> = {}): Promise<Response> => {
    const headers = { [headerNames.from]: "4", [headerNames.lane]: "0", ...more };
    return await server.fetch(new Request(`http://a${streamPath}`, { method: "POST", headers }), host);
  };
  const nonce = (await post("10.0.0.1")).headers.get(headerNames.nonce)!;
  const failing = { [headerNames.nonce]: nonce, [headerNames.handshake]: "!" };
  const statusesOf = async (
    host: string,
    length: number,
  ): Promise<number[]> => [
    ...new Set(
      (await Promise.all(Array.from({ length }, () => post(host, failing)))).map(({ status }) => status),
    ),
  ];
  expect(await statusesOf("10.0.0.1", 1_200)).toEqual([403, 429]);
  expect(await statusesOf("10.0.0.2", 100)).toEqual([403]);
});
