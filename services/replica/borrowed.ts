/**
 * The positions of a replica's newest multi-group commands that are in another group's name. If that group has missed the
 * command, its own log has nothing there, although clients may have got the position from this replica. A node
 * that lacks this replica asks for it before it refuses such a position (call/history_check.ts).
 */
import { comparePositions, type Position } from "../../core/position.ts";

const positionsMax = 4_096;

export class BorrowedPositions {
  readonly #ring: Position[] = [];
  #added = 0;

  add(position: Position): void {
    this.#ring[this.#added++ % positionsMax] = position;
  }

  has(position: Position): boolean {
    return this.#ring.some((one) => comparePositions(one, position) === 0);
  }
}
