/** The rows that name the schedules of jobs are bounded, and the ops of level 5 know neither them nor the new names. */
import { expect, test } from "bun:test";
import { headerBytes } from "../../../services/machines/command.ts";
import { LogMachine } from "../../../services/machines/log/machine.ts";
import { opSchedule } from "../../../services/machines/queue/command.ts";
import { rowsPerStep } from "../../../services/machines/queue/jobs.ts";
import { QueueMachine } from "../../../services/machines/queue/machine.ts";
import type { QueueResult } from "../../../services/machines/queue/result.ts";
import { countMarks } from "../../../services/machines/queue/schedule_marks.ts";
import * as schedules from "../../../services/machines/queue/schedules.ts";
import { tableOf } from "../../../services/machines/queue/tables.ts";
import { Reader } from "../../../services/memory/bytes.ts";
import { reaching } from "../../harness/marks.ts";

const content = { type: "", bytes: Uint8Array.of(7) };
const body = schedules.encodeScheduled(content);
const declaration = (name: string): Uint8Array =>
  schedules.encodeSchedule("l", name, { rule: "10", body, nextMs: 20, next: 1e9, nowMs: 10 });

class Group {
  readonly queues = new QueueMachine(new LogMachine(1));
  #now = 0;

  apply(bytes: Uint8Array): QueueResult {
    return this.queues.apply(
      { major: ++this.#now, group: 1, minor: 0 },
      new Reader().reset(bytes, headerBytes),
    );
  }

  append(id: string): void {
    this.queues.appendAt({ major: ++this.#now, group: 1, minor: 0 }, "l", content, { micros: 0, due: 0, id });
  }

  slot(marksMax?: number): void {
    const from = schedules.progressOf(this.queues.rows.get(tableOf("l", "schedules"), "s")!);
    const to = { ...from, nextMs: from.nextMs + 10, lastMs: from.nextMs };
    this.apply(schedules.encodeSlot("l", "s", from, to, body, marksMax ? { runs: [], marksMax } : undefined));
  }
}

test(
  "only the newest jobs keep their schedule, however many ids precede them",
  reaching(["schedule: oldest mark evicted"], () => {
    const group = new Group();
    const ids = 3 * rowsPerStep;
    group.apply(declaration("s"));
    for (let id = 0; id < ids; id++) group.append(`${id}`);
    for (let slot = 0; slot < 10; slot++) group.slot(2);
    const jobs = group.queues.jobs("l");
    expect([0, ids - 1, ids + 7, ids + 8, ids + 9].map((offset) => jobs.namesOf(offset))).toEqual([
      { id: "0" },
      { id: `${ids - 1}` },
      undefined,
      { schedule: "s" },
      { schedule: "s" },
    ]);
    expect(countMarks(group.queues.rows, "l")).toBe(2);
  }),
);

test("the ops of level 5 add no mark, and refuse a name with a colon", () => {
  const group = new Group();
  group.apply(declaration("s"));
  group.slot();
  expect(countMarks(group.queues.rows, "l")).toBe(0);
  expect(group.apply(declaration("a:b").with(headerBytes, opSchedule)).kind).toBe("bad-request");
  expect(group.apply(declaration("a:b")).kind).toBe("scheduled");
});
