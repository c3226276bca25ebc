/**
 * Applies the unvoted multi-group batches in the journals of 0.1.0 and 0.1.1.
 *
 * A barrier for a node's replicas: each stops before such a batch until all others that
 * receive it have arrived. The first to apply it thus sees the state of all groups at its position.
 * Commands that need this state get a barrier each, even within one batch. If the node has no
 * replica of one of the groups, they wait until other nodes have reported their outcome.
 */
import type { GroupId } from "../../ids.ts";
import { comparePositions } from "../../position.ts";
import type { Merge } from "../merge.ts";

const none: readonly Merge[] = [];

/** Releases and returns the merges that wait only for each other. */
export function releaseBarriers(merges: readonly Merge[]): readonly Merge[] {
  if (merges.every(({ before }) => before === null)) return none;
  const all = merges.filter(({ usesBarrier }) => usesBarrier);
  const released = all.filter((merge) =>
    merge.before !== null && !merge.closed && isInformed(all, merge) &&
    all.every((other) => hasArrived(other, merge))
  );
  for (const merge of released) merge.admit();
  if (released.length === 0) {
    for (const merge of all) {
      const group = merge.before === null ? 0 : awaitedBy(all, merge);
      if (group !== 0) merge.waitAtBarrier(group);
    }
  }
  return released;
}

/** The group that holds a merge up, through the replicas that have yet to arrive at its barrier; 0 for none. */
function awaitedBy(all: readonly Merge[], merge: Merge): GroupId {
  const position = merge.before?.position;
  const late = position && all.find((other) => !hasArrived(other, merge));
  if (late === undefined) return merge.blockedOn;
  const isEarlier = late.before !== null && comparePositions(late.before.position, position!) < 0;
  return (isEarlier ? awaitedBy(all, late) : late.blockedOn) || late.groups[0]!;
}

function isInformed(all: readonly Merge[], merge: Merge): boolean {
  for (const group of merge.before!.groups) {
    if (!hasStateOf(all, group)) return merge.canTakeWithout(group);
  }
  return true;
}

/** Whether this node has the state of the group. */
function hasStateOf(all: readonly Merge[], group: GroupId): boolean {
  for (const { fullStatePrefixes, groups } of all) {
    if (fullStatePrefixes.length > 0 && groups.includes(group)) return true;
  }
  return false;
}

/**
 * Whether `other` does not receive the commands that `merge` is blocked at, is blocked there too,
 * or has passed them.
 */
function hasArrived(other: Merge, merge: Merge): boolean {
  const { position, groups } = merge.before!;
  if (!other.groups.some((group) => groups.includes(group))) return true;
  const stands = other.before !== null && comparePositions(other.before.position, position) === 0;
  if (stands || comparePositions(other.delivered, position) >= 0) return true;
  // A forced recovery may have lost the commands in the other group's log; waiting for them would
  // never end.
  return !other.closed && other.hasPassed(position);
}
