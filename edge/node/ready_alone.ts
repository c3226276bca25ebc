/** Waits until a standalone node is ready, for as long as the replay of its journal makes progress. */
import { CarillonError } from "../../core/errors.ts";
import type { Millis } from "../../core/ids.ts";

const reportMs: Millis = 5_000;
const stalledMs: Millis = 15_000;

/** `commands`: how many the replicas have applied. Throws what `ready` does. */
export async function readyAlone(
  ready: (withinMs: Millis) => Promise<void>,
  commands: () => number,
  log: (message: string) => void,
): Promise<void> {
  for (let withinMs = reportMs;;) {
    const before = commands();
    try {
      return await ready(withinMs);
    } catch (error) {
      const isStalled = commands() === before;
      if (
        !(error instanceof CarillonError) || error.code !== "joining" || isStalled && withinMs === stalledMs
      ) throw error;
      if (!isStalled) log(`Replaying the journal: ${commands()} commands so far`);
      withinMs = isStalled ? stalledMs : reportMs;
    }
  }
}
