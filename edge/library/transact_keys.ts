/**
 * Applies the calls of `transact` that share an idempotency key at most once (docs/design/transactions.md).
 *
 * Their commits may address different groups, but all include the anchor: the key that the function reads first. A call passes on
 * to the next number only once the anchor's group has stored a refusal under the current one. So at most one number commits,
 * and every later call reaches it.
 */
import type { CarillonError } from "../../core/errors.ts";
import { errorFrom, reworded } from "../../core/reasons.ts";
import { withOutcome } from "../../services/call/effects.ts";
import { functionKey, generatedPrefix } from "../../services/call/idempotency/function_keys.ts";
import { parseIdempotencyKey } from "../../services/call/idempotency/idempotency.ts";
import { hasCode } from "../util/errors.ts";
import { type Platform, randomId } from "../util/timer.ts";

export class CommitKeys {
  readonly isGiven: boolean;
  readonly #platform: Platform;
  #key: string | undefined;
  #number = 1;

  constructor(platform: Platform, given: string | undefined) {
    this.#platform = platform;
    this.isGiven = given !== undefined;
    if (this.isGiven) this.#key = parseIdempotencyKey(given);
  }

  get current(): string {
    return functionKey(this.#key ??= generatedPrefix + randomId(this.#platform), this.#number);
  }

  /** Nothing can commit under the current key any more. */
  advance(): void {
    if (this.isGiven) this.#number++;
    else this.#key = undefined;
  }

  /** For a commit that may have been applied. A repeat cannot settle that if the record is gone, or out of its reach. */
  unknown(error: CarillonError): CarillonError {
    if (hasCode(error, "compacted", "key-reused")) return withOutcome(error, "unknown");
    return reworded(error, {
      remark:
        "; the transaction may have been applied, or may still be. To apply it at most once, call transact again with " +
        `{ idempotencyKey: ${JSON.stringify(this.#key)} }`,
    }, { outcome: "unknown", facts: { idempotencyKey: this.#key } });
  }

  /** The result of the first call is not stored, and that of this one describes writes that were not applied. */
  applied(cause: unknown): CarillonError {
    return errorFrom("key-reused", {
      action: "return the result of a transaction",
      text: `it has already been applied under the idempotency key ${JSON.stringify(this.#key)}`,
      remark: "; nothing was applied twice. Do not repeat it, and read what it has written if you need that",
    }, { outcome: "applied", facts: { idempotencyKey: this.#key }, cause });
  }

  /** A node of 0.5.0 compares the steps, and does not tell what has become of other ones. */
  undecided(cause: CarillonError): CarillonError {
    return errorFrom("key-reused", {
      action: "repeat a transaction",
      text: `a node before 0.6.0 cannot tell whether it has been applied under the idempotency key ${
        JSON.stringify(this.#key)
      }`,
      remark:
        "; it may have been, and nothing was written now. Read what it would have written, and upgrade all nodes",
    }, { outcome: "unknown", facts: { idempotencyKey: this.#key }, cause });
  }
}
