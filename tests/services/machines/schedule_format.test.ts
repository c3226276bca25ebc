/** The commands and the row of a schedule keep their bytes. */
import { expect, test } from "bun:test";
import { headerBytes } from "../../../services/machines/command.ts";
import { LogMachine } from "../../../services/machines/log/machine.ts";
import { encodeRestoreRows } from "../../../services/machines/queue/command.ts";
import { QueueMachine } from "../../../services/machines/queue/machine.ts";
import * as schedules from "../../../services/machines/queue/schedules.ts";
import { encodeRows } from "../../../services/machines/queue/tables.ts";
import { Reader } from "../../../services/memory/bytes.ts";
import { ruleOf } from "../../../services/queue/schedule/timing.ts";

test("schedules have the bytes of level 5", async () => {
  const rule = ruleOf({ cron: "0 7 * * *", timeZone: "Europe/Zurich" });
  const body = schedules.encodeScheduled({ type: "x/y", bytes: Uint8Array.of(7) });
  const from = { nextMs: 20, passedMs: 10, lastMs: 0, earlyMs: 0, hash: schedules.hashOf(rule, body) };
  const first = { body, nextMs: 20, next: 99, nowMs: 10 };
  const commands = [
    schedules.encodeSchedule("l", "s", { ...first, rule }),
    schedules.encodeSchedule("l", "t", { ...first, rule: ruleOf({ everyMs: 1_000 }) }),
    schedules.encodeSlot("l", "s", from, { ...from, nextMs: 30, passedMs: 21, lastMs: 20 }, body),
    schedules.encodeUnschedule("l", "t"),
  ];
  const logs = new LogMachine(1);
  const queues = new QueueMachine(logs);
  for (const [at, bytes] of commands.entries()) {
    queues.apply({ major: at + 1, group: 1, minor: 0 }, new Reader().reset(bytes, headerBytes));
  }
  expect(await logs.read("l", 0, 9, Infinity)).toMatchObject([{ type: "x/y", appendedAtMs: 20 }]);
  const rows = (await Array.fromAsync(queues.rows.pages("l", queues.rows.source))).flat();
  const hex = (bytes: Uint8Array): string => Buffer.from(bytes).toString("hex");
  const written = { commands: commands.map(hex), rows: hex(encodeRows(rows)) };
  expect(written).toEqual(await Bun.file(new URL("../../data/schedules_5.json", import.meta.url)).json());
});

test("a slot with runs has the bytes of level 6, and a backup omits them", async () => {
  const body = schedules.encodeScheduled({ type: "x/y", bytes: Uint8Array.of(7) });
  const from = { nextMs: 20, passedMs: 10, lastMs: 0, earlyMs: 0, hash: schedules.hashOf("10", body) };
  const to = { ...from, nextMs: 30, passedMs: 21, lastMs: 20 };
  const slot = schedules.encodeSlot("l", "s", from, to, body, { runs: [[20, 20], [50, 60]], marksMax: 9 });
  const queues = new QueueMachine(new LogMachine(1));
  const commands = [
    schedules.encodeSchedule("l", "s", { rule: "10", body, nextMs: 20, next: 99, nowMs: 10 }),
    slot,
    // One without runs keeps them.
    schedules.encodeSlot("l", "s", to, { ...to, nextMs: 40 }, body),
  ];
  for (const [at, bytes] of commands.entries()) {
    queues.apply({ major: at + 1, group: 1, minor: 0 }, new Reader().reset(bytes, headerBytes));
  }
  const rows = (await Array.fromAsync(queues.rows.pages("l", queues.rows.source))).flat();
  expect(queues.jobs("l").namesOf(0)).toEqual({ schedule: "s" });
  expect(schedules.runsOf(rows[1]!)).toEqual([[20, 20], [50, 60]]);
  expect(schedules.withoutRuns(rows[1]!).numbers).toEqual([40, 21, 20, 0, from.hash]);
  const hex = (bytes: Uint8Array): string => Buffer.from(bytes).toString("hex");
  const wide = schedules.encodeSchedule("l", "a:b/c", { rule: "10", body, nextMs: 20, next: 99, nowMs: 10 });
  const restore = encodeRestoreRows("l", encodeRows(rows.slice(0, 1)));
  const written = { slot: hex(slot), wide: hex(wide), restore: hex(restore), rows: hex(encodeRows(rows)) };
  expect(written).toEqual(await Bun.file(new URL("../../data/schedules_6.json", import.meta.url)).json());
});
