/**
 * A call is independent of a region if all of its groups have a quorum without that region, and no undecided command with it
 * blocks the call's data. Such calls never wait for the region's catch-up. Calls at the returning nodes are not independent.
 */
import { expect, test } from "bun:test";
import { roundTripMs } from "../../../edge/cli/demo/distances.ts";
import { sample } from "../../harness/exhaustive.ts";
import { reaching } from "../../harness/marks.ts";
import { type Absence, heartbeatMs, timeReturn } from "../../harness/outage/returning.ts";

const jitterMs = 10;
/** The simulated network queues packets for this long, and catch-up keeps the queues to the returning region filled. */
const queueMs = 100;
/** Writes pause once when a preferred acceptor, which has caught up, takes its group back. */
const transferMs = 2 * roundTripMs("iad", "sin");

/** How much longer than in the steady states a call may take. */
function marginMs(what: string, lost: string): number {
  if (lost === "fra" && /^(global|surviving|log creation)/.test(what)) return transferMs;
  // Such a write waits for the region again once that holds its read leases, while other groups may still be catching up.
  if (what.startsWith("global put")) return queueMs + jitterMs;
  // These go to the nearer replica in fra again, once that has caught up in their group. The call and its entry may each queue.
  if (lost === "fra" && what.startsWith("remote")) return 2 * queueMs;
  return what.startsWith("log creation") ? heartbeatMs : jitterMs;
}

const absences: readonly Absence[] = [
  { lost: "sin", mode: "frozen", isTrimmed: false },
  { lost: "fra", mode: "cut", isTrimmed: false },
  { lost: "fra", mode: "killed", isTrimmed: true },
  { lost: "fra", mode: "frozen", isTrimmed: true },
  { lost: "sin", mode: "cut", isTrimmed: true },
  { lost: "sin", mode: "killed", isTrimmed: true },
];

for (const absence of sample(1, absences)) {
  const { lost, mode, isTrimmed } = absence;
  const body = async (): Promise<void> => {
    const timed = await timeReturn(absence);
    expect(timed).toHaveLength(24);
    expect(timed.filter(({ what, usualMs, returningMs }) => returningMs > usualMs + marginMs(what, lost)))
      .toEqual([]);
  };
  test(
    `independent calls do not wait while ${lost}, which was ${mode}, fetches ${
      isTrimmed ? "checkpoints" : "entries"
    }`,
    isTrimmed ? reaching(["checkpoint transfer: installed"], body) : body,
    300_000,
  );
}
