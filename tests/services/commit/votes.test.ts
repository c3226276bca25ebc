/** The vote status of a command that is not parked in a group, and the decision that follows from all statuses. */
import { expect, test } from "bun:test";
import { Commits } from "../../../services/machines/parking/commits.ts";
import type { Parking } from "../../../services/machines/parking/parking.ts";
import { decisionOf, type VoteStatus, voteStatusOf } from "../../../services/commit/votes.ts";

const at = (major: number) => ({ major, group: 3, minor: 0 });
const command = (major: number) => ({ position: at(major), origin: 7, service: 4 });

test("a lagging replica does not mistake a dropped commit for an abort", () => {
  const commits = new Commits();
  const parking = { find: () => undefined, commits } as unknown as Parking;
  const said = (major: number, asker: number) => voteStatusOf(parking, at(100), command(major), asker).kind;
  for (const major of [10, 20]) commits.add({ ...command(major), others: [2] });
  commits.advance([{ group: 2, service: 4, upTo: at(50), open: [at(20), at(30)] }]);
  expect(commits.size).toBe(1);
  expect([10, 20, 30, 60, 101].map((major) => said(major, 2)))
    .toEqual(["unknown", "committed", "absent", "absent", "unknown"]);
  // Another group has reported no progress, so nothing of its commands has been forgotten.
  expect(said(40, 3)).toBe("absent");
  // It has left with all votes, which is not the same as having been missed.
  commits.add({ ...command(70), others: [3], isAbort: true });
  expect(said(70, 3)).toBe("no");
});

test("a command aborts only once every group has voted or missed it", () => {
  const decided = (...kinds: VoteStatus["kind"][]) => decisionOf(kinds.map((kind) => ({ kind })));
  expect(decided("yes", "yes", "yes")).toBe(true);
  expect(decided("yes", "waiting")).toBeNull();
  expect(decided("yes", "no", "unknown")).toBeNull();
  expect(decided("no", "waiting")).toBeNull();
  expect(decided("yes", "no", "absent")).toBe(false);
  expect(decided("yes", "absent", "unknown")).toBeNull();
  expect(decided("yes", "absent", "waiting")).toBeNull();
  // The second group has lost it in a recovery.
  expect(decided("yes", "absent", "committed")).toBe(true);
});
