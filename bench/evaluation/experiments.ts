/** The experiments, in the paper's order. */
import { baseline } from "./baseline.ts";
import type { Experiment } from "./experiment.ts";
import { horizontal } from "./horizontal.ts";
import { log } from "./log.ts";
import { recovery } from "./recovery.ts";
import { servers } from "./servers.ts";
import { soak } from "./soak.ts";
import { tail } from "./tail.ts";
import { vertical } from "./vertical.ts";
import { ycsb } from "./ycsb.ts";

export const experiments: readonly Experiment<unknown>[] = [
  servers,
  tail,
  baseline,
  ycsb,
  log,
  vertical,
  horizontal,
  recovery,
  soak,
];
