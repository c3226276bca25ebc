/**
 * Determines which release a replica needs to apply a command. This file describes what the released versions
 * can parse, and never changes for them. Every other command has the current level, so a new op, field or
 * flag is held back during an upgrade without being listed anywhere.
 *
 * After a release, describe its commands here as well, and raise `currentLevel`.
 */
import { positionBytes, Reader } from "../../memory/bytes.ts";
import { skipType } from "../../memory/content.ts";
import {
  catalogService,
  headerBytes,
  keyedBit,
  kvService,
  logMoveService,
  logService,
  multicastService,
  parkingService,
  queueService,
  retentionService,
  txnService,
} from "../../machines/command.ts";
import { readDate } from "../../machines/log/time.ts";

/** 2: 0.1.2. 3: 0.2.0. 4: 0.3.0. 5: 0.4.0. 6: 0.5.0. */
export type Level = 2 | 3 | 4 | 5 | 6;
/** The level of a cluster that has recorded no higher one, as when a member has not run since 0.1.x. */
export const oldestLevel: Level = 2;
/** That of the oldest release that may run beside this one. Node-by-node upgrades and holds start here. */
export const oldestPeerLevel: Level = 3;
/** It rises with each release, so a feature tests for its own level, and never for this one. */
export const currentLevel: Level = 6;

/** `bytes` includes room for the header, and an idempotency key if `service` has `keyedBit`. */
export function levelOf(service: number, bytes: Uint8Array): Level {
  const reader = new Reader().reset(bytes, headerBytes);
  if (service >= keyedBit) {
    reader.skip(16);
    const length = reader.u8();
    if (length === 0) return currentLevel;
    reader.skip(length);
  }
  switch (service % keyedBit) {
    case kvService:
      return kvLevel(reader);
    case logService:
      return logLevel(reader);
    case multicastService:
      return 2;
    case catalogService:
      return catalogLevel(reader);
    case txnService:
      return txnLevel(reader);
    case queueService:
      return queueLevel(reader);
    case parkingService:
      return resolveLevel(reader);
    case retentionService:
      return retentionLevel(reader);
    case logMoveService:
      return logMoveLevel(reader);
    default:
      return currentLevel;
  }
}

/** A command that is longer or shorter than the release expects does not belong to that release. */
function ifDone(reader: Reader, level: Level = 2): Level {
  return reader.done ? level : currentLevel;
}

// The numbers below are literal on purpose: they are frozen with the releases, even if the constants change.

function kvLevel(reader: Reader): Level {
  const op = reader.u8();
  const condition = reader.u8();
  // An add within bounds, which ends with its value.
  if (op === 9 && condition === 4) return 4;
  if (condition > 3) return currentLevel;
  switch (op) {
    // These end with a value or with idempotency records, so they cannot gain fields.
    case 1:
    case 5:
    case 8:
    case 9:
    case 13:
      return 2;
    case 22:
      return 4;
    case 2:
    case 10:
      if (condition === 3) reader.skip(positionBytes);
      reader.skip(reader.u16());
      if (op === 10) reader.skip(7);
      return ifDone(reader);
    case 11:
    case 19:
      for (let left = reader.u16(); left > 0 && reader.ok; left--) skipRange(reader);
      return ifDone(reader, op === 19 ? 3 : 2);
    case 12:
      if (!reader.done) reader.skip(7);
      return ifDone(reader);
    // The other steps of a key move.
    case 3:
    case 4:
    case 6:
    case 7:
    case 14:
    case 15:
    case 16:
    case 17:
    case 18:
      skipRange(reader);
      reader.skip(op < 14 ? 8 : 12);
      if (reader.done || op !== 14 && op !== 15) return ifDone(reader);
      reader.skip(2);
      return ifDone(reader, 3);
    case 20:
      return lossLevel(reader);
    case 24:
      return pageLevel(reader);
    case 30:
    case 31:
      if (op === 31) reader.skip(positionBytes);
      if (reader.u16() !== 1) return currentLevel;
      skipRange(reader);
      return ifDone(reader, op === 31 ? 5 : 4);
    default:
      return currentLevel;
  }
}

