/**
 * Tells how a command would grow a group's memory, by this node's replica. Deletions, renewals and settlements add nothing
 * but their idempotency records. Moves reserve their room instead (room.ts).
 */
import type { Growth } from "../../../core/advisory.ts";
import type { GroupId } from "../../../core/ids.ts";
import { kvService, logService, multicastService, queueService, txnService } from "../../machines/command.ts";
import * as kv from "../../machines/kv/command.ts";
import {
  attachedPrefixOf,
  grantedPrefix,
  isHousekeeping,
  keysPrefix,
  usesLeaseReserve,
} from "../../machines/kv/etcd_layout.ts";
import type { KvMachine } from "../../machines/kv/machine.ts";
import * as log from "../../machines/log/command.ts";
import { keyClaim } from "../../machines/parking/claims.ts";
import * as queue from "../../machines/queue/command.ts";
import type { Consumer } from "../../machines/queue/consumer.ts";
import { readReplayHead } from "../../machines/queue/letters.ts";
import { addsRow } from "../../machines/queue/one_job.ts";
import { type Operation, readTxn } from "../../machines/txn/command.ts";
import { onlyReplaces } from "../../machines/txn/replacing.ts";
import { positionBytes, type Reader } from "../../memory/bytes.ts";
import type { Hosted } from "../../replica/replicas.ts";
import type { Context } from "../context.ts";

type Store = Hosted<KvMachine>;
type Growths = readonly Growth[];

/** Here, `parked` applies only if the command has to wait for other groups. */
const ofNewEntry: Growths = ["entries", "values", "parked"];
const ofAppend: Growths = ["extensions", "values", "parked"];

/** The idempotency record of a transaction whose keys total more is several times the usual size. */
const smallNamesBytes = 512;

/** The limits on the number of commands suffice for those with up to this many claims. */
export const fewClaims = 32;

/** The reader is at the command's body. */
export function growthOf(
  context: Context,
  group: GroupId,
  service: number,
  reader: Reader,
  isKeyed: boolean,
): Growths {
  const store = context.replicas.kvs.get(group);
  if (store === undefined) return [];
  switch (service) {
    case kvService:
      return ofKv(store, reader);
    case txnService: {
      const own = readTxn(reader)?.filter((one) => one.group === group) ?? [];
      if (onlyReplaces(own) && !exists(store, own[0]!.key)) return [];
      const usesReserve = usesLeaseReserve(own);
      const growths = own.flatMap((one) =>
        usesReserve && isOfLease(one) ? ofAppend : ofOperation(store, one)
      );
      if (isKeyed) growths.push(...ofRecord(store, own, growths.length > 0));
      // Deletions and checks store nothing, but their claims take memory while they wait.
      if (own.length > fewClaims) growths.push("parked");
      return growths;
    }
    case logService:
      return [log.opAppend, log.opAppendDated, log.opBegin].includes(reader.u8()) ? ofAppend : [];
    case queueService:
      return ofQueue(context, group, reader);
    case multicastService:
      return ["parked"];
    default:
      return [];
  }
}

/** Without a disk, a deleted entry frees more than its name takes in the record, so such deletions stay the remedy. */
function ofRecord(store: Store, operations: readonly Operation[], writes: boolean): Growths {
  const isLarge = (some: readonly Operation[]): boolean =>
    some.reduce((sum, { key }) => sum + key.length, 0) > smallNamesBytes;
  if (writes) return isLarge(operations) ? ["values"] : [];
  const deletions = operations.filter(({ kind }) => kind === "delete" || kind === "erase");
  if (!isLarge(deletions)) return [];
  const isIdle = (one: Operation): boolean =>
    "to" in one ? store.machine.keys({ from: one.key, to: one.to }, 1).length === 0 : !exists(store, one.key);
  const idle = deletions.filter(isIdle);
  return 2 * idle.length > deletions.length && isLarge(idle) ? ["values"] : [];
}

/** For a smaller holder of leases, these take the same reserve as appends. */
function isOfLease(operation: Operation): boolean {
  return operation.kind === "etcd"
    ? operation.action.name === "put" && !!operation.action.lease
    : operation.kind === "put" && operation.key.startsWith(grantedPrefix);
}

function ofKv(store: Store, reader: Reader): Growths {
  const op = reader.u8();
  if (op === kv.opAdd) return ofNewEntry;
  if (op !== kv.opPut && op !== kv.opPutFor) return [];
  const condition = reader.u8();
  if (condition === kv.ifAtVersion) reader.skip(positionBytes);
  const key = reader.binary(reader.u16());
  const willFail = condition !== kv.always && exists(store, key) === (condition === kv.ifAbsent);
  return willFail ? [] : ofWrite(store, key, reader.left, op === kv.opPutFor && !hasTtl(store, key));
}

