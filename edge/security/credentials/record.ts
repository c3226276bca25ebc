/** Credentials, as they are stored, exported and sent over HTTP. Clients import this file too. */
import {
  about,
  integer,
  object,
  optional,
  prepared,
  refined,
  reject,
  type Schema,
  type Static,
  text,
} from "../../util/schema.ts";
import { fields, listUpTo, textUpTo } from "./fields.ts";
import { type Grant, grantList } from "./grants.ts";
import { Issuer } from "./issuer.ts";
import { checkPlaceholders, subjectLengthMax } from "./subjects.ts";

export type { Grant };

export const revokedSubjectsMax = 5_000;
const limitMax = 1_000_000_000;
/** Up to the end of the year 9999, after which dates have another format. */
const timeMs = integer(0, 253_402_300_799_999);

/** An invalid name is not shown, because it may be a token that was passed in the wrong place. */
export const credentialName = prepared((name) => {
  if (typeof name !== "string" || !/^[A-Za-z0-9][\w.-]{0,39}$/.test(name)) {
    reject('it takes 1 to 40 letters, digits, "_", "." or "-", and starts with a letter or digit');
  }
  return name === rootName || name === anonymousName ? reject(`"${name}" is reserved`) : name;
}, text);

export const subjectName = refined(textUpTo(subjectLengthMax), (value) => value || reject("it is empty"));

export type CredentialTerms = Static<typeof CredentialTerms>;
export const CredentialTerms = object({
  grants: grantList,
  expiresAtMs: optional(timeMs, "Unix milliseconds, by each node's own clock. Default: never."),
  rate: optional(
    integer(1, limitMax),
    "Requests per second at each node; for an issuer, of each subject. Default: no limit.",
  ),
  streams: optional(
    integer(0, limitMax),
    "Open streams and waiting requests at each node; for an issuer, of each subject. Default: no limit.",
  ),
}, "What a credential allows, and for how long.");

export interface TokenCredential extends CredentialTerms {
  readonly name: string;
  /** `sha256:` and the hash of the token in 64 hex digits. */
  readonly hash: string;
  readonly issuer?: undefined;
}

/** Accepts the JWTs of an identity provider. Its grants may contain `{sub}`, and the placeholders of `issuer.claims`. */
export interface IssuerCredential extends CredentialTerms {
  readonly name: string;
  readonly issuer: Issuer;
  readonly hash?: undefined;
  /** A subject's JWTs are refused if they were issued at or before `atMs`. */
  readonly revokedSubjects?: readonly { readonly subject: string; readonly atMs: number }[] | undefined;
}

export type Credential = TokenCredential | IssuerCredential;
/** The fields are in a fixed order, so that equal credentials have equal JSON. */
export const Credential: Schema<Credential> = refined(
  fields({
    name: credentialName,
    hash: optional(text, "`sha256:` and the token's hash in hex."),
    issuer: optional(Issuer, "Instead of `hash`."),
    ...CredentialTerms.entries,
    revokedSubjects: optional(
      prepared(
        (value) => value ?? [],
        listUpTo(revokedSubjectsMax, fields({ subject: subjectName, atMs: timeMs })),
      ),
    ),
  }),
  ({ revokedSubjects, ...credential }) => {
    const { hash, issuer, grants } = credential;
    if (grants.length === 0) reject("it needs at least one grant");
    checkPlaceholders(grants, issuer !== undefined, issuer?.claims);
    if (issuer !== undefined) {
      if (hash !== undefined) reject("it has both a hash and an issuer");
      return { ...credential, ...revokedSubjects?.length && { revokedSubjects } } as IssuerCredential;
    }
    if (revokedSubjects !== undefined) reject("only an issuer has revokedSubjects");
    if (/^sha256:[0-9a-f]{64}$/.test(hash ?? "")) return credential as TokenCredential;
    reject('its hash must be "sha256:" and the SHA-256 hash of the token, in 64 lowercase hex digits');
  },
);

export type Identity = Static<typeof Identity>;
export const Identity = object({
  name: about(
    text,
    "A credential's name; `root` for a root token, and `anonymous` at a node without tokens.",
  ),
  subject: optional(text, "The `sub` claim of a JWT."),
  ...CredentialTerms.entries,
}, "What a caller may know about itself.");

export const rootName = "root";
export const anonymousName = "anonymous";

/** The grants of `--read-only`. */
export const readOnlyGrants: readonly Grant[] = [
  { kind: "keys", prefix: "", rights: ["read"] },
  { kind: "logs", prefix: "", rights: ["read"] },
  { kind: "groups", prefix: "", rights: ["listen"] },
  { kind: "cluster", rights: ["observe"] },
];

/** Every right on data, and none on the cluster. */
export const dataGrants: readonly Grant[] = [
  { kind: "keys", prefix: "", rights: ["write"] },
  { kind: "logs", prefix: "", rights: ["append", "consume", "manage"] },
  { kind: "groups", prefix: "", rights: ["send", "listen"] },
];
