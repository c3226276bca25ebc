/**
 * The current public keys of one issuer: those of its credential, or the last JWKS that this node has fetched.
 *
 * The node fetches the JWKS itself, to bound the size of the response and to keep the last keys through an outage.
 */
import { type Issuer, keysTriedMax } from "../../security/credentials/issuer.ts";
import { algorithmsOf, type PublicKey } from "../../security/credentials/public_key.ts";

/** A JWKS is fetched this often, also by an idle node. That bounds how long a withdrawn key works. */
export const jwksRefreshMs = 60_000;
const retryMs = 10_000;
/** The pause between fetches that JWTs cause, however many name unknown keys. */
export const jwksPauseMs = 5_000;

export interface KeySetOptions {
  readonly download: (closing: AbortSignal) => Promise<readonly PublicKey[]>;
  /** The keys of an earlier incarnation. They may have been withdrawn since, so they apply only if the first fetch fails. */
  readonly saved: () => readonly PublicKey[];
  readonly onFetched: (keys: readonly PublicKey[]) => void;
  /** Called after a key has left `keys`. */
  readonly onWithdrawn: () => void;
  readonly after: (ms: number, callback: () => void) => () => void;
  /** Monotonic milliseconds. */
  readonly now: () => number;
  /** Called when fetches begin to fail, when the reason changes, and with null when they succeed again. */
  readonly onProblem: (reason: string | null) => void;
}

export class KeySet {
  /** The same array until the keys change, and a key is the same object for as long as it is listed. */
  keys: readonly PublicKey[];
  /** Why the last fetch failed; null if it did not. */
  problem: string | null = null;
  /** The first fetch has not ended. */
  isPending: boolean;
  readonly #options: KeySetOptions;
  readonly #closing = new AbortController();
  #isFollowing: boolean;
  #cancelFetch = (): void => {};
  #pausedUntil = -Infinity;
  #fetching: Promise<void> | null = null;

  constructor({ keys = [], jwks }: Issuer, options: KeySetOptions) {
    // Copies, because jose freezes the keys that it is given.
    this.keys = keys.map((key) => ({ ...key }));
    this.#options = options;
    this.isPending = this.#isFollowing = jwks !== undefined;
    if (this.#isFollowing) this.#download(0);
  }

  /** The keys that may have signed a JWT with this header. A key without an id matches every id. */
  candidates(alg: string, kid: unknown): readonly PublicKey[] {
    const usable = this.keys.filter((key) => algorithmsOf(key).includes(alg));
    const named = kid === undefined ? usable : usable.filter((key) => key.kid === kid);
    return (named.length > 0 ? named : usable.filter((key) => key.kid === undefined)).slice(0, keysTriedMax);
  }

  /** Returns the fetch in progress, which never rejects; null if none may start now. */
  refresh(): Promise<void> | null {
    if (this.#isFollowing && this.#fetching === null && this.#options.now() >= this.#pausedUntil) {
      this.#download(jwksPauseMs);
    }
    return this.#fetching;
  }

  close(): void {
    this.#isFollowing = false;
    this.#closing.abort();
    this.#cancelFetch();
  }

  /** No pause follows a scheduled fetch, or it would delay the first use of a new key. */
  #download(pauseMs: number): void {
    const { download, saved } = this.#options;
    this.#cancelFetch();
    this.#fetching = download(this.#closing.signal).then(
      (keys) => this.#finish(keys, null, pauseMs),
      (error: Error) => this.#finish(this.isPending ? saved() : this.keys, error.message, pauseMs),
    );
  }

  #finish(keys: readonly PublicKey[], problem: string | null, pauseMs: number): void {
    const { now, after, onFetched, onProblem } = this.#options;
    this.#fetching = null;
    if (!this.#isFollowing) return;
    this.isPending = false;
    this.#pausedUntil = now() + pauseMs;
    this.#cancelFetch = after(problem === null ? jwksRefreshMs : retryMs, () => this.#download(0));
    if (problem === null) onFetched(keys);
    if (problem !== this.problem) onProblem(problem);
    this.problem = problem;
    this.#adopt(keys);
  }

  #adopt(fetched: readonly PublicKey[]): void {
    const before = this.keys;
    const known = new Map(before.map((key) => [JSON.stringify(key), key]));
    const keys = [...new Map(fetched.map((key) => [JSON.stringify(key), key]))]
      .map(([json, key]) => known.get(json) ?? key);
    if (keys.length !== before.length || keys.some((key, at) => key !== before[at])) this.keys = keys;
    if (before.some((key) => !keys.includes(key))) this.#options.onWithdrawn();
  }
}
