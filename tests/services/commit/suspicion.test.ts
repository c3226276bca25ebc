/** When a group fences a young command because a participant has been silent. */
import { expect, test } from "bun:test";
import { Suspicion } from "../../../services/commit/suspicion.ts";
import type { VoteStatus } from "../../../services/commit/votes.ts";
import type { Parked } from "../../../services/machines/parking/parked.ts";
import { opened } from "../../../services/machines/parking/stage.ts";

test("a silent group is suspected until it votes on a later command", () => {
  let now = 5_000;
  const suspicion = new Suspicion({ isSilent: () => true }, () => now);
  const parked = { participants: [1, 2], stage: opened } as unknown as Parked;
  const isOverdue = (kind: VoteStatus["kind"], ageMs: number) =>
    suspicion.of(1, parked, [{ kind: "yes" }, { kind }], { ageMs, stageMs: ageMs }, true).isOverdue;
  expect(isOverdue("unknown", 1_000)).toBe(true);
  now += 300;
  expect([isOverdue("unknown", 50), isOverdue("yes", 600)]).toEqual([true, true]);
  expect([isOverdue("yes", 50), isOverdue("unknown", 50)]).toEqual([false, false]);
});
