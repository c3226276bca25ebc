/** When an entry that a revert restores would expire if nothing had replaced it. */
import type { Micros } from "../../core/ids.ts";
import { comparePositions, type Position } from "../../core/position.ts";
import type { Times } from "../../core/timekeeper.ts";
import type { Replacement } from "../call/anywhere.ts";
import { skippedSince } from "../kv/as_of.ts";
import { compactedError } from "../machines/kv/historical_entries.ts";
import type { History } from "../machines/kv/history.ts";
import type { Stored } from "../machines/kv/outcome.ts";

/** A restored TTL ends a little later than the original. That must not make a repeated revert write the key again. */
const toleranceMicros: Micros = 2_000_000;

/**
 * The deadline of the entry at `to`, with all its later renewals. The change that replaced it has recorded that. `skipped`:
 * how far timestamps have leapt since `to`. Throws `compacted`.
 */
export function lastDeadline(
  history: History,
  old: Stored,
  change: Replacement | null,
  { to, skipped, times }: { readonly to: Position; readonly skipped: Micros; readonly times: Times },
): Micros | null {
  if (old.deadline === undefined) return null;
  if (change === null) throw compactedError(to, history.oldestOf(old.key, `${old.key}\0`));
  const last = change.deadline! + skippedSince(change.position.major, times);
  // A leap is followed by a renewal, which the entry may have just missed. Only the log of renewals can tell.
  return comparePositions(history.renewals.oldest, to) > 0 ? last : Math.max(last, old.deadline + skipped);
}

/** Whether the entry has this deadline, or was written with it and has only been renewed since. */
export function hasDeadline(history: History, entry: Stored, deadline: Micros | null): boolean {
  if (deadline === null || entry.deadline === undefined) return deadline === (entry.deadline ?? null);
  const write = history.changes.find(entry.key, {
    major: entry.version.major - 1,
    group: 0xffff,
    minor: 0xff,
  });
  return [entry.deadline, write?.run.deadline(write.record) ?? 0]
    .some((own) => Math.abs(own - deadline) <= toleranceMicros);
}
