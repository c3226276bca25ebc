/**
 * The binary form of the usual response to an entry node: a yes to a command that reads nothing.
 * It has a seventh of the size of the general form (notes.ts), whose first byte is never 0.
 *
 *   vote:     0 u8 · group u16 · position 10 bytes · kind of result u8 · count u16 · items
 *   sent 0:     no items
 *   done 1:     each: kind u8 (0 put, 1 delete, 2 number, 3 append) · number u16 · (existed, value or offset f64)
 *   appended 2: each: first 7 bytes · next 7 bytes · index of the log u16
 */
import { CarillonError } from "../../core/errors.ts";
import type { LogResult } from "../machines/log/outcome.ts";
import type { MulticastResult } from "../machines/multicast/machine.ts";
import { readList } from "../machines/parking/command.ts";
import { readNumber, writeNumber } from "../machines/txn/command.ts";
import type { Done, TxnResult } from "../machines/txn/machine.ts";
import { Reader, Writer } from "../memory/bytes.ts";
import type { Message } from "./notes.ts";

const headBytes = 16;
const doneKinds: readonly Done["kind"][] = ["put", "delete", "number", "append"];

/** Null if the message needs the general form. */
export function encodePlainVote(message: Message): Uint8Array | null {
  if (message.kind !== "vote" || !message.isYes || message.reads !== undefined) return null;
  const { position, result: given, replayed } = message.reply!;
  if (replayed || position.major !== message.stamp) return null;
  const begin = (kind: number, count: number, bytes: number): Writer =>
    new Writer(headBytes + bytes).u8(0).u16(message.group).position(position).u8(kind).u16(count);
  const result = given as MulticastResult | TxnResult | LogResult;
  if (result.kind === "sent") return begin(0, 0, 0).out;
  if (result.kind === "done" && !result.unread && result.done.every(isPlain)) {
    const { done } = result;
    const writer = begin(1, done.length, done.reduce((sum, { kind }) => sum + (kind === "put" ? 3 : 11), 0));
    for (const one of done) {
      writer.u8(doneKinds.indexOf(one.kind)).u16(one.number);
      if (one.kind === "delete") writeNumber(writer, Number(one.existed));
      else if (one.kind === "number") writeNumber(writer, one.value);
      else if (one.kind === "append") writeNumber(writer, one.offset);
    }
    return writer.out;
  }
  if (result.kind !== "appended" || result.indices === undefined) return null;
  const writer = begin(2, result.parts.length, 16 * result.parts.length);
  result.parts.forEach(({ first, next }, at) => writer.u53(first).u53(next).u16(result.indices![at]!));
  return writer.out;
}

function isPlain(done: Done): boolean {
  return doneKinds.includes(done.kind) && !("deadline" in done);
}

/** Null for the general form. Throws `internal`. */
export function decodePlainVote(bytes: Uint8Array): Message | null {
  if (bytes[0] !== 0) return null;
  const reader = new Reader().reset(bytes, 1);
  const group = reader.u16();
  const position = reader.position();
  const result = readResult(reader, reader.u8(), reader.u16());
  if (!reader.done) {
    throw new CarillonError("internal", "Cannot read a vote of another node: it is malformed");
  }
  return { kind: "vote", group, stamp: position.major, isYes: true, reply: { position, result } };
}

function readResult(reader: Reader, kind: number, count: number): MulticastResult | TxnResult | LogResult {
  if (kind === 0) return { kind: "sent" };
  if (kind === 1) return { kind: "done", done: readList(reader, count, () => readDone(reader)) };
  if (kind !== 2) reader.fail();
  const indices: number[] = [];
  const parts = readList(reader, count, () => {
    const part = { first: reader.u53(), next: reader.u53() };
    indices.push(reader.u16());
    return part;
  });
  return { kind: "appended", parts, indices };
}

function readDone(reader: Reader): Done {
  const kind = doneKinds[reader.u8()];
  const number = reader.u16();
  if (kind === "delete") return { kind, number, existed: readNumber(reader) === 1 };
  if (kind === "number") return { kind, number, value: readNumber(reader) };
  if (kind === "append") return { kind, number, offset: readNumber(reader) };
  if (kind === undefined) reader.fail();
  return { kind: "put", number };
}
