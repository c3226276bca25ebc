/** The part of demands.ts for logs and their queues. Memory is estimated here, and measured once the command is applied. */
import type { GroupId } from "../../../core/ids.ts";
import * as log from "../../machines/log/command.ts";
import { recordHeaderBytes } from "../../machines/log/tail_run.ts";
import * as queue from "../../machines/queue/command.ts";
import type { Reader } from "../../memory/bytes.ts";
import type { Context } from "../context.ts";
import { leasesMore } from "../growth.ts";
import { allowed, type Demand } from "./verdict.ts";

const consumerBytes = 200;
const leaseBytes = 220;
const delayBytes = 96;
/** A record's length and the code of its type, in a command. */
const framingBytes = 5;

export function ofLog(context: Context, group: GroupId, reader: Reader): readonly Demand[] {
  const op = reader.u8();
  if (op !== log.opAppend && op !== log.opAppendDated) return [];
  const names: string[] = [];
  for (let left = reader.u8(); left > 0; left--) {
    const [home, name] = [reader.u16(), reader.binary(reader.u8())];
    if (home === group) names.push(name);
  }
  if (reader.u8() === 1) reader.u53();
  const records = reader.u16();
  return names.flatMap((name) =>
    ofAppend(context, group, name, records, reader.left - framingBytes * records)
  );
}

export function ofAppend(
  context: Context,
  group: GroupId,
  name: string,
  records: number,
  payloadBytes: number,
): readonly Demand[] {
  return isChecked(context, group, name)
    ? [{ group, name, bytes: payloadBytes + recordHeaderBytes * records }]
    : [];
}

export function ofQueue(context: Context, group: GroupId, reader: Reader): readonly Demand[] {
  const [op, name] = [reader.u8(), reader.binary(reader.u8())];
  if (op === queue.opSettleV2) return ofDeadLetters(context, group, reader);
  if (!isChecked(context, group, name)) return [];
  const memory = (keyMemory: number): Demand => ({ group, name, keyMemory });
  switch (op) {
    case queue.opAppendDelayed:
      reader.u53();
      return [memory(delayBytes * reader.u16()), ...ofLog(context, group, reader)];
    case queue.opDelay:
      return [memory(delayBytes * reader.u16())];
    case queue.opCreateConsumer:
    case queue.opSeekV2:
    case queue.opTakeV2:
    case queue.opTakeBy: {
      const consumer = context.replicas.queues.get(group)!.machine.consumer(name, reader.binary(reader.u8()));
      const created = consumer === undefined ? consumerBytes : 0;
      if (op === queue.opSeekV2) {
        reader.skip(8);
        return [memory(created + leaseBytes * (reader.u16() - (consumer?.open.size ?? 0)))];
      }
      if (op === queue.opCreateConsumer) return [memory(created)];
      if (op === queue.opTakeBy) reader.u53();
      // Each consumer can always work on one job.
      const leases = reader.u16() -
        (consumer !== undefined && leasesMore(context, group, name, consumer) ? 0 : 1);
      return [memory(created), { ...memory(leaseBytes * leases), purpose: "lease" }];
    }
    default:
      return [];
  }
}

/** How many of `limit` jobs a take may ask for. It leaves half of the room to other takes. */
export function leasesWithinQuotas({ quotas }: Context, { name, home }: log.Homed, limit: number): number {
  if (!quotas.isActive) return limit;
  for (const { prefix, limits: { keyMemory } } of quotas.rules.matches(name)) {
    const account = keyMemory === undefined ? undefined : quotas.ledgerOf(home)?.accountOf(prefix);
    if (account === undefined) continue;
    const room = allowed(keyMemory!, "keyMemory", "lease") - account.usage("keyMemory") -
      account.pendingMemory;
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
