/** Runs parked commands on their machines: for a vote, which changes nothing, and at the head for their effect. */
import { Reader } from "../../memory/bytes.ts";
import { badRequest } from "../machine.ts";
import type { Commits } from "./commits.ts";
import { lostVote } from "./errors.ts";
import type { ParkingHost } from "./host.ts";
import type { CertainVote, CommitVote, Draft, Parked, PendingWrites } from "./parked.ts";
import { mayBeWithdrawn } from "./withdrawal.ts";

export class Execution {
  readonly #host: ParkingHost;
  readonly #commits: () => Commits;
  readonly #reader = new Reader();

  constructor(host: ParkingHost, commits: () => Commits) {
    this.#host = host;
    this.#commits = commits;
  }

  evaluate(parked: Parked, draft: Draft | null, loadsValues: boolean): CommitVote | null {
    const { service, position, bytes, bodyAt, isShared, keyed, participants } = parked;
    // It may still turn out to be a duplicate.
    if (isShared && keyed !== null) return null;
    if (draft !== null && mayBeWithdrawn(parked)) return null;
    const reader = this.#reader.reset(bytes, bodyAt);
    const vote = this.#host.machines[service]!.commitVote?.(position, reader, draft, loadsValues, parked) ??
      null;
    return vote ?? (draft === null && participants.length > 0 ? { isYes: false, result: badRequest } : null);
  }

  certainVote(parked: Parked, pending: readonly (PendingWrites | null)[]): CertainVote | null {
    const { service, position, bytes, bodyAt } = parked;
    const reader = this.#reader.reset(bytes, bodyAt);
    return this.#host.machines[service]!.certainVote?.(position, reader, pending, parked) ?? null;
  }

  /** What to do with a command at the head; null while it has to wait for its decision. */
  actionOf(parked: Parked): (() => void) | null {
    const { participants, outcome, position, service } = parked;
    if (participants.length === 0) {
      return () => parked.isShared ? this.#host.run(parked) : this.#execute(parked);
    }
    const abort = (): void => this.#host.machines[service]!.abort?.(position);
    if (outcome === "superseded") return abort;
    // Waits even after its own no: the caller gets the failed checks of all groups, so they must reflect one moment.
    if (outcome === null) return null;
    // Never use the speculated vote, which depends on what this node has received. A yes needs no result.
    if (outcome === "commit" && this.certainVote(parked, parked.claims.map(() => null))?.isYes) {
      return () => this.#commit(parked);
    }
    const vote = this.evaluate(parked, null, false)!;
    if (vote.isYes) return outcome === "commit" ? () => this.#commit(parked) : abort;
    // A retry must not replay this refusal: the checks of the group that has not voted were never evaluated here.
    if (outcome === "void") return abort;
    if (outcome === "commit") this.#host.report(lostVote(position));
    return () => {
      abort();
      this.#remember(parked, vote.result);
    };
  }

  keepDecision({ position, origin, name, service, participants }: Parked, isAbort: boolean): void {
    const others = participants.filter((group) => group !== this.#host.home);
    this.#commits().add({ position, origin, service, others, isAbort }, name);
  }

  /**
   * The idempotency key is not looked up again: it was new when the command was parked, and later votes may depend on
   * its effect.
   */
  #execute(parked: Parked): void {
    const { service, position, bytes, bodyAt, keyed, origin, request } = parked;
    const machine = this.#host.machines[service]!;
    const isOurs = this.#host.isOurs(origin);
    if (keyed !== null && machine.outcomes === undefined) return;
    const result = machine.apply(
      position,
      new Reader().reset(bytes, bodyAt),
      isOurs || keyed !== null,
      isOurs,
    );
    this.#host.applied();
    if (result === null) return;
    this.#remember(parked, result);
    if (isOurs) this.#host.answer(request, { position, result });
  }

  #commit(parked: Parked): void {
    const { service, position, bytes, bodyAt } = parked;
    const result = this.#host.machines[service]!.commit!(position, new Reader().reset(bytes, bodyAt), parked);
    this.#host.applied();
    this.#remember(parked, result);
    this.keepDecision(parked, false);
  }

  #remember(parked: Parked, result: object): void {
    const { keyed, position, service } = parked;
    const outcome = keyed && (this.#host.machines[service]!.outcomes?.write(result) ?? null);
    if (keyed === null || outcome === null) return;
    const [{ key, fingerprint }, { idempotency }] = [keyed, this.#host];
    if (idempotency.for(position).find(key, position, fingerprint) !== undefined) return;
    idempotency.keep(keyed, { fingerprint, position, outcome, scope: idempotency.scopeOf(parked) });
  }
}
