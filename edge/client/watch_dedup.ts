/**
 * Drops changes that a watch has already delivered. If the connection breaks after a change with `more`, the next one
 * starts before it. It repeats such changes, except those that are withheld from a renewed token.
 */
import type { Change } from "../../services/api.ts";

export class WatchDeduplicator {
  /** The changes since the last one without `more`. */
  #delivered: string[] = [];
  /** How often this connection may repeat each of them. */
  readonly #repeats = new Map<string, number>();

  /** A new connection begins. */
  begin(): void {
    this.#repeats.clear();
    for (const id of this.#delivered) this.#repeats.set(id, (this.#repeats.get(id) ?? 0) + 1);
  }

  isNew(change: Change): boolean {
    if (change.kind === "caught-up") return true;
    if (!change.more) {
      if (this.#delivered.length > 0) this.#delivered = [];
      return true;
    }
    const id = idOf(change);
    const repeats = this.#repeats.get(id) ?? 0;
    if (repeats > 0) this.#repeats.set(id, repeats - 1);
    else this.#delivered.push(id);
    return repeats === 0;
  }
}

function idOf(change: Exclude<Change, { kind: "caught-up" }>): string {
  return change.kind === "put" ? change.entry.version + change.entry.key : change.position + change.key;
}
