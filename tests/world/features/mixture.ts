/**
 * The quotas of the ordinary mixture. A seed's remainder selects a row or a free draw, so any 100 consecutive seeds fill every
 * quota, and a seed replays by its number alone.
 */
import { assert } from "../../../core/assert.ts";
import type { PlanOptions } from "../plan.ts";
import { canChoose } from "./all.ts";
import { changes } from "./changes.ts";

type Row = readonly [seeds: number, options: PlanOptions];

export const period = 100;

/** The region has its shards from the file, and keeps its size. */
const unchanged = ["opt-in", "upgrade", "shard-growth", "shard-shrinking", "shard-counts"];
/** Without these, the cluster still runs from its file when the operator deals with a dead node. */
const otherChanges = [...changes.map(({ name }) => name).filter((name) => name !== "join"), "placements"];
/** On six or more nodes, these would take much of the CPU time of all seeds. The free draws still cross them. */
const costly = [
  "busy",
  "crowd",
  "fast-heartbeats",
  "default-timers",
  "real-cipher",
  "shuttles",
  "scrubs",
  "frequent-checkpoints",
  "placements",
];
const large = (names: readonly string[], without: readonly string[]): PlanOptions => ({
  with: names,
  without: [...without, ...costly.filter((name) => !names.includes(name))],
});
/** Layouts with shards cost several times as much, so they have a row of their own. */
const recovery = (...names: string[]): PlanOptions => ({ with: names, without: ["shards"] });
/** The outage begins in the first 40 % of the time, and lasts to its end. */
const calmOutage = (...names: string[]): PlanOptions => ({
  only: [...names, "pipelines", "local-groups", "region-outage"],
  seconds: 9,
});

const rows: readonly Row[] = [
  // What `carillon deploy` generates.
  [1, { with: ["single-node", "default-timers"] }],
  [3, { with: ["one-region", "default-timers"] }],
  [2, { with: ["stretched-group", "default-timers"] }],
  [1, large(["deployed-regions", "default-timers"], ["growth", "region-loss"])],
  [1, large(["deployed-regions", "pacing"], ["growth"])],
  [1, large(["deployed-hosts", "shards", "default-timers"], unchanged)],
  // Machines that fail for long, or together.
  [1, { only: ["deployed-hosts", "host-outages", "registers"] }],
  [1, { only: ["deployed-hosts", "host-maintenance"], seconds: 1 }],
  [1, { only: ["hosts", "host-maintenance"], seconds: 1 }],
  [1, { only: ["deployed-hosts", "host-loss"], seconds: 1 }],
  [1, large(["host-outages"], [...unchanged, "repairs"])],
  [1, { with: ["one-region", "rolling-restart", "join"], without: [...otherChanges, "bootstrap"] }],
  [1, { with: ["rolling-restart"], without: [...otherChanges, "join"] }],
  [2, { with: ["dead-node", "key-moves"] }],
  [1, { with: ["dead-node", "join"] }],
  [3, { with: ["write-loss", "key-moves"] }],
  // Nothing else is wrong, so the other regions have no excuse.
  [2, calmOutage("regions", "registers")],
  [2, calmOutage("regions")],
  [1, calmOutage("large-regions", "registers")],
  [2, { only: ["regions", "lost-region"] }],
  [1, { only: ["large-regions", "lost-region", "pacing"] }],
  [1, { only: ["regions", "lost-region", "key-moves", "transfers"] }],
  [1, { only: ["regions", "lost-region", "hold", "pacing"] }],
  [1, recovery("sales", "hold", "region-loss")],
  // What docs/reference/guarantees.md cites.
  [2, { with: ["relaxed-reads"] }],
  [2, { with: ["leases", "eager-reads"] }],
  [1, { with: ["spanning", "logs", "lagging-node"] }],
  [2, { with: ["bank"] }],
  [1, { with: ["job-listings", "job-restores", "log-moves"] }],
  [1, { with: ["outcomes"] }],
  [1, { with: ["routed", "skew"] }],
  [2, { with: ["black-out"] }],
  [2, { with: ["async", "crash"] }],
  [1, { with: ["rot"] }],
  [2, { with: ["wipe"] }],
  [1, large(["at-step", "upgrade"], ["hosts-in-regions"])],
  [1, large(["at-step", "lost-members"], ["hosts-in-regions", "upgrade"])],
  // Recoveries from a lost quorum fail most often, so they get a third of the seeds, with those of the free draws.
  [10, recovery("region-loss")],
  [4, recovery("region-loss", "key-moves")],
  [2, recovery("region-loss", "growth")],
  [3, recovery("closed-restore")],
  [3, recovery("stalled-recovery")],
  [7, { with: ["quorum-loss"] }],
  [1, large(["at-step", "shards", "region-loss"], [...unchanged, "balancing", "long-silences"])],
];

const byRemainder = spread(rows);

/** Adds the seed's row, unless the options name features, or leave out one that the row needs. */
export function withQuota(seed: number, options: PlanOptions): PlanOptions {
  const row = byRemainder.get(seed % period);
  if (row === undefined || (options.with ?? options.only) !== undefined) return options;
  const both = { ...row, ...options, without: [...row.without ?? [], ...options.without ?? []] };
  return canChoose(both) ? both : options;
}

/** Spaces the seeds of each row, and those of all rows, so that a shorter range gets its share too. */
function spread(all: readonly Row[]): ReadonlyMap<number, PlanOptions> {
  // Multiples of the golden ratio keep neighbouring rows, which have similar costs, far apart.
  const turns = all.flatMap(([seeds, options], row) =>
    Array.from({ length: seeds }, (_, turn) => ({ options, at: (turn + row * 0.618 % 1) / seeds }))
  ).sort((a, b) => a.at - b.at);
  assert(turns.length <= period, `Cannot fit ${turns.length} quotas into ${period} seeds`);
  return new Map(turns.map(({ options }, index) => [Math.floor(index * period / turns.length), options]));
}
