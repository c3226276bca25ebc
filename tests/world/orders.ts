/** An operator who changes the cluster through the real administration code. check/orders.ts judges the responses. */
import type { Millis, NodeId } from "../../core/ids.ts";
import type { KeyRange, Shape } from "../../core/topology.ts";
import type { Change } from "../../edge/cluster/document/change.ts";
import { drainNode, setGroup } from "../../edge/cluster/changes/membership.ts";
import type { ClusterControl } from "../../edge/cluster/control.ts";
import type { ClusterDocument } from "../../edge/cluster/document/document.ts";
import { cancelMoves, startMove } from "../../edge/cluster/changes/keys.ts";
import { cancelLogMoves } from "../../edge/cluster/changes/log_moves.ts";
import { overlap } from "../../edge/cluster/document/ranges.ts";
import { canVote, groupNamed, namesOf } from "../../edge/cluster/document/refusals.ts";
import type { RegionUpdate } from "../../edge/cluster/regions/arguments.ts";
import { setRegion } from "../../edge/cluster/changes/regions/changes.ts";
import type { LogSelection } from "../../services/log/selection.ts";
import { factsOfThrown } from "./check/facts.ts";
import type { Give } from "./check/orders.ts";
import { secondShard } from "./features/changes.ts";
import type { Plan } from "./plan.ts";
import type { World } from "./world.ts";

interface Move {
  /** The target, which is added if it is new. */
  readonly group: string;
  /** The operator tries to cancel the move this long after it has been ordered. */
  readonly cancelAfterMs?: Millis;
}

export type Order = { readonly at: Millis } & (OrderSpec | Shuttle);

/** Moves the keys on to the next of these groups as soon as their last move has ended, until the faults are healed. */
interface Shuttle extends KeyRange {
  readonly kind: "shuttle";
  readonly groups: readonly string[];
}

type OrderSpec =
  | { readonly kind: "move-keys" | "cancel-keys" } & Move & KeyRange
  | { readonly kind: "move-logs" | "cancel-logs"; readonly selection: LogSelection } & Move
  /** Besides the acceptors. */
  | { readonly kind: "learners"; readonly group: string; readonly learners: readonly string[] }
  /** The first `count` of `candidates` that are members then get the votes. */
  | {
    readonly kind: "votes";
    readonly group: string;
    readonly candidates: readonly string[];
    readonly count: number;
    readonly shape: Shape;
  }
  | { readonly kind: "drain"; readonly node: string; readonly isDrained: boolean }
  /** Removes the group, or moves some of its keys or logs away while it has any. */
  | { readonly kind: "retire"; readonly group: string }
  | { readonly kind: "policy"; readonly region: string; readonly update: RegionUpdate }
  | { readonly kind: "add-global"; readonly prefix: string }
  | { readonly kind: "remove-global"; readonly prefix: string; readonly group: string };

const shuttlePollMs: Millis = 50;

export function beginOrders(world: World): void {
  const { orders, unvotedUntil, safetyMs } = world.plan;
  for (const { at: planned, ...spec } of orders) {
    // Nothing moves while nodes propose unvoted commands.
    const at = unvotedUntil + planned * Math.max(0, 1 - unvotedUntil / safetyMs);
    world.coverage.add(`planned orders: ${spec.kind}`);
    if (spec.kind === "shuttle") world.loop.queue.after(at, () => shuttle(world, spec));
    else schedule(world, at, spec);
  }
}

/** Whether a node may come to vote in a group in which its configuration file gives it no vote. */
export function mayGainVotes(
  { orders, founding, loss, wipe, sharding, death, topology, work }: Plan,
): boolean {
  const isNew = (group: string): boolean => topology.groups.every(({ name }) => name !== group);
  // Once the configuration is stored, policies move votes by themselves.
  return (founding ?? loss ?? wipe ?? sharding ?? death?.removedAt) !== undefined ||
    topology.regions?.some(({ shards }) => shards !== undefined) ||
    work.clients.placements !== undefined && topology.regions !== undefined ||
    orders.some((order) =>
      topology.regions !== undefined || order.kind === "votes" || "group" in order && isNew(order.group)
    );
}

/** Repeats the command until a node accepts it. Returns false if a broken node prevents that, which fails the run at its end. */
export function insist(world: World, what: string, give: Give): Promise<boolean> {
  return world.operator.orders.give({ what, give });
}

