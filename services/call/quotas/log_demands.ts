/** The part of demands.ts for logs and their queues. Memory is estimated here, and measured once the command is applied. */
import type { GroupId } from "../../../core/ids.ts";
import * as log from "../../machines/log/command.ts";
import { recordHeaderBytes } from "../../machines/log/tail_run.ts";
import * as queue from "../../machines/queue/command.ts";
import { postponedMark } from "../../machines/queue/jobs.ts";
import { readReplayHead } from "../../machines/queue/letters.ts";
import { addsRow } from "../../machines/queue/one_job.ts";
import { countMarks } from "../../machines/queue/schedule_marks.ts";
import { readMarksMax } from "../../machines/queue/schedules.ts";
import { tableOf } from "../../machines/queue/tables.ts";
import type { Operation } from "../../machines/txn/command.ts";
import type { Reader } from "../../memory/bytes.ts";
import { orderedKey } from "../../memory/packed_map.ts";
import type { Context } from "../context.ts";
import { leasesMore } from "../memory/growth.ts";
import { purposeInStateMachine } from "./state_machines.ts";
import { allowed, type Demand } from "./verdict.ts";

const consumerBytes = 200;
const leaseBytes = 220;
const rowBytes = 112;
const fewBackOffs = 16;
/** A record's length and the code of its type, in a command. */
const framingBytes = 5;

export function ofLog(
  context: Context,
  group: GroupId,
  reader: Reader,
  timing?: queue.Timing,
): readonly Demand[] {
  const op = reader.u8();
  if (op !== log.opAppend && op !== log.opAppendDated) return [];
  const names: string[] = [];
  for (let left = reader.u8(); left > 0; left--) {
    const [home, name] = [reader.u16(), reader.binary(reader.u8())];
    if (home === group) names.push(name);
  }
  if (reader.u8() === 1) reader.u53();
  const records = reader.u16();
  const bytes = reader.left - framingBytes * records;
  const demands = names.flatMap((name) => ofAppend(context, group, name, records, bytes, timing));
  if (demands.length !== 1 || op !== log.opAppend || timing !== undefined) return demands;
  return [{ ...demands[0]!, purpose: purposeInStateMachine(context.replicas, demands[0]!.name, reader) }];
}

export function ofAppend(
  context: Context,
  group: GroupId,
  name: string,
  records: number,
  payloadBytes: number,
  timing?: queue.Timing,
): readonly Demand[] {
  if (!isChecked(context, group, name)) return [];
  const jobs = timing && ofJobs(context, group, name, records, timing);
  return [{ ...jobs, group, name, bytes: payloadBytes + recordHeaderBytes * records }];
}

/** The transaction fails unless it ends this lease, so no other write can count it too. */
export function ofAcknowledgement(
  context: Context,
  { group, key: name, consumer, offset, lease }: Operation & { readonly kind: "done" },
): readonly Demand[] {
  if (!isChecked(context, group, name)) return [];
  const open = context.replicas.queues.get(group)!.machine.consumer(name, consumer)?.open.get(offset);
  return open?.lease === lease ? [{ group, name, keyMemory: -leaseBytes }] : [];
}

export function ofQueue(context: Context, group: GroupId, reader: Reader): readonly Demand[] {
  const [op, name] = [reader.u8(), reader.binary(reader.u8())];
  if (op === queue.opSettleV3) return ofDeadLetters(context, group, reader);
  if (!isChecked(context, group, name)) return [];
  switch (op) {
    case queue.opAppendJobs: {
      const timing = queue.readTiming(reader);
      return ofLog(context, group, reader, timing);
    }
    case queue.opDelayJobs:
      return [ofJobs(context, group, name, reader.u16(), { micros: 1, due: 0, id: "" })];
    case queue.opReplayV2:
    case queue.opClearLetter: {
      // Each job waits, and its record may have to be kept aside. A single letter leaves a row, even if it is discarded.
      const rows = 2 * readReplayHead(reader).count + Number(op === queue.opClearLetter);
      return [{ group, name, keyMemory: rowBytes * rows, bytes: reader.left }];
    }
    case queue.opChangeJob:
      return addsRow(context.replicas.queues.get(group)!.machine.current, name, reader)
        ? [{ group, name, keyMemory: rowBytes }]
        : [];
    case queue.opBeginRestore:
    case queue.opPlaceConsumer:
      return [{ group, name, keyMemory: consumerBytes + rowBytes }];
    case queue.opRestoreRowsV2:
      // A row takes about three times its head in memory.
      return [{ group, name, bytes: reader.left, keyMemory: 3 * reader.left }];
    case queue.opSchedule:
    case queue.opScheduleV2: {
      const [bytes, key, ruleBytes] = [reader.left, reader.binary(reader.u8()), reader.u8()];
      return [{ group, name, bytes, keyMemory: rowBytes + name.length + 2 * key.length + ruleBytes }];
    }
    case queue.opSlot:
      return ofAppend(context, group, name, 1, reader.left);
    case queue.opSlotWithRuns:
      return ofMarkedSlot(context, group, name, reader);
    case queue.opCreateConsumer:
    case queue.opSeekV2:
    case queue.opSeekV3:
    case queue.opTakeFlagged:
      return ofConsumer(context, group, name, op, reader);
    default:
      return [];
  }
}

