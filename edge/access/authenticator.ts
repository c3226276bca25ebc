/** Turns tokens into callers, and tells open requests when their caller is revoked, expires or loses a right. */
import { CarillonError } from "../../core/errors.ts";
import { type Credential, type IssuerCredential, rootName } from "../security/credentials/record.ts";
import { hashOf, isGenerated } from "../security/credentials/secret.ts";
import type { CredentialStore } from "../security/credentials/store.ts";
import { grantsOfSubject } from "../security/credentials/subjects.ts";
import type { Timers } from "../util/timer.ts";
import { type Caller, callerOf, expiryOf, rootCaller } from "./caller.ts";
import { forbidden, type Need } from "./needs.ts";
import { Rights } from "./rights.ts";
import { tokenRevoked, type Tokens } from "./tokens.ts";

/** Requests that wait for a catch-up. They are not admitted yet, so they cannot crowd out valid callers. */
export const unverifiedRequestsMax = 1_024;
/** Timers are monotonic, so a long one would miss a step of the wall clock. */
const expiryCheckMsMax = 60_000;

/** Verifies the tokens of issuers. */
export interface Verifier {
  /** Whether the token has the form of a JWT. */
  recognizes(token: string): boolean;
  /**
   * Returns a caller from `callerOf`, without a promise if it is cached. Null if none of the issuers is the token's; the
   * node then catches up and asks once more. Throws `unauthenticated` or `overloaded`. The result is checked for expiry
   * and revocation afterwards.
   */
  verify(
    token: string,
    issuers: readonly IssuerCredential[],
    address?: () => string | null,
  ): Caller | null | Promise<Caller | null>;
  /** Calls the listener after an issuer has withdrawn a key. */
  onWithdrawn(listener: () => void): void;
}

export interface AuthenticatorOptions {
  readonly clock: Timers;
  readonly tokens: Tokens;
  readonly credentials: CredentialStore;
  readonly verifier?: Verifier | undefined;
  /** The error for an unknown token while a restore may still bring its credential; otherwise null. */
  readonly restoreRefusal?: () => CarillonError | null;
  /** Unix milliseconds. */
  readonly nowMs: () => number;
}

const anonymous = rootCaller(null);
const noNeeds: readonly Need[] = [];
const unlistedIssuer =
  `no issuer is listed for this JWT's "iss" and "aud" (without "aud": its "client_id" or "azp"); ` +
  "they must match exactly, so compare them with: carillon issuer ls";

// Created once, because a flood gets one of them for nearly every request.
const foreignToken = unauthenticated("the token is not one of this node's");
const busy = new CarillonError(
  "overloaded",
  "Cannot verify the token now: this node does not know it, and is busy with other unknown tokens",
  { retryable: true, retryAfterMs: 1_000 },
);

export class Authenticator {
  /** How often tokens or credentials have changed. A request compares it to see whether that happened while it waited. */
  changes = 0;
  readonly #options: AuthenticatorOptions;
  /** By token. Only accepted tokens get here, so it is no larger than the list of credentials. */
  readonly #callers = new Map<string, Caller>();
  /** By the name of the credential. */
  readonly #certified = new Map<string, Caller>();
  readonly #watchers = new Set<() => void>();
  readonly #revokedSubjects = new WeakMap<Credential, ReadonlyMap<string, number>>();
  #unverified = 0;

