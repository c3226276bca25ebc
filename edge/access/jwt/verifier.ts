/**
 * Turns the JWTs of listed issuers into callers. Keys and algorithms come only from the credential: headers such as
 * `jwk` and `jku` are ignored. The steps run in the order of their cost, so that most refusals need no signature check.
 */
import { jwtVerify } from "jose/jwt/verify";
import { CarillonError } from "../../../core/errors.ts";
import { reasonOf } from "../../../core/reasons.ts";
import type { Runtime } from "../../runtime.ts";
import { grantList } from "../../security/credentials/grants.ts";
import { algorithmsOf, type PublicKey } from "../../security/credentials/public_key.ts";
import type { Grant, IssuerCredential } from "../../security/credentials/record.ts";
import { grantsOfSubject } from "../../security/credentials/subjects.ts";
import { parse } from "../../util/schema.ts";
import type { Verifier } from "../authenticator.ts";
import { type Caller, callerOf } from "../caller.ts";
import type { IssuerStatus } from "../telemetry.ts";
import { narrow } from "./allow.ts";
import { SignatureBudget } from "./budget.ts";
import {
  checkClaims,
  type CheckedClaims,
  decode,
  hasAudience,
  invalidJwt,
  type Jwt,
  jwtLengthMax,
  looksLikeJwt,
} from "./claims.ts";
import { fetchJwks } from "./jwks.ts";
import { jwksPauseMs, KeySet } from "./key_set.ts";
import { Recent } from "./recent.ts";
import type { SavedKeys } from "./saved_keys.ts";

export const verifiedJwtsMax = 10_000;
const refusedJwtsMax = 1_000;
/** Requests that wait for the JWKS of one issuer. */
export const waitingJwtsMax = 1_024;

export interface JwtVerifierOptions {
  /** Unix milliseconds. */
  readonly nowMs: () => number;
  readonly runtime: Runtime;
  /** CAs that providers may use besides the system's, as PEM. */
  readonly ca?: string | undefined;
  readonly saved: SavedKeys;
  readonly log?: (message: string) => void;
}

/** An issuer. It outlives changes of grants and revoked subjects, which therefore cost no signature checks. */
interface Source {
  credential: IssuerCredential;
  isListed: boolean;
  waitingForKeys: number;
  readonly keySet: KeySet;
}

/** A JWT that has passed every check but that of its signature. */
interface Candidate extends Jwt {
  readonly token: string;
  readonly source: Source;
  readonly claims: CheckedClaims;
  readonly address: string | null;
}

interface Verified {
  readonly source: Source;
  readonly key: PublicKey;
  readonly claims: CheckedClaims;
  readonly allow: readonly Grant[] | null;
  caller: Caller | null;
}

/** It applies until the issuer's keys change. */
interface Refused {
  readonly keys: readonly PublicKey[];
  readonly error: CarillonError;
}

