/** The experiments, in the order of the pages. Those that the performance page draws on run first. */
import { baseline } from "./baseline.ts";
import type { Experiment } from "./experiment.ts";
import { failover } from "./failover.ts";
import { globalRing } from "./global_ring.ts";
import { horizontal } from "./horizontal.ts";
import { horizontalLatency } from "./horizontal_latency.ts";
import { horizontalPackets } from "./horizontal_packets.ts";
import { hotKeys } from "./hot_keys.ts";
import { jobs } from "./jobs.ts";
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
  jobs,
  tail,
  regionalLatency,
  reads,
  failover,
  lossy,
  hotKeys,
  ycsb,
  log,
  baseline,
  vertical,
  horizontal,
  globalRing,
  horizontalPackets,
  horizontalLatency,
  recovery,
];

/** They take an hour each, so they run only when named, and have a page of their own. */
export const soaks: readonly Experiment<unknown>[] = [soak, acceleratedSoak];
