/** The experiments, in the order of the pages. */
import { baseline } from "./baseline.ts";
import type { Experiment } from "./experiment.ts";
import { failover } from "./failover.ts";
import { horizontal } from "./horizontal.ts";
import { hotKeys } from "./hot_keys.ts";
import { log } from "./log.ts";
import { lossy } from "./lossy.ts";
import { oneCaller } from "./one_caller.ts";
import { reads } from "./reads.ts";
import { recovery } from "./recovery.ts";
import { regionalLatency } from "./regional_latency.ts";
import { servers } from "./servers.ts";
import { acceleratedSoak, soak } from "./soak.ts";
import { tail } from "./tail.ts";
import { vertical } from "./vertical.ts";
import { ycsb } from "./ycsb.ts";

export const experiments: readonly Experiment<unknown>[] = [
  oneCaller,
  servers,
  tail,
  regionalLatency,
  reads,
  failover,
  lossy,
  hotKeys,
  soak,
  acceleratedSoak,
  baseline,
  ycsb,
  log,
  vertical,
  horizontal,
  recovery,
];
