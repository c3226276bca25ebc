/** An authenticated caller. Making one compiles its grants, so it is cached for as long as its token is valid. */
import type { CarillonError } from "../../core/errors.ts";
import type { Holder } from "../../services/call/peers/trail.ts";
import { tenantLength } from "../../services/machines/idempotency/tenant.ts";
import { toBase64Url } from "../../services/memory/text.ts";
import {
  anonymousName,
  type Credential,
  type Grant,
  type Identity,
  rootName,
} from "../security/credentials/record.ts";
import { sha256 } from "../security/credentials/secret.ts";
import { type ClaimValues, omissionHint } from "../security/credentials/subjects.ts";
import { forbidden, type Need } from "./needs.ts";
import { adminGrants, Rights } from "./rights.ts";

export interface Caller {
  /** The access token that was accepted; null if the node has no tokens. */
  readonly token: string | null;
  /** The name of its credential, or `root` or `anonymous`. */
  readonly name: string;
  /** As it was when the token was accepted. Null for root and anonymous callers. */
  readonly credential: Credential | null;
  /** Null unless the token is a JWT. */
  readonly claims: Claims | null;
  readonly rights: Rights;
  /** Identifies name and subject in idempotency keys and limits. Empty if there is no credential. */
  readonly scope: string;
  /** Identifies the values of the placeholders besides `{sub}` in idempotency keys, if its issuer has any. */
  readonly tenant?: string | undefined;
  /** Identifies the issuer of a JWT without a tenant in idempotency keys. */
  readonly issuer?: string | undefined;
  /** Its token, or else the tenant of its JWT, or else the subject. Absent if there is no credential. */
  readonly holder?: Holder;
}

/** What a verified JWT says. */
export interface Claims {
  readonly subject: string;
  readonly values?: ClaimValues;
  readonly issuedAtMs: number;
  /** The earliest time at which it is known to have existed. */
  readonly existedAtMs: number;
  readonly expiresAtMs: number;
  /** The issuer's grants for this subject (`grantsOfSubject`), possibly narrowed by the JWT. */
  readonly grants: readonly Grant[];
  /** Whether the issuer still has the key that signed it. */
  readonly isKeyListed: () => boolean;
}

const everything = new Rights(adminGrants);

export function rootCaller(token: string | null): Caller {
  const name = token === null ? anonymousName : rootName;
  return { token, name, credential: null, claims: null, rights: everything, scope: "" };
}

export function callerOf(token: string, credential: Credential, claims: Claims | null = null): Caller {
  const { name } = credential;
  const scope = scopeOf(name, claims?.subject);
  const tenant = claims?.values?.size
    ? toBase64Url(sha256(JSON.stringify([...claims.values]))).slice(0, tenantLength)
    : undefined;
  return {
    token,
    name,
    credential,
    claims,
    rights: new Rights((claims ?? credential).grants),
    scope,
    tenant,
    issuer: claims === null || tenant !== undefined ? undefined : scopeOf(name).slice(0, tenantLength),
    holder: claims === null
      ? { id: name, credential: name }
      : { id: `${name}/${tenant ?? scope}`, credential: name, subject: claims.subject },
  };
}

/** See `Caller.scope`. */
export function scopeOf(name: string, subject?: string): string {
  return toBase64Url(sha256(JSON.stringify([name, subject ?? null])).subarray(0, 12));
}

const adapterCallers = new WeakMap<Caller, Caller>();

/** The caller with its grants on internal entries. */
export function atAdapter(caller: Caller): Caller {
  if (!caller.rights.needsAdapter) return caller;
  if (!adapterCallers.has(caller)) {
    adapterCallers.set(caller, { ...caller, rights: new Rights(caller.rights.grants, true) });
  }
  return adapterCallers.get(caller)!;
}

/** The error for a missing right. It names a claim that has cost a JWT such a grant. */
export function forbiddenTo({ name, credential, claims }: Caller, need: Need): CarillonError {
  if (credential === null || claims === null) return forbidden(need, name);
  const kind = ({ keys: "keys", log: "logs", catalog: "logs", group: "groups", cluster: "cluster" } as const)[
    need.resource
  ];
  const { grants, issuer } = credential;
  return forbidden(need, name, omissionHint(grants, kind, claims.subject, claims.values, issuer?.claims));
}

/** Infinity if it never expires. */
export function expiryOf(credential: Credential | null | undefined, claims: Claims | null): number {
  return Math.min(credential?.expiresAtMs ?? Infinity, claims?.expiresAtMs ?? Infinity);
}

export function identityOf({ name, credential, claims, rights }: Caller): Identity {
  const expiresAtMs = expiryOf(credential, claims);
  return {
    name,
    ...claims !== null && { subject: claims.subject },
    grants: rights.grants,
    ...expiresAtMs !== Infinity && { expiresAtMs },
    ...credential?.rate !== undefined && { rate: credential.rate },
    ...credential?.streams !== undefined && { streams: credential.streams },
  };
}
