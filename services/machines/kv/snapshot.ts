/**
 * A KV machine's checkpoint section. Keys and values are in the data files. The section has: position of the last
 * change 10 bytes · entries u53 · bytes of their keys and values u53. The totals prove that nothing is missing.
 *
 * If keys have moved in or out, 2^52 is added to the bytes, and the move state follows: a blob of JSON. If entries
 * have deadlines, 2^51 is added, and their number u53 comes last. In state hashes and before checkpoint version 5, the deadlines take its place, in key
 * order: key length u16 · key · deadline u53, and 0 u16 at the end.
 * If history was lost, 2^50 is added, and the losses come first: size u32 · see losses.ts.
 */
import type { Position } from "../../../core/position.ts";
import { positionBytes, type Writer } from "../../memory/bytes.ts";
import { blobItems } from "../blob.ts";
import type { Items } from "../snapshot.ts";
import { ttlBytes } from "./command.ts";
import type { Deadline, DeadlinesView } from "./deadlines.ts";

export interface KvTotals {
  readonly newest: Position;
  readonly entries: number;
  readonly bytes: number;
}

export const totalsBytes = positionBytes + 14;
export const countBytes = 7;
export const movesFollow = 2 ** 52;
export const deadlinesFollow = 2 ** 51;
export const lossesFollow = 2 ** 50;
/** Deadlines that are looked up at a time. */
const pageDeadlines = 1_000;

export class KvItems implements Items {
  #totals: KvTotals | null;
  #losses: Uint8Array | null;
  readonly #moves: Items;
  #deadlines: DeadlinesView | number | null;
  /** The current page, and the first key after it; `#next` is null after the last page. */
  #page: readonly Deadline[] = [];
  #at = 0;
  #next: string | null = "";

  /** `moves` is the serialized move state, or null if no keys have moved. The others are null if there are none. */
  constructor(
    totals: KvTotals,
    moves: Uint8Array | null,
    deadlines: DeadlinesView | number | null,
    losses: Uint8Array | null,
  ) {
    this.#losses = losses;
    this.#totals = totals;
    this.#moves = blobItems(moves);
    this.#deadlines = deadlines;
  }

  next(): number {
    if (this.#totals !== null) return totalsBytes;
    if (this.#losses !== null) return 4 + this.#losses.byteLength;
    if (this.#moves.next() > 0) return this.#moves.next();
    if (this.#deadlines === null) return 0;
    if (typeof this.#deadlines === "number") return countBytes;
    while (this.#at === this.#page.length && this.#next !== null) {
      const { deadlines, next } = this.#deadlines.page(this.#next, pageDeadlines);
      this.#page = deadlines;
      this.#at = 0;
      this.#next = next;
    }
    const deadline = this.#page[this.#at];
    return deadline === undefined ? 2 : 2 + deadline[0].length + ttlBytes;
  }

  write(writer: Writer): void {
    if (this.#totals !== null) {
      const { newest, entries, bytes } = this.#totals;
      const follow = (this.#moves.next() === 0 ? 0 : movesFollow) +
        (this.#deadlines === null ? 0 : deadlinesFollow) + (this.#losses === null ? 0 : lossesFollow);
      writer.position(newest).u53(entries).u53(bytes + follow);
      this.#totals = null;
    } else if (this.#losses !== null) {
      writer.u32(this.#losses.byteLength).bytes(this.#losses);
      this.#losses = null;
    } else if (this.#moves.next() > 0) {
      this.#moves.write(writer);
    } else if (typeof this.#deadlines === "number") {
      writer.u53(this.#deadlines);
      this.close();
    } else {
      const deadline = this.#page[this.#at++];
      if (deadline !== undefined) writer.u16(deadline[0].length).binary(deadline[0]).u53(deadline[1]);
      else {
        writer.u16(0);
        this.close();
      }
    }
  }

  close(): void {
    this.#losses = null;
    this.#totals = null;
    this.#moves.close();
    if (typeof this.#deadlines !== "number") this.#deadlines?.close();
    this.#deadlines = null;
  }
}
