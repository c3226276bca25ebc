/** Checks that the calls on one key are linearizable, up to the first loss that strikes it. */
import type { Millis } from "../../../core/ids.ts";
import { findRegisterViolation, type RegisterOperation } from "../../harness/register.ts";
import { excused } from "../../search/excusing.ts";
import { demand } from "../../sim/oracle/violation.ts";
import type { World } from "../world.ts";

/** A history gets a call when that ends. So it is complete only up to the start of the oldest turn that has not. */
export class Turns {
  readonly #open = new Set<{ readonly beganAt: Millis }>();

  get completeUntil(): Millis {
    return Math.min(...Array.from(this.#open, ({ beganAt }) => beganAt));
  }

  begin(now: Millis): Disposable {
    const turn = { beganAt: now };
    this.#open.add(turn);
    return { [Symbol.dispose]: () => void this.#open.delete(turn) };
  }
}

export function demandLinearizable(
  { losses, coverage }: Pick<World, "losses" | "coverage">,
  key: string,
  history: readonly RegisterOperation[],
  until: Millis = Infinity,
): void {
  const end = losses.strikes(key) && excused("struck-data") ? losses.since(key) : until;
  // A write that was in flight may have been read before the end, whatever its response says.
  const checked = history.filter(({ calledAt }) => calledAt < end)
    .map((call) => call.answeredAt < end ? call : { ...call, answer: null });
  if (losses.any) {
    coverage.add(`checked despite a loss: registers ${end < Infinity ? "up to it" : "to the end"}`);
  }
  const violation = findRegisterViolation(checked);
  demand(violation === null, "linearizable", () => `${JSON.stringify(key)} is ${violation}`);
}
