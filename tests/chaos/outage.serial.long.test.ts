/** Short outages of a region. They do not judge how long requests take; `npm run bench -- outage` does, for ten minutes. */
import { expect, test } from "bun:test";
import { builtCommand } from "../harness/real_cluster.ts";
import { Regions } from "../harness/regions.ts";
import { modes, rideOut, startPairs } from "../harness/outage/outage.ts";
import { describeIncident } from "../harness/outage/timings.ts";
import { sample } from "../harness/exhaustive.ts";

// Each case restarts other nodes, so that together they restart all that survive.
test.each(sample(1, modes).map((mode, place) => ({ mode, place })))(
  "while a region is $mode, only its commands wait, and they end the same way in all groups",
  async ({ mode, place }) => {
    await using regions = await Regions.start(["fra", "iad", "sin"], {
      command: builtCommand(),
      middlebox: mode === "cut" && { around: "sin" },
    });
    const { served, refused } = await rideOut(regions, await startPairs(regions), {
      mode,
      lost: "sin",
      forMs: 3_000,
      bytes: 2e6,
      restarted: ["fra", "iad"].map((region) => regions.nodesOf(region)[place]!),
    });
    expect([...served.failures, ...refused.failures].map(describeIncident)).toEqual([]);
    expect([...served.durations.keys()]).toContainValues([
      "get",
      "expiry",
      "transfer between healthy regions",
    ]);
  },
  180_000,
);
