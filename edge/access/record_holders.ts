/** Names the holders of idempotency records, of which a replica knows only a hash. */
import type { Holder } from "../../services/call/peers/trail.ts";
import { holderNumber, withTenant } from "../../services/machines/idempotency/tenant.ts";
import type { Credential } from "../security/credentials/record.ts";
import type { CredentialStore } from "../security/credentials/store.ts";
import { type Caller, scopeOf } from "./caller.ts";
import { rootHolder } from "./share.ts";

const recentMax = 1_024;

export class RecordHolders {
  readonly #credentials: Pick<CredentialStore, "tokens">;
  readonly #ofTokens = new WeakMap<Credential, number>();
  /** The holders of JWTs cannot be listed. These have last used an idempotency key at this node. */
  readonly #recent = new Map<number, Holder>();
  #last: Caller | null = null;

  constructor(credentials: Pick<CredentialStore, "tokens">) {
    this.#credentials = credentials;
  }

  /** Notes a call with an idempotency key. */
  saw(caller: Caller): void {
    if (caller.claims === null || caller === this.#last) return;
    const { tenant, scope, holder } = this.#last = caller;
    // A `subjectNumber` lacks the last bit.
    const number = holderNumber(tenant === undefined ? `~${scope}` : withTenant("", tenant)) & ~1;
    this.#recent.delete(number);
    this.#recent.set(number, holder!);
    if (this.#recent.size > recentMax) this.#recent.delete(this.#recent.keys().next().value!);
  }

  /** Undefined for a revoked token, and for a JWT that has not been used here lately. */
  find(number: number): Holder | undefined {
    if (number === 0) return rootHolder;
    for (const token of this.#credentials.tokens) {
      const { name } = token;
      if (!this.#ofTokens.has(token)) this.#ofTokens.set(token, holderNumber(`~${scopeOf(name)}`));
      if (this.#ofTokens.get(token) === number) return { id: name, credential: name };
    }
    return this.#recent.get(number & ~1);
  }
}