  constructor(options: AuthenticatorOptions) {
    this.#options = options;
    const changed = (): void => {
      this.changes++;
      this.#callers.clear();
      this.#certified.clear();
      for (const check of [...this.#watchers]) check();
    };
    options.tokens.onChange(changed);
    options.credentials.onChange(changed);
    options.verifier?.onWithdrawn(changed);
  }

  get requiresToken(): boolean {
    return !this.#options.tokens.none;
  }

  /** Returns a promise only for a token that this node has not verified yet. Throws `unauthenticated`, or 429 or 503. */
  identify(
    token: string | null,
    tokenField: string,
    address?: () => string | null,
  ): Caller | Promise<Caller> {
    const { tokens, credentials, verifier } = this.#options;
    if (tokens.none) return anonymous;
    if (token === null) throw unauthenticated(`the request has no ${tokenField}`);
    const known = this.#known(token);
    if (known !== null) return this.#checked(known);
    if (verifier?.recognizes(token)) {
      const verify = (): ReturnType<Verifier["verify"]> =>
        verifier.verify(token, credentials.issuers, address);
      const accept = (caller: Caller | null): Caller | Promise<Caller> =>
        caller === null ? this.#afterCatchUp(verify, unlistedIssuer) : this.#checked(caller);
      const verified = verify();
      return verified instanceof Promise ? verified.then(accept) : accept(verified);
    }
    if (!isGenerated(token)) throw foreignToken;
    return this.#afterCatchUp(() => this.#known(token), "the token is unknown, or has been revoked");
  }

  /** The caller that a verified client certificate names. An issuer is not one: its grants need a subject. */
  certify(name: string, rootToken: string): Caller | Promise<Caller> {
    if (name === rootName) return this.identify(rootToken, "token");
    const find = (): Caller | null => {
      const credential = this.#options.credentials.named(name);
      if (credential?.hash === undefined) return null;
      if (!this.#certified.has(name)) this.#certified.set(name, callerOf(rootToken, credential));
      return this.#certified.get(name)!;
    };
    const known = find();
    if (known !== null) return this.#checked(known);
    return this.#afterCatchUp(
      find,
      `no token is named ${JSON.stringify(name)}, the common name of the certificate`,
    );
  }

  /** Like `identify`, for routes that need no token: it neither waits nor throws. */
  peek(token: string | null): Caller | null {
    if (this.#options.tokens.none) return anonymous;
    const caller = token === null ? null : this.#known(token);
    return caller !== null && this.refusal(caller, noNeeds) === null ? caller : null;
  }

  /** Why a caller that was allowed these needs must stop now; null if it may continue. */
  refusal(caller: Caller, needs: readonly Need[]): CarillonError | null {
    const { tokens, credentials, nowMs } = this.#options;
    const { name, credential, claims } = caller;
    if (credential === null) return tokens.accepts(caller.token) ? null : tokenRevoked();
    const current = credentials.named(name);
    if (current === undefined || current !== credential && !acceptsSameTokens(credential, current)) {
      return ended(name, "has been revoked");
    }
    const expiresAtMs = expiryOf(current, claims);
    if (expiresAtMs !== Infinity && nowMs() >= expiresAtMs) {
      return ended(name, `expired at ${new Date(expiresAtMs).toISOString()}`);
    }
    if (claims !== null) {
      const revokedAtMs = this.#revokedAtMs(current, claims.subject);
      if (claims.issuedAtMs <= revokedAtMs) {
        return ended(
          name,
          `has been revoked for its subject, like all issued until ${new Date(revokedAtMs).toISOString()}`,
        );
      }
      if (!claims.isKeyListed()) return ended(name, "was signed with a key that its issuer has withdrawn");
    }
    if (current === credential || needs.length === 0) return null;
    const rights = new Rights(
      claims === null ? current.grants : grantsOfSubject(current.grants, claims.subject, claims.values),
      caller.rights.atAdapter,
    );
    const missing = needs.find((need) => !rights.allows(need));
    return missing === undefined ? null : forbidden(missing, name);
  }

  /** Calls `end` once, when `refusal` returns an error, which may be now. Returns a function that unsubscribes. */
  watch(caller: Caller, needs: () => readonly Need[], end: (reason: CarillonError) => void): () => void {
    const { clock, credentials, nowMs } = this.#options;
    let cancelTimer = (): void => {};
    const unwatch = (): void => {
      cancelTimer();
      this.#watchers.delete(check);
    };
    const check = (): void => {
      if (!this.#watchers.has(check)) return;
      cancelTimer();
      const reason = this.refusal(caller, needs());
      if (reason !== null) {
        unwatch();
        return end(reason);
      }
      const expiresAtMs = expiryOf(credentials.named(caller.name), caller.claims);
      if (expiresAtMs !== Infinity) {
        cancelTimer = clock.after(Math.min(Math.max(1, expiresAtMs - nowMs()), expiryCheckMsMax), check);
      }
    };
    this.#watchers.add(check);
    check();
    return unwatch;
  }

  #known(token: string): Caller | null {
    const cached = this.#callers.get(token);
    if (cached !== undefined) return cached;
    const { tokens, credentials, verifier } = this.#options;
    let caller: Caller;
    if (tokens.accepts(token)) caller = rootCaller(token);
    else {
      const credential = verifier?.recognizes(token) ? undefined : credentials.withHash(hashOf(token));
      if (credential === undefined) return null;
      caller = callerOf(token, credential);
    }
    this.#callers.set(token, caller);
    return caller;
  }

  #checked(caller: Caller): Caller {
    // A cached root caller is valid, because the cache is cleared at every change.
    const reason = caller.credential === null ? null : this.refusal(caller, noNeeds);
    if (reason !== null) throw reason;
    return caller;
  }

  /** The credential may be so new that it has not reached this node. */
  #afterCatchUp(find: () => ReturnType<Verifier["verify"]>, whyNot: string): Promise<Caller> {
    if (this.#unverified >= unverifiedRequestsMax) throw busy;
    return this.#catchUp(find, whyNot);
  }

  async #catchUp(find: () => ReturnType<Verifier["verify"]>, whyNot: string): Promise<Caller> {
    // Asked first, because the restore may end right after the catch-up.
    const refusal = this.#options.restoreRefusal?.();
    this.#unverified++;
    // Even a catch-up that fails may have loaded the credentials of this node's replica.
    const failure = await this.#options.credentials.catchUp().then(() => null, (error: unknown) => error);
    this.#unverified--;
    const caller = await find();
    if (caller === null) throw refusal ?? failure ?? unauthenticated(whyNot);
    return this.#checked(caller);
  }

  #revokedAtMs(credential: Credential, subject: string): number {
    if (credential.issuer === undefined || credential.revokedSubjects === undefined) return -Infinity;
    let times = this.#revokedSubjects.get(credential);
    if (times === undefined) {
      times = new Map(credential.revokedSubjects.map(({ subject, atMs }) => [subject, atMs]));
      this.#revokedSubjects.set(credential, times);
    }
    return times.get(subject) ?? -Infinity;
  }
}

function acceptsSameTokens(a: Credential, b: Credential): boolean {
  return a.hash === b.hash && JSON.stringify(a.issuer) === JSON.stringify(b.issuer);
}

function unauthenticated(why: string): CarillonError {
  return new CarillonError("unauthenticated", `Cannot authenticate: ${why}`);
}

function ended(credential: string, how: string): CarillonError {
  return new CarillonError(
    "unauthenticated",
    `Cannot continue: this token of credential "${credential}" ${how}; use a current one`,
    { facts: { credential } },
  );
}
