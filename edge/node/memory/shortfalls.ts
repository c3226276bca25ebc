/** Decides which growth a node refuses, from the size of its state (docs/design/store.md#one-memory-budget). */
import type { Growth, Shortfall } from "../../../core/advisory.ts";
import type { StateBytes } from "../../../services/api/status.ts";
import { largestKind, sharedBytes } from "../../../services/call/memory/key_space.ts";
import type { Budget } from "./budget.ts";

export type StateLimits = Pick<
  Budget,
  "keyBytes" | "parkedBytes" | "recordBytes" | "valueBytes"
>;

/** This part of the share comes on top of it, so that existing logs and queues keep working on a full node. */
const reserve = 1 / 8;
/** A refusal ends below this fraction of its limit, so that it does not flap. */
const resumeBelow = 0.95;

export interface Assessment {
  readonly shortfalls: readonly Shortfall[];
  /** How much the state can grow until the next refusal. */
  readonly roomBytes: number;
}

/** The idempotency records of many groups take from the share. They cannot be deleted, so they leave half of it. */
export function shareOf({ idempotency }: StateBytes, { keyBytes, recordBytes }: StateLimits): number {
  return keyBytes - Math.min(Math.max(0, idempotency - recordBytes), Math.floor(keyBytes / 2));
}

/** `before`: the result of the last call. */
export function assess(
  state: StateBytes,
  limits: StateLimits,
  before: readonly Shortfall[],
): Assessment {
  const shortfalls: Shortfall[] = [];
  let roomBytes = Infinity;
  const check = (growth: Growth, kind: Shortfall["kind"], used: number, limitBytes: number): boolean => {
    const room = (before.some((one) => one.growth === growth) ? resumeBelow : 1) * limitBytes - used;
    if (room <= 0) shortfalls.push({ growth, kind, limitBytes });
    // Ranges grow slowly, and admission bounds a burst of parked commands, so an idle node need not wake for them.
    else if (growth !== "ranges" && (growth !== "parked" || used > 0)) roomBytes = Math.min(roomBytes, room);
    return room <= 0;
  };
  const [used, share] = [sharedBytes(state), shareOf(state, limits)];
  const reserveBytes = Math.floor(reserve * share);
  // The records of moves outlast their ranges, so they must leave room for keys.
  const hasManyRanges = check("ranges", "ranges", state.ranges, Math.floor(share / 2));
  if (check("entries", largestKind(state), used, share)) {
    // Every node holds these two. One that is full of keys must not stop the other groups, nor the moves that relieve it.
    if (state.catalog >= reserveBytes) check("catalog", "catalog", used, share);
    if (!hasManyRanges && state.ranges >= reserveBytes) check("ranges", "ranges", used, share);
    // A surplus of keys, as after a start with a smaller budget, leaves the reserve intact.
    const extended = used - Math.max(0, state.keys - share);
    const isOver = check("extensions", largestKind(state), extended, share + reserveBytes);
    if (isOver && state.queues >= reserveBytes) check("leases", "queues", extended, share + reserveBytes);
  }
  check("parked", "parked", state.parked, limits.parkedBytes);
  if (state.values > 0) check("values", "values", used + state.values, limits.valueBytes);
  return { shortfalls, roomBytes };
}
