/** Holds what the components of this node have reported as unmet, and since when. */
import type { Millis } from "../../../core/ids.ts";
import type { ReportUnmet, UnmetReason } from "../document/unmet.ts";

export type Aged = UnmetReason & { readonly ageMs: Millis };

type Report = ReadonlyMap<string, { readonly reason: UnmetReason; readonly since: Millis }>;

export class UnmetReports {
  readonly #mono: () => Millis;
  readonly #reports: Report[] = [];

  constructor(mono: () => Millis) {
    this.#mono = mono;
  }

  /** Each component needs one of its own. */
  reporter(): ReportUnmet {
    const at = this.#reports.push(new Map()) - 1;
    return (reasons) => {
      const [earlier, now] = [this.#reports[at]!, this.#mono()];
      this.#reports[at] = new Map(reasons.map((reason) => {
        const id = identityOf(reason);
        return [id, { reason, since: Math.min(earlier.get(id)?.since ?? now, now - (reason.ageMs ?? 0)) }];
      }));
    };
  }

  list(): Aged[] {
    const now = this.#mono();
    return this.#reports.flatMap((report) =>
      [...report.values()].map(({ reason, since }) => ({ ...reason, ageMs: now - since }))
    );
  }
}

export function identityOf({ kind, subject, node, key }: UnmetReason): string {
  return JSON.stringify([kind, subject, node, key]);
}
