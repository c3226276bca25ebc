/** Describes a consumer, without a walk over its waiting jobs. */
import type { Micros } from "../../core/ids.ts";
import { formatPosition } from "../../core/position.ts";
import type { ConsumerInfo } from "../api.ts";
import type { Context } from "../call/context.ts";
import type { Found } from "../log/find.ts";
import { countCancelled } from "../machines/queue/cancelled.ts";
import type { Consumer } from "../machines/queue/consumer.ts";
import type { QueueMachine } from "../machines/queue/machine.ts";
import { offsetOf, tableOf } from "../machines/queue/tables.ts";
import { orderedKey } from "../memory/packed_map.ts";
import { deadLetterCount } from "./dead_letters.ts";
import { firstPlain } from "./unreached.ts";

/** Of the ended delays, and of the cancelled jobs, that have not been dropped. There are more only while no worker takes jobs. */
const visitedMax = 2_000;

/** Shorter attempts are ordinary, and are not reported. */
const longRunningMicros = 60_000_000;

/** `log`: the name as users see it. */
export function infoOf(
  context: Context,
  found: Found,
  log: string,
  name: string,
  state: Consumer,
): ConsumerInfo {
  const { name: stored, home, machine, replica } = found;
  const queues = context.replicas.queue(home).machine;
  const [{ rows }, jobs, table] = [queues, queues.jobs(stored), tableOf(stored, "waiting", name)];
  // In an idle group the last timestamp does not advance, but leases still expire.
  const now = Math.max(replica.applied.major, context.now());
  const from = Math.max(state.next, machine.extent(stored).first);
  let { waiting, delayed, oldest } = unreached(queues, found, name, from, now);
  for (const kind of ["skipped", "hastened"] as const) {
    const exceptions = tableOf(stored, kind, name);
    if (kind === "skipped") waiting -= rows.size(exceptions);
    delayed = Math.max(0, delayed - rows.size(exceptions) + rows.countDue(exceptions, now));
  }
  const reached = rows.size(table) - rows.count(table, orderedKey(from));
  waiting += reached;
  delayed += Math.max(0, reached - rows.countDue(table, now));
  oldest = Math.min(oldest, jobs.soonest(name));
  let [leased, needed] = [0, Math.min(from, jobs.firstIn("waiting", 0, name))];
  let longest = { offset: 0, since: now };
  for (const [offset, { isBack, due, isUnstarted, lease, startedAt = lease }] of state.open) {
    const isLeased = !isBack && due > now;
    if (isLeased) leased++;
    if (isLeased && !isUnstarted && startedAt < longest.since) longest = { offset, since: startedAt };
    if (jobs.isGone(offset)) continue;
    needed = Math.min(needed, offset);
    if (isLeased) continue;
    waiting++;
    if (due > now) delayed++;
    oldest = Math.min(oldest, due);
  }
  const { done, retried, failed } = state;
  // Time that the clock has skipped does not count.
  const runningMicros = context.times().leaps.reduce(
    (micros, { from, to }) => longest.since <= from ? micros - (to - from) : micros,
    now - longest.since,
  );
  return {
    log,
    name,
    waiting,
    delayed,
    leased,
    done,
    retried,
    failed,
    deadLetters: deadLetterCount(context, found, name),
    needed,
    ...oldest <= now && context.orderer.topology.order.merge === "ts" &&
      { oldestDueMs: Math.floor((now - oldest) / 1_000) },
    ...runningMicros >= longRunningMicros &&
      { longestRunning: { offset: longest.offset, ms: Math.floor(runningMicros / 1_000) } },
    position: formatPosition(replica.applied),
  };
}

/** The jobs from this offset on, and when the oldest of those that are due became so. */
function unreached(
  queues: QueueMachine,
  { name, machine }: Found,
  consumer: string,
  from: number,
  now: Micros,
): { readonly waiting: number; readonly delayed: number; readonly oldest: Micros } {
  const [{ rows }, { next }] = [queues, machine.extent(name)];
  if (from >= next) return { waiting: 0, delayed: 0, oldest: Infinity };
  const delays = tableOf(name, "delays");
  const isSkipped = (offset: number): boolean =>
    rows.get(tableOf(name, "skipped", consumer), orderedKey(offset)) !== undefined;
  let [delayed, oldest, visited] = [rows.count(delays, orderedKey(from)), Infinity, 0];
  for (const { key, numbers: [due = 0] } of rows.byDue(delays)) {
    if (due > now || delayed === 0 || visited++ === visitedMax) break;
    if (offsetOf(key) < from) continue;
    delayed--;
    if (!isSkipped(offsetOf(key))) oldest = Math.min(oldest, due);
  }
  const bounded = queues.delayed(name, now).filter(([offset]) => offset >= from);
  const nextPlain = firstPlain({ state: queues.current, log: name, now }, next);
  let plain = nextPlain(from);
  for (let left = visitedMax; left > 0 && isSkipped(plain); left--) plain = nextPlain(plain + 1);
  if (plain < next) {
    oldest = Math.min(
      oldest,
      queues.current.delays.get(name)?.keyOf(plain) ?? machine.appendedBy(name, plain),
    );
  }
  return {
    waiting: next - from - countCancelled(rows, name, from, next),
    delayed: Math.min(delayed, rows.size(delays) - rows.countDue(delays, now)) + bounded.length,
    oldest,
  };
}
