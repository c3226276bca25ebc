/** Reports the leaps of the time at nodes that have queues. A node remembers them only until it restarts. */
import type { Leap } from "../../../core/timekeeper.ts";
import { QueuePostponement } from "../../../services/queue/postponement.ts";

/** A process runs one world at a time. */
let observer: ((leap: Leap) => void) | null = null;
/** Each group of a node is told of the same leap. */
const reported = new WeakSet<Leap>();

const { add } = QueuePostponement.prototype;
QueuePostponement.prototype.add = function (leap: Leap): void {
  if (!reported.has(leap)) observer?.(leap);
  reported.add(leap);
  add.call(this, leap);
};

/** It replaces the previous observer. */
export function observeLeaps(next: (leap: Leap) => void): void {
  observer = next;
}
