/** Which JWTs are accepted, with which keys, and with which grants. */
import { expect, test } from "bun:test";
import * as fc from "fast-check";
import { base64url, exportPKCS8, exportSPKI, SignJWT, UnsecuredJWT } from "jose";
import { narrow } from "../../edge/access/jwt/allow.ts";
import { jwksBytesMax } from "../../edge/access/jwt/jwks.ts";
import { jwksPauseMs, jwksRefreshMs } from "../../edge/access/jwt/key_set.ts";
import { Recent } from "../../edge/access/jwt/recent.ts";
import type { Need } from "../../edge/access/needs.ts";
import { Rights } from "../../edge/access/rights.ts";
import type { IssuerTerms } from "../../edge/admin/api.ts";
import { type Grant, rightsByKind } from "../../edge/security/credentials/grants.ts";
import { failure } from "../harness/failure.ts";
import { claims, forged, jwksOf, newSigner, nowSeconds, serveKeys } from "../harness/provider.ts";
import { until } from "../harness/until.ts";
import { issuerOf, verifierOf } from "./verifier.ts";

const [signer, other] = await Promise.all([newSigner("one"), newSigner("two")]);
const keys = [signer.jwk];

test("a valid JWT gets the grants of its subject, and its signature is checked once", async () => {
  const node = await verifierOf({ keys });
  const token = await signer.sign({ aud: ["shop", claims.aud] });
  const [caller] = await Promise.all([node.verify(token), node.verify(token)]);
  expect(caller!.rights.grants).toEqual([{ kind: "keys", prefix: "user/ada/", rights: ["write"] }]);
  expect(node.verifier.verify(token, node.issuers)).toBe(caller);

  node.issuers = [await issuerOf({ keys, grants: [{ kind: "keys", name: "{sub}", rights: ["read"] }] })];
  expect((await node.verify(token))!.rights.grants).toEqual([{
    kind: "keys",
    name: "ada",
    rights: ["read"],
  }]);
  expect(node.verifier.signatureChecks).toBe(1);

  node.issuers = [await issuerOf({ keys: [other.jwk] })];
  expect(await node.outcome(token)).toBe("unauthenticated");
  node.issuers = [];
  expect(await node.outcome(token)).toBe("unlisted");
});

test("wrong claims are refused with their reason, and without a signature check", async () => {
  const node = await verifierOf({ keys });
  const now = nowSeconds();
  const cases: readonly (readonly [Record<string, unknown>, string])[] = [
    [{ exp: now - 1, iat: now - 60 }, "has expired"],
    [{ exp: undefined }, 'claim "exp"'],
    [{ iat: undefined }, 'claim "iat"'],
    [{ sub: undefined }, 'claim "sub"'],
    [{ sub: "" }, 'claim "sub"'],
    [{ sub: 7 }, 'claim "sub"'],
    [{ sub: "\ud800" }, 'claim "sub"'],
    [{ sub: "a".repeat(256) }, 'claim "sub"'],
    [{ iat: now, exp: now + 3_601 }, "more than 3600 s"],
    [{ iat: now + 600, exp: now + 900 }, '"iat" is in the future'],
    [{ nbf: now + 300 }, "not valid yet"],
    [{ padding: "x".repeat(8_192) }, "longer than 8192"],
  ];
  for (const [payload, reason] of cases) {
    const { code, message } = await failure(node.verify(await signer.sign(payload)));
    expect([code, message]).toEqual(["unauthenticated", expect.stringContaining(reason)]);
  }
  for (
    const payload of [{ aud: "shop" }, { aud: ["shop"] }, { aud: undefined }, { iss: "https://id.example/" }]
  ) {
    expect(await node.outcome(await signer.sign(payload))).toBe("unlisted");
  }
  const [header] = (await signer.sign()).split(".");
  for (const rest of ["..", ".bnVsbA.", ".W10.", ".%.", ".e30.a.b.c"]) {
    expect(await node.outcome(header + rest)).toBe("unauthenticated");
  }
  expect(node.verifier.signatureChecks).toBe(0);
  expect(await node.outcome(await signer.sign({ iat: now + 10, nbf: now + 10 }))).toBe("accepted");
});

