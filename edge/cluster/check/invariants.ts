/** The invariants of the whole cluster. */
import type { Invariant } from "./invariant.ts";
import { parked } from "./parked.ts";
import { rising } from "./rising.ts";

/** In the order of their repair. A parked command may hold keys that the later ones have to change. */
export const invariants: readonly Invariant[] = [parked, rising];
