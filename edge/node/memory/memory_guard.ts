/**
 * Keeps the process within its memory budget. Runtimes collect garbage by the size of their heap and keep what they
 * have freed, whatever the limit. So the guard forces a collection near the budget, and reports pressure if that does
 * not help.
 */
import type { Millis } from "../../../core/ids.ts";
import type { Clock } from "../../runtime.ts";

/** Fractions of the budget. */
const collectAbove = 0.65;
const pressureAbove = 0.8;
/** A collection is repeated only after this much growth, since it cannot free what is in use. */
const growthMin = 1 / 16;
/** Close to the budget it is half of the remaining room, but at least this. */
const growthNearBudget = 1 / 64;
/** About the fastest that a node allocates. The guard looks again before that could reach its threshold. */
const bytesPerMs = 1 << 20;
const pollMsMin: Millis = 4;
const pollMsMax: Millis = 2_000;
/** Under pressure little is allocated, so collections are also repeated after a pause of this many times their duration. */
const restFactor = 50;
const restMsMin: Millis = 500;

export interface MemoryGuardOptions {
  readonly clock: Clock;
  readonly budgetBytes: number;
  readonly residentBytes: () => number;
  readonly arrayBytes?: (() => number) | undefined;
  /** Collects garbage, and returns freed memory to the system. */
  readonly collect: () => void;
  readonly onPressure: (isOn: boolean) => void;
  /** Called at every look while collections leave the process near its budget. This begins before the pressure does. */
  readonly onShort?: () => void;
}

export class MemoryGuard {
  /** The memory in use is close to the budget, even after a collection. */
  isUnderPressure = false;
  readonly #options: MemoryGuardOptions;
  /** The least resident size since the last collection. */
  #least = 0;
  /** The same for the memory of arrays. */
  #leastArrays = 0;
  #restsUntil: Millis = -Infinity;
  #cancel: () => void = () => {};

  constructor(options: MemoryGuardOptions) {
    this.#options = options;
  }

  start(): void {
    this.#poll();
  }

  close(): void {
    this.#cancel();
  }

  get #threshold(): number {
    const { budgetBytes } = this.#options;
    const room = 1 - this.#least / budgetBytes;
    // A process that lives beyond its budget has no hard limit.
    const growth = room <= 0 ? growthMin : Math.min(growthMin, Math.max(room / 2, growthNearBudget));
    return Math.max(collectAbove * budgetBytes, this.#least + growth * budgetBytes);
  }

  #poll(): void {
    const { clock, budgetBytes, residentBytes, arrayBytes, collect, onPressure } = this.#options;
    const now = clock.now().mono;
    let resident = residentBytes();
    const isHigh = (): boolean => resident > pressureAbove * budgetBytes;
    // Where freed arrays stay resident, garbage refills their memory unseen, and each collection would come at a higher level.
    const arrays = arrayBytes?.() ?? 0;
    const isRefilled = resident >= collectAbove * budgetBytes &&
      arrays >= this.#leastArrays + growthMin * budgetBytes;
    this.#leastArrays = Math.min(this.#leastArrays, arrays);
    if (resident >= this.#threshold || isRefilled || isHigh() && now >= this.#restsUntil) {
      collect();
      this.#leastArrays = arrayBytes?.() ?? 0;
      this.#least = resident = residentBytes();
      this.#restsUntil = now + Math.max(restMsMin, restFactor * (clock.now().mono - now));
    }
    this.#least = Math.min(this.#least, resident);
    if (this.#least >= collectAbove * budgetBytes) this.#options.onShort?.();
    const isUnderPressure = this.#least > pressureAbove * budgetBytes;
    if (isUnderPressure !== this.isUnderPressure) onPressure(this.isUnderPressure = isUnderPressure);
    const waitMs = Math.min(Math.max((this.#threshold - resident) / bytesPerMs, pollMsMin), pollMsMax);
    this.#cancel = clock.wakeAt(clock.now().mono + waitMs, () => this.#poll(), waitMs / 4);
  }
}
