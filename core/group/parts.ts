/**
 * The core's share in proposing multi-group commands (see multi_group.ts). services/commit chooses the timestamp of each
 * attempt, and makes another one after a miss.
 */
import type { Refusal } from "../effects.ts";
import type { Entry } from "../entry.ts";
import { type NodeId, origin, type Stamp } from "../ids.ts";
import {
  type Attempt,
  headerBytesMax,
  multiGroupBatch,
  packMultiGroup,
  readMultiGroup,
} from "../multi_group.ts";
import { nearMicros } from "./coordinator.ts";
import type { Group } from "./group.ts";

/** What a proposer needs to choose a timestamp for a group. */
export interface Timing {
  readonly coordinator: NodeId;
  /** The earliest timestamp that the group would keep for a batch that this node proposes now. */
  readonly earliest: Stamp;
}

/** Added to the travel time to a remote coordinator. */
const slackMicros = 200;

export function earliestIn({ context: { clock, peers, self }, spec }: Group, coordinator: NodeId): Stamp {
  const travel = coordinator === self ? 0 : peers.rttMs(coordinator) * 500;
  // The coordinator may propose another batch early. Allowing for that costs little on a long way.
  const slack = coordinator === self ? 0 : slackMicros + Math.min(travel / 10, nearMicros);
  return clock.ahead + spec.leadMicros + Math.ceil(travel + slack);
}

/** Proposes a batch in each of `groups`, which are those of the attempt's payloads, or returns why it proposes none. */
export function proposeParts(groups: readonly Group[], attempt: Attempt): Omit<Refusal, "ticket"> | null {
  const { payloads } = attempt;
  for (const { id, proposer } of groups) {
    const sizes = payloads.get(id)!.map(({ byteLength }) => byteLength);
    const bytes = sizes.reduce((sum, size) => sum + size + 4, headerBytesMax(attempt.groups.length));
    const refusal = proposer.refusal(Math.max(...sizes), sizes.length, bytes);
    if (refusal !== null) return refusal;
  }
  const sequences = new Map(groups.map(({ id, proposer }) => [id, proposer.reserve()]));
  for (const { id, proposer } of groups) {
    const [sequence, commands] = [sequences.get(id)!, payloads.get(id)!];
    // A delegate does not know the sequence numbers in the other groups, so it repeats its own.
    const parts = attempt.groups.map((group) => ({ group, sequence: sequences.get(group) ?? sequence }));
    proposer.join(sequence, commands.length, packMultiGroup({ ...attempt, parts }, commands));
  }
  return null;
}

/** Call this only for the first copy of a batch in the log. A duplicate is late although the group may have kept the timestamp. */
export function reportMiss({ id, context: { self, incarnation, out } }: Group, entry: Entry): void {
  const batch = multiGroupBatch(entry)!;
  if (batch.origin !== origin(self, incarnation)) return;
  const { at, parts, delegatedBy: by } = readMultiGroup(batch.bytes)!;
  if (entry.stamp === at) return;
  const delegated = by !== undefined && { delegated: { by, groups: parts.map(({ group }) => group) } };
  out.miss({ group: id, at, count: batch.count, late: entry.stamp - at, ...delegated });
}
