/**
 * Determines which release a replica needs to apply a command. This file describes what the released versions
 * can parse, and never changes for them. Every other command has the current level, so a new op, field or
 * flag is held back during an upgrade without being listed anywhere.
 *
 * After a release, describe its commands here as well, and raise `currentLevel`.
 */
import { positionBytes, Reader } from "../memory/bytes.ts";
import { skipType } from "../memory/content.ts";
import {
  catalogService,
  headerBytes,
  kvService,
  logService,
  multicastService,
  queueService,
  txnService,
} from "../machines/command.ts";

/** 0: d04397d. 1: c2bd5cb. */
export type Level = 0 | 1 | 2;
export const currentLevel: Level = 2;

/** `bytes` includes room for the header, but no idempotency key. `groups` is how many groups order it. */
export function levelOf(service: number, bytes: Uint8Array, groups: number): Level {
  const level = levelInOneGroup(service, new Reader().reset(bytes, headerBytes));
  return level === 0 && groups > 1 ? 1 : level;
}

function levelInOneGroup(service: number, reader: Reader): Level {
  switch (service) {
    case kvService:
      return kvLevel(reader);
    case logService:
      return logLevel(reader);
    case multicastService:
      return 0;
    case catalogService:
      return catalogLevel(reader);
    case txnService:
      return txnLevel(reader);
    case queueService:
      return queueLevel(reader);
    default:
      return currentLevel;
  }
}

/** A command that is longer or shorter than the release expects does not belong to that release. */
function ifDone(reader: Reader, level: Level): Level {
  return reader.done ? level : currentLevel;
}

// The numbers below are literal on purpose: they are frozen with the releases, even if the constants change.

function kvLevel(reader: Reader): Level {
  const op = reader.u8();
  const condition = reader.u8();
  if (op < 1 || op > 13 || condition > 3) return currentLevel;
  // A put ends with its value, so it cannot gain fields. The steps of a key move are identified by op alone.
  if (op !== 2 && op !== 10) return op === 1 ? 0 : 1;
  if (condition === 3) reader.skip(positionBytes);
  reader.skip(reader.u16());
  if (op === 10) reader.skip(7);
  return ifDone(reader, op === 2 ? 0 : 1);
}

function logLevel(reader: Reader): Level {
  const op = reader.u8();
  for (let logs = reader.u8(); logs > 0; logs--) {
    reader.skip(2);
    reader.skip(reader.u8());
  }
  switch (op) {
    case 1: {
      const expects = reader.u8();
      if (expects > 1) return currentLevel;
      reader.skip(7 * expects);
      for (let records = reader.u16(); records > 0 && reader.ok; records--) skipContent(reader);
      return ifDone(reader, 0);
    }
    case 2:
    case 3:
      reader.skip(7);
      return ifDone(reader, op === 2 ? 0 : 1);
    case 4:
      return ifDone(reader, 1);
    default:
      return currentLevel;
  }
}

/** By op: the bytes between the op and the name. */
const catalogFields: Readonly<Record<number, number>> = { 1: 3, 2: 22, 3: 7, 4: 0 };

function catalogLevel(reader: Reader): Level {
  const op = reader.u8();
  const fields = catalogFields[op];
  if (fields === undefined) return currentLevel;
  reader.skip(fields);
  // Every other command about such a log follows its creation.
  if (reader.binary(reader.u8()).includes("/")) return currentLevel;
  return ifDone(reader, op === 1 ? 0 : 1);
}

function txnLevel(reader: Reader): Level {
  const count = reader.u16();
  for (let left = count; left > 0; left--) if (!skipTxnOperation(reader)) return currentLevel;
  return count === 0 ? currentLevel : ifDone(reader, 1);
}

function skipTxnOperation(reader: Reader): boolean {
  const kind = reader.u8();
  reader.skip(4);
  reader.skip(reader.u16());
  switch (kind) {
    case 1:
      return skipOptional(reader, () => reader.skip(positionBytes));
    case 2:
      reader.skip(7);
      return skipContent(reader);
    case 4:
      if (reader.u8() > 2) return false;
      reader.skip(8);
      return skipOptional(reader, () => reader.skip(positionBytes + 8));
    case 5:
      return skipContent(reader);
    case 7: {
      const isKnown = skipOptional(reader, () => reader.skip(reader.u16()));
      reader.skip(2);
      return isKnown;
    }
    default:
      return kind === 3 || kind === 6;
  }
}

function queueLevel(reader: Reader): Level {
  const op = reader.u8();
  reader.skip(reader.u8());
  reader.skip(reader.u8());
  switch (op) {
    case 1:
      reader.skip(11);
      break;
    case 2:
      reader.skip(reader.u8());
      for (let left = reader.u16(); left > 0 && reader.ok; left--) {
        reader.skip(14);
        const disposition = reader.u8();
        if (disposition > 4) return currentLevel;
        if (disposition === 1 || disposition === 2) reader.skip(7);
        if (disposition === 4) skipContent(reader);
      }
      break;
    case 3:
      break;
    case 4:
      if (reader.u8() > 1) return currentLevel;
      reader.skip(7);
      reader.skip(7 * reader.u16());
      break;
    default:
      return currentLevel;
  }
  return ifDone(reader, 1);
}

function skipContent(reader: Reader): boolean {
  const length = reader.u32();
  skipType(reader);
  reader.skip(length);
  return reader.ok;
}

/** Skips a flag and, if it is set, the field that follows. Returns false unless the flag is 0 or 1. */
function skipOptional(reader: Reader, skip: () => void): boolean {
  const flag = reader.u8();
  if (flag === 1) skip();
  return flag <= 1;
}
