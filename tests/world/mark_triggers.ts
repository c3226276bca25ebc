/** Chooses the marks at which faults strike. It knows no names: it favours the marks that the run has rarely reached. */
import { onMark } from "../harness/marks.ts";
import { hashText, mix } from "../sim/prng.ts";
import type { Loop } from "./loop.ts";
import { type Machine, runningProcess } from "./machine.ts";

/** When a mark is first reached. It is low, so that the last steps of a move are hit too. */
const firstChance = 0.1;

interface Trigger {
  /** Takes the place of a shared random stream, so that shrinking one fault away does not move the others. */
  readonly salt: number;
  strike(machine: Machine, mark: string): void;
}

export class MarkTriggers {
  readonly close: () => void;
  readonly #loop: Loop;
  readonly #armed = new Set<Trigger>();
  readonly #counts = new Map<string, number>();

  constructor(loop: Loop) {
    this.#loop = loop;
    this.close = onMark((name) => this.#onMark(name));
  }

  /** It strikes at most once, inside the product's code. The returned function disarms it. */
  arm(trigger: Trigger): () => void {
    this.#armed.add(trigger);
    return () => void this.#armed.delete(trigger);
  }

  #onMark(name: string): void {
    const process = runningProcess(this.#loop);
    if (process === null) return;
    const count = (this.#counts.get(name) ?? 0) + 1;
    this.#counts.set(name, count);
    // The sum of these chances is bounded, so a frequent mark cannot use up the faults.
    const chance = firstChance / (count * Math.sqrt(count));
    for (const trigger of this.#armed) {
      if ((mix(mix(hashText(name), count), trigger.salt) >>> 0) / 2 ** 32 >= chance) continue;
      this.#armed.delete(trigger);
      return trigger.strike(process.machine, name);
    }
  }
}
