/**
 * A group logs that an edit of the files has taken keys from it, and then refuses them as it does after a move. That stops a node
 * which has missed the edit (docs/design/placement.md#edited-files). Command level 6.
 */
import type { GroupId } from "../../../core/ids.ts";
import { withRange } from "../../../core/key_ranges.ts";
import { mark } from "../../../core/mark.ts";
import type { KeyRange } from "../../../core/topology.ts";
import type { CallOptions } from "../../../services/api.ts";
import type { Context } from "../../../services/call/context.ts";
import { orderAt } from "../../../services/call/ordering/order_at.ts";
import { kvService } from "../../../services/machines/command.ts";
import { encodeStep, type MoveResult, opFence, opUnfence } from "../../../services/machines/kv/moves.ts";
import { type Owner, type Reassigned, reassigned, without } from "../document/layout.ts";
import { binaryRange } from "../document/ranges.ts";

/** All that edits have ever taken from a group, so that it makes up for an earlier fence that was never logged. */
export interface Fence {
  readonly group: GroupId;
  /** Increases with each change, so that the group ignores delayed commands. */
  readonly number: number;
  readonly away: readonly KeyRange[];
  /** The keys that the group owns again. */
  readonly back: readonly KeyRange[];
  /** The group may not have logged it yet. */
  readonly isPending: boolean;
}

const what = "record an edit of the key ranges";
const commandsMax = 64;

/** The fences once an edit has reassigned `ranges`, and left these `owners`. */
export function fencesAfter(
  fences: readonly Fence[],
  ranges: readonly Reassigned[],
  owners: readonly Owner[],
): Fence[] {
  return owners.toSorted((a, b) => a.id - b.id).flatMap(({ id: group, keys }) => {
    const before = fences.find((fence) => fence.group === group);
    const taken = ranges.filter(({ source }) => source === group).map(({ from, to }) => ({ from, to }));
    const all = [...before?.back ?? [], ...taken].reduce(withRange, before?.away ?? []);
    const away = without(all, keys);
    if (JSON.stringify(away) === JSON.stringify(before?.away ?? [])) return before ?? [];
    return { group, number: (before?.number ?? 0) + 1, away, back: without(all, away), isPending: true };
  });
}

/** The keys of `owners` that a node with an older file may still write in their former group. */
export function unfenced(fences: readonly Fence[], owners: readonly Owner[]): Reassigned[] {
  const pending = fences.filter(({ isPending }) => isPending);
  return reassigned(pending.map(({ group, away }) => ({ id: group, name: "", keys: away })), owners);
}

/** Returns false if a group stores keys of a range that it was to give up. It keeps that range, and no other takes it back. */
export async function logFences(
  context: Context,
  fences: readonly Fence[],
  options: CallOptions,
): Promise<boolean> {
  const pending = fences.filter(({ isPending }) => isPending);
  const order = async (
    op: number,
    { group, number }: Fence,
    ranges: readonly KeyRange[],
  ): Promise<KeyRange[]> => {
    const kept: KeyRange[] = [];
    for (let at = 0; at < ranges.length; at += commandsMax) {
      const replies = await Promise.all(
        ranges.slice(at, at + commandsMax).map((range) => {
          const bytes = encodeStep(op, { ...binaryRange(range), number, attempt: 0 });
          return orderAt<MoveResult>(context, { service: kvService, group, bytes, what }, true, options);
        }),
      );
      replies.forEach(({ result }, index) => {
        if (result.kind === "moving" && result.more) kept.push(ranges[at + index]!);
      });
    }
    return kept;
  };
  const kept = (await Promise.all(pending.map((fence) => order(opFence, fence, fence.away)))).flat();
  await Promise.all(pending.map((fence) => order(opUnfence, fence, without(fence.back, kept))));
  MARK: mark?.("edited file: a key was written before the fence", kept.length > 0);
  return kept.length === 0;
}
