/** The tokens of common identity providers, discovery, and keys that outlast a restart. */
import { expect, test } from "bun:test";
import { copyFile, mkdtemp, rm, writeFile } from "node:fs/promises";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { runtime } from "#runtime";
import { jwksPauseMs } from "../../edge/access/jwt/key_set.ts";
import { SavedKeys } from "../../edge/access/jwt/saved_keys.ts";
import { failure } from "../harness/failure.ts";
import { claims, jwksOf, newSigner, nowSeconds, serveKeys } from "../harness/provider.ts";
import { issuerOf, TestVerifier, verifierOf } from "./verifier.ts";

const signer = await newSigner("one", "RS256");
const { aud } = claims;
const discovery = "/.well-known/openid-configuration";

test.each([
  ["Cognito", "/pool", 3_600, undefined, { aud: undefined, client_id: aud, token_use: "access" }],
  ["Clerk", "", 60, "JWT", { aud: undefined, azp: aud, sub: "user_2a" }],
  ["Entra", "/tenant/v2.0", 5_400, "JWT", { azp: "frontend" }],
  ["Auth0", "/", 86_400, "at+jwt", { aud: [aud, "userinfo"], client_id: "frontend", sub: "auth0|1" }],
])(
  "a token of %s works with discovered keys, or its refusal has the remedy",
  async (_, path, seconds, typ, more) => {
    await using provider = await serveKeys();
    const iss = new URL(provider.url).origin + path;
    provider.respond = ({ url }) =>
      url === provider.url ? jwksOf(signer)() : Response.json({ issuer: iss, jwks_uri: provider.url });
    const iat = nowSeconds();
    const token = await signer.sign({ iss, iat, exp: iat + seconds, ...more }, { typ });
    const node = await verifierOf({ iss });
    if (seconds > 3_600) {
      const hours = /--max-lifetime (\d+)h/.exec((await failure(node.verify(token))).message)![1];
      node.issuers = [await issuerOf({ iss, maxLifetimeMs: Number(hours) * 3_600_000 })];
    }
    expect((await node.verify(token))!.rights.grants).toHaveLength(1);
    expect(new Set(provider.requests)).toEqual(new Set([path.replace(/\/$/, "") + discovery, "/keys"]));
  },
);

test("tokens for another audience or purpose are refused", async () => {
  const node = await verifierOf({ keys: [signer.jwk] });
  for (
    const payload of [{ aud: "billing", azp: aud, client_id: aud }, { aud: [], azp: aud }, {
      aud: undefined,
      client_id: "other",
      azp: aud,
    }]
  ) {
    expect(await node.outcome(await signer.sign(payload))).toBe("unlisted");
  }
  const others = [
    ...["logout+jwt", "secevent+jwt", "dpop+jwt", ["JWT"]].map((typ) => signer.sign({}, { typ })),
    signer.sign({ events: { "http://schemas.openid.net/event/backchannel-logout": {} } }),
  ];
  for (const token of others) {
    expect((await failure(node.verify(await token))).message).toContain("send an access token");
  }
  expect(await node.outcome(await signer.sign({}, { typ: "application/AT+JWT" }))).toBe("accepted");
});

test("a discovery document must be the issuer's, and name a usable URL", async () => {
  await using provider = await serveKeys();
  const iss = new URL(provider.url).origin;
  const node = await verifierOf({ iss });
  for (
    const [document, reason] of [
      [{ issuer: `${iss}/`, jwks_uri: provider.url }, "must match exactly"],
      [{ issuer: iss, jwks_uri: provider.url.replace("http", "ftp") }, "https://"],
    ] as const
  ) {
    provider.respond = () => Response.json(document);
    node.elapsedMs += jwksPauseMs;
    expect(await node.outcome(await signer.sign({ iss }))).toBe("unreachable");
    expect(node.logged.at(-1)).toContain(reason);
  }
  expect(provider.requests).toEqual([discovery, discovery]);
});

test("saved keys apply only while the provider is away, and never bring a withdrawn one back", async () => {
  const directory = await mkdtemp(join(tmpdir(), "carillon-jwks-"));
  await using _ = { [Symbol.asyncDispose]: () => rm(directory, { recursive: true }) };
  await using provider = await serveKeys();
  const disk = await runtime.openDisk(directory);
  const [issuer, token] = [await issuerOf({ jwks: provider.url }), await signer.sign()];
  const away = (): Response => new Response(null, { status: 503 });
  const load = async (): Promise<SavedKeys> => {
    const saved = new SavedKeys(disk, runtime.crc32, () => {});
    await saved.load();
    return saved;
  };
  const restart = async (respond: () => Response, removesIssuer = false): Promise<string> => {
    provider.respond = respond;
    const node = new TestVerifier(issuer, await load());
    node.verifier.follow([]);
    const outcome = await node.outcome(token);
    if (removesIssuer) node.verifier.follow([]);
    await node.verifier.close();
    return outcome;
  };
  expect([await restart(jwksOf(signer)), await restart(away)]).toEqual(["accepted", "accepted"]);
  expect([await restart(jwksOf()), await restart(away)]).toEqual(["unauthenticated", "unreachable"]);
  expect([await restart(jwksOf(signer), true), await restart(away)]).toEqual(["accepted", "unreachable"]);

  await copyFile(join(import.meta.dir, "../data/jwks_1"), join(directory, "jwks"));
  expect((await load()).of({ ...issuer.issuer, jwks: `${claims.iss}/keys` })).toMatchObject([{ kid: "one" }]);
  await writeFile(join(directory, "jwks"), "damaged");
  expect([await restart(away), await restart(jwksOf(signer))]).toEqual(["unreachable", "accepted"]);
  disk.replace = () => Promise.reject(new Error("the disk is full"));
  expect([await restart(jwksOf()), await restart(away)]).toEqual(["unauthenticated", "unreachable"]);
});
