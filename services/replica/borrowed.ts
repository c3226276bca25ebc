/**
 * The positions of a replica's newest multi-group commands that are in another group's name. If that group has missed the
 * command, its own log has nothing there, although clients may have got the position from this replica. A node
 * that lacks this replica, or is behind in it, asks for it before it refuses such a position (call/reads/history_check.ts).
 */
import { comparePositions, type Position } from "../../core/position.ts";

const positionsMax = 4_096;

export class BorrowedPositions {
  #ring: Position[] = [];
  #added = 0;

  /** A copy, oldest first. */
  get all(): readonly Position[] {
    const oldest = this.#added % positionsMax;
    return [...this.#ring.slice(oldest), ...this.#ring.slice(0, oldest)];
  }

  replace(positions: readonly Position[]): void {
    this.#ring = positions.slice(-positionsMax);
    this.#added = this.#ring.length;
  }

  add(position: Position): void {
    this.#ring[this.#added++ % positionsMax] = position;
  }

  has(position: Position): boolean {
    return this.#ring.some((one) => comparePositions(one, position) === 0);
  }
}
