/**
 * The rule of `async`: only users' ordinary writes to one group may be acknowledged before they are synced. Every other command,
 * including a future one, is synced by each acceptor before it votes (docs/design/journal.md#what-async-syncs).
 */
import {
  bodyOf,
  keyedBit,
  kvService,
  logService,
  multicastService,
  queueService,
  txnService,
} from "./command.ts";
import * as kv from "./kv/command.ts";
import * as log from "./log/command.ts";
import * as queue from "./queue/command.ts";

/** Expiry and retention count as users' deletions. They run all the time, and are repeated after a loss. */
const kvWrites: readonly number[] = [
  kv.opPut,
  kv.opPutFor,
  kv.opAdd,
  kv.opRenew,
  kv.opDelete,
  kv.opErase,
  kv.opExpire,
];
const logWrites: readonly number[] = [log.opAppend, log.opAppendDated, log.opTrim];
const queueWrites: readonly number[] = [
  queue.opAppendDelayed,
  queue.opAppendJobs,
  queue.opSlot,
  queue.opSlotWithRuns,
  queue.opTakeV2,
  queue.opTakeBy,
  queue.opTakeFlagged,
  queue.opSettleV3,
  queue.opCancel,
  queue.opChangeJob,
  queue.opTrimFinished,
  queue.opTrimKeeping,
  queue.opDropKept,
];

/** For the command that starts at `at`, in a batch for one group. */
export function mustSync(bytes: Uint8Array, at: number): boolean {
  return !isOrdinaryWrite(bytes[at]! % keyedBit, bytes[bodyOf(bytes, at)]!);
}

/** `op`: the first byte of the command's body. */
export function isOrdinaryWrite(service: number, op: number): boolean {
  switch (service) {
    case kvService:
      return kvWrites.includes(op);
    case logService:
      return logWrites.includes(op);
    case queueService:
      return queueWrites.includes(op);
    default:
      return service === txnService || service === multicastService;
  }
}
