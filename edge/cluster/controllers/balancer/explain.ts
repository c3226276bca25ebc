/** The sentences of `admin.balance`. They name shards and nodes, but no keys. */
import type { Millis, NodeId } from "../../../../core/ids.ts";
import type { GroupSpec } from "../../../../core/topology.ts";
import type { Verdict } from "./obstacles.ts";
import {
  type Hindrance,
  type Load,
  loadOf,
  type Plan,
  roomShareMax,
  windowsNeeded,
} from "../../regions/balance/planner.ts";
import type { ShardPressure } from "../../regions/balance/report.ts";
import { cpuOf, spaceOf, type Survey } from "../../regions/balance/survey.ts";

const hindrances: Readonly<Record<Hindrance, string>> = {
  indivisible:
    "most of its load is one key, one log, keys that stay together, such as a tenant, or calls from other regions; find it with: carillon keys top",
  shifting:
    "its load keeps shifting to other keys, as with ascending keys or bursts, so a move would not last",
  full: `no other shard has room below ${
    roomShareMax * 100
  }% of its key index and disk; add nodes, memory or disk space`,
  even: "no move would lower its pressure by a tenth; add three nodes for another shard",
};

export function pressuresOf(
  groups: readonly GroupSpec[],
  survey: Survey,
  cpuShares: ReadonlyMap<NodeId, number>,
): ShardPressure[] {
  const rounded = (share: number): number => Math.round(share * 1_000) / 1_000;
  return groups.filter(({ learners }) => learners.some((node) => survey.has(node))).map((group) => {
    const cpu = rounded(cpuOf(group, cpuShares));
    const index = rounded(spaceOf(survey, group, "index").share);
    const disk = rounded(spaceOf(survey, group, "disk").share);
    return { group: group.name, pressure: Math.max(cpu, index, disk), cpu, index, disk };
  });
}

/** `count`: the keys and logs of the region. */
export function stuckVerdict(
  groups: readonly GroupSpec[],
  { shard, why }: Extract<Plan, { kind: "stuck" }>,
  count: number,
): Verdict {
  const { name, keys } = groups.find(({ id }) => id === shard)!;
  if (keys.length > 0) {
    return { state: "stuck", description: `Shard ${name} is busy, but ${hindrances[why]}` };
  }
  if (count < 2) return { state: "waiting", description: `Shard ${name} is filled once the region has data` };
  const reason = why === "full"
    ? "it has no room for keys of the others; give its nodes more memory or disk space"
    : "all data of the other shards must stay together, or is pinned";
  return { state: "stuck", description: `Shard ${name} is empty, but ${reason}` };
}

export function retryVerdict(inMs: Millis): Verdict {
  return {
    state: "waiting",
    description: `The last move was cancelled or has failed, so the next begins in ${
      minutesText(inMs)
    } at the earliest; see why with: carillon keys ls`,
  };
}

/** Nothing is in the way, and there is no plan. */
export function restingVerdict(
  groups: readonly GroupSpec[],
  shards: readonly ShardPressure[],
  windows: readonly Load[],
  { busyAbove, windowMs }: { readonly busyAbove: number; readonly windowMs: Millis },
): Verdict {
  const empty = groups.find(({ keys }) => keys.length === 0);
  if (empty !== undefined) {
    return {
      state: "waiting",
      description: `Shard ${empty.name} is filled once the region's data grows slowly enough`,
    };
  }
  const [busiest] = shards.toSorted((a, b) => b.pressure - a.pressure);
  if (busiest === undefined || busiest.pressure <= busyAbove) {
    return {
      state: "balanced",
      description: `No shard's pressure is above ${busyAbove}, so no keys need to move`,
    };
  }
  const group = groups.find(({ name }) => name === busiest.group)!;
  const space = Math.max(busiest.index, busiest.disk);
  const calm = windows.findLastIndex((window) => Math.max(space, loadOf(group, window)) <= busyAbove);
  const missing = Math.max(1, windowsNeeded - (windows.length - 1 - calm));
  return {
    state: "waiting",
    description: `Shard ${group.name} is busy; keys move if it stays so for up to ${
      minutesText(missing * windowMs)
    }, and a move would help`,
  };
}

function minutesText(ms: Millis): string {
  const minutes = Math.ceil(ms / 60_000);
  return `${minutes} minute${minutes === 1 ? "" : "s"}`;
}
