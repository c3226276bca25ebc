/** Makes the first replica's state the first snapshot, so that every later one begins from a known state. */
import { mark } from "../../core/mark.ts";
import { sleep } from "../../services/call/activities.ts";
import { hasCode } from "../util/errors.ts";
import type { Machine } from "./api.ts";
import type { Context } from "./context.ts";
import { machineFailed } from "./failures.ts";
import { listItems } from "./items.ts";
import type { Progress } from "./records.ts";
import { type Latest, type Manifest, readLatest, SnapshotWriter } from "./snapshots.ts";

const pollMs = 50;
const abandonedMs = 2_000;

/**
 * Resolves to the snapshot's manifest; to `lost` if another replica has completed a snapshot first; or to null if this
 * replica must start without a snapshot.
 */
export async function saveInitialState(
  context: Context,
  machine: Machine,
  progress: Progress,
): Promise<Manifest | "lost" | null> {
  // The wait doubles, or two slow replicas would keep fencing off each other's snapshot for ever.
  for (let waitMs = abandonedMs;; waitMs *= 2) {
    const latest = await untilNoWriter(context, waitMs);
    if (latest.complete !== null) return "lost";
    const writer = new SnapshotWriter(context, latest, progress);
    if (!await writer.begin()) continue;
    try {
      await writer.write(await listItems(machine), () => {});
      MARK: mark?.("state machine: the initial state is saved");
      return await writer.complete();
    } catch (error) {
      if (hasCode(error, "unexpected-offset")) continue;
      await writer.abandon();
      context.signal.throwIfAborted();
      if (hasCode(error, "closed")) throw error;
      // For compatibility, a machine without a version starts even if its `snapshot` fails. The next snapshot reports
      // the failure.
      if (context.version === 0) return null;
      throw machineFailed(context.partition, "`snapshot` of the initial state", error);
    }
  }
}

async function untilNoWriter(context: Context, silentMs: number): Promise<Latest> {
  const { platform: { clock }, signal } = context;
  for (let seen = { next: -1, atMs: 0 };; await sleep(clock.after, pollMs, signal)) {
    const latest = await readLatest(context);
    if (latest.next !== seen.next) seen = { next: latest.next, atMs: clock.mono() };
    if (latest.complete !== null || latest.unfinished === null || clock.mono() - seen.atMs >= silentMs) {
      return latest;
    }
  }
}
