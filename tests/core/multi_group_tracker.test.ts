/** Outcomes of multi-group commands after a restart. */
import { expect, test } from "bun:test";
import type { Context } from "../../core/context.ts";
import type { Entry } from "../../core/entry.ts";
import type { Group } from "../../core/group/group.ts";
import { RepeatedBatches } from "../../core/group/repeats.ts";
import { packMultiGroup } from "../../core/multi_group.ts";
import { MultiGroupTracker } from "../../core/group/legacy/tracker.ts";

const parts = [{ group: 1, sequence: 1 }, { group: 2, sequence: 1 }];

function entry(instance: number, stamp: number): Entry {
  const bytes = packMultiGroup({ at: 50, parts }, [new Uint8Array(1)]);
  const batches = [{ origin: 7, sequence: 1, count: 1, bytes, isMultiGroup: true as const }];
  return { instance, ballot: 1, stamp, count: 1, slotBase: 0, slots: 1, kind: "batch", batches };
}

function group(id: number): Group {
  const log = { first: 1, trimmed: 0 };
  return { id, log, isLearner: true, repeats: new RepeatedBatches() } as unknown as Group;
}

test("the journal does not record for trimmed commands that all groups have kept the timestamp", () => {
  const [one, other] = [group(1), group(2)];
  const context = {
    now: 0,
    self: 1,
    incarnation: 1,
    limits: { resendMs: 50 },
    topology: { nodes: [] },
    peers: { farthestMs: () => 0 },
  };
  const multiGroup = new MultiGroupTracker(
    context as unknown as Context,
    new Map([[1, one], [2, other]]),
    true,
  );
  multiGroup.learned(one, entry(10, 50));
  // The log was trimmed because no node knew the command's outcome any more.
  Object.assign(one.log, { first: 13, trimmed: 12 });
  multiGroup.restore(one, 15, []);
  expect(multiGroup.isUnknown(entry(10, 50))).toBe(true);
  multiGroup.learned(other, entry(20, 80));
  expect(other.repeats.cancelled(0, 20)).toEqual([20]);
});