export class JwtVerifier implements Verifier {
  /** Since the process started. */
  signatureChecks = 0;
  readonly recognizes = looksLikeJwt;
  readonly #options: JwtVerifierOptions;
  readonly #now: () => number;
  readonly #budget = new SignatureBudget();
  readonly #listeners = new Set<() => void>();
  /** All by token. Refusals have their own table, so that they cannot evict valid tokens. */
  readonly #verified = new Recent<Verified>(verifiedJwtsMax);
  readonly #refused = new Recent<Refused>(refusedJwtsMax);
  readonly #checking = new Map<string, Promise<Caller>>();
  /** Created once, because a flood gets it for nearly every request. */
  readonly #busy = new CarillonError(
    "overloaded",
    "Cannot verify this JWT now: this node is checking too many new ones; try again",
    { retryable: true, retryAfterMs: 1_000 },
  );
  #isClosed = false;
  #issuers: readonly IssuerCredential[] = [];
  /** By `iss`, in the order of their names. */
  #sources = new Map<unknown, Source[]>();

  constructor(options: JwtVerifierOptions) {
    this.#options = options;
    this.#now = options.runtime.clock.mono;
  }

  verify(
    token: string,
    issuers: readonly IssuerCredential[],
    address: () => string | null = () => null,
  ): Caller | null | Promise<Caller> {
    if (token.length > jwtLengthMax) {
      throw invalidJwt(
        `it is longer than ${jwtLengthMax} characters; let the provider omit large claims, such as groups`,
      );
    }
    this.follow(issuers);
    const verified = this.#verified.get(token);
    if (verified !== undefined && isKeyListed(verified)) return callerFor(token, verified);
    const jwt = decode(token);
    const source = this.#sources.get(jwt.payload.iss)?.find(({ credential }) =>
      hasAudience(jwt.payload, credential.issuer.aud)
    );
    if (source === undefined) return null;
    const claims = checkClaims(jwt, source.credential.issuer, this.#options.nowMs());
    const candidate = { header: jwt.header, payload: jwt.payload, token, source, claims, address: address() };
    const keys = keysFor(candidate);
    return keys.length > 0 ? this.#check(candidate, keys) : this.#afterRefresh(candidate);
  }

  /** Keeps the keys of these issuers current, so that the node has them before it needs them. */
  follow(issuers: readonly IssuerCredential[]): void {
    if (issuers === this.#issuers || this.#isClosed) return;
    // An empty first list may only mean that the credentials are not loaded yet, so the saved keys must stay.
    if (issuers.length + this.#issuers.length > 0) this.#adopt(issuers);
  }

  onWithdrawn(listener: () => void): void {
    this.#listeners.add(listener);
  }

  status(): IssuerStatus[] {
    return this.#listed.map(({ credential: { name, issuer, expiresAtMs = Infinity }, keySet }) => {
      const state = keySet.isPending ? "fetching" : keySet.problem === null ? "current" : "failing";
      const usable = keySet.keys.filter((key) =>
        algorithmsOf(key).some((alg) => issuer.algorithms.includes(alg))
      );
      return { name, state: this.#options.nowMs() >= expiresAtMs ? "expired" : state, keys: usable.length };
    });
  }

  /** Cancels the fetches, and waits until the keys are saved. */
  close(): Promise<void> {
    this.#isClosed = true;
    for (const { keySet } of this.#listed) keySet.close();
    return this.#options.saved.flush();
  }

  get #listed(): readonly Source[] {
    return [...this.#sources.values()].flat();
  }

  /** The provider may have begun to sign with a new key. */
  #afterRefresh(candidate: Candidate): Promise<Caller> {
    const { source } = candidate;
    const fetching = source.keySet.refresh();
    if (fetching === null) throw noKey(source);
    if (source.waitingForKeys >= waitingJwtsMax) throw this.#busy;
    source.waitingForKeys++;
    return fetching.then(() => {
      source.waitingForKeys--;
      const keys = keysFor(candidate);
      if (keys.length === 0) throw noKey(source);
      return this.#check(candidate, keys);
    });
  }

  #check(candidate: Candidate, keys: readonly PublicKey[]): Promise<Caller> {
    const { token, source, address } = candidate;
    const refused = this.#refused.get(token);
    if (refused?.keys === source.keySet.keys) {
      // The provider may have replaced a key without changing its id.
      void source.keySet.refresh();
      throw refused.error;
    }
    let checking = this.#checking.get(token);
    if (checking !== undefined) return checking;
    if (!this.#budget.take(address, subjectOf(candidate), this.#now(), this.#checking.size)) throw this.#busy;
    checking = this.#checkSignature(candidate, keys).finally(() => this.#checking.delete(token));
    this.#checking.set(token, checking);
    return checking;
  }

  async #checkSignature(candidate: Candidate, candidates: readonly PublicKey[]): Promise<Caller> {
    const { token, source, claims, payload, address } = candidate;
    const { keys } = source.keySet;
    const refuse = (why: string): never => {
      const error = invalidJwt(why);
      this.#refused.set(token, { keys, error });
      throw error;
    };
    for (const key of candidates) {
      this.signatureChecks++;
      if (!await isSigned(candidate, key)) continue;
      let allow: readonly Grant[] | null = null;
      try {
        if (payload.allow !== undefined) allow = parse(grantList, payload.allow, 'its claim "allow"');
      } catch (error) {
        const invalid = reasonOf(error);
        refuse(invalid ? `${invalid.subject}: ${invalid.text}` : (error as Error).message);
      }
      const verified = { source, key, claims, allow, caller: null };
      this.#verified.set(token, verified);
      this.#budget.noteValid(subjectOf(candidate));
      return callerFor(token, verified);
    }
    this.#budget.noteForged(address, this.#now());
    void source.keySet.refresh();
    return refuse("its signature is not valid for any key of its issuer");
  }

  #adopt(issuers: readonly IssuerCredential[]): void {
    const settingsOf = ({ name, issuer }: IssuerCredential): string => JSON.stringify([name, issuer]);
    const before = new Map(
      this.#listed.map((one) => [settingsOf(one.credential), one]),
    );
    for (const source of before.values()) source.isListed = false;
    this.#issuers = issuers;
    this.#sources = new Map();
    for (const credential of issuers) {
      const source = before.get(settingsOf(credential)) ?? this.#newSource(credential);
      source.credential = credential;
      source.isListed = true;
      const { iss } = credential.issuer;
      this.#sources.set(iss, [...this.#sources.get(iss) ?? [], source]);
    }
    for (const { isListed, keySet } of before.values()) if (!isListed) keySet.close();
    this.#options.saved.keepOnly(issuers.map(({ issuer }) => issuer));
  }

  #newSource(credential: IssuerCredential): Source {
    const { name, issuer } = credential;
    const { ca, saved, runtime } = this.#options;
    const keySet = new KeySet(issuer, {
      download: (closing) => fetchJwks(issuer, ca, closing, runtime),
      saved: () => saved.of(issuer),
      onFetched: (keys) => saved.set(issuer, keys),
      onWithdrawn: () => this.#listeners.forEach((listener) => listener()),
      after: runtime.clock.after,
      now: this.#now,
      onProblem: (reason) => {
        this.#options.log?.(
          reason === null
            ? `Fetched the JWKS of issuer "${name}" again`
            : `Cannot fetch the JWKS of issuer "${name}": ${reason}; its last keys stay in use`,
        );
      },
    });
    return { credential, isListed: true, waitingForKeys: 0, keySet };
  }
}

