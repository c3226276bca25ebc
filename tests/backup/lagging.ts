/** A node on which one group lags, so that simultaneous snapshots of its replicas are inconsistent. */
import type { Delivery } from "../../core/effects.ts";
import { type GroupId, origin } from "../../core/ids.ts";
import { decodeCbor, encodeCbor } from "../../edge/codec/cbor.ts";
import type { Orderer } from "../../services/replica/orderer.ts";
import { createServices, type Services } from "../../services/services.ts";
import { elapse } from "../harness/until.ts";
import { IdleOrderer } from "../harness/idle_orderer.ts";

/** Services that only read, over an orderer that others use too. */
export function laggingServices(orderer: Orderer, late: GroupId, byMs: number): Services {
  return createServices(lagging(orderer, late, byMs), {
    after(ms, callback) {
      const timer = setTimeout(callback, ms);
      return () => clearTimeout(timer);
    },
    encodeCbor,
    decodeCbor,
  });
}

function lagging(orderer: Orderer, late: GroupId, byMs: number): Orderer {
  const lateOnes = new Set<object>();
  /** Delays a callback. Timers with the same delay fire in order. */
  const later = (work: () => void): void => void elapse(byMs, "simulated replication lag").then(work);
  // No command is its own: the others on this node have other callers for the same request numbers.
  const idle = new IdleOrderer(orderer.self, orderer.topology, origin(9_999, 1));
  return Object.assign<Orderer, Partial<Orderer>>(idle, {
    subscribe(options) {
      const isLate = options.groups.includes(late);
      const subscription = orderer.subscribe({
        ...options,
        onDelivery: !isLate ? options.onDelivery : (delivery) => {
          const kept = copied(delivery);
          later(() => options.onDelivery(kept));
        },
      });
      if (isLate) lateOnes.add(subscription);
      return subscription;
    },
    confirm: (subscription, groups, confirmed, atLeast) =>
      orderer.confirm(
        subscription,
        groups,
        lateOnes.has(subscription) ? (position) => later(() => confirmed(position)) : confirmed,
        atLeast,
      ),
  });
}

function copied(delivery: Delivery): Delivery {
  const batches = delivery.entry.batches.map((batch) => ({ ...batch, bytes: batch.bytes.slice() }));
  return { ...delivery, entry: { ...delivery.entry, batches } };
}
