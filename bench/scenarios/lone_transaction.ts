/** The packets of one transaction for two regions, on a virtual clock. */
import { Simulation } from "../../tests/harness/simulation/simulation.ts";
import { farMs, nearMs, prefixOf, regionOf, startRegions } from "../../tests/harness/virtual_regions.ts";

/** A decision waits up to 100 ms for a later entry. Then it is logged, announced and acknowledged. */
export const aftermathMs = 400;

export interface Lone {
  readonly responseMs: number;
  /** Sent by all nodes before the response, and until `aftermathMs` after it. */
  readonly untilResponse: number;
  readonly inAll: number;
}

/**
 * Heartbeats and probes cannot be told from other packets on the wire. So an earlier transaction starts them, and what the
 * same cluster sends without the measured one is subtracted. `pauseMs` lies between the two, and decides which packets they share.
 */
export async function measureLone(pauseMs: number): Promise<Lone> {
  const busy = await record(pauseMs, true);
  const quiet = await record(pauseMs, false);
  const added = (beforeMs: number): number =>
    busy.sentAt.filter((at) => at < beforeMs).length - quiet.sentAt.filter((at) => at < beforeMs).length;
  const { responseMs } = busy;
  // What is sent in the response's own instant does not delay it.
  return { responseMs, untilResponse: added(responseMs - 0.01), inAll: added(responseMs + aftermathMs) };
}

async function record(
  pauseMs: number,
  hasTransaction: boolean,
): Promise<{ responseMs: number; sentAt: number[] }> {
  await using cluster = await startRegions(2);
  const commit = (key: string): Promise<unknown> =>
    cluster.at(1).txn().put(`${prefixOf(0)}${key}`, "a").put(`${prefixOf(1)}${key}`, "b").commit();
  await commit("earlier");
  await cluster.sleep(pauseMs);
  const { time } = Simulation.current!;
  const [began, sentAt]: [number, number[]] = [time.now, []];
  cluster.onArrival((from, to) => {
    sentAt.push(time.now - began - (regionOf(from) === regionOf(to) ? nearMs : farMs));
  });
  const responseMs = hasTransaction ? await cluster.time(() => commit("measured")) : 0;
  await cluster.sleep(aftermathMs + 20 * farMs);
  return { responseMs, sentAt };
}
