/** End users at a node: their own prefix, tokens in URLs, revocation, expiry and limits. */
import { afterAll, expect, test } from "bun:test";
import { open } from "../../mod.ts";
import { failure } from "../harness/failure.ts";
import { claims, forged, newSigner, nowSeconds, ownKeys, serveKeys } from "../harness/provider.ts";
import { slow } from "../harness/slow.ts";
import { until } from "../harness/until.ts";

const signer = await newSigner("one");
const provider = await serveKeys(signer);
const notices: string[] = [];
const origin = "https://app.example";
const node = await open({
  http: { host: "127.0.0.1", port: 0 },
  token: "root",
  origins: [origin],
  onNotice: (message) => notices.push(message),
});
const root = await open(node.url!, { token: "root" });
const web = { ...ownKeys, jwks: provider.url };
await root.admin.createIssuer("web", web);

afterAll(async () => {
  await root.close();
  await node.close();
  await provider[Symbol.asyncDispose]();
});

function send(token: string, path: string, init: RequestInit = {}): Promise<Response> {
  return fetch(node.url + path, { ...init, headers: { authorization: `Bearer ${token}`, ...init.headers } });
}

async function statusOf(token: string, path = "/v1/whoami"): Promise<number> {
  const response = await send(token, path);
  await response.body?.cancel();
  return response.status;
}

test("a subject reaches its own prefix and no other", async () => {
  await using ada = await open(node.url!, { token: await signer.sign() });
  await ada.kv.put("user/ada/name", "Ada");
  await node.kv.put("user/ada/x/secret", "1");
  expect(await ada.admin.whoami()).toMatchObject({ name: "web", subject: "ada" });
  for (const key of ["user/adam/name", "user/ada", "user/{sub}/name", "other"]) {
    expect((await failure(ada.kv.put(key, "x"))).code).toBe("forbidden");
    expect(await node.kv.get(key)).toBe(null);
  }
  expect((await failure(ada.kv.scan({ prefix: "user/" }))).code).toBe("forbidden");
  expect(await statusOf(await signer.sign({ sub: "ada/x" }), "/v1/kv/user/ada/x/secret")).toBe(403);
  expect(await statusOf(await signer.sign({ sub: "*" }), "/v1/kv/user/ada/name")).toBe(403);
  expect(await statusOf(await signer.sign({ aud: "shop" }))).toBe(401);
  const reader = await signer.sign({ allow: [{ kind: "keys", prefix: "", rights: ["read"] }] });
  expect(await statusOf(reader, "/v1/kv/user/ada/name")).toBe(200);
  expect(await statusOf(reader, "/v1/kv/user/adam/name")).toBe(403);
  expect((await send(reader, "/v1/kv/user/ada/name", { method: "DELETE" })).status).toBe(403);
});

test("?access_token= takes only a JWT, only for reads, and is never repeated", async () => {
  const token = await signer.sign({ sub: "url" });
  const { token: named } = await node.admin.createToken("named", {
    grants: [{ kind: "cluster", rights: ["admin"] }],
  });
  for (const key of ["a", "b"]) await node.kv.put(`user/url/${key}`, key);
  const cases: readonly (readonly [string, number, RequestInit?])[] = [
    [`/v1/kv/user/url/a?access_token=${token}`, 200],
    [`/v1/kv/user/url/a?access_token=${token}`, 200, { method: "HEAD" }],
    [`/v1/kv?prefix=user/url/&access_token=${token}&limit=1`, 200],
    [`/v1/kv/user/url/a?access_token=${token}&node=${(await node.status()).node}`, 200],
    [`/v1/kv/user/bob/a?access_token=${token}`, 403],
    [`/v1/kv/user/url/a?access_token=${token}&limt=1`, 400],
    [`/v1/kv/user/url/a?access_token=${token}&access_token=${token}`, 400],
    [`/v1/kv/user/url/a?access_token=${token}`, 400, { headers: { authorization: "Bearer root" } }],
    [`/v1/kv/user/url/a?access_token=${token}`, 401, { method: "DELETE" }],
    [`/v1/kv/user/url/a?access_token=${token}`, 401, { method: "PUT", body: "x" }],
    [`/v1/kv/user/url/a?access_token=${token}%`, 401],
    [`/v1/kv/user/url/a?access_token=${forged(token)}`, 401],
    ["/v1/kv/user/url/a?access_token=root", 401],
    [`/v1/kv/user/url/a?access_token=${named}`, 401],
    [`/v1/nothing?access_token=${token}`, 404],
    [`/version?access_token=${token}`, 400],
  ];
  const shown: string[] = [];
  for (const [index, [path, status, init]] of cases.entries()) {
    const response = await fetch(node.url + path, { ...init, headers: { origin, ...init?.headers } });
    const allowed = response.headers.get("access-control-allow-origin");
    expect([index, response.status, allowed]).toEqual([index, status, origin]);
    shown.push(JSON.stringify([...response.headers]), await response.text());
  }
  expect((await node.kv.get("user/url/a"))!.text()).toBe("a");
  shown.push(await node.admin.metrics(), JSON.stringify(await node.admin.events()), ...notices);
  for (const secret of [token.slice(0, 20), token.slice(-20), named!]) {
    expect(shown.join()).not.toContain(secret);
  }
});

