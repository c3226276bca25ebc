/** When a node records the outcomes of multi-group commands. */
import { expect, test } from "bun:test";
import type { Context } from "../../core/context.ts";
import type { Group } from "../../core/group/group.ts";
import { RepeatedBatches } from "../../core/group/repeats.ts";
import { Outcomes } from "../../core/group/legacy/outcomes.ts";

test("once everything is on the disk, nothing wakes the node any more", () => {
  const records: unknown[] = [];
  const context = { now: 0, out: { hasRecords: false, record: (record: unknown) => records.push(record) } };
  const outcomes = new Outcomes(context as unknown as Context, true);
  const groups = new Map([[
    1,
    { id: 1, repeats: new RepeatedBatches(), log: { trimmed: 0 } } as unknown as Group,
  ]]);
  const flushAt = (now: number) => {
    context.now = now;
    outcomes.flush(groups, () => 5);
    return outcomes.wakeAt;
  };
  outcomes.add(new Map([[1, 5]]));
  expect(flushAt(0)).toBe(1_000);
  flushAt(1_000);
  expect(records).toEqual([{ kind: "settled", group: 1, upTo: 5, missed: [] }]);
  // The disk takes a moment.
  flushAt(1_001);
  outcomes.persisted(1);
  expect(flushAt(3_000)).toBe(Infinity);
  expect(records.length).toBe(1);
});
