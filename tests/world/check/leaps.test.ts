/** Only the leap of the node that extends a log's delays may raise their bounds. */
import { expect, test } from "bun:test";
import { noTimes } from "../../../core/timekeeper.ts";
import { parseTopology } from "../../../core/topology.ts";
import { QueuePostponement } from "../../../services/queue/postponement.ts";
import { elapse } from "../../harness/until.ts";
import { observeLeaps } from "./leaps.ts";

const topology = parseTopology({
  nodes: [{ name: "n1" }, { name: "n2" }, { name: "n3" }],
  groups: [{ name: "g1", acceptors: ["n1", "n2", "n3"], learners: ["n1", "n2"], keys: [{}] }],
});

/** n1 has a replica with delays of the log `jobs`, and its time leaps. */
async function isCounted(coordinator: number, log: string, hasSeen = true): Promise<boolean> {
  const none = { keys: () => [], logs: () => [], has: () => false };
  const view = { consumers: none, rows: none, delays: { keys: () => ["jobs"] } };
  const owner = [
    {
      orderer: { topology, self: 1, coordinatorOf: () => coordinator },
      peers: { call: () => Promise.resolve(hasSeen) },
      requests: { closed: false },
      times: () => noTimes,
      mono: () => 0,
      after: () => {},
    },
    {
      machine: { view: () => view, running: () => new Map() },
      replica: { home: 1, applied: { major: 0 }, at: (_: unknown, reached: () => void) => reached() },
    },
  ] as unknown as Parameters<typeof QueuePostponement.of>;
  let counted = false;
  observeLeaps(log, () => () => void (counted = true));
  QueuePostponement.of(...owner).add({ since: 0, from: 1e9, to: 2e9, isInherited: false });
  await elapse(1, "the reply of the coordinator is handled");
  return counted;
}

test("a leap counts at the coordinator of the log's group, or at a replica that stands in for it", async () => {
  expect([await isCounted(1, "jobs"), await isCounted(2, "jobs"), await isCounted(3, "jobs")])
    .toEqual([true, false, true]);
  expect(await isCounted(2, "jobs", false)).toBe(true);
  expect(await isCounted(1, "another log")).toBe(false);
});
