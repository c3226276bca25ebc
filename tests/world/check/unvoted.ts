/** Tells a hang behind a multi-group command of 0.1.1 from other hangs. */
import type { Entry } from "../../../core/entry.ts";
import { MultiGroupTracker } from "../../../core/group/legacy/tracker.ts";
import type { Millis } from "../../../core/ids.ts";
import type { Loop } from "../loop.ts";

/** Far longer than a healed cluster takes to decide a command. */
const stuckMs: Millis = 2_000;

/** Lets the cluster run on, to see whether a merge keeps asking for the outcome of one entry. No view shows that. */
export async function waitsForUnvoted(loop: Loop): Promise<boolean> {
  const { awaited } = MultiGroupTracker.prototype;
  const since = new Map<Entry, Millis>();
  let isStuck = false;
  MultiGroupTracker.prototype.awaited = function (entry) {
    const group = awaited.call(this, entry);
    if (group !== 0) {
      if (!since.has(entry)) since.set(entry, loop.queue.now);
      isStuck ||= loop.queue.now - since.get(entry)! >= stuckMs;
    }
    return group;
  };
  try {
    await loop.run(loop.queue.now + 2 * stuckMs, () => isStuck);
  } finally {
    MultiGroupTracker.prototype.awaited = awaited;
  }
  return isStuck;
}
