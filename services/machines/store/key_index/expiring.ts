/** Finds the entries with a deadline, guided by the earliest deadline of each page. */
import type { Micros } from "../../../../core/ids.ts";
import { binaryBytes } from "../../../memory/bytes.ts";
import { deadlineOf, keyOf, type Page, spanOf, stale } from "./page.ts";

/** The entries below a page by deadline, and then by key. It opens only the pages that lead to the entries taken. */
export class DeadlineOrder {
  /** That of the next entry; Infinity at the end. */
  deadline: Micros = Infinity;
  readonly #page: Page;
  /** The earliest deadline that remains of each entry or child. */
  readonly #remaining: Micros[] = [];
  readonly #opened: (DeadlineOrder | undefined)[] = [];
  #next = 0;

  constructor(page: Page) {
    this.#page = page;
    if (page.children !== null) {
      for (const child of page.children) {
        this.#remaining.push(earliestOf(child));
      }
    } else for (let at = 0; at < page.count; at++) this.#remaining.push(deadlineOf(page, at));
    this.#choose();
  }

  /** Returns the key of the next entry, which must exist, and moves past it. */
  take(): string {
    const child = this.#open(this.#next);
    const key = child === null ? keyOf(this.#page, this.#next) : child.take();
    this.#remaining[this.#next] = child?.deadline ?? Infinity;
    this.#choose();
    return key;
  }

  /** Leaves out the keys `from ≤ key < to` (null: no end), at a cost that does not depend on their number. */
  skip(from: string, to: string | null): void {
    this.#skip(binaryBytes(from), to === null ? null : binaryBytes(to), true, true);
  }

  /** Only the pages that have an end of the range can have other keys too. */
  #skip(from: Uint8Array, to: Uint8Array | null, hasFrom: boolean, hasTo: boolean): void {
    const { first, end } = spanOf(this.#page, from, to);
    for (let at = first; at < end; at++) {
      if (this.#remaining[at] === Infinity) continue;
      const isFirst = hasFrom && at === first;
      const isLast = hasTo && at === end - 1;
      const child = isFirst || isLast ? this.#open(at) : null;
      if (child !== null) child.#skip(from, to, isFirst, isLast);
      this.#remaining[at] = child?.deadline ?? Infinity;
    }
    this.#choose();
  }

  #open(at: number): DeadlineOrder | null {
    const { children } = this.#page;
    return children === null ? null : this.#opened[at] ??= new DeadlineOrder(children[at]!);
  }

  #choose(): void {
    const remaining = this.#remaining;
    let next = 0;
    for (let at = 1; at < remaining.length; at++) if (remaining[at]! < remaining[next]!) next = at;
    this.#next = next;
    this.deadline = remaining[next] ?? Infinity;
  }
}

/** See `KeyIndex.walkExpiring`. Returns whether to continue after this page. */
export function walkExpiring(
  page: Page,
  from: Uint8Array,
  to: Uint8Array | null,
  visit: (key: string, deadline: Micros) => boolean,
  until: Micros,
): boolean {
  if (earliestOf(page) > until) return true;
  const { first, end } = spanOf(page, from, to);
  for (let at = first; at < end; at++) {
    if (page.children === null) {
      const deadline = deadlineOf(page, at);
      if (deadline <= until && !visit(keyOf(page, at), deadline)) return false;
    } else if (!walkExpiring(page.children[at]!, from, to, visit, until)) return false;
  }
  return true;
}

/** Leaves are never stale, so this reads no entry. */
function earliestOf(page: Page): Micros {
  if (page.earliest !== stale) return page.earliest;
  let earliest = Infinity;
  for (const child of page.children!) earliest = Math.min(earliest, earliestOf(child));
  return page.earliest = earliest;
}
