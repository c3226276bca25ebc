/**
 * Finds the job that crashes its workers, for takes with `takeCountsCrashes` (docs/design/services.md#crashes). A crash expires the leases
 * of all jobs in that process. A suspect is therefore leased as unstarted, and is charged with a further crash only if its worker
 * has reported its start. Workers start one suspect at a time, so the others can wait without a loss.
 */
import type { Open } from "./consumer.ts";

/** From this many crashes in a row, a job is a suspect. */
export const suspectCrashes = 2;
/** The first two may be the fault of any job in the process. Only the later ones are evidence. */
export const fatalCrashes = 4;
/** Checkpoints have six bits for it. */
export const crashesMax = 63;

/** The next delivery of a due job, or the end of one that `isSpent`. */
export interface Redelivery {
  readonly isSpent: boolean;
  readonly tries: number;
  readonly crashes: number;
}

/** The attempts that count once a handler has ended by itself: the crashes before were probably not the job's fault. */
export function triesWithoutCrashes(
  { tries, crashes = 0 }: { readonly tries: number; readonly crashes?: number },
): number {
  return crashes === 0 ? tries : Math.max(1, tries - crashes);
}

/** The worker applies its own limit to a job that it gives back, since another worker's may be lower. */
export function redeliveryOf(
  { isBack, isUnstarted, tries, crashes = 0 }: Open,
  triesMax: number,
): Redelivery {
  const next = Math.min(tries + 1, 0xffff);
  // A handler with a single attempt may not be safe to repeat.
  if (isBack && triesMax === 1 && tries > 0) return { isSpent: true, tries, crashes };
  if (isBack) return { isSpent: false, tries: next, crashes };
  if (isUnstarted) return { isSpent: triesMax === 1, tries, crashes };
  crashes = Math.min(crashes + 1, crashesMax);
  const isSpent = triesMax === 1 || triesMax > 0 && tries >= triesMax && crashes >= fatalCrashes;
  return { isSpent, tries: isSpent ? tries : next, crashes };
}
