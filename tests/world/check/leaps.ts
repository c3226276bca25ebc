/** Reports the leaps of the time that may extend the delays and leases of a log. A node remembers them only until it restarts. */
import type { Leap } from "../../../core/timekeeper.ts";
import { queueNames } from "../../../services/machines/queue/state.ts";
import { QueuePostponement } from "../../../services/queue/postponement.ts";

/** It is called at each leap. Its result is called if that node orders the extension for the log. */
type Observer = (leap: Leap) => () => void;

/** A process runs one world at a time. */
let observed: { readonly log: string; readonly observer: Observer } | null = null;
const confirmations = new WeakMap<Leap, () => void>();

const { add, extend } = QueuePostponement.prototype;
QueuePostponement.prototype.add = function (leap: Leap): void {
  if (observed !== null && !confirmations.has(leap)) confirmations.set(leap, observed.observer(leap));
  add.call(this, leap);
};
QueuePostponement.prototype.extend = function (leap, until, view): void {
  if (observed !== null && [...queueNames(view)].includes(observed.log)) confirmations.get(leap)?.();
  extend.call(this, leap, until, view);
};

/** It replaces the previous observer. */
export function observeLeaps(log: string, observer: Observer): void {
  observed = { log, observer };
}