test("a node without tokens ignores a JWT in the URL, as it does one in the header", async () => {
  await using plain = await open();
  const url = `http://localhost/v1/kv?prefix=&access_token=${await signer.sign()}`;
  expect((await plain.fetch(new Request(url))).status).toBe(200);
});

slow.test("revoking a subject ends its streams and earlier JWTs, also after its issuer is replaced", async () => {
  const [carol, dave] = [
    await signer.sign({ sub: "carol", iat: nowSeconds() + 29 }),
    await signer.sign({ sub: "dave" }),
  ];
  const stream = await fetch(`${node.url}/v1/watch?prefix=user/carol/&access_token=${carol}`);
  expect(stream.status).toBe(200);
  await root.admin.revokeCredential("web", { subject: "carol" });
  expect(await stream.text()).toContain("has been revoked for its subject");
  expect([await statusOf(carol), await statusOf(dave)]).toEqual([401, 200]);
  await until(
    "a later JWT works",
    async () => await statusOf(await signer.sign({ sub: "carol", iat: Date.now() / 1_000 + 29.9 })) === 200,
  );

  const longer = { ...web, maxLifetimeMs: 7_200_000 };
  expect((await failure(root.admin.createIssuer("web", longer))).code).toBe("exists-differently");
  await root.admin.createIssuer("web", longer, { replace: true });
  expect([await statusOf(carol), await statusOf(dave)]).toEqual([401, 200]);
});

slow.test("a stream ends at exp, and the cached JWT is refused from then on", async () => {
  // On a busy machine, a JWT may expire before its stream has begun.
  for (let seconds = 0.2;; seconds *= 2) {
    const exp = Date.now() / 1_000 + seconds;
    const token = await signer.sign({ exp });
    const stream = await send(token, "/v1/watch?prefix=user/ada/");
    const text = await stream.text();
    if (stream.status === 401) continue;
    expect([stream.status, text]).toEqual([200, expect.stringContaining("expired at")]);
    expect(await statusOf(token)).toBe(401);
    return;
  }
});

test("each subject has its own limits, which all its JWTs share", async () => {
  await node.admin.createIssuer("slow", { ...web, aud: "slow", rate: 1 });
  await node.admin.createIssuer("narrow", { ...web, aud: "narrow", streams: 1 });
  const sign = (aud: string, sub: string): Promise<string> =>
    signer.sign({ aud, sub, jti: crypto.randomUUID() });
  const burst = await Promise.all(
    Array.from({ length: 20 }, async () => statusOf(await sign("slow", "ada"))),
  );
  expect([...new Set(burst)].sort()).toEqual([200, 429]);
  expect(await statusOf(await sign("slow", "bob"))).toBe(200);

  const first = await send(await sign("narrow", "ada"), "/v1/watch?prefix=user/ada/");
  expect(await statusOf(await sign("narrow", "ada"), "/v1/watch?prefix=user/ada/")).toBe(429);
  expect(await statusOf(await sign("narrow", "bob"), "/v1/watch?prefix=user/bob/")).toBe(200);
  await node.admin.revokeCredential("narrow");
  expect(await first.text()).toContain("has been revoked");
  expect(await statusOf(await sign("narrow", "bob"))).toBe(401);
});

test("two issuers cannot accept the same claims, and the audit trail names an issuer's keys", async () => {
  expect((await failure(root.admin.createIssuer("twin", web))).message).toContain(
    '"twin" and "web": they have the same iss and aud',
  );
  const { records } = await root.admin.audit();
  expect(records.at(-1)!.details).toContain(`iss=${claims.iss} aud=${claims.aud} jwks=${provider.url}`);
});
