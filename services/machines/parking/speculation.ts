/**
 * Computes the votes and results of parked commands before they reach the head. A command is released only when its
 * group's log has the decision. If each result waited for that, a queue on one key would cost a log entry for each
 * command. So once this node knows the decisions of all commands that one waits for, it computes the vote on a draft
 * of their changes.
 *
 * Nothing here is replicated state. The vote equals the one computed at the head, because no command that overtakes
 * it touches what it reads.
 */
import { contains } from "../keys.ts";
import type { CommitVote, Draft, Drafted, Parked } from "./parked.ts";

export interface SpeculationHost {
  /** Null if the command cannot be evaluated before it is at the head. */
  evaluate(parked: Parked, draft: Draft | null): CommitVote | null;
  /** Called when a command with participants has its vote. */
  voted(parked: Parked): void;
}

export class Speculation {
  readonly #host: SpeculationHost;
  /** The last change to each key and log among the speculated commands. */
  readonly #drafts = new Map<string, { readonly owner: Parked; readonly drafted: Drafted }>();
  /** The speculated commands that delete ranges. Their votes have used no draft, so any draft in those ranges is later. */
  readonly #erasing = new Set<Parked>();
  readonly #draft: Draft = (name) => this.#drafts.get(name)?.drafted ?? this.#erased(name);

  constructor(host: SpeculationHost) {
    this.#host = host;
  }

  /** Re-evaluates these commands after something was learned about them or about their dependencies. */
  advance(commands: Iterable<Parked>): void {
    const open = [...commands];
    for (let parked = open.pop(); parked !== undefined; parked = open.pop()) {
      if (this.#speculate(parked)) { for (const later of parked.holdsBack) open.push(later); }
    }
  }

  /** Called after a release: the state now contains the command's changes, if any. */
  forget(parked: Parked): void {
    if (!parked.isSpeculated) return;
    this.#erasing.delete(parked);
    for (const [name] of parked.vote?.changes ?? []) {
      if (this.#drafts.get(name)?.owner === parked) this.#drafts.delete(name);
    }
  }

  /** Discards all speculation and starts over with these commands. */
  restart(commands: readonly Parked[]): void {
    this.#drafts.clear();
    this.#erasing.clear();
    const unknown = {
      vote: null,
      certainVote: null,
      isInDoubt: false,
      decision: null,
      isVoid: false,
      isSpeculated: false,
    };
    for (const parked of commands) Object.assign(parked, unknown);
    this.advance(commands.toReversed());
  }

  #erased(name: string): Drafted | undefined {
    for (const { vote } of this.#erasing) {
      if (vote?.erased?.some((claim) => contains(claim, name))) return { version: null };
    }
    return undefined;
  }

  #speculate(parked: Parked): boolean {
    if (parked.isSpeculated) return false;
    for (const earlier of parked.waitsFor) if (!earlier.isSpeculated) return false;
    if (parked.vote === null && parked.outcome !== "superseded") {
      parked.vote = this.#host.evaluate(parked, parked.waitsFor.size === 0 ? null : this.#draft);
      if (parked.vote !== null && parked.participants.length > 0) this.#host.voted(parked);
    }
    const commits = willCommit(parked);
    if (commits === null || parked.vote === null && parked.outcome !== "superseded") return false;
    if (commits) {
      if (parked.vote!.erased?.length) this.#erasing.add(parked);
      for (const [name, drafted] of parked.vote!.changes ?? []) {
        this.#drafts.set(name, { owner: parked, drafted });
      }
    }
    return parked.isSpeculated = true;
  }
}

/** Null while this node does not know the decision. */
export function willCommit({ participants, outcome, vote, decision }: Parked): boolean | null {
  if (participants.length === 0) return vote?.isYes ?? null;
  // A no is not sufficient: later commands would complete before the other groups have voted.
  const commits = outcome === null ? decision : outcome === "commit";
  return commits && vote?.isYes !== false;
}
