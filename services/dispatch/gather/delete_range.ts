/** `kv.deleteRange`: one command per group, or several if the range has many entries. */
import { CarillonError, restated } from "../../../core/errors.ts";
import { comparePositions, formatPosition, type Position, start } from "../../../core/position.ts";
import { metaId } from "../../../core/topology.ts";
import type { CallOptions, DeletedRange, RangeDeleted } from "../../api.ts";
import type { Context } from "../../call/context.ts";
import { type Partitions, partitionsOf } from "../../call/partitions.ts";
import { peerCall } from "../../call/peers/operations.ts";
import { followingRedirects, keysMoving } from "../../call/peers/redirects.ts";
import { trailOf } from "../../call/peers/trail.ts";
import { type KeyRange, parseErased } from "../../machines/keys.ts";
import { coveringShares } from "../../kv/shares.ts";
import { deletingRange as what, erase, type Erasing } from "../../kv/erase.ts";

const notPassed = `Cannot ${what()} strictly: not every group has passed its position in time`;

export async function deleteRange(
  context: Context,
  partitions: Partitions,
  range: DeletedRange,
  options: CallOptions | undefined,
): Promise<RangeDeleted> {
  const keys = parseErased(range, context.limits);
  const done = { deleted: 0, position: start };
  try {
    await followingRedirects(context, what, options, async () => {
      while (!await deleteOnce(context, partitions, keys, options, done));
    });
  } catch (error) {
    // "applied" refers to one step of a strict call. The later steps were not run.
    if (!(error instanceof CarillonError) || done.deleted === 0 && error.outcome !== "applied") throw error;
    const why = error.outcome === "applied" ? notPassed : error.message;
    throw restated(
      error,
      `${why}; at least ${done.deleted} entries have been deleted; delete the range again for the rest`,
      { outcome: "unknown", facts: { deleted: done.deleted } },
    );
  }
  return { deleted: done.deleted, position: formatPosition(done.position) };
}

/** Returns false if keys have moved in the meantime, so that the rest must be deleted in their new groups. */
async function deleteOnce(
  context: Context,
  partitions: Partitions,
  keys: KeyRange,
  options: CallOptions | undefined,
  done: { deleted: number; position: Position },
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