function isKeyListed({ source, key }: Verified): boolean {
  return source.isListed && source.keySet.keys.includes(key);
}

function keysFor({ source, header }: Candidate): readonly PublicKey[] {
  return source.keySet.candidates(header.alg as string, header.kid);
}

/** Names of credentials contain no space. */
function subjectOf({ source, claims }: Candidate): string {
  return `${source.credential.name} ${claims.subject}`;
}

/** The audience and the times have been checked, and the times are checked again for every request. */
async function isSigned({ token, source }: Candidate, key: PublicKey): Promise<boolean> {
  const { iss: issuer, algorithms } = source.credential.issuer;
  const options = { issuer, algorithms: [...algorithms], clockTolerance: Number.MAX_SAFE_INTEGER };
  return await jwtVerify(token, key, options).then(() => true, () => false);
}

function callerFor(token: string, verified: Verified): Caller {
  const { source: { credential }, claims, allow, caller } = verified;
  if (caller?.credential === credential) return caller;
  const granted = grantsOfSubject(credential.grants, claims.subject, claims.values);
  const grants = allow === null
    ? granted
    : narrow(granted, grantsOfSubject(allow, claims.subject, claims.values));
  return verified.caller = callerOf(token, credential, {
    ...claims,
    grants,
    isKeyListed: () => isKeyListed(verified),
  });
}

/** The caller is not told why a fetch failed, since that would describe another server's response. */
function noKey({ keySet, credential }: Source): CarillonError {
  if (keySet.problem === null) {
    return invalidJwt(
      'its issuer has no key for its "kid" and "alg"; get a new JWT, or check the keys in: carillon issuer ls',
    );
  }
  return new CarillonError(
    "unreachable",
    `Cannot verify this JWT: this node cannot fetch the keys of issuer "${credential.name}"; ` +
      "try again later. The node's log has the reason",
    { retryable: true, retryAfterMs: jwksPauseMs },
  );
}
