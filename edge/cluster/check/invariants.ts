/** The invariants of the whole cluster. */
import { configuration } from "./configuration.ts";
import { finished } from "./finished.ts";
import type { Invariant } from "./invariant.ts";
import { keyOwnership } from "./key_ownership.ts";
import { logOwnership } from "./log_ownership.ts";
import { oneHistory } from "./one_history.ts";
import { parked } from "./parked.ts";
import { rising } from "./rising.ts";

/** In the order of their repair. A parked command may hold keys that the later ones have to change. */
export const invariants: readonly Invariant[] = [
  oneHistory,
  configuration,
  finished,
  parked,
  keyOwnership,
  logOwnership,
  rising,
];