function ofOperation(store: Store, operation: Operation): Growths {
  const { key } = operation;
  switch (operation.kind) {
    case "put":
    case "update":
      if ("suffix" in operation) return ofNewEntry;
      return ofWrite(
        store,
        key,
        operation.content.bytes.length,
        operation.micros > 0 && !hasTtl(store, key),
      );
    case "number":
      return ofWrite(store, key, 0, (operation.exact?.micros ?? 0) > 0 && !hasTtl(store, key));
    case "etcd": {
      const { action } = operation;
      if (action.name !== "put") return [];
      // A lease has a key for each key that is attached to it.
      const note = action.lease && attachedPrefixOf(action.lease) + key.slice(keysPrefix.length);
      return ofWrite(store, key, action.value.length, !!note && !exists(store, note));
    }
    case "enqueue":
      return ofNewEntry;
    case "multicast":
      return ["parked"];
    case "append":
      return operation.isLetter ? [] : ofAppend;
    default:
      return [];
  }
}

function ofWrite(store: Store, key: string, valueBytes: number, addsTtl: boolean): Growths {
  if (store.machine.moves.hasLeft(key) || isHousekeeping(key, (other) => exists(store, other))) return [];
  if (!exists(store, key)) return ofNewEntry;
  const growths: Growth[] = ["parked"];
  if (addsTtl) growths.push("extensions");
  if (key.length + valueBytes > store.machine.sizeOf(key)) growths.push("values");
  return growths;
}

/** A parked command that creates the key may have been acknowledged. */
function exists({ machine, replica }: Store, key: string): boolean {
  return machine.versionOf(key) !== null || replica.parking.firstWriter(keyClaim(key)) !== undefined;
}

function hasTtl({ machine }: Store, key: string): boolean {
  return machine.deadlines.of(key) !== null;
}

function ofQueue(context: Context, group: GroupId, reader: Reader): Growths {
  const op = reader.u8();
  if (op === queue.opAppendJobs || op === queue.opDelayJobs) return ofNewEntry;
  if (op === queue.opSeekV3 || op === queue.opBeginRestore || op === queue.opPlaceConsumer) {
    return ["entries"];
  }
  if (op === queue.opSchedule || op === queue.opScheduleV2 || op === queue.opRestoreRowsV2) return ofNewEntry;
  if (op === queue.opSlot || op === queue.opSlotWithRuns) return ofAppend;
  if (op === queue.opReplayV2 || op === queue.opClearLetter) {
    reader.skip(reader.u8());
    return readReplayHead(reader).count > 0 ? ofNewEntry : op === queue.opClearLetter ? ["entries"] : [];
  }
  if (op === queue.opChangeJob) {
    const { machine } = context.replicas.queues.get(group)!;
    return addsRow(machine.current, reader.binary(reader.u8()), reader) ? ["entries"] : [];
  }
  const isTake = op === queue.opTakeFlagged;
  if (!isTake && op !== queue.opSeekV2 && op !== queue.opCreateConsumer) return [];
  const { machine } = context.replicas.queues.get(group)!;
  const name = reader.binary(reader.u8());
  if (context.replicas.logs.get(group)!.machine.refusal(name) !== null) return [];
  const consumerName = reader.binary(reader.u8());
  const consumer = machine.consumer(name, consumerName);
  if (consumer === undefined) return queue.mayCreateConsumer(op, reader) ? ["entries"] : [];
  if (op === queue.opSeekV2) {
    reader.skip(8);
    return reader.u16() > consumer.open.size ? ["entries"] : [];
  }
  if (!isTake || context.keySpace.fullIndexOf(group, "leases") === null) return [];
  // The take is for one job then.
  const soonest = machine.jobs(name).soonest(consumerName);
  // With jobs in back-off, each new one might join them.
  if (soonest < Infinity && consumer.open.size === 0) return soonest <= context.now() ? [] : ["leases"];
  return leasesMore(context, group, name, consumer) ? ["leases"] : [];
}

/** Whether a take of one job may leave the consumer with more than before, and more than one. Delayed records that it skips count. */
export function leasesMore(context: Context, group: GroupId, name: string, consumer: Consumer): boolean {
  const { machine, replica } = context.replicas.queues.get(group)!;
  const now = Math.max(replica.applied.major, context.now());
  if (consumer.ready > 0 || consumer.soonest <= now) return false;
  return consumer.open.size > 0 ||
    machine.delayed(name, now).some(([offset]) => offset === consumer.next);
}
