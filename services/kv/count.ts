/** Counts the entries of a range in the index, without loading values. All partitions are read at one position. */
import { comparePositions, start } from "../../core/position.ts";
import type { KvReadOptions } from "../api.ts";
import { executed } from "../call/blocked.ts";
import type { Context } from "../call/context.ts";
import type { Partitions } from "../call/partitions.ts";
import { passed, ready } from "../call/ready.ts";
import type { KeyRange } from "../machines/keys.ts";
import { rangeClaim } from "../machines/parking/claims.ts";
import { arrived } from "./arrived.ts";
import { countAt, parseAt, waitingFor } from "./at.ts";
import type { Snapshot } from "./linearizable.ts";
import { remapped } from "./remapped.ts";

const what = (): string => "count keys";

export async function count(
  context: Context,
  partitions: Partitions,
  range: KeyRange,
  options: KvReadOptions | undefined,
): Promise<Snapshot & { readonly count: number }> {
  const asked = parseAt(options);
  const isLocal = options?.consistency === "local";
  const parts = partitions.within(range.from, range.to, false)
    .map((part) => ({ ...part, ...context.replicas.kv(part.group) }));
  await Promise.all(parts.map(async (part) => {
    await ready(context, part.replica, waitingFor(options, asked), what);
    await arrived(context, part, part, options, what);
  }));
  const position = asked ?? parts
    .map(({ replica }) =>
      isLocal ? replica.parking.executedUpTo(replica.applied, rangeClaim(range)) : replica.applied
    )
    .reduce((a, b) => comparePositions(a, b) > 0 ? a : b, start);
  const releases = parts.map(({ machine }) => machine.oldVersions.hold(position));
  try {
    let total = 0;
    for (const part of parts) {
      if (!isLocal) {
        await passed(context, part.replica, position, options, what);
        await executed(context, part.replica, rangeClaim(part), position, options, what);
      }
      const key = part.machine.moves.leftOf(part);
      if (key !== null) {
        await remapped(context, partitions, { key, group: part.group, what, options });
        return await count(context, partitions, range, options);
      }
      total += countAt(part, isLocal ? null : position, part);
    }
    const needsCheck = parts.some((part) =>
      part.group !== parts[0]!.group || part.replica.parking.lateWrites.wasParked(rangeClaim(part), position)
    );
    return { count: total, position, needsCheck };
  } finally {
    for (const release of releases) release();
  }
}
