/**
 * The state of one job of one consumer, and the command that changes it.
 *
 *   change: 32 · log · consumer · offset 7 bytes · action u8 (0: run now, 1: cancel)
 */
import type { Micros } from "../../../core/ids.ts";
import type { JobState } from "../../api.ts";
import type { Reader } from "../../memory/bytes.ts";
import { orderedKey } from "../../memory/packed_map.ts";
import { badRequest } from "../machine.ts";
import { beginForLog, opChangeJob } from "./command.ts";
import type { Open } from "./consumer.ts";
import type { QueueResult, Target } from "./result.ts";
import { consumerKey, type CurrentQueues } from "./state.ts";
import { tableOf } from "./tables.ts";

export type JobAction = "run" | "cancel";
/** Their indices are in commands. */
const actions: readonly JobAction[] = ["run", "cancel"];

/** An unfinished job. */
export interface LiveJob extends Omit<Open, "isBack"> {
  readonly offset: number;
  readonly state: Exclude<JobState, "dead">;
}

/** One log at one moment. */
export interface QueueAt extends Pick<Target, "logs" | "log" | "jobs"> {
  readonly state: CurrentQueues;
  readonly now: Micros;
}

/** Undefined if the consumer has finished the record, or will never get it. `due` is 0 for a record that has no delay. */
export function liveJob(
  { state, logs, log, jobs, now }: QueueAt,
  name: string,
  offset: number,
): LiveJob | undefined {
  const consumer = state.consumers.get(consumerKey(log, name));
  if (consumer === undefined || jobs.isGone(offset)) return undefined;
  if (offset < consumer.next) {
    const open = consumer.open.get(offset) ?? jobs.waiting(name, consumer, offset);
    return open && jobOfOpen(offset, open, now);
  }
  const { first, next } = logs.extent(log);
  const exception = jobs.exceptionFor(name, offset);
  const delay = Math.max(jobs.dueOf(offset), state.delays.get(log)?.keyOf(offset) ?? 0);
  if (offset < first || offset >= next || exception === "skipped" || delay === Infinity) return undefined;
  return jobOfOpen(
    offset,
    { lease: 0, due: exception === "hastened" ? 0 : delay, tries: 0, isBack: true },
    now,
  );
}

export function jobOfOpen(offset: number, { lease, due, tries, isBack }: Open, now: Micros): LiveJob {
  const state = due <= now ? "waiting" : !isBack ? "running" : tries > 0 ? "backing-off" : "delayed";
  return { offset, lease, due, tries, state };
}

/** A running job never changes: commit votes rely on its lease. */
export function allows(state: JobState, action: JobAction): boolean {
  return state === "delayed" || state === "backing-off" || state === "waiting" && action === "cancel";
}

export function encodeChangeJob(log: string, name: string, offset: number, action: JobAction): Uint8Array {
  return beginForLog(opChangeJob, log, 9 + name.length).u8(name.length).binary(name).u53(offset)
    .u8(actions.indexOf(action)).out;
}

/** Whether the command takes memory, since its consumer has yet to reach the record. `reader` is after the log's name. */
export function addsRow({ consumers }: CurrentQueues, log: string, reader: Reader): boolean {
  const consumer = consumers.get(consumerKey(log, reader.binary(reader.u8())));
  return consumer !== undefined && reader.u53() >= consumer.next;
}

/** `late` if the job's state no longer allows it. */
export function changeJob(target: Target, reader: Reader): QueueResult {
  const { state, log, jobs, position: { major: now } } = target;
  const [name, offset, action] = [reader.binary(reader.u8()), reader.u53(), actions[reader.u8()]];
  if (!reader.done || action === undefined) return badRequest;
  const job = liveJob({ ...target, now }, name, offset);
  if (job === undefined || !allows(job.state, action)) return { kind: "late" };
  const consumer = state.consumers.edit(consumerKey(log, name))!;
  const open = consumer.open.get(offset);
  if (offset >= consumer.next) {
    // The log's delays and cancellations apply to all consumers, so this one needs an exception.
    const hastened = state.rows.delete(tableOf(log, "hastened", name), orderedKey(offset));
    state.rows.set(tableOf(log, action === "run" ? "hastened" : "skipped", name), orderedKey(offset), [
      hastened?.numbers[0] ?? job.due,
      0,
    ]);
    if (action === "cancel") jobs.collect(offset);
  } else if (action === "cancel") jobs.end(name, consumer, offset);
  else if (open !== undefined) consumer.set(offset, { ...open, due: now });
  else jobs.wait(name, offset, { ...job, due: now }, now);
  return { kind: "applied" };
}
