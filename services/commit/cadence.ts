/**
 * How often a busy route sends. A batch for a distant group costs about twenty packets of parts, votes and acknowledgements,
 * whatever its size. With a batch in every tick of every route, these would fill the node's core (docs/design/transactions.md).
 *
 * A period that depended only on the distance would also delay a cluster of two regions, which has few packets to save.
 * Sending votes only to coordinators would make the other replicas wait for the log, and for a query after a fail-over.
 */
import type { Micros, Millis, Stamp } from "../../core/ids.ts";
import { tickMicros } from "../../core/multi_group.ts";

const periodMax: Micros = 8 * tickMicros;
/** A command waits for half a period on average. */
const periodsPerRoundTripMin = 2;
/** A link paces a larger batch, so its parts would be late. Such a batch also gains little from growing. */
const batchBytesMax = 8_000;

/**
 * At most a tick for each busy route. It is a tick times a power of two, so that the periods of all nodes begin together.
 * `openBytes`: the size of the route's commands that have not ended, which is about what it sends in a round trip.
 */
export function periodOf(busyRoutes: number, rttMs: Millis, openBytes: number): Micros {
  const perRoundTrip = Math.max(periodsPerRoundTripMin, openBytes / batchBytesMax);
  const most = Math.min(busyRoutes * tickMicros, rttMs * 1_000 / perRoundTrip, periodMax);
  let period = tickMicros;
  while (2 * period <= most) period *= 2;
  return period;
}

/**
 * How long to wait after a batch for the timestamp `aim`, so that the next one aims at the start of the following period.
 * The batches of both directions then share their votes' packets. `needed`: the earliest timestamp that is possible now.
 */
export function waitMsFor(period: Micros, aim: Stamp, needed: Stamp): Millis {
  const next = aim - aim % period + period;
  // Aims are rounded up by half a tick to one and a half. The middle leaves room for a timer that is late.
  return (next - tickMicros - needed) / 1_000;
}
