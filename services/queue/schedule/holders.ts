/** Counts due schedules by holder, so that one tenant's backlog neither delays nor hides the others'. */
import type { QuotaRules } from "../../call/quotas/rules.ts";
import { plainName } from "../../machines/log/command.ts";

export interface DueHolder {
  /** The longest prefix of its logs that has a quota. Without one, each log is a holder, and this is its name. */
  readonly name: string;
  /** The first of its logs that was counted. */
  readonly log: string;
  due: number;
}

export class DueSchedules {
  total = 0;
  readonly #rules: QuotaRules;
  readonly #byName = new Map<string, DueHolder>();
  readonly #byLog = new Map<string, DueHolder>();

  constructor(rules: QuotaRules) {
    this.#rules = rules;
  }

  /** Counts a schedule of the log with this stored name, and returns how many its holder now has. */
  add(stored: string): number {
    let holder = this.#byLog.get(stored);
    if (holder === undefined) {
      const log = plainName(stored);
      const name = this.#rules.matches(log).at(-1)?.prefix ?? log;
      holder = this.#byName.get(name) ?? { name, log, due: 0 };
      this.#byName.set(name, holder);
      this.#byLog.set(stored, holder);
    }
    this.total++;
    return ++holder.due;
  }

  /** Call it only after `add`. */
  get largest(): Readonly<DueHolder> {
    return [...this.#byName.values()].reduce((a, b) => b.due > a.due ? b : a);
  }
}
