/** The balancer's memory: the load of the last windows. A node that takes over begins without any. */
import type { GroupId, Millis } from "../../../../core/ids.ts";
import { rangeAt } from "../../../../core/key_ranges.ts";
import type { GroupSpec } from "../../../../core/topology.ts";
import type { LogHomes } from "./logs.ts";
import { type Point, type Rules, thinned } from "./pieces.ts";
import { type Load, loadOf, windowsNeeded } from "./planner.ts";
import { type Calls, callsIn, cpuBetween, cpuOf, loadIn, type Survey } from "./survey.ts";

/** Of each shard in a closed window, and of the whole region in the open one. */
const shardPointsMax = 512;
const openPointsMax = 4_096;

interface OpenWindow extends Calls {
  readonly startMs: Millis;
  readonly first: Survey;
}

export class Windows {
  /** In cores, oldest first. */
  closed: readonly Load[] = [];
  #open: OpenWindow | null = null;

  /** Adds a survey with the new calls. Returns the age of the open window. */
  add(survey: Survey, nowMs: Millis): Millis {
    const open = this.#open;
    const { calls, appends } = callsIn(survey);
    this.#open = open === null ? { startMs: nowMs, first: survey, calls: [], appends: [] } : {
      startMs: open.startMs,
      // A node that has started or restarted during the window is measured from then on.
      first: new Map([
        ...open.first,
        ...[...survey].filter(([node, { upMs }]) => !((open.first.get(node)?.upMs ?? Infinity) <= upMs)),
      ]),
      calls: bounded([...open.calls, ...calls]),
      appends: bounded([...open.appends, ...appends]),
    };
    return nowMs - this.#open.startMs;
  }

  /** Divides each shard's CPU time among its sampled calls. `last`: the survey that was added last. */
  close(last: Survey, nowMs: Millis, rules: Rules, groups: readonly GroupSpec[], homes: LogHomes): void {
    const shares = cpuBetween(this.#open!.first, last);
    const load = loadIn(this.#open!, rules, groups, homes);
    const fixed = new Map<GroupId, number>();
    const points = groups.flatMap((group) => {
      const [cpu, calls] = [cpuOf(group, shares), loadOf(group, load)];
      fixed.set(group.id, calls === 0 ? cpu : cpu * (load.fixed.get(group.id) ?? 0) / calls);
      return thinned(load.points.filter(({ key }) => rangeAt(group.keys, key)), shardPointsMax)
        .map(({ key, weight }) => ({ key, weight: cpu * weight / calls }));
    });
    this.closed = [...this.closed, { points, fixed }].slice(-windowsNeeded);
    this.#open = { startMs: nowMs, first: last, calls: [], appends: [] };
  }

  /** A window in which keys have moved would credit their calls, and the move's own CPU time, to the wrong shard. */
  dropOpen(): void {
    this.#open = null;
  }
}

function bounded(points: readonly Point[]): readonly Point[] {
  return points.length <= 2 * openPointsMax ? points : thinned(points, openPointsMax);
}
