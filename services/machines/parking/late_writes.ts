/**
 * The latest writes that were executed after their position in the log. A snapshot between the two points shows such a
 * write without the commands that have overtaken it (dispatch/gather/linearizable.ts). Not replicated.
 */
import { comparePositions, type Position } from "../../../core/position.ts";
import { type Claim, overlaps } from "./claims.ts";
import type { Parked } from "./parked.ts";

const writesMax = 512;

export class LateWrites {
  /** A ring, in the order of execution. One claim spans all keys that a command writes, to bound the memory. */
  readonly #writes: { readonly position: Position; readonly executedAt: Position; readonly claim: Claim }[] =
    [];
  #added = 0;
  /** All writes executed after this position are listed. */
  #oldest: Position;

  constructor(oldest: Position) {
    this.#oldest = oldest;
  }

  add({ position, claims }: Pick<Parked, "position" | "claims">, executedAt: Position): void {
    let span: Claim | null = null;
    for (const claim of claims) {
      // Only reads of keys ask, so logs and messages must not displace them.
      if (claim.writes && claim.from[0] === "k") span = span === null ? claim : hull(span, claim);
    }
    if (span === null) return;
    const at = this.#added++ % writesMax;
    this.#oldest = this.#writes[at]?.executedAt ?? this.#oldest;
    this.#writes[at] = { position, executedAt, claim: span };
  }

  /** Whether a write to the claim that has been executed since may have been parked at this position. */
  wasParked(claim: Claim, at: Position): boolean {
    for (let back = 1; back <= this.#writes.length; back++) {
      const write = this.#writes[(this.#added - back) % writesMax]!;
      if (comparePositions(write.executedAt, at) <= 0) return false;
      if (comparePositions(write.position, at) <= 0 && overlaps(write.claim, claim)) return true;
    }
    return comparePositions(this.#oldest, at) > 0;
  }
}

function hull(a: Claim, b: Claim): Claim {
  const [endOfA, endOfB] = [a.to ?? `${a.from}\0`, b.to ?? `${b.from}\0`];
  return { from: a.from < b.from ? a.from : b.from, to: endOfA > endOfB ? endOfA : endOfB, writes: true };
}
