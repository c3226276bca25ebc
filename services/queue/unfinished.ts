/**
 * Refuses calls that would drop unfinished jobs, unless they have `insist`. No command has that condition, so the replica checks
 * before it proposes, and misses a job that arrives in between.
 */
import { errorFrom } from "../../core/reasons.ts";
import type { From } from "../api.ts";
import type { Context } from "../call/context.ts";
import { awaitsConsumer } from "../log/consumers.ts";
import { type Homed, plainName } from "../machines/log/command.ts";
import { restoreConsumer } from "../machines/log/names.ts";
import { countCancelled } from "../machines/queue/cancelled.ts";
import { offsetOf, tableOf } from "../machines/queue/tables.ts";
import { orderedKey } from "../memory/packed_map.ts";
import { deadLetterCount } from "./dead_letters.ts";

/** For a trim to this offset, or a deletion. A trim that deletes any record also drops the jobs that are kept aside. */
export function checkDrop(context: Context, log: Homed, end: number | "all", what: () => string): void {
  const { first, next } = context.replicas.log(log.home).machine.extent(log.name);
  if (end !== "all" && (end <= first || end > next)) return;
  const [queues, to] = [context.replicas.queue(log.home).machine, end === "all" ? next : end];
  const uncancelled = (from: number): number => to - from - countCancelled(queues.rows, log.name, from, to);
  let [unfinished, dead] = [awaitsConsumer(context, log) ? uncancelled(first) : 0, 0];
  for (const [name, consumer] of queues.of(log.name)) {
    const from = Math.min(Math.max(consumer.next, first), to);
    const skipped = queues.rows.count(tableOf(log.name, "skipped", name), orderedKey(from), orderedKey(to));
    unfinished += reachedBefore(context, log, name, to) + uncancelled(from) - skipped;
    // Their letters stay, but only this consumer can replay them.
    if (end === "all") dead += deadLetterCount(context, log, name);
  }
  refuse(log, what, unfinished, dead);
}

/** A consumer's jobs are its own, but without the last one, the log is no queue any more. */
export function checkForget(context: Context, log: Homed, name: string, what: () => string): void {
  const consumers = context.replicas.queue(log.home).machine.of(log.name);
  if (consumers.size === 1 && consumers.has(name)) checkDrop(context, log, "all", what);
}

/** A seek names the records that it skips, but not the earlier jobs that run, wait for their time, or are to be retried. */
export function checkSeek(
  context: Context,
  log: Homed,
  { name, from, spared }: { readonly name: string; readonly from: From; readonly spared: readonly number[] },
  what: () => string,
): void {
  const queues = context.replicas.queue(log.home).machine;
  const [consumer, jobs] = [queues.consumer(log.name, name), queues.jobs(log.name)];
  // Some restores place the consumers with seeks.
  if (consumer === undefined || queues.consumer(log.name, restoreConsumer) !== undefined) return;
  const { first, next } = context.replicas.log(log.home).machine.extent(log.name);
  const to = typeof from === "number" ? from : Math.max(0, next - Number(from.slice("tail-".length)));
  if (from === first || to > next) return;
  const staying = spared.filter((offset) =>
    offset < to && !jobs.isGone(offset) && (consumer.open.has(offset) || jobs.waiting(name, consumer, offset))
  );
  let dropped = reachedBefore(context, log, name, to) - staying.length;
  // Behind a backlog, the consumer has not yet reached a delayed job.
  const [listed, now] = [new Set(spared), Math.floor(context.now())];
  for (const { key } of queues.rows.byDueFrom(tableOf(log.name, "delays"), false, now + 1)) {
    const offset = offsetOf(key);
    const isSkipped = offset >= Math.max(consumer.next, first) && offset < to && !listed.has(offset);
    if (isSkipped && jobs.exceptionFor(name, offset) === undefined) dropped++;
  }
  refuse(log, what, dropped, 0);
}

/** The unfinished jobs before `to` that the consumer has reached. */
function reachedBefore({ replicas }: Context, log: Homed, name: string, to: number): number {
  const queues = replicas.queue(log.home).machine;
  const [{ open, next }, jobs] = [queues.consumer(log.name, name)!, queues.jobs(log.name)];
  return [...open.keys()].filter((offset) => offset < to && !jobs.isGone(offset)).length +
    queues.rows.count(tableOf(log.name, "waiting", name), orderedKey(0), orderedKey(Math.min(next, to)));
}

function refuse({ name }: Homed, what: () => string, unfinished: number, dead: number): void {
  const amounts = Object.entries({ unfinished, dead }).filter(([, count]) => count > 0)
    .map(([state, count]) => `${count} ${state} ${count === 1 ? "job" : "jobs"}`);
  if (amounts.length === 0) return;
  throw errorFrom("bad-request", {
    kind: "still-needed",
    subject: plainName(name),
    action: what(),
    text: `that would drop ${amounts.join(" and ")}`,
    remark: ". Nothing was changed. To drop jobs, set the option insist (over HTTP, ?insist=1)",
  }, { facts: { log: plainName(name), unfinished, dead } });
}
