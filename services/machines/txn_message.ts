/**
 * The message of a transaction (docs/design/transactions.md#a-message-in-a-transaction). It comes first in the part of each
 * group that gets it, so that listeners need not parse transactions. After the head that txn/command.ts describes:
 *
 *   multicast 29: length u32 · the body of a message command
 *
 * The parts of the other groups have the byte 30 before their first operation.
 */
import { readU32 } from "../memory/bytes.ts";
import { bodyOf, keyedBit, txnService } from "./command.ts";

export const messageCode = 29;
export const messageElsewhereCode = 30;

/** The count of operations, the head of one without a key, and the length. */
const messageAt = 2 + 7 + 4;

/** A view of the message that a transaction sends to this group. Null if there is none, and for all other commands. */
export function messageOfTxn(bytes: Uint8Array, at: number, end: number): Uint8Array | null {
  if (bytes[at]! % keyedBit !== txnService) return null;
  const body = bodyOf(bytes, at);
  const from = body + messageAt;
  if (bytes[body + 2] !== messageCode || from > end) return null;
  return bytes.subarray(from, Math.min(end, from + readU32(bytes, from - 4)));
}

/** Whether the command is a part of a transaction that sends a message to any group. */
export function isTxnWithMessage(command: Uint8Array): boolean {
  const code = command[bodyOf(command, 0) + 2];
  return command[0]! % keyedBit === txnService && (code === messageCode || code === messageElsewhereCode);
}
