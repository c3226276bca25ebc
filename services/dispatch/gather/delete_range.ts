/** `kv.deleteRange`: one command per group, or several if the range has many entries. */
import { CarillonError } from "../../../core/errors.ts";
import { comparePositions, formatPosition, type Position, start } from "../../../core/position.ts";
import { reworded } from "../../../core/reasons.ts";
import { metaId } from "../../../core/topology.ts";
import type { CallOptions, DeletedRange, DeleteRangeOptions, RangeDeleted } from "../../api.ts";
import { refuseNeighbours } from "../../call/arguments/neighbours.ts";
import type { Context } from "../../call/context.ts";
import { type Partitions, partitionsOf } from "../../call/partitions.ts";
import { peerCall } from "../../call/peers/operations.ts";
import { followingRedirects, keysMoving } from "../../call/peers/redirects.ts";
import { trailOf } from "../../call/peers/trail.ts";
import { type KeyRange, parseErased } from "../../machines/keys.ts";
import { partlyDeleted } from "../../kv/deletion_pages.ts";
import { coveringShares } from "../../kv/shares.ts";
import { deletingRange as what, erase, type Erasing } from "../../kv/delete_range.ts";

const notPassed = { action: `${what()} strictly`, text: "not every group has passed its position in time" };
const pageMsMax = 1_000;
const pageEntriesMin = 1_000;

interface Progress {
  deleted: number;
  position: Position;
  readonly pausesAt: number;
  isPaused: boolean;
}

export async function deleteRange(
  context: Context,
  partitions: Partitions,
  range: DeletedRange,
  options: DeleteRangeOptions | undefined,
): Promise<RangeDeleted> {
  const keys = parseErased(range, context.limits);
  refuseNeighbours(what(), range, options);
  const pageMs = options?.paged ? Math.min(pageMsMax, (options.timeoutMs ?? Infinity) / 4) : Infinity;
  const done: Progress = { deleted: 0, position: start, pausesAt: context.mono() + pageMs, isPaused: false };
  try {
    await followingRedirects(context, what, options, async () => {
      while (!await deleteOnce(context, partitions, keys, options, done));
    });
  } catch (error) {
    // "applied" refers to one step of a strict call. The later steps were not run.
    if (!(error instanceof CarillonError) || done.deleted === 0 && error.outcome !== "applied") throw error;
    throw partlyDeleted(error.outcome === "applied" ? reworded(error, notPassed) : error, done.deleted);
  }
  return {
    deleted: done.deleted,
    position: formatPosition(done.position),
    ...done.isPaused && { more: true },
  };
}

/** Returns false if keys have moved in the meantime, so that the rest must be deleted in their new groups. */
async function deleteOnce(
  context: Context,
  partitions: Partitions,
  keys: KeyRange,
  options: CallOptions | undefined,
  done: Progress,
): Promise<boolean> {
  const parts = coveringShares(context, partitions, keys);
  const groups = new Set(parts.map(({ group }) => group));
  const { peers, replicas } = context;
  // Throws before anything is deleted if this node can neither learn the result nor ask another.
  for (const group of groups) if (peers.has(group) || !peers.isReady) replicas.kv(group);
  for (const group of groups) {
    const ranges = parts.filter((part) => part.group === group);
    let rest: string | undefined;
    for (let more = true; more;) {
      // The next call begins anew. With less progress, a few writers could keep the deletion from ever ending.
      done.isPaused = done.deleted >= pageEntriesMin && context.mono() >= done.pausesAt;
      if (done.isPaused) return true;
      // Only the first step may be refused by the serving node's admission control.
      const trail = groups.size === 1 && done.deleted === 0 ? trailOf(options) : undefined;
      const step = group === metaId || peers.serves(group)
        ? await erase(context, partitions, { group, ranges, rest }, options)
        : await peers.call(
          eraseCall,
          [group],
          { group, ranges, rest, strict: options?.strict === true },
          { what, options, effect: "write", avoidsLag: true, trail },
        );
      if (step === null) return false;
      done.deleted += step.count;
      if (comparePositions(step.position, done.position) > 0) done.position = step.position;
      ({ more, rest } = step);
    }
  }
  return true;
}

const eraseCall = peerCall(
  "erase",
  async (context, { strict, ...erasing }: Erasing & { strict: boolean }, options) => {
    const step = await erase(context, partitionsOf(context.orderer.topology), erasing, {
      ...options,
      strict,
    });
    if (step === null) throw keysMoving(what());
    return step;
  },
);
