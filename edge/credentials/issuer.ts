/** The settings of an issuer: whose JWTs a credential accepts. */
import { fieldsOf, integerOf, invalid, listOf, shown, textOf } from "./fields.ts";
import { algorithmsOf, asymmetricAlgorithms, parsePublicKey, type PublicKey } from "./public_key.ts";

export interface Issuer {
  /** The required `iss` and `aud` claims. */
  readonly iss: string;
  readonly aud: string;
  readonly algorithms: readonly string[];
  /** The longest time from `iat` to `exp`. */
  readonly maxLifetimeMs: number;
  /** Either the URL of a JWKS or of a discovery document that names one, or public JWKs. */
  readonly jwks?: string;
  readonly keys?: readonly PublicKey[];
}

export const issuerFields: readonly string[] = ["iss", "aud", "algorithms", "maxLifetimeMs", "jwks", "keys"];
export const issuerKeysMax = 16;
/** A JWT that does not identify its key is tried against at most this many. */
export const keysTriedMax = 4;
export const jwtLifetimeMsMax = 366 * 86_400_000;
/** How far an issuer's clock may be ahead, for `iat` and `nbf`. There is no tolerance for `exp`. */
export const clockToleranceMs = 30_000;
const textLengthMax = 2_048;

/** Returns a copy with the fields in a fixed order. Throws `bad-request` or `too-large`. */
export function parseIssuer(value: unknown, place: string): Issuer {
  const fields = fieldsOf(value, issuerFields, place);
  if ((fields.jwks === undefined) === (fields.keys === undefined)) {
    invalid(place, "it needs either a JWKS URL (jwks) or public keys (keys), and not both");
  }
  const required = (field: "iss" | "aud"): string =>
    textOf(fields[field] ?? "", textLengthMax, `${place}, ${field}`) ||
    invalid(place, `it needs the "${field}" claim that its JWTs have`);
  const algorithms = parseAlgorithms(fields.algorithms, `${place}, algorithms`);
  return {
    iss: required("iss"),
    aud: required("aud"),
    algorithms,
    maxLifetimeMs: integerOf(fields.maxLifetimeMs, 1_000, jwtLifetimeMsMax, `${place}, maxLifetimeMs`),
    ...fields.jwks === undefined
      ? { keys: parseKeys(fields.keys, algorithms, `${place}, keys`) }
      : { jwks: parseJwksUrl(fields.jwks, `${place}, jwks`) },
  };
}

/** Where OpenID Connect puts an issuer's discovery document; undefined if `iss` is not a URL. */
export function discoveryUrl(iss: unknown): string | undefined {
  if (typeof iss !== "string" || !/^https?:\/\/[^?#]+$/.test(iss)) return undefined;
  return `${iss.replace(/\/$/, "")}/.well-known/openid-configuration`;
}

/** Whether a URL names this machine. */
export function isLoopback({ hostname }: URL): boolean {
  return hostname === "localhost" || hostname === "[::1]" || /^127(\.\d+){3}$/.test(hostname);
}

function parseAlgorithms(value: unknown, place: string): readonly string[] {
  const names = listOf(value, asymmetricAlgorithms.length, place).map((name) => textOf(name, 64, place));
  const choices = `the choices are ${asymmetricAlgorithms.join(", ")}`;
  if (names.length === 0) invalid(place, `the list is empty; ${choices}`);
  const other = names.find((name) => !asymmetricAlgorithms.includes(name));
  if (other !== undefined) {
    invalid(place, `${shown(other)} is not a supported public-key algorithm; ${choices}`);
  }
  return asymmetricAlgorithms.filter((name) => names.includes(name));
}

function parseKeys(value: unknown, algorithms: readonly string[], place: string): readonly PublicKey[] {
  const keys = listOf(value, issuerKeysMax, place).map((given, index) => {
    const key = parsePublicKey(given, `${place}[${index}]`);
    const own = algorithmsOf(key);
    if (own.some((name) => algorithms.includes(name))) return key;
    invalid(`${place}[${index}]`, `it is a key for ${own.join(", ")}, which the issuer's algorithms omit`);
  });
  if (keys.length === 0) invalid(place, "the list is empty");
  if (keys.filter(({ kid }) => kid === undefined).length > keysTriedMax) {
    invalid(place, `at most ${keysTriedMax} keys may lack a "kid"; give the others as JWKs that have one`);
  }
  return keys;
}

/** An attacker who alters the response can sign in as any subject, so it must not cross a network in clear. */
export function parseJwksUrl(value: unknown, place: string): string {
  const text = textOf(value, textLengthMax, place);
  const url = URL.canParse(text) ? new URL(text) : null;
  if (url === null || url.protocol !== "https:" && !(url.protocol === "http:" && isLoopback(url))) {
    invalid(place, "it must be an https:// URL; http:// is accepted only for a loopback address");
  }
  if (url.username !== "" || url.password !== "") {
    invalid(place, "it must not contain a user name or password");
  }
  return url.href;
}
