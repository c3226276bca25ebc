/** Applies a take: leases the records that are due again, and then new ones. */
import type { Micros } from "../../../core/ids.ts";
import type { Reader } from "../../memory/bytes.ts";
import { generationOf } from "../log/command.ts";
import { badRequest } from "../machine.ts";
import { delaysAfter } from "./legacy/bounded_delays.ts";
import { takeCountsCrashes, takeMustExist, takeMustNotRevive } from "./command.ts";
import { Consumer, type Open, openMax } from "./consumer.ts";
import { redeliveryOf, suspectCrashes } from "./crashes.ts";
import { forgottenAt } from "./forgotten.ts";
import { rowsPerStep } from "./jobs.ts";
import { isPausedByRestore } from "./restoring.ts";
import type { LeasedRecord, QueueResult, Target } from "./result.ts";
import { consumerKey, type QueuesView } from "./state.ts";
import { tableOf } from "./tables.ts";

/** How long the caller has to dead-letter exhausted records before another take reports them. */
const deadLetterMicros = 10_000_000;

/** Bounds the exhausted records of one take, since its caller waits until they are dead-lettered. */
const spentMax = 100;

/** Version 2 isolates suspect records, and does not count spent ones towards the limit. */
export function take(target: Target, reader: Reader, name: string, isV2: boolean, flags = 0): QueueResult {
  const { state, logs, log, jobs, position: { major: now } } = target;
  const limit = reader.u16();
  const leaseMicros = reader.u53();
  const triesMax = reader.u16();
  if (!reader.done || limit === 0 || leaseMicros === 0) return badRequest;
  if (flags > (takeMustExist | takeCountsCrashes | takeMustNotRevive)) return badRequest;
  if (logs.isDeleted(log)) return { kind: "gone" };
  const { first, next } = logs.extent(log);
  let consumer = state.consumers.edit(consumerKey(log, name));
  if (consumer === undefined) {
    if ((flags & takeMustExist) !== 0) return { kind: "no-consumer" };
    const revived = forgottenAt(target, name);
    if ((flags & takeMustNotRevive) !== 0 && revived !== undefined) return { kind: "no-consumer" };
    consumer = ensureConsumer(target, name, isV2 ? now : 0);
  }
  const lease = state.lastLease = now;
  const records: LeasedRecord[] = [];
  const spent: LeasedRecord[] = [];
  const taken = { kind: "taken", lease, records, spent } as const;
  const isFull = (): boolean =>
    isV2 ? records.length === limit || spent.length === spentMax : records.length + spent.length === limit;
  const handOut = (offset: number, tries: number, crashes = 0): void => {
    // A released record does not count as tried.
    if (tries > 1) consumer.retried++;
    const open = { lease, due: now + leaseMicros, tries, isBack: false };
    const record = crashes === 0 ? { offset, tries } : { offset, tries, crashes };
    const names = hasRows ? jobs.namesOf(offset) : undefined;
    records.push(names === undefined ? record : { ...record, names });
    if (crashes === 0) consumer.set(offset, open);
    else consumer.set(offset, { ...open, crashes, ...crashes >= suspectCrashes && { isUnstarted: true } });
  };
  // Its crashes stay as they are, so a later take reports the same if the caller fails.
  const spend = (record: LeasedRecord, open: Open): void => {
    spent.push(record);
    consumer.set(record.offset, { ...open, lease, due: now + deadLetterMicros, isBack: false });
  };
  const delays = delaysAfter(state, log, now);
  consumer.next = Math.max(consumer.next, first);
  const hasRows = state.rows.hasJobs(log);
  if (hasRows) {
    if (isPausedByRestore(state.rows, log)) return taken;
    if (!jobs.inherit(name, consumer)) return { ...taken, isPartial: true };
    jobs.expire(now, rowsPerStep);
    jobs.openDue(name, consumer, now, Math.min(limit, roomOf(state, log, consumer)));
  }
  for (let offset = consumer.firstDue(now); offset !== undefined; offset = consumer.firstDue(now)) {
    const open = consumer.open.get(offset)!;
    // The record has been trimmed, so there is nothing to deliver.
    if (jobs.isGone(offset)) consumer.delete(offset);
    else if (isFull()) break;
    else if ((flags & takeCountsCrashes) !== 0) {
      const { isSpent, tries, crashes } = redeliveryOf(open, triesMax);
      if (isSpent) spend({ offset, tries, crashes }, open);
      else handOut(offset, tries, crashes);
    } else if (triesMax > 0 && open.tries >= triesMax) spend({ offset, tries: open.tries }, open);
    else {
      const isolated = isV2 && isSuspect(open, triesMax);
      if (isolated && records.length > 0) return taken;
      handOut(offset, Math.min(open.tries + 1, 0xffff));
      if (isolated) return { ...taken, isolated };
    }
  }
  const plainUntil = hasRows ? jobs.plainUntil(name, consumer.next) : Infinity;
  let skipped = 0;
  while (!isFull() && consumer.next < next && roomOf(state, log, consumer) > 0) {
    const offset = consumer.next++;
    if (offset >= plainUntil && !jobs.reach(name, offset, now)) {
      if (++skipped === rowsPerStep) return { ...taken, isPartial: true };
      continue;
    }
    const due = delays?.keyOf(offset);
    if (due === undefined) handOut(offset, 1);
    else consumer.set(offset, { lease: 0, due, tries: 0, isBack: true });
  }
  const hasMore = hasRows && records.length === 0 && roomOf(state, log, consumer) > 0 &&
    jobs.soonest(name) <= now;
  return hasMore ? { ...taken, isPartial: true } : taken;
}

/** How many more open records a consumer may have. */
export function roomOf(state: QueuesView, log: string, consumer: Consumer): number {
  return Math.max(0, openMax + (state.delays.get(log)?.size ?? 0) - consumer.open.size);
}

/** Returns the consumer, creating it at the oldest record if necessary. */
export function ensureConsumer({ state, logs, log, jobs }: Target, name: string, since: Micros): Consumer {
  const [{ consumers }, key] = [state, consumerKey(log, name)];
  let consumer = consumers.edit(key);
  if (consumer === undefined) {
    consumer = consumers.add(key, new Consumer(logs.extent(log).first));
    if (generationOf(log) > 0) consumer.since = since;
    state.rows.delete(tableOf(log, "forgotten"), name);
    jobs.beginInheriting(name, 0);
  }
  return consumer;
}

/**
 * Whether a record may be a poison message that crashes its workers: its lease has expired, and it has had three
 * attempts or has only one left. It is delivered alone, so that it does not use up the attempts of a whole batch.
 */
function isSuspect({ isBack, tries }: Open, triesMax: number): boolean {
  return !isBack && (tries > 2 || tries + 1 === triesMax);
}