function lossLevel(reader: Reader): Level {
  const cause = reader.u8();
  const epoch = reader.u32();
  // Only a recovery has an epoch.
  if (cause > 2 || cause > 0 && epoch > 0) return currentLevel;
  reader.skip(2 * positionBytes + 7);
  return ifDone(reader, 4);
}

function pageLevel(reader: Reader): Level {
  skipRange(reader);
  reader.skip(8);
  while (reader.ok && !reader.done) {
    reader.skip(positionBytes);
    const kind = reader.u8();
    if (kind > 2) return currentLevel;
    reader.skip(2);
    reader.skip(reader.u32() + (kind === 2 ? 7 : 0));
  }
  return ifDone(reader, 4);
}

function logLevel(reader: Reader): Level {
  const op = reader.u8();
  for (let logs = reader.u8(); logs > 0; logs--) {
    reader.skip(2);
    reader.skip(reader.u8());
  }
  switch (op) {
    case 1:
    case 5: {
      const expects = reader.u8();
      if (expects > 1) return currentLevel;
      reader.skip(7 * expects);
      for (let records = reader.u16(); records > 0 && reader.ok; records--) skipContent(reader, op === 5);
      return ifDone(reader);
    }
    case 2:
    case 3:
      reader.skip(7);
      return ifDone(reader);
    case 4:
      return ifDone(reader);
    case 6:
    case 7:
      if (op === 7) reader.skip(7);
      return ifDone(reader, 5);
    default:
      return currentLevel;
  }
}

/** By op: the bytes between the op and the name. */
const catalogFields: Readonly<Record<number, number>> = { 1: 3, 2: 22, 3: 7, 4: 0, 11: 7, 12: 3 };

function catalogLevel(reader: Reader): Level {
  const op = reader.u8();
  if (op === 5) return ifDone(reader);
  // A copy ends with its entries.
  if (op === 6) return reader.u8() <= 1 ? 2 : currentLevel;
  if (op === 7) {
    reader.skip(2);
    skipMovingLogs(reader);
    return ifDone(reader);
  }
  if (op === 8) {
    if (flag(reader)) reader.skip(9);
    return ifDone(reader, 4);
  }
  if (op === 9) {
    reader.skip(2);
    flag(reader);
    reader.skip(2);
    reader.skip(reader.u8());
    return ifDone(reader, 4);
  }
  if (op === 10) {
    reader.skip(9);
    return ifDone(reader, 5);
  }
  const fields = catalogFields[op];
  if (fields === undefined) return currentLevel;
  reader.skip(fields);
  reader.skip(reader.u8());
  return ifDone(reader, op > 10 ? 5 : 2);
}

function txnLevel(reader: Reader): Level {
  const count = reader.u16();
  // Without operations, it trims the cache of counters.
  if (count === 0) {
    reader.skip(4);
    return ifDone(reader, 5);
  }
  let level: Level = 2;
  for (let left = count; left > 0 && reader.ok; left--) {
    const kind = reader.u8();
    const needed = kind >= 25 ? 5 : kind >= 17 ? 4 : kind >= 14 ? 3 : 2;
    if (needed > level) level = needed;
    skipTxnOperation(reader, kind);
  }
  return ifDone(reader, level);
}

