/** Declares, lists and deletes the schedules of a log whose group this node replicates. */
import { wallBeginsAtMs } from "../../../core/ids.ts";
import { formatPosition, type Position } from "../../../core/position.ts";
import { errorFrom } from "../../../core/reasons.ts";
import type { CallOptions, JobLog, ReadOptions, Schedule } from "../../api.ts";
import type { Context } from "../../call/context.ts";
import { checkTimed } from "../../call/time.ts";
import { parseValue } from "../../call/arguments/values.ts";
import { findToRead, orderFor, withoutConsistency } from "../../log/find.ts";
import { parseScheduleName } from "../../log/names.ts";
import { queueService } from "../../machines/command.ts";
import type { QueueResult } from "../../machines/queue/result.ts";
import {
  encodeSchedule,
  encodeScheduled,
  encodeUnschedule,
  hashOf,
  progressOf,
  scheduledBytesMax,
  schedulesMax,
} from "../../machines/queue/schedules.ts";
import { type QueueRow, tableOf } from "../../machines/queue/tables.ts";
import { dialectWarning } from "./dialects.ts";
import { scheduleTimeMs, slotsOf } from "./slots.ts";
import { newRuleOf, refuseTiming, timingOfRule } from "./timing.ts";

/** If the first slot passes while the command is ordered, the next attempt chooses one that is at least this far away. */
const marginsMs = [0, 0, 1_000, 10_000];

export async function declareSchedule(
  context: Context,
  log: string,
  ...[name, timing, value, given]: Parameters<JobLog["schedule"]>
): Promise<Schedule> {
  const what = (): string => `set schedule "${name}" of log "${log}"`;
  checkTimed(context, what());
  const [key, rule, options] = [parseScheduleName(name), newRuleOf(timing), withoutConsistency(given)];
  const valueBytesMax = Math.min(scheduledBytesMax, context.limits.valueBytesMax);
  const body = encodeScheduled(parseValue(value, context.cbor, { ...context.limits, valueBytesMax }));
  for (const marginMs of marginsMs) {
    const { name: stored, home, replica: { applied } } = await findToRead(context, log, options, what);
    const row = context.replicas.queue(home).machine.rows.get(tableOf(stored, "schedules"), key);
    const { hash, passedMs } = progressOf(row ?? { numbers: [] });
    // No command, so that a program can also start on a full disk, or at its quota.
    if (row !== undefined && hash === hashOf(rule, body)) return scheduleOf(row, applied);
    const slots = await slotsOf(rule);
    const shift = Math.max(0, Math.round(context.times().shift));
    const appliedMs = wallBeginsAtMs + Math.floor((applied.major - shift) / 1_000);
    const nowMs = Math.max(scheduleTimeMs(context), appliedMs, passedMs);
    const nextMs = slots.after(nowMs + marginMs) ??
      refuseTiming(`"${timing.cron}" matches no time in the next eight years`);
    const next = (nextMs - wallBeginsAtMs) * 1_000 + shift;
    const { reply: { result, position } } = await orderFor<QueueResult>(context, log, {
      service: queueService,
      encode: ({ name }) => encodeSchedule(name, key, { rule, body, nextMs, next, nowMs }),
      what,
      options,
    });
    if (result.kind === "scheduled") {
      return scheduleOf({ key, text: rule, numbers: result.numbers }, position);
    }
    if (result.kind === "late") continue;
    throw errorFrom("too-large", {
      action: what(),
      text: `a log can have at most ${schedulesMax} schedules`,
      remark: ". Nothing was written; delete some, or spread them over several logs",
    }, { facts: { log, limit: schedulesMax } });
  }
  throw errorFrom("timeout", {
    action: what(),
    text: "its group orders commands too slowly",
    remark: "; nothing was written, so try again",
  }, { retryable: true });
}

export async function listSchedules(
  context: Context,
  log: string,
  options: ReadOptions | undefined,
): Promise<readonly Schedule[]> {
  const { name, home, replica } = await findToRead(
    context,
    log,
    options,
    () => `list the schedules of log "${log}"`,
  );
  const rows = context.replicas.queue(home).machine.rows.entries(tableOf(name, "schedules"));
  return Array.from(rows, (row) => scheduleOf(row, replica.applied));
}

export async function deleteSchedule(
  context: Context,
  log: string,
  name: string,
  options: CallOptions | undefined,
): ReturnType<JobLog["unschedule"]> {
  parseScheduleName(name);
  const { reply: { result, position } } = await orderFor<QueueResult>(context, log, {
    service: queueService,
    encode: (log) => encodeUnschedule(log.name, name),
    what: () => `delete schedule "${name}" of log "${log}"`,
    options,
  });
  return { existed: result.kind === "deleted" && result.existed, position: formatPosition(position) };
}

export function scheduleOf(row: QueueRow, position: Position): Schedule {
  const [{ nextMs, lastMs }, timing] = [progressOf(row), timingOfRule(row.text)];
  const warning = timing.cron && dialectWarning(timing.cron);
  return {
    name: row.key,
    ...timing,
    nextAtMs: nextMs,
    ...lastMs > 0 && { lastAtMs: lastMs },
    ...warning && { warning },
    position: formatPosition(position),
  };
}