/** Each schedule can always name one job, so that it keeps running at the limit. */
function ofMarkedSlot(context: Context, group: GroupId, name: string, reader: Reader): readonly Demand[] {
  const { rows } = context.replicas.queues.get(group)!.machine;
  const [bytes, marksMax, marks] = [reader.left, readMarksMax(reader), countMarks(rows, name)];
  const grows = marks < marksMax && marks >= rows.size(tableOf(name, "schedules"));
  return ofAppend(context, group, name, 1, bytes).map((one) => ({ ...one, keyMemory: grows ? rowBytes : 0 }));
}

/** The rows of delays and ids. Every consumer gets one for a delayed job. */
function ofJobs(
  context: Context,
  group: GroupId,
  name: string,
  count: number,
  { micros, due, id }: queue.Timing,
): Demand {
  const { machine } = context.replicas.queues.get(group)!;
  const rows = (micros > 0 || due > 0 ? count * (1 + machine.of(name).size) : 0) + (id === "" ? 0 : 2);
  return { group, name, keyMemory: rowBytes * rows + 3 * id.length };
}

function ofConsumer(
  context: Context,
  group: GroupId,
  name: string,
  op: number,
  reader: Reader,
): readonly Demand[] {
  const { machine } = context.replicas.queues.get(group)!;
  const consumerName = reader.binary(reader.u8());
  const consumer = machine.consumer(name, consumerName);
  const delayed = machine.rows.size(tableOf(name, "delays"));
  const waiting = machine.rows.size(tableOf(name, "waiting", consumerName));
  const created = {
    group,
    name,
    keyMemory: consumer === undefined
      ? consumerBytes + rowBytes * (delayed + machine.rows.size(tableOf(name, "kept")))
      : 0,
  };
  if (op === queue.opCreateConsumer) return [created];
  if (op === queue.opSeekV2 || op === queue.opSeekV3) {
    const [isTail, from] = [reader.u8() === 1, reader.u53()];
    const ahead = (offset: number): number => machine.rows.count(tableOf(name, "delays"), orderedKey(offset));
    const target = isTail
      ? Math.max(0, context.replicas.logs.get(group)!.machine.extent(name).next - from)
      : from;
    const rows = ahead(target) - ahead(consumer?.next ?? 0) - waiting;
    const leases = reader.u16() - (consumer?.open.size ?? 0);
    return [{ group, name, keyMemory: created.keyMemory + rowBytes * rows + leaseBytes * leases }];
  }
  if (!queue.mayCreateConsumer(op, reader) && consumer === undefined) return [];
  // Each consumer can always work on one job.
  const leases = reader.u16() -
    (consumer !== undefined && leasesMore(context, group, name, consumer) ? 0 : 1);
  const demands: Demand[] = [created, { group, name, keyMemory: leaseBytes * leases, purpose: "lease" }];
  // A retry always passes, so the takes before it must bound the jobs in back-off.
  const now = context.now();
  const isPilingUp = waiting - delayed > fewBackOffs && consumer?.ready === 0 &&
    Math.min(consumer.soonest, machine.jobs(name).soonest(consumerName)) > now;
  if (isPilingUp) demands.push({ group, name, bytes: rowBytes, keyMemory: rowBytes, purpose: "back-off" });
  if (isPilingUp && hasPostponed(context, { name, home: group }, consumerName)) {
    demands.push({ group, name, keyMemory: leaseBytes, purpose: "postponement" });
  }
  return demands;
}

/**
 * Whether many of the consumer's jobs wait without using attempts, judging by a sample. They may be waiting for room, so they get
 * no margin: their own rows would keep the prefix above its limit for good.
 */
function hasPostponed(
  { replicas }: Context,
  { name, home }: Pick<log.Homed, "name" | "home">,
  consumer: string,
): boolean {
  const [rows, table] = [replicas.queues.get(home)?.machine.rows, tableOf(name, "waiting", consumer)];
  if (rows === undefined || rows.size(table) <= fewBackOffs) return false;
  let left = fewBackOffs;
  for (const { text } of rows.byDue(table)) {
    if (text === postponedMark) return true;
    if (--left === 0) break;
  }
  return false;
}

/** How many of `limit` jobs a take may ask for. It leaves half of the room to other takes. */
export function leasesWithinQuotas(
  context: Context,
  homed: log.Homed,
  consumer: string,
  limit: number,
): number {
  const [{ quotas }, { name, home }] = [context, homed];
  if (!quotas.isActive) return limit;
  for (const { prefix, limits: { keyMemory } } of quotas.rules.matches(name)) {
    const account = keyMemory === undefined ? undefined : quotas.ledgerOf(home)?.accountOf(prefix);
    if (account === undefined) continue;
    const purpose = hasPostponed(context, homed, consumer) ? "postponement" : "lease";
    const room = allowed(keyMemory!, "keyMemory", purpose) - account.usage("keyMemory") -
      account.pending.keyMemory;
    limit = account.counting === null ? Math.min(limit, Math.floor(room / 2 / leaseBytes)) : 1;
  }
  return Math.max(1, limit);
}

/** Only a settlement that fails a job names a dead-letter log. */
function ofDeadLetters(context: Context, group: GroupId, reader: Reader): readonly Demand[] {
  reader.skip(reader.u8());
  const name = reader.binary(reader.u8());
  return isChecked(context, group, name) ? [{ group, name, bytes: reader.left, purpose: "completion" }] : [];
}

/** The group that a log has moved to checks it. */
function isChecked({ quotas, replicas }: Context, group: GroupId, name: string): boolean {
  return quotas.rules.covers(name) && replicas.logs.get(group)?.machine.refusal(name) === null;
}
