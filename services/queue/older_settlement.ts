/** Settlements for nodes before 0.5.0, which have neither `start` nor `postpone`. */
import type { Settlement } from "../api.ts";

export function needsLevel6({ start, postpone }: Settlement): boolean {
  return start !== undefined || postpone !== undefined;
}

/** The nearest that those nodes have. */
export function olderSettlement({ start = [], postpone = [], ...rest }: Settlement): Settlement {
  return {
    ...rest,
    ...start.length > 0 && { extend: [...rest.extend ?? [], ...start] },
    ...postpone.length > 0 && { retry: [...rest.retry ?? [], ...postpone] },
  };
}
