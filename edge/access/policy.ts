/** Authorization: decides whether a caller has the rights that a call needs. */
import type { Caller } from "./caller.ts";
import type { Need } from "./needs.ts";

export type { Caller, Need };

/**
 * A call runs only if the policy allows all of its needs. Conditions and sums reveal an entry, so a policy should not
 * grant `write` on keys that the caller must not read. The same holds for `consume` and the records of a log.
 */
export interface Policy {
  allows(caller: Caller, need: Need): boolean;
  /** True if `allows` is true for every need, so that it does not have to be called. */
  allowsAll?(caller: Caller): boolean;
}

/** A caller may do what its grants cover. */
export const byGrants: Policy = {
  allows: ({ rights }, need) => rights.allows(need),
  allowsAll: ({ rights }) => rights.isAdmin,
};
