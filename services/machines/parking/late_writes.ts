/**
 * The latest writes that were executed after their position in the log. A snapshot between the two points shows such a
 * write without the commands that have overtaken it (dispatch/gather/linearizable.ts). Not replicated.
 */
import { comparePositions, type Position } from "../../../core/position.ts";
import { type Claim, overlaps } from "./claims.ts";
import type { Parked } from "./parked.ts";

const writesMax = 512;

export class LateWrites {
  /** In the order of execution. One claim spans all keys that a command writes, to bound the memory. */
  readonly #writes: { readonly position: Position; readonly executedAt: Position; readonly claim: Claim }[] =
    [];
  /** All writes executed after this position are listed. */
  #oldest: Position;

  constructor(oldest: Position) {
    this.#oldest = oldest;
  }

  add({ position, claims }: Pick<Parked, "position" | "claims">, executedAt: Position): void {
    let from: string | null = null;
    let to = "";
    for (const claim of claims) {
      // Only reads of keys ask, so logs and messages must not displace them.
      if (!claim.writes || claim.from[0] !== "k") continue;
      const end = claim.to ?? `${claim.from}\0`;
      if (from === null || claim.from < from) from = claim.from;
      if (end > to) to = end;
    }
    if (from === null) return;
    this.#writes.push({ position, executedAt, claim: { from, to, writes: true } });
    if (this.#writes.length > writesMax) this.#oldest = this.#writes.shift()!.executedAt;
  }

  /** Whether a write to the claim that has been executed since may have been parked at this position. */
  wasParked(claim: Claim, at: Position): boolean {
    for (let index = this.#writes.length - 1; index >= 0; index--) {
      const write = this.#writes[index]!;
      if (comparePositions(write.executedAt, at) <= 0) return false;
      if (comparePositions(write.position, at) <= 0 && overlaps(write.claim, claim)) return true;
    }
    return comparePositions(this.#oldest, at) > 0;
  }
}
