/** Lets the requests in progress complete before a node closes. */
import type { Services } from "../../../services/services.ts";
import { sleep, type Timers } from "../../util/timer.ts";

const writesWithinMs = 4_000;
const readsWithinMs = 250;
const pollMs = 2;

/** Long polls get little time, and after a crash nothing is awaited. */
export async function drainRequests(
  clock: Timers,
  services: Services,
  hasCrashed: () => boolean,
): Promise<void> {
  const waiting = services.finish();
  const started = clock.mono();
  for (;;) {
    const { writes, others } = waiting();
    const forMs = clock.mono() - started;
    if (hasCrashed() || forMs > writesWithinMs || writes === 0 && (others === 0 || forMs > readsWithinMs)) {
      return;
    }
    await sleep(clock, pollMs);
  }
}
