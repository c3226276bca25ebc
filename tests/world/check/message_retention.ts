/** Decides whether a node may answer `compacted` to a listener. */
import type { CarillonError } from "../../../core/errors.ts";
import type { GroupId } from "../../../core/ids.ts";
import { defaultServiceLimits } from "../../../services/limits.ts";
import { excused } from "../../search/excusing.ts";
import { demand } from "../../sim/oracle/violation.ts";
import type { World } from "../world.ts";
import { factsOf } from "./facts.ts";

interface Listener {
  readonly who: string;
  readonly groups: readonly string[];
  /** Null if it began "now". */
  readonly from: string | null;
  readonly upTo: string;
}

/** Demands a reason. `evicted`: a node may have evicted messages, and knows which. */
export function judgeCompacted(world: World, listener: Listener, error: CarillonError): "evicted" | "lost" {
  const { losses } = world;
  const { who, from, upTo } = listener;
  if (groupsOf(world, listener).some((group) => losses.reaches(group)) && excused("lost-history")) {
    return "lost";
  }
  const isEviction = factsOf(error).kind === "messages-evicted";
  const why = (): string =>
    `${who} gets \`compacted\` after ${upTo || (from === null ? "now" : "start")}: ${error.message}`;
  demand(isEviction && (upTo !== "" || from === null), "retention", why);
  // Then a replica may not know which messages it lacks.
  if (isDamaged(world, listener) && excused("unknown-messages")) {
    return "lost";
  }
  demand(mayEvict(world, listener) && excused("bounded-messages"), "retention", why);
  return "evicted";
}

export function mayEvict(world: World, listener: Listener): boolean {
  return world.plan.serviceLimits.retainedMessages < defaultServiceLimits.retainedMessages ||
    world.retention.wasFull(groupsOf(world, listener), listener.upTo);
}

/** A checkpoint passes the gap on to the group's other replicas. */
export function isDamaged({ faults, residency, plan: { topology } }: World, { groups }: Listener): boolean {
  const spanning = topology.groups.filter(({ spans }) => spans.length > 0).map(({ name }) => name);
  return [...faults.dataLoss.flipped].some((node) => residency.hadRole(node, [...groups, ...spanning]));
}

/** The groups that order its messages. */
function groupsOf({ plan, topology }: World, { groups }: Listener): GroupId[] {
  return [...plan.topology.groups, ...topology.groups]
    .filter(({ name, spans }) => groups.includes(name) || spans.length > 0).map(({ id }) => id);
}
