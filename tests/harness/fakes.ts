/** For tests that script the collaborators of one class, to reach a race that a cluster rarely has. */
import type { Platform } from "../../edge/util/timer.ts";
import type { ManualClock } from "./manual_clock.ts";

/** Stands for a `T` of which the test uses only these members. */
export function fake<T>(members: object): T {
  return members as T;
}

export function platformOn(clock: ManualClock): Platform {
  const mono = (): number => clock.now().mono;
  let draws = 0;
  return {
    clock: {
      mono,
      unixMs: mono,
      soon: clock.soon,
      after: (ms, callback) => clock.wakeAt(mono() + ms, callback),
    },
    entropy: () => ++draws,
  };
}
