/** Commands for jobs that recur. */
import type { JobLog } from "../../../services/api.ts";
import type { Command } from "../command.ts";
import { onNode } from "../data/on_node.ts";
import { timeText } from "../io/content.ts";
import { log, type, value } from "./data_flags.ts";

const name = { name: "NAME", help: "name of the schedule; it may contain : and /" };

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
    summary: "list the schedules of all logs or of one, with their next and last slots",
    operands: [{ ...log, optional: true }],
    flags: [{ name: "prefix", value: "PREFIX", help: "only the logs that begin with this" }],
    client: true,
    examples: ["queue schedules", "queue schedules jobs"],
    run: async (call) => (await import("../data/inventory.ts")).listSchedules(call),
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
