/** The clocks with which a node measures staleness. They drift as far as is allowed, and the wall clock jumps. */
import type { Now } from "../../core/ids.ts";
import { NodeClock } from "../sim/clocks.ts";
import type { Prng } from "../sim/prng.ts";
import type { Loop } from "../world/loop.ts";

export function jumpingClock({ queue }: Loop, prng: Prng): () => Now {
  const clock = new NodeClock({ offsetMs: 3_000, drift: 0.1, stepMs: 0, stepEveryMs: Infinity }, prng);
  return () => {
    if (prng.chance(0.05)) clock.step(prng.range(-2_000, 500));
    return clock.now(queue.now);
  };
}
