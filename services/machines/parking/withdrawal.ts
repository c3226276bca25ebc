/**
 * A wide command that waits behind a blocked one would block all its keys for as long. So its group may withdraw it: the
 * command leaves the queue without an effect (docs/design/ordering.md#wide-commands-behind-a-blocked-one). The same goes for
 * a command on moved data, since the move waits for it.
 */
import { CarillonError } from "../../../core/errors.ts";
import type { GroupId } from "../../../core/ids.ts";
import type { Machine } from "../machine.ts";
import { type Claim, ClaimTable, hasRange, logOf } from "./claims.ts";
import { isReadLock, link, type Parked } from "./parked.ts";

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
  const { participants, claims } = parked;
  if (!isQueued(parked)) return false;
  if (participants.length === 0 && claims.length > narrowClaimsMax) return true;
  return hasRange(claims) && !isReadLock(parked);
}

/** Finds the commands that name moved data. They have not voted yes, and have no effect on a draft. */
export class Strays {
  readonly #machines: () => readonly (Machine | null)[];
  readonly #claims: () => ClaimTable<Parked>;

  constructor(machines: () => readonly (Machine | null)[], claims: () => ClaimTable<Parked>) {
    this.#machines = machines;
    this.#claims = claims;
  }

  /** Whether the command may be withdrawn for that reason. Depends only on the log. */
  has(parked: Parked): boolean {
    return this.#some(parked, (claim) => this.#hasLeft(claim));
  }

  /** Whether `has` may hold now, or once a parked step of a move has executed. A later step waits for the command. */
  mayGet(parked: Parked): boolean {
    if ((parked.vote ?? parked.certainVote)?.isYes) return false;
    const table = this.#claims();
    const mayLeave = (claim: Claim): boolean =>
      logOf(claim) === null ? table.rangeWriters(claim).length > 0 : table.on(claim.from)!.irregular > 0;
    return this.#some(parked, (claim) => this.#hasLeft(claim) || mayLeave(claim));
  }

  #some(parked: Parked, test: (claim: Claim) => boolean): boolean {
    return isQueued(parked) && parked.claims.some((claim) => claim.to === null && test(claim));
  }

  #hasLeft(claim: Claim): boolean {
    return this.#machines().some((machine) => machine?.hasLeft?.(claim));
  }
}

function isQueued({ waitsFor, isShared, outcome }: Parked): boolean {
  return waitsFor.size > 0 && !isShared && outcome !== "commit" && outcome !== "abort";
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
      for (const earlier of before.conflicts(parked.claims)) link(earlier, parked);
    }
    before.add(parked, parked.claims);
  }
}
