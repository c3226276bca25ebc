// Written by `npm run reference`: change the schemas of the same names instead.
import type { Grant } from "../../security/credentials/grants.ts";

export interface AuditRecord {
  /** Unique, and sorts by `at`. */
  readonly id: string;
  /** When the request began, by the clock of `node` (RFC 3339). */
  readonly at: string;
  /** The node that served the request. */
  readonly node: string;
  /** The name of a credential, `root`, or `anonymous` at a node without tokens. */
  readonly by: string;
  /** The `sub` claim, if the caller sent a JWT. */
  readonly subject?: string;
  /** The name of the `Admin` method, such as `removeNode`. */
  readonly action: string;
  /** The node, group, key or credential that the action names; empty if there is none. */
  readonly target: string;
  /** The other arguments, as text for people. */
  readonly details: string;
  /** `unknown`: the request is still running, has timed out, or its node stopped before it could record the result. */
  readonly outcome: "applied" | "none" | "unknown";
  /** The error code, if the request failed. */
  readonly error?: string;
}

export interface Issuer {
  /** The required `iss` claim. */
  readonly iss: string;
  /** The required `aud` claim. */
  readonly aud: string;
  readonly algorithms: readonly string[];
  /** The longest time from `iat` to `exp`. */
  readonly maxLifetimeMs: number;
  /** The URL of a JWKS, or of a discovery document that names one. */
  readonly jwks?: string;
  /** Instead of `jwks`: public JWKs. */
  readonly keys?: readonly PublicKey[];
  /** Placeholders for its grants besides `{sub}`, and the claim that each stands for. */
  readonly claims?: Readonly<Record<string, string>>;
  /** A JWT is refused unless it meets all of these. */
  readonly requires?: readonly {
    /** Dots separate the names of nested claims. */
    readonly claim: string;
    /** The claim must have this value, or be a list that contains it. */
    readonly is?: string;
    /** Instead of `is`: the opposite, which also holds if the claim is absent. */
    readonly isNot?: string;
  }[];
}

export interface PublicKey {
  readonly kty: string;
  readonly crv?: string;
  readonly x?: string;
  readonly y?: string;
  readonly n?: string;
  readonly e?: string;
  readonly kid?: string;
  readonly alg?: string;
}

/** What a credential allows, and for how long. */
export interface CredentialTerms {
  readonly grants: readonly Grant[];
  /** Unix milliseconds, by each node's own clock. Default: never. */
  readonly expiresAtMs?: number | undefined;
  /** Requests per second at each node; for an issuer, of each subject. Default: no limit. */
  readonly rate?: number | undefined;
  /** Open streams and waiting requests at each node; for an issuer, of each subject. Default: no limit. */
  readonly streams?: number | undefined;
}

/** What a caller may know about itself. */
export interface Identity {
  /** A credential's name; `root` for a root token, and `anonymous` at a node without tokens. */
  readonly name: string;
  /** The `sub` claim of a JWT. */
  readonly subject?: string | undefined;
  readonly grants: readonly Grant[];
  /** Unix milliseconds, by each node's own clock. Default: never. */
  readonly expiresAtMs?: number | undefined;
  /** Requests per second at each node; for an issuer, of each subject. Default: no limit. */
  readonly rate?: number | undefined;
  /** Open streams and waiting requests at each node; for an issuer, of each subject. Default: no limit. */
  readonly streams?: number | undefined;
}

/** For the compiler's comparison with the schemas. */
export interface CredentialsTypes {
  AuditRecord: AuditRecord;
  Issuer: Issuer;
  PublicKey: PublicKey;
  CredentialTerms: CredentialTerms;
  Identity: Identity;
}
