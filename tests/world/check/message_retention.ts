/** Decides whether a node may answer `compacted` to a listener. */
import type { CarillonError } from "../../../core/errors.ts";
import type { GroupId } from "../../../core/ids.ts";
import { excused } from "../../search/excusing.ts";
import { demand } from "../../sim/oracle/violation.ts";
import type { World } from "../world.ts";
import { factsOf } from "./facts.ts";
import { isLowered } from "./limits.ts";

interface Listener {
  readonly who: string;
  readonly groups: readonly string[];
  /** Null if it began "now". */
  readonly from: string | null;
  readonly upTo: string;
}

/** Demands a reason. `evicted`: a node may have evicted messages, and knows which. */
export function judgeCompacted(world: World, listener: Listener, error: CarillonError): "evicted" | "lost" {
  const { who, from, upTo } = listener;
  const excuse = world.retention.faultIn(groupsOf(world, listener), upTo) ??
    (isLowered(world.plan, "retainedMessages") ? "lowered-limit" : null);
  const isEviction = factsOf(error).kind === "messages-evicted" && (upTo !== "" || from === null);
  demand(
    excuse !== null && (excuse === "lost-history" || isEviction) && excused(excuse),
    "retention",
    () => `${who} gets \`compacted\` after ${upTo || (from === null ? "now" : "start")}: ${error.message}`,
  );
  // After damage too, a replica may not know which messages it lacks.
  return excuse === "lost-history" || isDamaged(world, listener) ? "lost" : "evicted";
}

export function mayEvict(world: World, listener: Listener): boolean {
  return isLowered(world.plan, "retainedMessages") ||
    world.retention.wasFull(groupsOf(world, listener), listener.upTo);
}

export function isDamaged(world: World, listener: Listener): boolean {
  return world.retention.isDamaged(groupsOf(world, listener));
}

/** The groups that order its messages. */
function groupsOf({ plan, topology }: World, { groups }: Listener): GroupId[] {
  return [...plan.topology.groups, ...topology.groups]
    .filter(({ name, spans }) => groups.includes(name) || spans.length > 0).map(({ id }) => id);
}
