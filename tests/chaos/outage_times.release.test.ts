/** The scenario of `npm run bench -- outage` on virtual time, where no node waits for a core and the bounds need no allowance. */
import { expect, test } from "bun:test";
import { rideOut, startPairs } from "../harness/outage/outage.ts";
import { describeIncident } from "../harness/outage/timings.ts";
import { Regions } from "../harness/regions.ts";
import { onVirtualTime } from "../harness/virtual_time.ts";

onVirtualTime();

test(
  "while a region is frozen, its requests are refused after two seconds, and no others are delayed",
  async () => {
    await using regions = await Regions.start(["fra", "iad", "sin"], { isSparse: true });
    const { served, refused } = await rideOut(regions, await startPairs(regions), {
      mode: "frozen",
      lost: "sin",
      forMs: 6_000,
      bytes: 5e5,
      restarted: regions.nodesOf("fra").slice(0, 2),
    });
    expect([...served.failures, ...refused.failures].map(describeIncident)).toEqual([]);
    expect(Math.max(...[...refused.durations.values()].flat())).toBeLessThan(2_050);
    for (const [what, times] of served.durations) {
      // A restart moves timestamps up to a second ahead: see core/ceiling.ts.
      expect(Math.max(...times), what).toBeLessThan(what === "expiry" ? 1_250 : 500);
    }
  },
  180_000,
);
