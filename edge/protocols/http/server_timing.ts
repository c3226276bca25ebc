/** The header `Server-Timing`. */
import type { PhaseTimer } from "../../../services/phases.ts";

/** `total` comes first, where it was before there were phases. A phase that took no time is left out. */
export function serverTiming(totalMs: number, timer: PhaseTimer): string {
  return `total;dur=${decimal(totalMs)}` +
    metric(", admission;dur=", timer.admission) +
    metric(", forwarding;dur=", timer.forwarding) +
    metric(", consensus;dur=", timer.consensus) +
    metric(", conflict;dur=", timer.conflict) +
    metric(", storage;dur=", timer.storage);
}

function metric(head: string, ms: number): string {
  return ms < 0.005 ? "" : head + decimal(ms);
}

const fractions = Array.from({ length: 100 }, (_, hundredths) => String(hundredths / 100).slice(1));

/** To a hundredth. Integers convert to text several times faster than fractions. */
function decimal(ms: number): string {
  const hundredths = Math.round(ms * 100);
  return Math.floor(hundredths / 100) + fractions[hundredths % 100]!;
}
