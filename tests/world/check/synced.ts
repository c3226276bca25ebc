/**
 * A write that a quorum has synced survives, unless every such copy is lost or given up. So a power failure may take only what
 * no quorum had synced, and a recovery only what no surviving copy of the group had.
 */
import type { Millis, NodeId } from "../../../core/ids.ts";
import { groupById, type GroupSpec, metaId } from "../../../core/topology.ts";
import { excused } from "../../search/excusing.ts";
import { Violation } from "../../sim/oracle/violation.ts";
import type { Losses, LossEvent, ObservedMove } from "../losses.ts";
import type { World } from "../world.ts";
import { ownerOf } from "./residency.ts";

export type Quorum = Pick<GroupSpec, "acceptors" | "q2">;

/** An acknowledged write of a key that is never written again. */
export interface Write {
  readonly key: string;
  readonly calledAt: Millis;
  /** One of these has acknowledged it. */
  readonly quorums: readonly Quorum[];
  /** When the node first had its value durably; Infinity if never. */
  syncedAt(node: NodeId): Millis;
}

/** All that some running node takes for the key's group. */
export function ownersOf({ machines, topology: newest }: World, key: string): GroupSpec[] {
  const known = [...machines.values()].flatMap(({ incarnation }) =>
    incarnation?.up ? [incarnation.local!.components.topology] : []
  );
  return [newest, ...known].map((topology) => groupById(topology, ownerOf(topology, key)));
}

/** All that some running node takes for the key's quorum. They differ while the key or the votes move. */
export function quorumsOf(world: World, key: string): Quorum[] {
  const owners = ownersOf(world, key);
  const voting = [...world.machines.values()].flatMap(({ incarnation }) =>
    incarnation?.up ? incarnation.node!.wholeView().groups : []
  )
    .filter(({ group }) => owners.some(({ id }) => id === group))
    .map(({ acceptors }) => ({ acceptors, q2: (acceptors.length >> 1) + 1 }));
  return [...owners, ...voting];
}

export function mustSurvive(losses: Losses, write: Write): boolean {
  return !losses.events.some((event) => mayTake(losses, event, write));
}

/** Call when a linearizable read after a loss has not found the write. */
export function judgeMissing(losses: Losses, write: Write, who: string): void {
  if (!mustSurvive(losses, write) && excused("only-lost-copies")) return;
  const events = losses.events.map(({ kind, at }) => `a ${kind} at ${Math.round(at)} ms`);
  throw new Violation(
    "synced",
    `${who} misses "${write.key}", which a quorum had synced at ${Math.round(quorumAt(write))} ms, after ${
      events.join(", ")
    }`,
  );
}

function mayTake(losses: Losses, event: LossEvent, write: Write): boolean {
  const { key, calledAt } = write;
  if (event.at < calledAt || !losses.strikes(key)) return false;
  if (event.kind === "power failure") return quorumAt(write) >= event.at;
  const { meta } = event.topology;
  const keepers = [...meta!.acceptors, ...meta!.learners].filter((node) => !event.gone.includes(node));
  const isAtRisk = ({ source, target, endedAtNode }: ObservedMove): boolean =>
    losses.isStruck(source) || losses.isStruck(target) ||
    losses.isStruck(metaId) && !keepers.some((node) => (endedAtNode.get(node) ?? Infinity) < event.at);
  // A survivor's disk does not tell for which group it has synced the value.
  const hasMoved = losses.movesOf(key).some((move) =>
    move.endedAt >= calledAt && move.beganAt <= event.at && isAtRisk(move)
  );
  const { id, acceptors, learners, next } = groupById(event.topology, ownerOf(event.topology, key));
  const isKept = next === undefined &&
    [...acceptors, ...learners].some((node) => !event.gone.includes(node) && write.syncedAt(node) < event.at);
  return hasMoved || losses.isStruck(id) && !isKept;
}

function quorumAt({ quorums, syncedAt }: Write): Millis {
  return Math.max(
    ...quorums.map(({ acceptors, q2 }) => acceptors.map(syncedAt).sort((a, b) => a - b)[q2 - 1] ?? 0),
  );
}