function schedule(world: World, afterMs: Millis, spec: OrderSpec): void {
  const give = async (control: ClusterControl): Promise<readonly string[]> => {
    const { pending } = await carryOut(control, spec, world.faults.broken);
    world.coverage.add(`orders: ${spec.kind}`);
    if (spec.kind === "move-keys" && spec.cancelAfterMs !== undefined) {
      schedule(world, spec.cancelAfterMs, { ...spec, kind: "cancel-keys" });
    } else if (spec.kind === "move-logs" && spec.cancelAfterMs !== undefined) {
      schedule(world, spec.cancelAfterMs, { ...spec, kind: "cancel-logs" });
    }
    return pending;
  };
  world.operator.orders.give({ what: JSON.stringify(spec), give, subject: spec, afterMs }).catch((error) =>
    world.loop.fail(error)
  );
}

/** `seen`: the newest version of the configuration so far. Each leads to at most one order. */
function shuttle(world: World, spec: Shuttle, seen = -1): void {
  if (world.isHealed) return;
  const { from, to, groups } = spec;
  for (const { incarnation } of world.machines.values()) {
    const config = incarnation?.member?.control.config();
    if (config === undefined || config.version <= seen) continue;
    seen = config.version;
    if (config.moves!.some((move) => overlap(move, spec))) continue;
    const owner = config.groups.find(({ keys }) => keys.some((range) => overlap(range, spec)));
    const group = groups[(groups.indexOf(owner?.name ?? "") + 1) % groups.length]!;
    schedule(world, 0, { kind: "move-keys", from, to, group });
  }
  world.loop.queue.after(shuttlePollMs, () => shuttle(world, spec, seen));
}

/** The operator gives no new role to a node that is `broken`. */
async function carryOut(
  control: ClusterControl,
  spec: OrderSpec,
  broken: ReadonlySet<NodeId>,
): ReturnType<ClusterControl["change"]> {
  const change = (made: Change) => control.change(made, false);
  const membersAmong = ({ nodes }: ClusterDocument, names: readonly string[]): string[] =>
    names.filter((name) => nodes.some((node) => node.name === name && canVote(node) && !broken.has(node.id)));
  switch (spec.kind) {
    case "move-keys":
      await provideGroup(control, spec.group, broken);
      return moveKeys(control, spec, spec.group);
    case "cancel-keys":
      return change(cancelMoves(spec.from, spec.to, spec.group));
    case "move-logs":
      await provideGroup(control, spec.group, broken);
      return control.moveLogs(spec.selection, undefined, spec.group, false);
    case "cancel-logs":
      return change(cancelLogMoves(spec.selection, spec.group));
    case "learners":
      return change((document) => {
        const voters = namesOf(document, groupNamed(document, spec.group).acceptors);
        return setGroup(spec.group, { learners: [...voters, ...membersAmong(document, spec.learners)] })(
          document,
        );
      });
    case "votes":
      return change((document) => {
        const acceptors = membersAmong(document, spec.candidates).slice(0, spec.count);
        return setGroup(spec.group, { acceptors, shape: spec.shape })(document);
      });
    case "drain":
      return change(drainNode(spec.node, spec.isDrained));
    case "retire":
      return retire(control, spec.group);
    case "policy":
      return change(setRegion(spec.region, spec.update));
    case "add-global":
      return control.addGlobal(spec.prefix, {}, false);
    case "remove-global":
      return control.removeGlobal(spec.prefix, { to: spec.group }, false);
  }
}

/** A single move, as `keys split` starts it, or a job if the keys are in several groups. */
async function moveKeys(
  control: ClusterControl,
  range: KeyRange,
  group: string,
): ReturnType<ClusterControl["change"]> {
  try {
    return await control.change(startMove(range.from, range.to, group), false);
  } catch (error) {
    if (factsOfThrown(error).kind !== "several-groups") throw error;
    return control.moveKeys(range, group, false, false);
  }
}

async function provideGroup(
  control: ClusterControl,
  group: string,
  broken: ReadonlySet<NodeId>,
): Promise<void> {
  const { nodes, groups } = control.config();
  if (group === secondShard || groups.some(({ name }) => name === group)) return;
  // Rotated, so that the groups have different coordinators.
  const acceptors = nodes.filter(({ id }) => !broken.has(id)).slice(0, 3).map((_, at, some) =>
    some[(at + groups.length) % some.length]!.name
  );
  await control.addGroup(group, { acceptors }, false);
}

async function retire(control: ClusterControl, group: string): ReturnType<ClusterControl["change"]> {
  const { groups } = control.config();
  const range = groups.find(({ name }) => name === group)?.keys[0];
  if (range !== undefined) return moveKeys(control, range, groups[0]!.name);
  try {
    return await control.removeGroup(group, false);
  } catch (error) {
    const { kind, details } = factsOfThrown(error);
    if (kind !== "not-empty" || !("logs" in details)) throw error;
    return control.moveLogs({ prefix: "" }, group, groups[0]!.name, false);
  }
}
