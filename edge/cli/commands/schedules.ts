/** Commands for jobs that recur. */
import type { JobLog, Schedule } from "../../../services/api.ts";
import type { Command } from "../command.ts";
import { onNode } from "../data/on_node.ts";
import { timeText } from "../io/content.ts";
import { log, type, value } from "./data_flags.ts";

const name = { name: "NAME", help: "name of the schedule" };

export const scheduleCommands: readonly Command[] = [
  {
    words: ["queue", "schedule"],
    summary: "append a job at an interval, or at the times of a cron expression",
    operands: [log, name, value],
    flags: [
      { name: "every", value: "TIME", help: "interval, such as 15m" },
      { name: "cron", value: "EXPRESSION", help: "five fields, or six with seconds first" },
      { name: "time-zone", value: "ZONE", help: "IANA time zone of --cron (default: UTC)" },
      type,
    ],
    examples: [
      "queue schedule jobs cleanup 'clean up' --every 15m",
      "queue schedule jobs digest 'send the digest' --cron '30 6 * * MON-FRI' --time-zone Europe/Zurich",
    ],
    notes: [
      "It replaces the schedule of this name, and is safe to repeat. After an outage, only the latest missed slot makes a job.",
    ],
    ...onNode(async ({ call, carillon, operands: [log, name], value, options, output }) => {
      const timing = {
        everyMs: call.duration("every"),
        cron: call.text("cron"),
        timeZone: call.text("time-zone"),
      };
      if ((timing.everyMs === undefined) === (timing.cron === undefined)) {
        call.fail("specify either --every or --cron");
      }
      const schedule = await (carillon.log(log) as JobLog).schedule(name, timing, await value(), options);
      await output.result(schedule, `${name} runs next at ${timeText(schedule.nextAtMs)}`);
    }),
  },
  {
    words: ["queue", "schedules"],
    summary: "list the schedules of a log with their next and last slots",
    operands: [log],
    examples: ["queue schedules jobs"],
    ...onNode(async ({ carillon, operands: [log], options, output }) => {
      const schedules = await (carillon.log(log) as JobLog).schedules(options);
      await output.list(schedules, ["SCHEDULE", "WHEN", "TIME ZONE", "NEXT", "LAST"], row);
    }),
  },
  {
    words: ["queue", "unschedule"],
    summary: "delete a schedule; the jobs that it has appended remain",
    operands: [log, name],
    examples: ["queue unschedule jobs digest"],
    ...onNode(async ({ carillon, operands: [log, name], options, output }) => {
      const deleted = await (carillon.log(log) as JobLog).unschedule(name, options);
      await output.result(
        deleted,
        deleted.existed ? `deleted schedule ${name}` : `there was no schedule ${name}`,
      );
    }),
  },
];

function row({ name, everyMs, cron, timeZone = "-", nextAtMs, lastAtMs }: Schedule): string[] {
  const last = lastAtMs === undefined ? "-" : timeText(lastAtMs);
  return [name, cron ?? `every ${everyMs! / 1_000}s`, timeZone, timeText(nextAtMs), last];
}