test("keys and algorithms come only from the credential", async () => {
  await using elsewhere = await serveKeys(other);
  const rsa = await newSigner("rsa", "RS256");
  const pem = await exportSPKI(rsa.publicKey);
  const node = await verifierOf({ keys: [signer.jwk, pem] });
  const payload = { ...claims, sub: "ada", iat: nowSeconds(), exp: nowSeconds() + 60 };
  const [header, , signature] = (await signer.sign()).split(".");
  const tokens = [
    new UnsecuredJWT(payload).encode(),
    await new SignJWT(payload).setProtectedHeader({ alg: "HS256" }).sign(new TextEncoder().encode(pem)),
    await other.sign({}, { kid: "one", jwk: other.jwk, jku: elsewhere.url, x5u: elsewhere.url }),
    [header, base64url.encode(JSON.stringify({ ...payload, sub: "bob" })), signature].join("."),
    forged(await signer.sign()),
  ];
  for (const token of tokens) expect(await node.outcome(token)).toBe("unauthenticated");
  expect(elsewhere.requests).toEqual([]);
  expect(await node.outcome(await rsa.sign())).toBe("accepted");
  const pinned = await verifierOf({ keys: [pem], algorithms: ["PS256"] });
  expect((await failure(pinned.verify(await rsa.sign()))).message).toContain(
    "not one of its issuer's: PS256",
  );
});

test("a rotated key is fetched at its first use, and a withdrawn one stops working", async () => {
  await using provider = await serveKeys(signer);
  const node = await verifierOf({ jwks: provider.url });
  const [before, after] = [await signer.sign(), await other.sign()];
  expect(await node.outcome(before)).toBe("accepted");

  expect(await node.outcome(after)).toBe("unauthenticated");
  provider.respond = jwksOf(signer, other);
  expect([await node.outcome(after), provider.requests.length]).toEqual(["unauthenticated", 2]);
  node.elapsedMs += jwksPauseMs;
  expect([await node.outcome(after), await node.outcome(before)]).toEqual(["accepted", "accepted"]);
  expect([provider.requests.length, node.verifier.signatureChecks]).toEqual([3, 2]);

  provider.respond = jwksOf(other);
  const withdrawn = new Promise<void>((resolve) => node.verifier.onWithdrawn(resolve));
  await node.timers.pass(jwksRefreshMs);
  // No request has arrived since the key was withdrawn.
  await withdrawn;
  expect(node.verifier.status()).toEqual([{ name: "web", state: "current", keys: 1 }]);
  expect(await node.outcome(before)).toBe("unauthenticated");
  expect([await node.outcome(after), provider.requests.length]).toEqual(["accepted", 5]);
});

test("a key that is replaced under the same id is fetched too", async () => {
  await using provider = await serveKeys(signer);
  const node = await verifierOf({ jwks: provider.url });
  expect(await node.outcome(await signer.sign())).toBe("accepted");
  const successor = await newSigner("one");
  const token = await successor.sign();
  expect(await node.outcome(token)).toBe("unauthenticated");
  provider.respond = jwksOf(successor);
  await until("the refused JWT is accepted", async () => {
    node.elapsedMs += jwksPauseMs;
    return await node.outcome(token) === "accepted";
  });
});

test("the last keys stay in use while the JWKS fails, and no caller sees its response", async () => {
  await using provider = await serveKeys(signer);
  const node = await verifierOf({ jwks: provider.url });
  expect(await node.outcome(await signer.sign())).toBe("accepted");
  const failures: readonly (readonly [() => Response, string])[] = [
    [() => new Response("internal text", { status: 500 }), "status 500"],
    [() => new Response("internal text"), "not JSON"],
    [() => new Response(null, { status: 302, headers: { location: "/moved" } }), "redirects"],
    [() => new Response(" ".repeat(jwksBytesMax + 1)), "longer than"],
    [() => Response.json({ keys: Array(101).fill(other.jwk) }), "more than 100 keys"],
  ];
  for (const [respond, reason] of failures) {
    provider.respond = respond;
    node.elapsedMs += jwksPauseMs;
    const { code, retryable, message } = await failure(node.verify(await other.sign()));
    expect([code, retryable, message.includes(reason)]).toEqual(["unreachable", true, false]);
    expect(node.logged.at(-1)).toContain(reason);
    expect(await node.outcome(await signer.sign({ jti: reason }))).toBe("accepted");
  }
  expect(provider.requests).toEqual(Array(failures.length + 1).fill("/keys"));
  expect(node.logged.join()).not.toContain("internal text");

  provider.respond = () => Response.json({ keys: [{ kty: "oct", k: "AAAA" }, null, other.jwk] });
  node.elapsedMs += jwksPauseMs;
  expect(await node.outcome(await other.sign())).toBe("accepted");
  expect(node.logged.at(-1)).toBe('Fetched the JWKS of issuer "web" again');
});

