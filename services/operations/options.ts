/** The names of the options that many operations share. */
import type { CallOptions, IdempotentOptions, ReadOptions } from "../api.ts";

/** Checks the value of a known option, and returns what is wrong with it, or null. */
export type Rule = (value: unknown, call: string, options: object) => string | null;

/** Every option of `T`, so that the compiler reports one that is missing. */
export type Known<T> = { readonly [Name in T extends unknown ? keyof T : never]-?: true | Rule };

export type Names = Readonly<Record<string, true | Rule>>;

/** Anything else would cancel nothing, or throw later in a timer. */
export const signal: Rule = (value, call) =>
  value === undefined || value === null || typeof (value as AbortSignal).addEventListener === "function"
    ? null
    : `${call} takes only an AbortSignal, such as controller.signal`;

export const call: Known<CallOptions> = { signal, timeoutMs: true, strict: true };
export const idempotent: Known<IdempotentOptions> = { ...call, idempotencyKey: true };
export const read: Known<ReadOptions> = {
  ...call,
  consistency: true,
  after(value, call, { consistency, maxStalenessMs }: ReadOptions) {
    const isIgnored = consistency === "local" || consistency === undefined && maxStalenessMs !== undefined;
    return value !== undefined && isIgnored
      ? `${call} got after with ${
        consistency === "local" ? 'consistency "local"' : "maxStalenessMs"
      }, so it would not wait for that position; pass only consistency "session" with it`
      : null;
  },
  maxStalenessMs: true,
  session: true,
};

/** For a flag that widens or prevents a deletion. The text "false", as from a variable, would count as true. */
export const flag: Rule = (value, call) =>
  value === undefined || typeof value === "boolean" ? null : `${call} takes only true or false for it`;

/** The usual reason in `Operation.refusesKey`. */
export const isIdempotent = "the operation is already idempotent";

/** For a condition, a credential or a bound, which a failed lookup must not remove. Elsewhere, undefined means "not given". */
export function defined(consequence: string): Rule {
  return (value, call) => value === undefined ? `${call} got ${consequence}` : null;
}
