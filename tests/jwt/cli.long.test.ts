/** carillon issuer, as users run it. */
import { expect, test } from "bun:test";
import { exportPKCS8, exportSPKI } from "jose";
import { newAuthority } from "../../edge/security/tls/issue.ts";
import { open } from "../../mod.ts";
import { type Ended, runProgram } from "../harness/program.ts";
import { claims, jwksOf, newSigner, ownKeys, serveKeys } from "../harness/provider.ts";
import { until } from "../harness/until.ts";

test("issuers are created from key files, listed, exported and revoked", async () => {
  await using node = await open({ http: { host: "127.0.0.1", port: 0 }, token: "root" });
  const run = (args: readonly string[], input: string | Uint8Array = ""): Promise<Ended> =>
    runProgram(args, { input, env: { CARILLON_URL: node.url!, CARILLON_TOKEN: "root" } });
  const terms = ["--iss", claims.iss, "--aud", claims.aud, "--keys", "user/{sub}/*=write"];
  const create = (input: string | Uint8Array, ...flags: string[]): Promise<Ended> =>
    run(["issuer", "create", "web", ...terms, "--public-key", "-", ...flags], input);
  const signer = await newSigner();
  const pem = await exportSPKI(signer.publicKey);
  const { cert } = await newAuthority();

  const refusals: readonly (readonly [string | Uint8Array, string])[] = [
    [await exportPKCS8(signer.privateKey), "contains a private key"],
    [new Uint8Array(await crypto.subtle.exportKey("spki", signer.publicKey)), "-inform der"],
    [cert + cert, "several certificates"],
    ["", "not a PEM public key"],
  ];
  for (const [input, reason] of refusals) expect((await create(input)).stderr).toContain(reason);
  expect((await create(cert, "--dry-run")).stderr).toContain("Would create issuer web");
  expect((await node.admin.credentials()).credentials).toEqual([]);

  expect((await create(`\ufeff${pem.replaceAll("\n", "\r\n")}\r\n`)).code).toBe(0);
  // The same key in another form changes nothing, so it needs no --replace.
  expect((await create(Buffer.from(`\ufeff${JSON.stringify({ keys: [signer.jwk] })}`, "utf16le"))).code).toBe(
    0,
  );
  expect((await create(pem, "--max-lifetime", "2h")).stderr).toContain("add --replace");
  expect((await create(pem, "--max-lifetime", "2h", "--replace")).code).toBe(0);

  const show = ["token", "show", "--token", await signer.sign()];
  expect((await run(show)).stdout).toMatch(/subject\s+ada\nkeys\s+user\/ada\/\*=write/);
  expect((await run(["token", "revoke", "web", "--subject", "ada"])).code).toBe(0);
  expect((await run(["issuer", "ls"])).stdout)
    .toMatch(/^web\s+https:\/\/id.example\s+carillon\s+1 key\s+2 h\s+never\s+1\s+keys user/m);

  const exported = (await run(["token", "export"])).stdout;
  const before = await node.admin.credentials();
  await node.admin.revokeCredential("web");
  expect((await run(["token", "import", "-"], exported)).code).toBe(0);
  expect(await node.admin.credentials()).toEqual(before);
  expect((await run(show)).stderr).toContain("revoked for its subject");
});

test("an issuer needs only its URL, and doctor checks the keys of each", async () => {
  await using node = await open({ http: { host: "127.0.0.1", port: 0 }, token: "root" });
  const run = (...args: readonly string[]): Promise<Ended> =>
    runProgram(args, { env: { CARILLON_URL: node.url!, CARILLON_TOKEN: "root" } });
  await using provider = await serveKeys();
  const { origin } = new URL(provider.url);
  const keys = jwksOf(await newSigner());
  provider.respond = ({ url }) =>
    url === provider.url ? keys() : Response.json({ issuer: origin, jwks_uri: provider.url });
  expect((await run("issuer", "create", "web", "--iss", origin, "--aud", "app", "--read-only")).code).toBe(0);
  await node.admin.createIssuer("slash", { ...ownKeys, iss: `${origin}/` });
  await node.admin.createIssuer("rsa", { ...ownKeys, iss: origin, algorithms: ["RS256"] });
  await until("all have been fetched", async () => !(await node.admin.metrics()).includes('"fetching"'));
  const { code, stdout } = await run("doctor");
  expect([code, ...stdout.match(/^.\tissuer [^,\n]*/gm)!]).toEqual([
    1,
    "✗\tissuer rsa\tits JWKS has no key for its algorithms",
    "✗\tissuer slash\tits keys cannot be fetched",
    "✓\tissuer web\tits keys are current",
  ]);
});
