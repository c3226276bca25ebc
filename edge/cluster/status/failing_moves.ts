/** Notices the steps of moves that this node repeats without success. */
import { CarillonError } from "../../../core/errors.ts";
import type { Millis } from "../../../core/ids.ts";
import type { UnmetReason } from "../document/unmet.ts";

/** Lost races and elections pass sooner. A step that has not been tried for as long has ended, or runs at another node. */
const failingMs: Millis = 30_000;

export class FailingMoves {
  readonly #mono: () => Millis;
  readonly #steps = new Map<
    string,
    { readonly since: Millis; readonly lastAt: Millis; readonly code: string }
  >();
  readonly #running = new Set<string>();

  constructor(mono: () => Millis) {
    this.#mono = mono;
  }

  /** Settles like `attempt`. */
  async watch(step: string, attempt: Promise<void>): Promise<void> {
    this.#running.add(step);
    try {
      await attempt;
      this.#steps.delete(step);
    } catch (error) {
      // The message may name a key, which the readers of the list must not see.
      const code = error instanceof CarillonError ? error.code : "internal";
      const now = this.#mono();
      this.#steps.set(step, { since: this.#steps.get(step)?.since ?? now, lastAt: now, code });
      throw error;
    } finally {
      this.#running.delete(step);
    }
  }

  /** One for each cause. `node`: the name of this node. */
  goals(node: string): UnmetReason[] {
    const now = this.#mono();
    const ages = new Map<string, Millis>();
    for (const [step, { since, lastAt, code }] of this.#steps) {
      if (now - lastAt > failingMs && !this.#running.has(step)) this.#steps.delete(step);
      else if (lastAt - since >= failingMs && !ages.has(code)) ages.set(code, now - since);
    }
    return Array.from(ages, ([code, ageMs]) => ({
      kind: "move-failing",
      subject: node,
      key: code,
      text: `a move that ${node} drives keeps failing with the error "${code}"`,
      outlook: "it is retried until it succeeds or is cancelled",
      next: "carillon keys ls",
      ageMs,
    }));
  }
}
