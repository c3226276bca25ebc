/** carillon issuer create and ls. */
import { CarillonError } from "../../../core/errors.ts";
import { errorFrom } from "../../../core/reasons.ts";
import { grantsText } from "../../security/credentials/grants.ts";
import { discoveryUrl, type Issuer, jwtLifetimeMsMax } from "../../security/credentials/issuer.ts";
import { readPublicKeys } from "../../security/credentials/key_files.ts";
import type { PublicKey } from "../../security/credentials/public_key.ts";
import { requirementText } from "../../security/credentials/requirements.ts";
import { decodeText } from "../../util/text.ts";
import { count, span } from "../../util/units.ts";
import { type Call, exits } from "../command.ts";
import { timeoutOf, withNode } from "../connect.ts";
import { bytesOf, nameOf } from "../io/input.ts";
import { expiryText, termsOf } from "./terms.ts";

const keyFileBytesMax = 256 << 10;

export async function create(call: Call): Promise<number> {
  const required = (claim: string): string =>
    call.text(claim) ?? call.fail(`it needs --${claim}, the "${claim}" claim of the JWTs`);
  const [jwks, files] = [call.text("jwks"), call.all("public-key")];
  if (jwks !== undefined && files.length > 0) {
    call.fail("it takes either --jwks or --public-key, and not both");
  }
  if (jwks === undefined && files.length === 0 && discoveryUrl(required("iss")) === undefined) {
    call.fail(
      "it needs either --jwks or --public-key, unless --iss is the URL of an OpenID Connect provider",
    );
  }
  const terms = {
    iss: required("iss"),
    claims: claimsOf(call),
    requires: requirementsOf(call),
    aud: required("aud"),
    algorithms: call.text("algorithms")?.split(",").map((name) => name.trim()),
    maxLifetimeMs: call.duration("max-lifetime", { minMs: 1_000, maxMs: jwtLifetimeMsMax }),
    ...termsOf(call),
  };
  const keys: PublicKey[] = [];
  for (const path of files) keys.push(...await keysIn(call, path));
  const options = {
    ...timeoutOf(call),
    replace: call.on("replace"),
    dryRun: call.on("dry-run"),
    insist: call.on("insist"),
  };
  return await withNode(call, async ({ admin }) => {
    const source = files.length > 0 ? { keys } : { jwks };
    const created = await admin.createIssuer(call.operands[0]!, { ...terms, ...source }, options)
      .catch(withAdvice);
    const described = `issuer ${created.name} (${grantsText(created.grants)})`;
    if (call.output.format !== "text") await call.output.json(created);
    else if (options.dryRun) await call.output.note(`Would create ${described}; nothing was changed`);
    else await call.output.note(`Created ${described}. To try a JWT: carillon token show --token "$JWT"`);
    return exits.fine;
  });
}

export function list(call: Call): Promise<number> {
  const { output } = call;
  return withNode(call, async ({ admin }) => {
    const { credentials } = await admin.credentials({ ...timeoutOf(call), local: call.on("local") });
    const issuers = credentials.filter((one) => one.issuer !== undefined);
    if (output.format === "json") await output.json({ issuers });
    else if (output.format === "ndjson") {
      for (const one of issuers) await output.json(one);
    } else {
      const hasRequirements = issuers.some(({ issuer }) => issuer.requires !== undefined);
      await output.table(
        [
          "NAME",
          "ISS",
          "AUD",
          "KEYS",
          "LIFETIME",
          "EXPIRES",
          "REVOKED",
          "GRANTS",
          ...hasRequirements ? ["REQUIRES"] : [],
        ],
        issuers.map((one) => [
          one.name,
          one.issuer.iss,
          one.issuer.aud,
          one.issuer.jwks ?? count(one.issuer.keys!.length, "key"),
          span(one.issuer.maxLifetimeMs),
          expiryText(one),
          one.revokedSubjects?.length ?? 0,
          grantsText(one.grants),
          ...hasRequirements ? [one.issuer.requires?.map(requirementText).join("; ") ?? "-"] : [],
        ]),
      );
    }
    return exits.fine;
  });
}

/** Parses `NAME` and `NAME=CLAIM`. */
function claimsOf(call: Call): Record<string, string> | undefined {
  const pairs = call.all("claim").map((text) => {
    const [name, ...rest] = text.split("=") as [string];
    return [name, rest.length === 0 ? name : rest.join("=")] as const;
  });
  const claims = Object.fromEntries(pairs);
  if (Object.keys(claims).length < pairs.length) call.fail("each --claim needs a name of its own");
  return pairs.length === 0 ? undefined : claims;
}

/** Refuses what only resembles the syntax, because a mistaken `!=` would admit every JWT. */
function requirementsOf(call: Call): Issuer["requires"] {
  return call.all("require").map((text) => {
    const [, claim, not, value] = /^([^!="'\\]+)(!?)=([^="'].*)$/.exec(text) ??
      call.fail("--require takes CLAIM=VALUE or CLAIM!=VALUE, without quotes inside");
    if (not && value!.includes(",")) call.fail("--require takes one value; repeat the flag for each");
    return not ? { claim: claim!, isNot: value! } : { claim: claim!, is: value! };
  });
}

function withAdvice(error: unknown): never {
  if (!(error instanceof CarillonError) || error.code !== "exists-differently") throw error;
  throw errorFrom(error.code, {
    action: `create issuer "${error.facts["credential"]}"`,
    text: "a different credential has this name",
    remark: ". Nothing was changed; add --replace, or use another name",
  });
}

async function keysIn(call: Call, path: string): Promise<readonly PublicKey[]> {
  const refuse = (why: string): never => {
    throw new CarillonError("bad-request", `Cannot use ${nameOf(path)}: ${why}`);
  };
  const decoded = decodeText(await bytesOf(call, path, { bytesMax: keyFileBytesMax, refuse }));
  if ("text" in decoded) return await readPublicKeys(decoded.text, nameOf(path));
  return refuse(`${decoded.problem}, or convert DER with: openssl pkey -pubin -inform der -in FILE`);
}