test("the claim allow narrows the grants, and an invalid one is refused", async () => {
  const node = await verifierOf({ keys });
  const grantsWith = async (allow: unknown): Promise<readonly Grant[]> =>
    (await node.verify(await signer.sign({ allow })))!.rights.grants;
  expect(await grantsWith([{ kind: "keys", prefix: "user/{sub}/inbox/", rights: ["read"] }]))
    .toEqual([{ kind: "keys", prefix: "user/ada/inbox/", rights: ["read"] }]);
  expect(await grantsWith([{ kind: "keys", prefix: "", rights: ["write"] }]))
    .toEqual([{ kind: "keys", prefix: "user/ada/", rights: ["read", "write"] }]);
  expect(await grantsWith([{ kind: "cluster", rights: ["admin"] }]))
    .toEqual([{ kind: "keys", prefix: "user/ada/", rights: ["write"] }]);
  expect(await grantsWith([{ kind: "keys", prefix: "user/bob/", rights: ["read"] }])).toEqual([]);
  expect(await grantsWith([])).toEqual([]);
  for (const allow of [null, "user/*", [{ kind: "keys", rights: ["read"] }]]) {
    const { code, message } = await failure(grantsWith(allow));
    expect([code, message]).toEqual(["unauthenticated", expect.stringContaining('its claim "allow"')]);
  }
});

test("narrowed grants allow exactly what both lists allow", async () => {
  const name = fc.string({ unit: fc.constantFrom("a", "b"), maxLength: 2 });
  const grant = fc.constantFrom(...Object.entries(rightsByKind)).chain(([kind, all]) =>
    fc.tuple(fc.subarray<string>([...all], { minLength: 1 }), fc.constantFrom("name", "prefix"), name)
      .map(([rights, field, text]) => ({ kind, rights, ...kind !== "cluster" && { [field]: text } }) as Grant)
  );
  const needs: Need[] = ["a", "b", "aa", "ab", "ba", "abb"].flatMap((name): Need[] => [
    ...rightsByKind.keys.map((right) => ({ resource: "keys", right, from: name, to: `${name}\0` } as const)),
    ...rightsByKind.logs.map((right) => ({ resource: "log", right, name } as const)),
    ...rightsByKind.groups.map((right) => ({ resource: "group", right, name } as const)),
  ]).concat(rightsByKind.cluster.map((right) => ({ resource: "cluster", right })));
  const grants = fc.array(grant, { maxLength: 5 });
  await fc.assert(
    fc.property(grants, grants, (granted, allowed) => {
      const [a, b, both] = [new Rights(granted), new Rights(allowed), new Rights(narrow(granted, allowed))];
      return needs.every((need) => both.allows(need) === (a.allows(need) && b.allows(need)));
    }),
    { numRuns: 1_000 },
  );
});

test("an issuer that could be unsafe is refused", async () => {
  const privatePem = await exportPKCS8(signer.privateKey);
  const cases: readonly (readonly [Partial<IssuerTerms>, string])[] = [
    [{ iss: "app" }, "either a JWKS URL"],
    [{ iss: "http://id.example" }, "https://"],
    [{ keys, jwks: "https://id.example/keys" }, "and not both"],
    [{ jwks: "http://id.example/keys" }, "https://"],
    [{ jwks: "http://127.0.0.1.id.example/keys" }, "https://"],
    [{ jwks: "file:///keys.json" }, "https://"],
    [{ jwks: "https://ada:secret@id.example/keys" }, "password"],
    [{ keys, algorithms: ["HS256"] }, "not a supported public-key algorithm"],
    [{ keys, algorithms: ["none"] }, "not a supported public-key algorithm"],
    [{ keys, algorithms: ["RS256"] }, "a key for ES256"],
    [{ keys, aud: "" }, '"aud" claim'],
    [{ keys: [] }, "empty"],
    [{ keys: [privatePem] }, "openssl pkey -pubout"],
    [{ keys: [await crypto.subtle.exportKey("jwk", signer.privateKey)] }, "private or secret key"],
    [{ keys: [{ kty: "oct", k: "c2VjcmV0" }] }, "private or secret key"],
    [{ keys: [{ kty: "RSA", n: base64url.encode("x".repeat(128)), e: "AQAB" }] }, "2048 to 8192 bits"],
    [{ keys: [{ ...signer.jwk, y: other.jwk.y }] }, "not a valid P-256 key"],
    [{ keys: Array(5).fill({ ...signer.jwk, kid: undefined }) }, 'may lack a "kid"'],
    [{ keys, grants: [{ kind: "keys", prefix: "user/{sub}", rights: ["read"] }] }, '"/" must follow {sub}'],
  ];
  for (const [terms, reason] of cases) {
    const { code, message } = await failure(issuerOf(terms));
    expect([code, message]).toEqual(["bad-request", expect.stringContaining(reason)]);
    expect(message).not.toContain(privatePem.split("\n")[1]!);
  }
});

test("a cache evicts its oldest entry", () => {
  const cache = new Recent<number>(2);
  for (const [value, key] of ["a", "b", "a", "c"].entries()) cache.set(key, value);
  expect(["a", "b", "c"].map((key) => cache.get(key))).toEqual([2, undefined, 3]);
});
