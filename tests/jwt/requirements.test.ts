/** Issuers that require values of claims, and the recipes of the manual. */
import { expect, test } from "bun:test";
import { runtime } from "#runtime";
import { openNode } from "../../edge/node/open.ts";
import { grantWarnings } from "../../edge/security/credentials/grant_warnings.ts";
import { credentialsKey } from "../../edge/security/credentials/store.ts";
import { open } from "../../mod.ts";
import fixture from "../data/credentials_2.json" with { type: "json" };
import { failure } from "../harness/failure.ts";
import { runProgram } from "../harness/program.ts";
import { newSigner, ownKeys } from "../harness/provider.ts";
import { onVirtualTime } from "../harness/virtual_time.ts";
import { issuerOf, verifierOf } from "./verifier.ts";

onVirtualTime();

const signer = await newSigner("one");
const keys = [signer.jwk];
const page = await Bun.file(new URL("../../docs/building/identity-providers.md", import.meta.url)).text();
const notPending = [{ claim: "sts", isNot: "pending" }];

test.each([
  ["a", "x", [{ a: "x" }, { a: ["y", "x"] }], [{}, { a: "X" }, { a: "x y" }, { a: [["x"]] }, {
    a: { toString: 1 },
  }]],
  ["a", "true", [{ a: true }, { a: "true" }], [{ a: false }, { a: 1 }]],
  ["a", "undefined", [], [{}, { a: null }]],
  ["o.v", "2", [{ o: { v: 2 } }, { "o.v": "2" }], [{ o: 2 }]],
  ["scope", "x", [{ scope: "y x" }, { scope: ["x"] }], [{ scope: "xy" }]],
])("%s is, or is not, %s", async (claim, value, having, lacking) => {
  const is = await verifierOf({ keys, requires: [{ claim, is: value }] });
  const isNot = await verifierOf({ keys, requires: [{ claim, isNot: value }] });
  for (const [payloads, accepts, refuses] of [[having, is, isNot], [lacking, isNot, is]] as const) {
    for (const payload of payloads) {
      const token = await signer.sign(payload);
      expect([payload, await accepts.outcome(token), await refuses.outcome(token)]).toEqual([
        payload,
        "accepted",
        "unauthenticated",
      ]);
    }
  }
});

test("an unclear requirement is refused", async () => {
  for (
    const more of [{}, { is: "a", isNot: "b" }, { isNot: "" }, { isNot: "a\r" }, { isNot: "a b" }, {
      not: "a",
    }]
  ) {
    expect((await failure(issuerOf({ keys, requires: [{ claim: "scp", ...more }] }))).code).toBe(
      "bad-request",
    );
  }
});

test("the recipes refuse what their providers' rules do", async () => {
  await using node = await open({ http: { host: "127.0.0.1", port: 0 }, token: "root" });
  const run = (args: string[]) =>
    runProgram(args, {
      input: JSON.stringify(signer.jwk),
      env: { CARILLON_URL: node.url!, CARILLON_TOKEN: "root" },
    });
  const create = (name: string, requires: string[]) =>
    run([
      ...`issuer create ${name} --iss ${name} --aud carillon --public-key - --read-only`.split(" "),
      ...requires.flatMap((one) => ["--require", one]),
    ]);
  const entra = { tid: "$TENANT_ID", scp: "other $API_SCOPE" };
  for (
    const [iss, accepted, refused] of [
      ["auth0", [{ scope: "openid $API_SCOPE" }], [{ scope: "openid" }]],
      ["clerk", [{ sts: "active" }, {}], [{ sts: "pending" }]],
      ["cognito", [{ token_use: "access" }], [{ token_use: "id" }]],
      ["entra", [entra], [{ ...entra, scp: undefined }, { ...entra, tid: "other" }]],
    ] as const
  ) {
    const recipe = page.split(`issuer create ${iss} `)[1]!.split("```")[0]!;
    expect(await create(iss, Array.from(recipe.matchAll(/--require "?([^" ]+)/g), ([, one]) => one!)))
      .toMatchObject({ code: 0 });
    for (const [payloads, status] of [[accepted, 200], [refused, 401]] as const) {
      for (const payload of payloads) {
        const response = await node.fetch(
          new Request(`${node.url}/v1/whoami?access_token=${await signer.sign({ iss, ...payload })}`),
        );
        expect([payload, response.status]).toEqual([payload, status]);
      }
    }
  }
  expect((await run(["issuer", "ls"])).stdout).toContain("sts!=pending");
  expect(JSON.stringify(await node.admin.audit())).toContain("sts!=pending");
  for (
    const mistake of ["sts", "sts!=", "sts!==a", "sts != a", 'sts!="a"', "'sts!=a'", "sts\\!=a", "sts!=a,b"]
  ) {
    expect([mistake, (await create("other", [mistake])).code]).not.toEqual([mistake, 0]);
  }
});

test("stored requirements apply, also to a JWT that was accepted before, and only they need format 2", async () => {
  await using node = await openNode({ token: "root" }, runtime);
  const store = node.components.services.cluster!;
  const format = async () => (await store.get(credentialsKey))!.json<typeof fixture>().format;
  const tokens = await Promise.all(
    [{ scope: "data" }, { scope: "data", sts: "pending" }, {}].map((one) => signer.sign(one)),
  );
  const statuses = () =>
    Promise.all(
      tokens.map(async (token) =>
        (await node.fetch(new Request(`http://127.0.0.1/v1/whoami?access_token=${token}`))).status
      ),
    );
  // The fixture has no private key.
  const credentials = fixture.credentials.map((one) => ({ ...one, issuer: { ...one.issuer, keys } }));
  await store.put(credentialsKey, { json: { ...fixture, credentials } });
  expect(await statuses()).toEqual([200, 401, 401]);
  await node.admin.createIssuer("web", { ...ownKeys, keys, requires: [] }, { replace: true });
  expect([await format(), await statuses()]).toEqual([1, [200, 200, 200]]);
  await node.admin.createIssuer("web", { ...ownKeys, keys, requires: notPending }, { replace: true });
  expect([await format(), await statuses()]).toEqual([2, [200, 401, 200]]);
});

test("an issuer for Clerk that ignores sts, and a claim that users can edit, get a warning", async () => {
  for (const iss of ["https://clerk.app.example", "https://a-1.clerk.accounts.dev"]) {
    expect(grantWarnings(await issuerOf({ keys, iss }))).toEqual([expect.stringContaining("sts!=pending")]);
    expect(grantWarnings(await issuerOf({ keys, iss, requires: notPending }))).toEqual([]);
  }
  expect(grantWarnings(await issuerOf({ keys, requires: [{ claim: "user_metadata.role", is: "admin" }] })))
    .toHaveLength(1);
});