function skipTxnOperation(reader: Reader, kind: number): void {
  reader.skip(4);
  reader.skip(reader.u16());
  switch (kind) {
    case 1:
      if (flag(reader)) reader.skip(positionBytes);
      break;
    case 2:
    case 11:
    case 18:
    case 24:
      reader.skip(7);
      skipContent(reader);
      // The suffix of an add, and its two bounds.
      for (let left = { 2: 0, 11: 1, 18: 0, 24: 3 }[kind]; left > 0; left--) reader.skip(reader.u16());
      break;
    case 3:
    case 6:
      break;
    case 4:
    case 8:
      if (reader.u8() > 2) reader.fail();
      reader.skip(8);
      if (flag(reader)) reader.skip(positionBytes + 8);
      if (kind === 8) reader.skip(7);
      break;
    case 5:
    case 28:
      skipContent(reader);
      break;
    case 9:
      reader.skip(4);
      break;
    case 7:
    case 10:
    case 12:
    case 13:
    case 14:
    case 17:
      if (flag(reader)) reader.skip(reader.u16());
      reader.skip({ 7: 2, 10: 6, 12: positionBytes + 7, 13: 0, 14: 4, 17: positionBytes + 14 }[kind]);
      break;
    case 15:
      if (reader.u8() > 0) reader.fail();
      reader.skip(7);
      skipContent(reader);
      skipKnownHead(reader);
      break;
    case 16:
      skipEtcdAction(reader);
      skipKnownHead(reader);
      break;
    case 25:
      reader.skip(reader.u8() + 14);
      reader.skip(reader.u8());
      break;
    case 26:
      skipTiming(reader);
      skipContent(reader);
      break;
    case 27:
      reader.skip(reader.u8());
      break;
    default:
      reader.fail();
  }
}

function skipEtcdAction(reader: Reader): void {
  switch (reader.u8()) {
    case 0:
      flag(reader);
      reader.skip(reader.u8());
      reader.skip(reader.u32());
      break;
    case 1:
    case 5:
      break;
    case 2:
      if (reader.u8() > 3 || reader.u8() > 7) reader.fail();
      reader.skip(reader.u8());
      break;
    case 3:
      reader.skip(reader.u8() + positionBytes);
      for (let left = reader.u16(); left > 0 && reader.ok; left--) reader.skip(reader.u16());
      break;
    case 4:
      reader.skip(7);
      break;
    default:
      reader.fail();
  }
}

function skipKnownHead(reader: Reader): void {
  if (!flag(reader)) return;
  reader.skip(positionBytes);
  skipType(reader);
  const length = reader.u8();
  if (length !== 255) reader.skip(length);
}

function queueLevel(reader: Reader): Level {
  const op = reader.u8();
  reader.skip(reader.u8());
  if (op >= 14) return jobsLevel(reader, op);
  if (op < 9 || op > 11) reader.skip(reader.u8());
  switch (op) {
    case 1:
    case 5:
      reader.skip(11);
      break;
    case 2:
    case 6:
      skipSettlement(reader, op);
      break;
    case 3:
    case 8:
      break;
    case 4:
    case 7:
      flag(reader);
      reader.skip(7);
      reader.skip((op === 4 ? 7 : 14) * reader.u16());
      break;
    case 9:
      reader.skip(7);
      break;
    case 10:
      reader.skip(9);
      return logLevel(reader);
    case 11:
      reader.skip(14 * reader.u16());
      break;
    case 12:
      reader.skip(18);
      return ifDone(reader, 3);
    case 13:
      reader.skip(7);
      reader.skip(14 * reader.u16());
      return ifDone(reader, 3);
    default:
      return currentLevel;
  }
  return ifDone(reader);
}

/** The reader is after the name of the log. */
function jobsLevel(reader: Reader, op: number): Level {
  switch (op) {
    case 14:
      skipTiming(reader);
      return logLevel(reader) === 2 ? 5 : currentLevel;
    case 15:
    case 29:
      reader.skip(reader.u8());
      break;
    case 16:
      reader.skip(reader.u8());
      skipSettlement(reader, op);
      break;
    case 17:
      reader.skip(14 * reader.u16());
      break;
    case 18:
    case 21:
      reader.skip(reader.u8());
      if (op === 21) flag(reader);
      reader.skip(7);
      reader.skip(14 * reader.u16());
      break;
    case 19:
    case 20:
      if (op === 19) reader.skip(7);
      while (reader.ok && !reader.done) skipQueueRow(reader);
      break;
    case 22:
      reader.skip(7);
      break;
    case 24:
      reader.skip(reader.u8());
      reader.skip(reader.u8() + 21);
      reader.skip(reader.u8());
      for (let left = reader.u16(); left > 0 && reader.ok; left--) {
        reader.skip(7);
        reader.skip(reader.u32());
      }
      break;
    // These end with the value of a schedule.
    case 28:
    case 30:
      return 5;
    default:
      return currentLevel;
  }
  return ifDone(reader, 5);
}

