/** Invalid JWTs, at ten times the rate that a node verifies, do not starve valid callers. */
import { expect, test } from "bun:test";
import { runtime } from "#runtime";
import { signaturesPerSecond, suspectSignaturesPerSecond } from "../../edge/access/jwt/budget.ts";
import {
  delayedBytesMax,
  promptRefusalsPerSecond,
  TokenRefusals,
} from "../../edge/protocols/http/token_refusals.ts";
import { forged, newSigner, serveKeys } from "../harness/provider.ts";
import { tally, verifierOf } from "./verifier.ts";

const signer = await newSigner("one");
const keys = [signer.jwk];

test("forged signatures use up only the budget of their own addresses", async () => {
  const node = await verifierOf({ keys });
  const [flooder, neighbour, bystander] = ["2001:db8::1", "2001:db8:0:0:7::2", "2001:db8:0:1::1"];
  const known = await signer.sign();
  const model = await signer.sign({ sub: "mallory" });
  expect(await node.outcome(known, flooder)).toBe("accepted");
  expect(await node.outcome(forged(model), flooder)).toBe("unauthenticated");

  const count = 10 * signaturesPerSecond;
  const flood = Array.from(
    { length: count },
    (_, number) => node.outcome(forged(model, number + 1), flooder),
  );
  expect(tally(await Promise.all(flood)))
    .toEqual({ unauthenticated: suspectSignaturesPerSecond, overloaded: count - suspectSignaturesPerSecond });
  expect(node.verifier.signatureChecks).toBe(2 + suspectSignaturesPerSecond);

  const newcomer = await signer.sign({ sub: "bob" });
  expect(await node.outcome(known, flooder)).toBe("accepted");
  expect(await node.outcome(await signer.sign({ jti: "renewed" }), flooder)).toBe("accepted");
  expect(await node.outcome(await signer.sign({ sub: "eve" }), bystander)).toBe("accepted");
  // Only a new subject in the flood's own network has to wait.
  expect(await node.outcome(newcomer, neighbour)).toBe("overloaded");
  node.elapsedMs += 1_000;
  expect(await node.outcome(newcomer, neighbour)).toBe("accepted");
});

test("forgeries in the name of one subject leave the reserve of the others", async () => {
  const node = await verifierOf({ keys });
  const [ada, bob] = [await signer.sign(), await signer.sign({ sub: "bob" })];
  await Promise.all([node.verify(ada), node.verify(bob), node.outcome(forged(ada))]);
  await Promise.all(Array.from({ length: 2_000 }, (_, number) => node.outcome(forged(ada, number + 1))));
  expect(await node.outcome(await signer.sign({ sub: "eve" }))).toBe("overloaded");
  expect(await node.outcome(await signer.sign({ sub: "bob", jti: "renewed" }))).toBe("accepted");
});

test("a repeated forgery is checked once, and unknown key ids cause one more fetch", async () => {
  await using provider = await serveKeys(signer);
  const node = await verifierOf({ jwks: provider.url });
  const unknown = await Promise.all(
    Array.from({ length: 20 }, (_, kid) => signer.sign({}, { kid: `${kid}` })),
  );
  const repeated = forged(await signer.sign());
  for (let round = 0; round < 5; round++) {
    const outcomes = await Promise.all([...unknown, repeated].map((token) => node.outcome(token)));
    expect(tally(outcomes)).toEqual({ unauthenticated: 21 });
  }
  expect([provider.requests.length, node.verifier.signatureChecks]).toEqual([2, 1]);
});

test("during a flood, refusals wait within a bound on memory, until the node stops", async () => {
  let isDraining = false;
  const refusals = new TokenRefusals(runtime.clock, () => isDraining);
  const tokenBytes = 64 << 10;
  const get = new Request("http://localhost/v1/kv/a", { headers: { authorization: "x".repeat(tokenBytes) } });
  const delayed = (count: number, request: Request, now = 0): Promise<void>[] =>
    Array.from({ length: count }, () => refusals.delay(request, now)).filter((delay) => delay !== null);
  expect(delayed(promptRefusalsPerSecond, get)).toEqual([]);
  for (const headers of [{}, { "content-length": "1000000" }]) {
    expect(delayed(1, new Request(get.url, { method: "PUT", headers }))).toEqual([]);
  }
  const fitting = delayedBytesMax / tokenBytes;
  const waiting = delayed(2 * fitting, get);
  expect(waiting.length).toBeWithin(0.9 * fitting, fitting);
  await waiting[0];
  expect(delayed(1, get).length).toBe(1);
  expect(delayed(1, get, 1_000)).toEqual([]);
  isDraining = true;
  await Promise.all(waiting);
  expect(delayed(1_001, get, 1_000)).toEqual([]);
});

test("abandoned requests leave the queue together", async () => {
  const refusals = new TokenRefusals(runtime.clock, () => false);
  const request = new Request("http://localhost/v1/kv/a", { signal: AbortSignal.abort() });
  const waiting = Array.from({ length: 2 * promptRefusalsPerSecond }, () => refusals.delay(request, 0))
    .filter((delay) => delay !== null);
  await waiting[0];
  expect(await Promise.race([waiting.at(-1), Promise.resolve("waits")])).toBeUndefined();
});
