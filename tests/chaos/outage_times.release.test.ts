/** The outage of `npm run bench -- outage` on virtual time, where no node waits for a core and the bounds need no allowance. */
import { expect, test } from "bun:test";
import { rideOut, startPairs } from "../harness/outage/outage.ts";
import { describeIncident } from "../harness/outage/timings.ts";
import { Regions } from "../harness/regions.ts";
import { onVirtualTime } from "../harness/virtual_time.ts";

onVirtualTime();

test.each(
  [
    { mode: "frozen", replicas: "at home" },
    { mode: "killed", replicas: "everywhere" },
  ] as const,
)("a region that is $mode, with replicas $replicas, makes no request late", async ({ mode, replicas }) => {
  await using regions = await Regions.start(["fra", "iad", "sin"], { isSparse: replicas === "at home" });
  const { served, refused } = await rideOut(regions, await startPairs(regions), {
    mode,
    lost: "sin",
    forMs: 4_000,
    bytes: 5e5,
    // A restart that takes no time delays expiry and commands for several groups by about a second: see core/ceiling.ts.
    restarted: [],
  });
  expect([...served.failures, ...refused.failures].map(describeIncident)).toEqual([]);
  expect(Math.max(...[...refused.durations.values()].flat())).toBeLessThan(2_050);
  for (const [what, times] of served.durations) expect(Math.max(...times), what).toBeLessThan(500);
}, 180_000);
