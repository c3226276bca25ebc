/** The outage of `npm run bench -- outage` on virtual time, where no node waits for a core and the bounds need no allowance. */
import { expect, test } from "bun:test";
import { rideOut, startPairs } from "../harness/outage/outage.ts";
import { describeIncident } from "../harness/outage/timings.ts";
import { Regions } from "../harness/regions.ts";
import { onVirtualTime } from "../harness/virtual_time.ts";

onVirtualTime();

test.each(
  [
    { mode: "frozen", replicas: "at home", restarts: 0 },
    { mode: "killed", replicas: "everywhere", restarts: 0 },
    { mode: "killed", replicas: "at home", restarts: 6 },
  ] as const,
)(
  "a region that is $mode, with replicas $replicas and $restarts restarts elsewhere, makes no request late",
  async ({ mode, replicas, restarts }) => {
    await using regions = await Regions.start(["fra", "iad", "sin"], { isSparse: replicas === "at home" });
    const { served, refused } = await rideOut(regions, await startPairs(regions), {
      mode,
      lost: "sin",
      forMs: 4_000 + 1_500 * restarts,
      bytes: 5e5,
      restarted: ["fra", "iad"].flatMap((name) => regions.nodesOf(name)).slice(0, restarts),
    });
    expect([...served.failures, ...refused.failures].map(describeIncident)).toEqual([]);
    expect(Math.max(...[...refused.durations.values()].flat())).toBeLessThan(2_050);
    for (const [what, times] of served.durations) {
      // A quick restart leaves the clock up to a second ahead: see core/ceiling.ts.
      const waitsForClock = restarts > 0 && /^expiry$|between healthy regions$/.test(what);
      expect(Math.max(...times), what).toBeLessThan(waitsForClock ? 1_250 : 500);
    }
  },
  300_000,
);