function skipTiming(reader: Reader): void {
  reader.skip(14);
  reader.skip(reader.u8());
}

function skipSettlement(reader: Reader, op: number): void {
  reader.skip(reader.u8());
  for (let left = reader.u16(); left > 0 && reader.ok; left--) {
    reader.skip(14);
    const disposition = reader.u8();
    if (disposition > (op === 2 ? 4 : 5)) reader.fail();
    if (disposition === 1 || disposition === 2) reader.skip(7);
    if (disposition === 2 && op === 16) reader.skip(reader.u16());
    if (disposition >= 4) skipContent(reader);
    if (disposition === 5) skipContent(reader);
  }
}

/** By table: how many numbers a row has. */
const rowNumbers: Readonly<Record<number, number>> = {
  1: 2,
  2: 16,
  3: 0,
  4: 1,
  5: 0,
  6: 5,
  16: 4,
  17: 0,
  18: 4,
  19: 4,
  20: 3,
};

function skipQueueRow(reader: Reader): void {
  const bodyBytes = reader.u32();
  reader.skip(3);
  reader.skip(reader.u8());
  reader.skip(reader.u8());
  const table = reader.u8();
  reader.skip(reader.u8());
  const numbers = reader.u8();
  if (numbers !== rowNumbers[table]) reader.fail();
  reader.skip(7 * numbers);
  reader.skip(reader.u8() + bodyBytes);
}

function resolveLevel(reader: Reader): Level {
  for (let decisions = reader.u16(); decisions > 0 && reader.ok; decisions--) {
    reader.skip(positionBytes + 7);
    if (reader.u8() > 2) return currentLevel;
  }
  for (let groups = reader.u16(); groups > 0 && reader.ok; groups--) {
    reader.skip(3 + positionBytes);
    reader.skip(positionBytes * reader.u32());
  }
  return ifDone(reader);
}

function retentionLevel(reader: Reader): Level {
  if (reader.u8() !== 1) return currentLevel;
  flag(reader);
  reader.skip(21);
  reader.skip(reader.u8());
  return ifDone(reader);
}

function logMoveLevel(reader: Reader): Level {
  const op = reader.u8();
  if (op < 1 || op > 12) return currentLevel;
  let level: Level = op > 10 ? 4 : 2;
  // These end with idempotency records.
  if (op === 4 || op === 11) return level;
  reader.skip(14 + positionBytes);
  skipMovingLogs(reader);
  while (op === 3 && reader.ok && !reader.done) {
    const kind = reader.u8();
    if (kind < 1 || kind > 6) return currentLevel;
    // Pieces of the rows of a queue. The gate cannot parse them, so a new table needs a new kind.
    if (kind > 4) level = 5;
    reader.skip(reader.u8());
    reader.skip(reader.u32());
  }
  return ifDone(reader, level);
}

function skipMovingLogs(reader: Reader): void {
  for (let left = reader.u16(); left > 0 && reader.ok; left--) reader.skip(reader.u8() + 4);
}

function skipRange(reader: Reader): void {
  reader.skip(reader.u16());
  flag(reader);
  reader.skip(reader.u16());
}

function skipContent(reader: Reader, mayHaveDate = false): void {
  const length = reader.u32();
  if (mayHaveDate) readDate(reader);
  skipType(reader);
  reader.skip(length);
}

/** Fails the reader unless the byte is 0 or 1. */
function flag(reader: Reader): boolean {
  const byte = reader.u8();
  if (byte > 1) reader.fail();
  return byte === 1;
}
