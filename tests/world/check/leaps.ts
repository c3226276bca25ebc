/** Reports the leaps of the time that may extend the delays and leases of a log. A node remembers them only until it restarts. */
import type { Leap } from "../../../core/timekeeper.ts";
import { groupById } from "../../../core/topology.ts";
import { queueNames } from "../../../services/machines/queue/state.ts";
import { QueuePostponement } from "../../../services/queue/postponement.ts";

/** It is called at each leap. Its result is called if that node is in charge of the log when its replica reaches the leap. */
type Observer = (leap: Leap) => () => void;

/** A process runs one world at a time. */
let observed: { readonly log: string; readonly observer: Observer } | null = null;
const owners = new WeakMap<QueuePostponement, Parameters<typeof QueuePostponement.of>>();

const { of, prototype: { add } } = QueuePostponement;
QueuePostponement.of = (...owner) => {
  const postponement = of(...owner);
  if (!owners.has(postponement)) owners.set(postponement, owner);
  return postponement;
};
QueuePostponement.prototype.add = function (leap: Leap): void {
  if (observed === null) return add.call(this, leap);
  const [{ orderer }, { replica, machine }] = owners.get(this)!;
  const [{ log }, confirm] = [observed, observed.observer(leap)];
  const isInCharge = (): boolean => {
    const coordinator = orderer.coordinatorOf(replica.home);
    // Any replica stands in for a coordinator that has none.
    return coordinator === orderer.self ||
      !groupById(orderer.topology, replica.home).learners.includes(coordinator);
  };
  // A wait of its own would change the run, so this joins that of the node.
  const { at } = replica;
  replica.at = (position, reached, ...rest) =>
    at.call(replica, position, (...given) => {
      if (isInCharge() && [...queueNames(machine.view())].includes(log)) confirm();
      reached(...given);
    }, ...rest);
  try {
    add.call(this, leap);
  } finally {
    replica.at = at;
  }
};

/** It replaces the previous observer. */
export function observeLeaps(log: string, observer: Observer): void {
  observed = { log, observer };
}
