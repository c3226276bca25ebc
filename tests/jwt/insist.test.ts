/** A credential that looks like a mistake is refused at every interface, until its creator insists. */
import { expect, test } from "bun:test";
import { type IssuerTerms, open } from "../../mod.ts";
import { grants, root, sender, statusOf } from "../edge/security/credentials/callers.ts";
import { failure } from "../harness/failure.ts";
import { runProgram } from "../harness/program.ts";
import { newSigner, ownKeys } from "../harness/provider.ts";
import { issuerOf } from "./verifier.ts";

const http = { host: "127.0.0.1", port: 0 };
const keys = [(await newSigner("one")).jwk];

test.each<[string, Partial<IssuerTerms>]>([
  ["users can usually edit", { claims: { org: "user_metadata.org" } }],
  ["users can usually edit", { requires: [{ claim: "unsafe_metadata.role", is: "admin" }] }],
  ["pending sessions", { iss: "https://clerk.app.example" }],
  ["literally", { grants: grants("keys user/{userId}/*=write") }],
])("an issuer is refused: %s", async (why, mistake) => {
  await using node = await open({ http, token: root, onNotice: () => {} });
  await using client = await open(node.url!, { token: root });
  const terms = { ...ownKeys, keys, ...mistake };
  for (const { admin } of [node, client]) {
    expect((await failure(admin.createIssuer("web", terms))).message).toContain(why);
  }
  const body = JSON.stringify({ credentials: [await issuerOf(terms)] });
  expect(await statusOf(sender(node, root)("PUT /v1/credentials", body))).toBe(400);
  expect((await node.admin.credentials()).credentials).toEqual([]);
  await client.admin.createIssuer("web", terms, { insist: true });
  // An export that contains it can be imported again.
  expect(await statusOf(sender(node, root)("PUT /v1/credentials", body))).toBe(200);
});

test("with --insist, a grant's braces are part of the key", async () => {
  await using node = await open({ http, token: root, onNotice: () => {} });
  const line = ["token", "create", "app", "--keys={org}/*=write", `--url=${node.url}`, `--token=${root}`];
  expect(await runProgram(line)).toMatchObject({ stdout: "", stderr: expect.stringContaining("--insist") });
  const { stdout } = await runProgram([...line, "--insist"]);
  await using client = await open(node.url!, { token: stdout });
  expect((await client.kv.put("{org}/a", "")).ok).toBe(true);
});
