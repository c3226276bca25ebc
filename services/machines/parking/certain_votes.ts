/**
 * Computes a commit vote before the earlier conflicting commands are decided, if each of their outcomes gives the same
 * vote. Otherwise a queue on one key would advance by one command for each message between the groups (docs/design/transactions.md).
 *
 * Nothing here is replicated state. Replicas may become certain at different times, but never of different votes.
 */
import { comparePositions } from "../../../core/position.ts";
import { type Claim, type ClaimTable, hasRange } from "./claims.ts";
import { type CertainVote, isReadLock, type Parked, type PendingWrites } from "./parked.ts";

export interface CertainVotesHost {
  claims(): ClaimTable<Parked>;
  /** See `Machine.certainVote`. */
  evaluate(parked: Parked, pending: readonly (PendingWrites | null)[]): CertainVote | null;
  /** The command's vote may have become certain. */
  changed(parked: Parked): void;
}

export class CertainVotes {
  readonly #host: CertainVotesHost;

  constructor(host: CertainVotesHost) {
    this.#host = host;
  }

  /** Null while the vote depends on an earlier command. */
  of(parked: Parked): CertainVote | null {
    if (parked.vote !== null) return parked.vote;
    if (parked.certainVote !== null || parked.isInDoubt) return parked.certainVote;
    if (isReadLock(parked)) return parked.certainVote = { isYes: true };
    const causes: Parked[] = [];
    // A command with a range may be withdrawn, and could not take its vote back.
    const vote = hasRange(parked.claims)
      ? null
      : this.#host.evaluate(parked, parked.claims.map((claim) => this.#pending(parked, claim, causes)));
    parked.certainVote = vote;
    parked.isInDoubt = vote === null;
    if (vote === null) { for (const cause of causes) (cause.doubters ??= new Set()).add(parked); }
    else if (!vote.isYes) this.dismiss(parked);
    return vote;
  }

  /** To be called when a command has left, or can no longer commit. */
  dismiss(writer: Parked): void {
    const { doubters } = writer;
    if (doubters === null) return;
    writer.doubters = null;
    for (const parked of doubters) {
      parked.isInDoubt = false;
      this.#host.changed(parked);
    }
  }

  /** Adds the writers to `causes` whose end would make the result more precise. */
  #pending(parked: Parked, claim: Claim, causes: Parked[]): PendingWrites | null {
    const claims = this.#host.claims();
    const mover = claims.rangeWriters(claim).find((writer) =>
      comparePositions(writer.position, parked.position) < 0 && mayCommit(writer)
    );
    if (mover !== undefined) {
      causes.push(mover);
      return { since: mover.position, change: Infinity, hasFractions: false, mayMove: true };
    }
    const { held, writers, irregular, added, rule, alike } = claims.on(claim.from)!;
    let first: Parked | undefined;
    let [change, hasFractions] = [0, false];
    for (const { owner, claim: { writes, adds = Infinity } } of writers > 0 ? held : []) {
      if (owner === parked || change === Infinity) break;
      if (!writes || !mayCommit(owner)) continue;
      if (first === undefined || adds === Infinity) causes.push(owner);
      first ??= owner;
      if (irregular === 0) {
        // Later writers count too, which errs on the safe side.
        change = added - (claim.adds ?? 0);
        break;
      }
      change += adds;
      hasFractions ||= !Number.isInteger(adds);
    }
    if (first === undefined) return null;
    return {
      since: first.position,
      change,
      hasFractions,
      mayMove: false,
      rule: alike === writers ? rule : undefined,
      keepsLeases: this.#keepsLeases(parked, claim, causes),
    };
  }

  #keepsLeases(parked: Parked, { from, settles }: Claim, causes: Parked[]): boolean {
    if (settles === undefined || settles.length === 0) return true;
    for (const { owner, claim } of this.#host.claims().on(from)!.held) {
      if (owner === parked) break;
      if (!claim.writes || !mayCommit(owner)) continue;
      if (claim.settles?.some((offset) => settles.includes(offset)) === false) continue;
      causes.push(owner);
      return false;
    }
    return true;
  }
}

function mayCommit({ participants, outcome, decision, vote, certainVote }: Parked): boolean {
  if (participants.length === 0) return true;
  if (outcome !== null && outcome !== "commit") return false;
  return decision !== false && (vote ?? certainVote)?.isYes !== false;
}
