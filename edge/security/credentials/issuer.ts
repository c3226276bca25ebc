/** The settings of an issuer: whose JWTs a credential accepts. */
import {
  about,
  integer,
  maybe,
  prepared,
  refined,
  reject,
  type Schema,
  type Static,
  textsByName,
} from "../../util/schema.ts";
import { fields, listUpTo, shown, textUpTo } from "./fields.ts";
import { algorithmsOf, asymmetricAlgorithms, PublicKey } from "./public_key.ts";
import { requirements } from "./requirements.ts";

export const issuerKeysMax = 16;
/** A JWT that does not identify its key is tried against at most this many. */
export const keysTriedMax = 4;
export const jwtLifetimeMsMax = 366 * 86_400_000;
/** How far an issuer's clock may be ahead, for `iat` and `nbf`. There is no tolerance for `exp`. */
export const clockToleranceMs = 30_000;
const textLengthMax = 2_048;

const algorithms = refined(listUpTo(asymmetricAlgorithms.length, textUpTo(64)), (names) => {
  const choices = `the choices are ${asymmetricAlgorithms.join(", ")}`;
  if (names.length === 0) reject(`the list is empty; ${choices}`);
  const other = names.find((name) => !asymmetricAlgorithms.includes(name));
  if (other !== undefined) reject(`${shown(other)} is not a supported public-key algorithm; ${choices}`);
  return asymmetricAlgorithms.filter((name) => names.includes(name));
});

const keys = refined(listUpTo(issuerKeysMax, PublicKey), (keys) => {
  if (keys.length === 0) reject("the list is empty");
  if (keys.filter(({ kid }) => kid === undefined).length <= keysTriedMax) return keys;
  reject(`at most ${keysTriedMax} keys may lack a "kid"; give the others as JWKs that have one`);
});

/** An attacker who alters the response can sign in as any subject, so it must not cross a network in clear. */
export const jwksUrl = refined(textUpTo(textLengthMax), (text) => {
  const url = URL.canParse(text) ? new URL(text) : null;
  if (url === null || url.protocol !== "https:" && !(url.protocol === "http:" && isLoopback(url))) {
    reject("it must be an https:// URL; http:// is accepted only for a loopback address");
  }
  if (url.username !== "" || url.password !== "") reject("it must not contain a user name or password");
  return url.href;
});

const claimsMax = 8;

/** Sorted by placeholder, so that equal issuers have equal JSON. */
const claims = refined(
  textsByName,
  (given): Readonly<Record<string, string>> => {
    const entries = Object.entries(given).sort(([a], [b]) => a < b ? -1 : 1);
    if (entries.length > claimsMax) reject(`it has more than ${claimsMax} placeholders`);
    for (const [name, claim] of entries) {
      if (!/^[A-Za-z]\w{0,39}$/.test(name) || name === "sub") {
        reject(
          `a placeholder takes 1 to 40 letters, digits and "_", starts with a letter, and is not "sub", unlike ${
            shown(name)
          }; write NAME=CLAIM`,
        );
      }
      if (claim === "" || claim.length > textLengthMax) {
        reject(`{${name}} needs the name of a claim`);
      }
    }
    return Object.fromEntries(entries);
  },
);

const settings = fields({
  iss: claim("iss"),
  aud: claim("aud"),
  algorithms,
  maxLifetimeMs: about(integer(1_000, jwtLifetimeMsMax), "The longest time from `iat` to `exp`."),
  jwks: maybe(jwksUrl, "The URL of a JWKS, or of a discovery document that names one."),
  keys: maybe(keys, "Instead of `jwks`: public JWKs."),
  claims: maybe(claims, "Placeholders for its grants besides `{sub}`, and the claim that each stands for."),
  requires: maybe(requirements, "A JWT is refused unless it meets all of these."),
});

export type Issuer = Static<typeof Issuer>;
export const Issuer = refined(settings, (issuer) => {
  if ((issuer.jwks === undefined) === (issuer.keys === undefined)) {
    reject("it needs either a JWKS URL (jwks) or public keys (keys), and not both");
  }
  for (const [index, own] of (issuer.keys ?? []).map(algorithmsOf).entries()) {
    if (own.some((name) => issuer.algorithms.includes(name))) continue;
    reject(`it is a key for ${own.join(", ")}, which the issuer's algorithms omit`, {
      within: `, keys[${index}]`,
    });
  }
  return issuer;
});

/** Where OpenID Connect puts an issuer's discovery document; undefined if `iss` is not a URL. */
export function discoveryUrl(iss: unknown): string | undefined {
  if (typeof iss !== "string" || !/^https?:\/\/[^?#]+$/.test(iss)) return undefined;
  return `${iss.replace(/\/$/, "")}/.well-known/openid-configuration`;
}

/** Whether a URL names this machine. */
export function isLoopback({ hostname }: URL): boolean {
  return hostname === "localhost" || hostname === "[::1]" || /^127(\.\d+){3}$/.test(hostname);
}

function claim(name: string): Schema<string> {
  const given = (value: unknown): unknown =>
    value || reject(`it needs the "${name}" claim that its JWTs have`);
  return about(prepared(given, textUpTo(textLengthMax)), `The required \`${name}\` claim.`);
}
