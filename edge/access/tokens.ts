/**
 * The access tokens of a node. They can be rotated while it runs: a new token is listed together with the old one until
 * all clients have it. A stream whose token has been removed is ended.
 */
import { CarillonError } from "../../core/errors.ts";
import { errorFrom } from "../../core/reasons.ts";

export interface TokenChange {
  readonly added: number;
  readonly gone: number;
}

export class Tokens {
  #tokens: readonly string[] = [];
  readonly #listeners = new Set<() => void>();

  constructor(tokens: readonly string[] = []) {
    this.#tokens = tokens;
  }

  /** True if there are no tokens; then requests need none. */
  get none(): boolean {
    return this.#tokens.length === 0;
  }

  /** Takes the same time for every wrong token, so that timing does not reveal a prefix. */
  accepts(sent: string | null): boolean {
    if (this.none) return true;
    if (sent === null) return false;
    let matches = 0;
    for (const token of this.#tokens) matches |= Number(sameText(sent, token));
    return matches === 1;
  }

  change(tokens: readonly string[]): TokenChange {
    const added = tokens.filter((token) => !this.#tokens.includes(token)).length;
    const gone = this.#tokens.filter((token) => !tokens.includes(token)).length;
    this.#tokens = tokens;
    if (added + gone > 0) { for (const listener of this.#listeners) listener(); }
    return { added, gone };
  }

  onChange(listener: () => void): void {
    this.#listeners.add(listener);
  }
}

export function tokenRevoked(): CarillonError {
  return new CarillonError(
    "unauthenticated",
    "Cannot continue: the access token has been removed; use a current one",
  );
}

/** See `PeerTransport.checkToken`. A peer call has no rights of its own, so only a root token will do. */
export function checkPassedToken(tokens: Tokens, token: string): void {
  if (tokens.accepts(token)) return;
  throw errorFrom("unauthenticated", {
    action: "authenticate",
    text:
      "the node that has the data requires a token, and the node that was called has none to check it with",
    remark: "; nothing was done, so send a root token, or give that node the cluster's token (listen.token)",
  });
}

function sameText(a: string, b: string): boolean {
  let difference = a.length ^ b.length;
  for (let at = 0; at < b.length; at++) difference |= a.charCodeAt(at) ^ b.charCodeAt(at);
  return difference === 0;
}
