/** Claims in the grants of an issuer, and the right `place`. No value of a claim widens a prefix. */
import { expect, test } from "bun:test";
import { forbiddenTo } from "../../edge/access/caller.ts";
import { Rights } from "../../edge/access/rights.ts";
import { grantsText } from "../../edge/security/credentials/grants.ts";
import { grantWarnings } from "../../edge/security/credentials/grant_warnings.ts";
import { grants } from "../edge/security/credentials/callers.ts";
import { failure } from "../harness/failure.ts";
import { newSigner } from "../harness/provider.ts";
import { issuerOf, verifierOf } from "./verifier.ts";

const signer = await newSigner("one");
const keys = [signer.jwk];
const templates = grants("keys t/{org}/*=write,place", "logs t/{org}/*=read", "keys u/{sub}/*=read");
const own = "keys u/ada/*=read";

async function granted(payload: Record<string, unknown>, claim = "org_id"): Promise<string> {
  const verifier = await verifierOf({ keys, grants: templates, claims: { org: claim } });
  return grantsText((await verifier.verify(await signer.sign(payload)))!.rights.grants);
}

test("a claim fills its placeholder, by its name or by its path", async () => {
  const acme = `keys t/acme/*=write,place; logs t/acme/*=read; ${own}`;
  expect(await granted({ org_id: "acme" })).toBe(acme);
  expect(await granted({ o: { id: "acme" } }, "o.id")).toBe(acme);
  expect(await granted({ "https://app.example/org": "acme" }, "https://app.example/org")).toBe(acme);
  const allow = [{ kind: "keys", prefix: "t/", rights: ["read"] }];
  expect(await granted({ org_id: "acme", allow })).toBe("keys t/acme/*=read");
});

test("a claim that could widen a prefix grants nothing", async () => {
  const values = [
    undefined,
    null,
    "",
    "/",
    "acme/",
    "a/b",
    42,
    true,
    ["acme"],
    {},
    "\ud800",
    "x".repeat(256),
  ];
  for (const value of values) expect([value, await granted({ org_id: value })]).toEqual([value, own]);
  for (
    const [payload, claim] of [[{}, "constructor.name"], [{ o: ["acme"] }, "o.0"], [
      { o: "acme" },
      "o.0",
    ]] as const
  ) {
    expect(await granted(payload, claim)).toBe(own);
  }
});

test("a refusal names the claim that has cost the JWT its grant", async () => {
  const verifier = await verifierOf({ keys, grants: templates, claims: { org: "org_id" } });
  const key = { resource: "keys", right: "place", from: "t/42/", to: "t/420" } as const;
  const cause = async (org_id: unknown, need: Parameters<typeof forbiddenTo>[1] = key) =>
    forbiddenTo((await verifier.verify(await signer.sign({ org_id })))!, need).message.split(
      ". This JWT ",
    )[1];
  expect(await cause(42)).toBe(
    'does not get the grants on keys with {org}, because its claim "org_id" is missing, or is not a string of at most 255 characters',
  );
  expect(await cause("a/b")).toContain('has no "/"');
  expect(await cause("a.b", { resource: "log", right: "read", name: "t/a.b/x" })).toContain(
    "letters, digits",
  );
  expect(await cause("a.b")).toBeUndefined();
  expect(await cause(42, { resource: "cluster", right: "admin" })).toBeUndefined();
});

test("a value is taken literally", async () => {
  for (const value of ["{sub}", "*", "$&", "a.b"]) {
    expect(await granted({ org_id: value })).toBe(`keys t/${value}/*=write,place; ${own}`);
  }
  expect(await granted({ sub: "{org}", org_id: "" })).toBe("keys u/{org}/*=read");
});

test("a placeholder needs a separator, and is literal unless the issuer defines it", async () => {
  const refusal = async (grant: string, claims?: Record<string, string>) =>
    (await failure(issuerOf({ keys, grants: grants(grant), claims }))).message;
  expect(await refusal("keys t/{org}*=read", { org: "org" })).toContain('"/" must follow {org}');
  expect(await refusal("keys t/{org}{sub}/*=read", { org: "org" })).toContain('"/" must follow {org}');
  expect(await refusal("logs t/{org}=read", { org: "org" })).toContain('"." must follow {org}');
  expect(await refusal("logs t/{org}/*=read")).toContain("names of logs consist of");
  expect(await refusal("keys t/*=read", { sub: "email" })).toContain('is not "sub"');
  expect(await refusal("keys t/*=read", { org: "" })).toContain("needs the name of a claim");
  const literal = await verifierOf({ keys, grants: grants("keys t/{org}/*=read") });
  const caller = await literal.verify(await signer.sign({ org: "acme" }));
  expect(grantsText(caller!.rights.grants)).toBe("keys t/{org}/*=read");
  expect(grantWarnings(literal.issuers[0]!)).toHaveLength(1);
  expect(grantWarnings(await issuerOf({ keys, grants: templates, claims: { org: "org" } }))).toEqual([]);
});

test("place neither includes nor follows from reading and writing, and every right allows locate", () => {
  const allowed = (grant: string, from: string, to: string) =>
    (["read", "write", "place", "locate"] as const)
      .filter((right) => new Rights(grants(grant)).allows({ resource: "keys", right, from, to }));
  expect(allowed("keys t/1/*=place", "t/1/", "t/10")).toEqual(["place", "locate"]);
  expect(allowed("keys t/1/*=write", "t/1/", "t/10")).toEqual(["read", "write", "locate"]);
  expect(allowed("keys t/1/*=place", "t/1", "t/2")).toEqual([]);
  expect(() => grants("keys t/1/=place")).toThrow("the right place needs a prefix");
});

test("grants that reach a neighbour are mistakes", async () => {
  const mistakes = async (...texts: string[]) =>
    grantWarnings(await issuerOf({ keys, grants: grants(...texts), claims: { org: "org" } }));
  expect(await mistakes("keys t/4*=read")).toEqual([expect.stringContaining('also covers "t/42/…"')]);
  expect(await mistakes("keys t/{sub}/*=read", "keys t/{org}/*=read"))
    .toEqual([expect.stringContaining('both {sub} and {org} after "t/"')]);
  expect(await mistakes("keys t/4/*=read", "keys t/4=read", "keys user*=read", "logs t/4/mails*=read"))
    .toEqual([]);
  expect(await mistakes("keys t/{org}/*=read", "keys t/{org}/{sub}/*=write", "keys u/{sub}/*=read")).toEqual(
    [],
  );
});

test("a claim that users can edit gets a warning", async () => {
  const warnings = async (org: string) =>
    grantWarnings(await issuerOf({ keys, grants: templates, claims: { org } }));
  for (const claim of ["user_metadata.org", "unsafe_metadata.org", "unsafeMetadata.a.b"]) {
    expect(await warnings(claim)).toEqual([
      expect.stringContaining(`{org} from "${claim}", which users can`),
    ]);
  }
  expect(await warnings("app_metadata.org")).toEqual([]);
});
