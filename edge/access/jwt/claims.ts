/** Reads a JWT, and checks everything but its signature. No error quotes the token. */
import { CarillonError } from "../../../core/errors.ts";
import { fromBase64 } from "../../../services/memory/text.ts";
import { type Fields, shown } from "../../security/credentials/fields.ts";
import { clockToleranceMs, type Issuer } from "../../security/credentials/issuer.ts";
import { meets } from "../../security/credentials/requirements.ts";
import { type ClaimValues, claimValues, subjectLengthMax } from "../../security/credentials/subjects.ts";

export const jwtLengthMax = 8_192;
/** Providers sign other things with the same keys, such as logout tokens, and mark them with other types (RFC 8725). */
const accessTypes = /^(application\/)?(jwt|at\+jwt|jose|jws)$/i;
/** Identifies a logout token that has no type. */
const logoutEvent = "http://schemas.openid.net/event/backchannel-logout";

export interface Jwt {
  readonly header: Fields;
  readonly payload: Fields;
}

export interface CheckedClaims {
  readonly subject: string;
  readonly values: ClaimValues;
  readonly issuedAtMs: number;
  readonly existedAtMs: number;
  readonly expiresAtMs: number;
}

const utf8 = new TextDecoder("utf-8", { fatal: true });

/** Three parts, of which the first encodes a JSON object. */
export function looksLikeJwt(token: string): boolean {
  if (!token.startsWith("ey") && !token.startsWith("ew")) return false;
  const dot = token.indexOf(".");
  return dot !== -1 && token.includes(".", dot + 1);
}

export function invalidJwt(why: string): CarillonError {
  return new CarillonError("unauthenticated", `Cannot accept this JWT: ${why}`);
}

/** Throws `unauthenticated`. */
export function decode(token: string): Jwt {
  const [header, payload, signature, more] = token.split(".");
  const jwt = { header: objectIn(header), payload: objectIn(payload) };
  if (jwt.header !== null && jwt.payload !== null && signature !== undefined && more === undefined) {
    return jwt as Jwt;
  }
  throw invalidJwt("it is not a signed JWT in compact form");
}

/** Cognito and Clerk name only the application. A JWT that has an `aud` is for that audience alone. */
export function hasAudience({ aud, client_id, azp }: Fields, wanted: string): boolean {
  if (aud === undefined) return (client_id ?? azp) === wanted;
  return aud === wanted || Array.isArray(aud) && aud.includes(wanted);
}

/** Throws `unauthenticated`. */
export function checkClaims({ header, payload }: Jwt, issuer: Issuer, nowMs: number): CheckedClaims {
  if (!issuer.algorithms.includes(header.alg as string)) {
    throw invalidJwt(
      `its algorithm is not one of its issuer's: ${
        issuer.algorithms.join(", ")
      }; let the provider sign with one of these`,
    );
  }
  const { typ = "JWT" } = header;
  if (typeof typ !== "string" || !accessTypes.test(typ)) {
    throw invalidJwt('its "typ" is neither "JWT" nor "at+jwt"; send an access token');
  }
  if (logoutEvent in Object(payload.events)) throw invalidJwt("it is a logout token; send an access token");
  const subject = payload.sub;
  if (
    typeof subject !== "string" || subject === "" || subject.length > subjectLengthMax ||
    /\p{Surrogate}/u.test(subject)
  ) throw invalidJwt(`it needs the claim "sub", a string of 1 to ${subjectLengthMax} characters`);
  const expiresAtMs = timeIn(payload, "exp");
  const issuedAtMs = timeIn(payload, "iat");
  if (nowMs >= expiresAtMs) throw invalidJwt("it has expired; get a new one");
  // A JWT from the future would evade both the longest lifetime and the revocation of its subject.
  if (issuedAtMs > nowMs + clockToleranceMs) {
    throw invalidJwt(
      'its "iat" is in the future; it counts seconds, and the clocks of issuer and node must agree',
    );
  }
  if (payload.nbf !== undefined && timeIn(payload, "nbf") > nowMs + clockToleranceMs) {
    throw invalidJwt(
      'it is not valid yet, according to its "nbf"; wait, or correct the clocks of issuer and node',
    );
  }
  if (expiresAtMs - issuedAtMs > issuer.maxLifetimeMs) {
    const seconds = issuer.maxLifetimeMs / 1_000;
    const hours = Math.ceil((expiresAtMs - issuedAtMs) / 3_600_000);
    throw invalidJwt(
      `from "iat" to "exp" it is valid for more than ${seconds} s, its issuer's longest lifetime; ` +
        `shorten it at the provider, or repeat "carillon issuer create" with: --replace --max-lifetime ${hours}h`,
    );
  }
  const unmet = issuer.requires?.find((requirement) => !meets(payload, requirement));
  if (unmet !== undefined) {
    // The signature is not checked yet, so anyone could read a value that this named.
    const why = unmet.is === undefined
      ? "has a value that its issuer refuses"
      : "lacks the value that its issuer requires";
    throw invalidJwt(
      `its claim ${shown(unmet.claim)} ${why}; get another JWT, or compare it with: carillon issuer ls`,
    );
  }
  // `iat` is rounded down to a second, and the issuer's clock may be ahead.
  const existedAtMs = Math.min(issuedAtMs + 1_000, nowMs);
  return { subject, values: claimValues(payload, issuer.claims), issuedAtMs, existedAtMs, expiresAtMs };
}

function timeIn(payload: Fields, claim: string): number {
  const seconds = payload[claim];
  if (Number.isFinite(seconds)) return Math.floor(seconds as number * 1_000);
  throw invalidJwt(`it needs the claim "${claim}", a number of seconds since 1970`);
}

function objectIn(part: string = ""): Fields | null {
  const bytes = fromBase64(part);
  try {
    const value: unknown = bytes === null ? null : JSON.parse(utf8.decode(bytes));
    return typeof value === "object" && !Array.isArray(value) ? value as Fields | null : null;
  } catch {
    return null;
  }
}
