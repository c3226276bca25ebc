/** When a consumer or a schedule needs attention. */
import type { Millis } from "../../core/ids.ts";
import type { ConsumerInfo } from "../../services/api.ts";
import { restoreConsumer } from "../../services/machines/log/names.ts";
import type { DueHolder } from "../../services/queue/schedule/holders.ts";
import { quoted } from "../cluster/document/refusals.ts";
import type { UnmetReason } from "../cluster/document/unmet.ts";
import { count, span } from "../util/units.ts";

/** Longer than a restart of the workers. */
export const overdueMs: Millis = 5 * 60_000;

/** A worker renews the lease of a handler that hangs, so only its age shows it. */
export const stuckMs: Millis = 5 * 60_000;

/** Many schedules may be due together, as at midnight, so only a lasting backlog is reported. */
export const backlogMs: Millis = 15_000;

/** The kinds, each with its text for a caller that may not learn the names. */
export const anonymousQueueTexts: Readonly<Record<string, string>> = {
  "jobs-overdue": "a queue has a due job that no worker has taken, or that its schedule cannot append",
  "job-stuck": "a job of a queue has been running for over five minutes",
  "dead-letters": "a consumer of a queue has dead letters",
};

export function queueGoals(
  { log, name, waiting, delayed, leased, oldestDueMs = 0, deadLetters = 0 }: ConsumerInfo,
): UnmetReason[] {
  const goals: UnmetReason[] = [];
  if (oldestDueMs < overdueMs && deadLetters === 0) return goals;
  const common = { subject: log, key: name, needsOperator: true };
  if (name === restoreConsumer) return [restoreGoal(log)];
  if (oldestDueMs >= overdueMs) {
    goals.push({
      ...common,
      kind: "jobs-overdue",
      text: `consumer ${name} of queue ${log} has ${
        count(waiting - delayed, "due job")
      }, and the oldest has waited ${span(oldestDueMs)}`,
      outlook: leased === 0
        ? "no job is in progress, so start a worker or delete the consumer"
        : "its workers do not keep up",
      next: `carillon queue ls ${operands(log)}`,
      ageMs: oldestDueMs - overdueMs,
    });
  }
  if (deadLetters > 0) {
    goals.push({
      ...common,
      kind: "dead-letters",
      text: `consumer ${name} of queue ${log} has ${count(deadLetters, "dead letter")}`,
      outlook: "they are not tried again unless you replay them; add --discard to give them up",
      next: `carillon queue replay ${operands(log, name)}`,
    });
  }
  return goals;
}

/** For a log that has the temporary consumer of a restore. */
export function restoreGoal(log: string): UnmetReason & { readonly next: string } {
  return {
    kind: "jobs-overdue",
    subject: log,
    key: restoreConsumer,
    needsOperator: true,
    text:
      `a restore or import of log ${log} has not ended, so its retention is suspended and its workers may get no jobs`,
    outlook:
      "if it was interrupted, repeat it; abandoning it with this command can lose jobs, or run finished ones again",
    next: `carillon queue forget ${operands(log, restoreConsumer)}`,
  };
}

/** For a consumer whose `longestRunning` is at least `stuckMs`. */
export function stuckGoal({ log, name, longestRunning }: ConsumerInfo): UnmetReason {
  const { offset, ms } = longestRunning!;
  const names = operands(log, name);
  return {
    kind: "job-stuck",
    subject: log,
    key: name,
    needsOperator: true,
    text: `consumer ${name} of queue ${log} has been running the job of record ${offset} for ${span(ms)}`,
    outlook: "retention cannot pass it; if its handler hangs, restart the worker, and give it a timeLimitMs",
    next: `carillon queue jobs ${
      names.startsWith("-- ") ? `--state running ${names}` : `${names} --state running`
    }`,
    ageMs: ms - stuckMs,
  };
}

/** For a slot that has been due for `dueMs`, which is at least `overdueMs`. */
export function scheduleGoal(log: string, name: string, dueMs: Millis): UnmetReason {
  return {
    kind: "jobs-overdue",
    subject: log,
    key: `schedule ${name}`,
    needsOperator: true,
    text: `schedule ${name} of queue ${log} has not appended the job that was due ${span(dueMs)} ago`,
    outlook:
      "it continues when the log accepts appends, so check its quota, and the disks and memory of its group",
    next: `carillon queue schedules ${operands(log)}`,
    ageMs: dueMs - overdueMs,
  };
}

/** For a group that has had more due schedules than it serves, for `behindMs`. `holder` has most of the earliest `total`. */
export function backlogGoal(
  group: string,
  holder: Readonly<DueHolder>,
  total: number,
  behindMs: Millis,
): UnmetReason {
  return {
    kind: "jobs-overdue",
    subject: holder.log,
    key: "schedule backlog",
    needsOperator: true,
    text: `group ${group} has been behind with its schedules for ${
      span(behindMs)
    }, and ${holder.name} has ${holder.due} of the ${total} that are due first`,
    outlook:
      "tenants with few due schedules are served in between; delete some of these, or lengthen their intervals",
    next: `carillon queue schedules ${operands(holder.log)}`,
    ageMs: behindMs - backlogMs,
  };
}

function operands(...names: string[]): string {
  return (names.some((one) => one.startsWith("-")) ? "-- " : "") + names.map((one) => quoted(one)).join(" ");
}
