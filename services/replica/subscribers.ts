/**
 * Reports the parked commands that a replica's subscribers wait for. Every watch listens to the history, and every tail, long
 * poll and idle worker watches its log. Calls report their own waits: see `until`.
 */
import { kvService, logService } from "../machines/command.ts";
import type { Machine } from "../machines/machine.ts";
import { type Claim, overlaps } from "../machines/parking/claims.ts";
import type { Parked } from "../machines/parking/parked.ts";
import type { Parking } from "../machines/parking/parking.ts";

/** Returns the function to call when a command with participants has changed. */
export function reportSubscribers(
  parking: Parking,
  machines: readonly (Machine | null)[],
): (command: Parked) => void {
  const watched = [machines[kvService], machines[logService]].filter((machine) => !!machine);
  // A key may have very many watches, which are visited only once.
  const reported = new WeakSet<Parked>();
  const report = (command: Parked): void => {
    reported.add(command);
    parking.events.onAwaited?.(command);
  };
  const onSubscribe = (claim: Claim): void => {
    if (parking.firstWriter(claim) === undefined) return;
    for (const command of parking.all) {
      if (command.claims.some((one) => one.writes && overlaps(one, claim))) report(command);
    }
  };
  for (const machine of watched) machine.onSubscribe = onSubscribe;
  const isWatched = (claim: Claim): boolean => watched.some((machine) => machine.isWatched!(claim));
  return (command) => {
    if (reported.has(command) || !command.claims.some(isWatched)) return;
    if (parking.find(command.name) === command) report(command);
  };
}
