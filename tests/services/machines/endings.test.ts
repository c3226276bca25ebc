/** What a consumer remembers of its failed jobs is bounded. */
import { expect, test } from "bun:test";
import { LogMachine } from "../../../services/machines/log/machine.ts";
import {
  endedOtherwise,
  endingsMax,
  mayBeEvicted,
  noteEnding,
} from "../../../services/machines/queue/endings.ts";
import { QueueMachine } from "../../../services/machines/queue/machine.ts";
import { tableOf } from "../../../services/machines/queue/tables.ts";

test("the oldest endings go at the limit, and most others after an hour", () => {
  const queues = new QueueMachine(new LogMachine(1));
  const at = (major: number) => queues.change({ major, group: 1, minor: 0 }, "l", (target) => target);
  const done = (offset: number, lease = 2) => ({ kind: "done", offset, lease } as const);
  for (let offset = 0; offset <= endingsMax; offset++) noteEnding(at(offset), "w", done(offset), 2);
  expect([0, 1].map((offset) => endedOtherwise(at(1e6), "w", done(offset, 1)))).toEqual([false, true]);
  for (let offset = 1; offset <= endingsMax / 2; offset++) {
    noteEnding(at(4e9), "w", done(endingsMax + offset), 1);
  }
  expect(queues.rows.size(tableOf("l", "endings", "w"))).toBe(100);
  // Evicted; still there; and a lease that began after all that were evicted.
  const late = [done(1, 1), done(endingsMax, 1), done(2 * endingsMax, endingsMax)];
  expect(late.map((one) => mayBeEvicted(at(4e9), "w", one))).toEqual([true, false, false]);
});
