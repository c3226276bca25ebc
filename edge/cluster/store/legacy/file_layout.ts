/**
 * Reads the entry `file-layout`, in which 0.5.0 recorded the key ranges of a cluster that ran from its files, and finishes the
 * fences that it lists. A fence makes a group refuse the keys that an edit of the files has taken from it.
 */
import { CarillonError } from "../../../../core/errors.ts";
import type { GroupId, NodeId } from "../../../../core/ids.ts";
import { withoutRange } from "../../../../core/key_ranges.ts";
import { hasGroup, type KeyRange, type Topology } from "../../../../core/topology.ts";
import type { CallOptions, Kv } from "../../../../services/api.ts";
import type { Context } from "../../../../services/call/context.ts";
import { orderAt } from "../../../../services/call/ordering/order_at.ts";
import { kvService } from "../../../../services/machines/command.ts";
import { encodeStep, opFence, opUnfence } from "../../../../services/machines/kv/moves.ts";
import { Hash } from "../../../../services/memory/hash.ts";
import type { FormerRoles } from "../../document/former_roles.ts";
import type { Owner } from "../../document/layout.ts";
import { binaryRange } from "../../document/ranges.ts";

export const layoutKey = "file-layout";
const format = 1;
const what = "finish an edit of the key ranges";

export interface FileLayout {
  /** The owners of the keys. Empty if they did not fit. */
  readonly groups: readonly Owner[];
  /** The replicas that edits have dropped. */
  readonly formerRoles: FormerRoles;
  readonly fences?: readonly Fence[];
  /** The groups are only inferred from writes, and apply only to the file with this digest. */
  readonly inferredFor?: string;
}

interface Fence {
  readonly group: GroupId;
  /** Increases with each change, so that the group ignores delayed commands. */
  readonly number: number;
  readonly away: readonly KeyRange[];
  /** The keys that the group owns again. */
  readonly back: readonly KeyRange[];
  /** The group may not have logged it yet. */
  readonly isPending: boolean;
}

export async function readLayout(kv: Kv, options: CallOptions): Promise<FileLayout | null> {
  const layout = (await kv.get(layoutKey, options))?.json() as FileLayout & { format: unknown } | undefined;
  if (layout === undefined || layout.format === format) return layout ?? null;
  throw new CarillonError(
    "config",
    `Cannot read the cluster's key ranges: they are of format ${layout.format}, and this version reads format ${format}; upgrade this node`,
  );
}

/** Says what the cluster has last run with, if `topology` would hide keys or drop the last replica of a group. Otherwise null. */
export function objectionTo(topology: Topology, self: NodeId, layout: FileLayout): string | null {
  const { groups, inferredFor, formerRoles } = layout;
  const applies = inferredFor === undefined || inferredFor === digestOf(topology);
  const loser = groups.find(({ id, keys }) => {
    const now = topology.groups.find((group) => group.id === id)?.keys ?? [];
    return applies && now.reduce((left, range) => withoutRange(left, range), keys).length > 0;
  });
  if (loser !== undefined) return `other key ranges of group "${loser.name}"`;
  const emptied = topology.groups.find(({ id, learners }) =>
    learners.length > 0 && learners.every((node) => node !== self && formerRoles[node]?.includes(id))
  );
  return emptied === undefined ? null : `other replicas of group "${emptied.name}"`;
}

/** Equal for files that give each key to the same group. */
export function digestOf({ groups }: Topology): string {
  const owners = groups.filter(({ keys }) => keys.length > 0).sort((a, b) => a.id - b.id);
  const text = JSON.stringify(owners.map(({ id, keys }) => [id, keys.map(({ from, to }) => [from, to])]));
  return new Hash().text(text).digest();
}

/** A group ignores the fence of a range in which it stores keys. Those are then reported as hidden, and a repair moves them. */
export async function finishFences(
  context: Context,
  { fences = [] }: FileLayout,
  options: CallOptions,
): Promise<void> {
  const pending = fences.filter(({ isPending, group }) =>
    isPending && hasGroup(context.orderer.topology, group)
  );
  for (const [op, side] of [[opFence, "away"], [opUnfence, "back"]] as const) {
    await Promise.all(pending.flatMap(({ group, number, [side]: ranges }) =>
      ranges.map((range) => {
        const bytes = encodeStep(op, { ...binaryRange(range), number, attempt: 0 });
        return orderAt(context, { service: kvService, group, bytes, what }, true, options);
      })
    ));
  }
}
