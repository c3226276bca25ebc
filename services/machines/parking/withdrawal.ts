/**
 * A wide command that waits behind a blocked one would block all its keys for as long. So its group may withdraw it: the
 * command leaves the queue without an effect (docs/design/ordering.md#wide-commands-behind-a-blocked-one).
 */
import { CarillonError } from "../../../core/errors.ts";
import type { GroupId } from "../../../core/ids.ts";
import { ClaimTable, hasRange } from "./claims.ts";
import { isReadLock, type Parked } from "./parked.ts";

/** The node's part. Nothing that it does is replicated state. */
export interface Withdrawals {
  /** Asks the group's log for the withdrawal. False if that is not possible, and the command is to count as blocked. */
  request(group: GroupId, parked: Parked, blockedBy: readonly GroupId[]): boolean;
  /** The response to the caller of a withdrawn command. */
  errorOf(parked: Parked, blockedBy: readonly GroupId[]): CarillonError;
}

/** For a replica that serves no callers. */
export const noWithdrawals: Withdrawals = {
  request: () => false,
  errorOf: () => new CarillonError("no-quorum", "Cannot execute a command: its group has withdrawn it"),
};

/** Enough to check and write two keys. The results of such transactions are computed on drafts, which busy keys need. */
const narrowClaimsMax = 4;

/**
 * Depends only on the log. No vote may rest on the effect of such a command, so it is never evaluated on a draft. The parts
 * of a transaction without any range cast certain votes, which they cannot take back.
 */
export function mayBeWithdrawn(parked: Parked): boolean {
  const { waitsFor, isShared, outcome, participants, claims } = parked;
  if (waitsFor.size === 0 || isShared || outcome === "commit" || outcome === "abort") return false;
  if (participants.length === 0 && claims.length > narrowClaimsMax) return true;
  return hasRange(claims) && !isReadLock(parked);
}

/** The commands behind `withdrawn` have waited through it for earlier ones. This makes them wait for those directly. */
export function bypass(withdrawn: Parked, all: Iterable<Parked>): void {
  const before = new ClaimTable<Parked>();
  let left = withdrawn.holdsBack.size;
  for (const parked of all) {
    if (left === 0) return;
    if (parked === withdrawn) continue;
    if (withdrawn.holdsBack.has(parked)) {
      left--;
      for (const earlier of before.conflicts(parked.claims)) {
        parked.waitsFor.add(earlier);
        earlier.holdsBack.add(parked);
      }
    }
    before.add(parked, parked.claims);
  }
}
