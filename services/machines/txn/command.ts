/**
 * Transactions as bytes, after the header that every command has. All groups get the same bytes, and each replica does
 * what belongs to its group.
 *
 *   count u16 · each: kind u8 · number u16 · group u16 · key or log (length u16 · text) · what the kind needs
 *   check 1:  exists u8 · (version 10 bytes)
 *   put 2:    ttl 7 bytes (0: none) · content
 *   delete 3
 *   number 4: how u8 (0 sum, 1 min, 2 max) · value f64 · known u8 · (version 10 bytes · value f64)
 *   append 5: content
 *   get 6
 *   list 7:   end u8 · (to: length u16 · text) · limit u16
 *   content:  length u32 · type · bytes
 *
 * These extend the kinds above by one more field:
 *
 *   exact number 8: ttl 7 bytes (0: none)
 *   limited get 9, limited list 10: most bytes that the whole transaction may read u32
 *   add 11 (a put, whose key is the prefix): suffix length u16 · text
 *
 *   unchanged 12: end u8 · (to) · since 10 bytes · count 7 bytes
 *   erase 13:     end u8 · (to)
 *
 * An extension of the last one, updates (see updates.ts) and the operations of the etcd adapter:
 *
 *   numbered erase 14: index u16 · count u16
 *   update 15:         rule u8 · ttl 7 bytes (0: none) · content · known u8 · (version 10 bytes · head)
 *   etcd 16:           action (see etcd_action.ts) · known u8 · (version 10 bytes · head)
 *
 * Extensions of kinds 12 and 2:
 *
 *   unrenewed 17: sum of the deadlines 7 bytes
 *   put that keeps the TTL 18: no further field
 *
 * and of kind 11:
 *
 *   add with bounds 24: from (length u16 · text) · to (length u16 · text)
 *
 * Kinds 25 to 27 are the operations on jobs: see job_command.ts. Kind 28 is a dead letter, with the fields of 5.
 * Kind 29 is a message: see ../txn_message.ts.
 *
 * A part ends with the byte 1 if another group's part has a range: see parking/withdrawal.ts.
 */
import type { GroupId, Micros } from "../../../core/ids.ts";
import { formatPosition, type Position } from "../../../core/position.ts";
import { positionBytes, Reader, Writer } from "../../memory/bytes.ts";
import { type Content, readType, typeBytes, writeType } from "../../memory/content.ts";
import { headerBytes } from "../command.ts";
import type { KeyRange } from "../keys.ts";
import { boundsBytes, readBounds, writeBounds } from "../kv/command.ts";
import { viewMessage } from "../multicast/command.ts";
import { actionBytes, type EtcdAction, readAction, writeAction } from "./etcd_action.ts";
import { jobBytes, jobCodes, type JobOperation, readJob, writeJob } from "./job_command.ts";
import { isOnJob } from "./kinds.ts";
import { messageCode, messageElsewhereCode } from "../txn_message.ts";
import { headBytes, type KnownHead, readHead, type RuleName, ruleNames, writeHead } from "./updates.ts";

/** A number that the proposer read from an entry, with its version. */
export interface Known {
  readonly version: Position;
  readonly value: number;
}

/** One of the `count` pieces into which the groups divided a range. */
export interface RangePart {
  readonly index: number;
  readonly count: number;
}

export type How = "sum" | "min" | "max";
const hows: readonly How[] = ["sum", "min", "max"];

/** Keys are binary strings. `number`: which of the user's checks or operations this belongs to. */
export type Operation =
  & { readonly number: number; readonly group: GroupId; readonly key: string }
  & (
    | { readonly kind: "check"; readonly version: Position | null }
    /** The range had `count` entries at `since`, and must still have the same ones. */
    | {
      readonly kind: "unchanged";
      readonly to: string | null;
      readonly since: Position;
      readonly count: number;
      /** Their `deadlineSum`, if they must not be renewed either. */
      readonly deadlines?: number;
    }
    | {
      readonly kind: "put";
      readonly micros: Micros;
      readonly content: Content;
      /** If present, the key is only the prefix: the position and the suffix follow. */
      readonly suffix?: string;
      /** The group's part of the keys that this may give, if it does not own them all. */
      readonly bounds?: KeyRange;
      /**
       * `micros` applies only if the entry has no TTL.
       *
       * The replicas keep the deadline that they find. A client that wrote back the remaining time instead would depend on its
       * own clock, and conflict with every renewal.
       */
      readonly keepTtl?: true;
    }
    /** `part` is stored with the result, so that a retry counts it once, wherever moves have copied it. */
    | { readonly kind: "erase"; readonly to: string | null; readonly part?: RangePart }
    | { readonly kind: "delete" }
    | {
      readonly kind: "number";
      readonly how: How;
      readonly value: number;
      readonly known: Known | null;
      /** Present if the transaction is refused rather than rounded. `micros`: the TTL for an entry without one, or 0. */
      readonly exact?: { readonly micros: Micros };
    }
    /** `content` is the operand of the rule. As with a put, the TTL replaces the entry's. */
    | {
      readonly kind: "update";
      readonly rule: RuleName;
      readonly micros: Micros;
      readonly content: Content;
      readonly known: KnownHead | null;
    }
    | { readonly kind: "etcd"; readonly action: EtcdAction; readonly known: KnownHead | null }
    /** `isLetter`: it ends a failed job, so a delegate allows it on a full node too. */
    | { readonly kind: "append"; readonly content: Content; readonly isLetter?: true }
    | JobOperation
    /** `message`: the body of a message command. */
    | { readonly kind: "multicast"; readonly message: Uint8Array }
    /** With `bytesMax`, the transaction is refused if all its reads together exceed that. */
    | { readonly kind: "get"; readonly bytesMax?: number }
    | {
      readonly kind: "list";
      readonly to: string | null;
      readonly limit: number;
      readonly bytesMax?: number;
    }
  );

/** `hasRangeElsewhere`: these are one group's part, and another part has a range. */
export type Operations = readonly Operation[] & { readonly hasRangeElsewhere?: true };

/** By their numbers, from 1. */
const kinds = [
  "check",
  "put",
  "delete",
  "number",
  "append",
  "get",
  "list",
  "number",
  "get",
  "list",
  "put",
  "unchanged",
  "erase",
  "erase",
  "update",
  "etcd",
  "unchanged",
] as const;
const putKeepingTtl = 18;
const boundedAddCode = 24;
const letterCode = 28;
const float = new DataView(new ArrayBuffer(8));

/** In ascending order. */
export function groupsOf(operations: readonly Operation[]): GroupId[] {
  const groups: GroupId[] = [];
  for (const { group } of operations) if (!groups.includes(group)) groups.push(group);
  return groups.length > 1 ? groups.sort((a, b) => a - b) : groups;
}

export function encodeTxn(
  operations: readonly Operation[],
  hasRangeElsewhere = false,
  hasMessageElsewhere = false,
): Uint8Array {
  const writer = new Writer(
    headerBytes + (hasRangeElsewhere ? 3 : 2) + (hasMessageElsewhere ? 1 : 0) +
      operations.reduce((sum, one) => sum + sizeOf(one) + extensionBytes(one), 0),
  );
  writer.at = headerBytes;
  writer.u16(operations.length);
  if (hasMessageElsewhere) writer.u8(messageElsewhereCode);
  for (const operation of operations) {
    write(writer, operation);
    if ("part" in operation) writer.u16(operation.part!.index).u16(operation.part!.count);
    if ("exact" in operation) writer.u53(operation.exact!.micros);
    if ("deadlines" in operation) writer.u53(operation.deadlines!);
    if ("bytesMax" in operation) writer.u32(operation.bytesMax!);
    if ("suffix" in operation) writer.u16(operation.suffix!.length).binary(operation.suffix!);
    if ("bounds" in operation) writeBounds(writer, operation.bounds!);
  }
  if (hasRangeElsewhere) writer.u8(1);
  return writer.out;
}

function extensionBytes(operation: Operation): number {
  if ("suffix" in operation) {
    return 2 + operation.suffix!.length + ("bounds" in operation ? boundsBytes(operation.bounds!) : 0);
  }
  if ("exact" in operation || "deadlines" in operation) return 7;
  return "bytesMax" in operation || "part" in operation ? 4 : 0;
}

function sizeOf(operation: Operation): number {
  const head = 7 + operation.key.length;
  if (isOnJob(operation)) return head + jobBytes(operation);
  switch (operation.kind) {
    case "check":
      return head + 1 + (operation.version === null ? 0 : positionBytes);
    case "put":
      return head + 7 + contentBytes(operation.content);
    case "update":
      return head + 8 + contentBytes(operation.content) + knownBytes(operation.known);
    case "etcd":
      return head + actionBytes(operation.action) + knownBytes(operation.known);
    case "append":
      return head + contentBytes(operation.content);
    case "multicast":
      return head + 4 + operation.message.byteLength;
    case "number":
      return head + 10 + (operation.known === null ? 0 : positionBytes + 8);
    case "list":
      return head + endBytes(operation.to) + 2;
    case "unchanged":
      return head + endBytes(operation.to) + positionBytes + 7;
    case "erase":
      return head + endBytes(operation.to);
    case "get":
    case "delete":
      return head;
  }
}

function endBytes(to: string | null): number {
  return to === null ? 1 : 3 + to.length;
}

function contentBytes({ type, bytes }: Content): number {
  return 4 + typeBytes(type) + bytes.byteLength;
}

function write(writer: Writer, operation: Operation): void {
  const { number, group, key } = operation;
  if (isOnJob(operation)) {
    return writeJob(
      writer.u8(jobCodes[operation.kind]).u16(number).u16(group).u16(key.length).binary(key),
      operation,
    );
  }
  const { kind } = operation;
  if (kind === "multicast") {
    writer.u8(messageCode).u16(number).u16(group).u16(key.length).binary(key);
    return void writer.u32(operation.message.byteLength).bytes(operation.message);
  }
  const index = extensionBytes(operation) === 0 ? kinds.indexOf(kind) : kinds.lastIndexOf(kind);
  const code = "isLetter" in operation
    ? letterCode
    : "bounds" in operation
    ? boundedAddCode
    : "keepTtl" in operation
    ? putKeepingTtl
    : index + 1;
  writer.u8(code).u16(number).u16(group).u16(key.length).binary(key);
  switch (kind) {
    case "check":
      writer.u8(operation.version === null ? 0 : 1);
      if (operation.version !== null) writer.position(operation.version);
      return;
    case "put":
      writer.u53(operation.micros);
      return writeContent(writer, operation.content);
    case "update": {
      const { rule, micros, content, known } = operation;
      writeContent(writer.u8(ruleNames.indexOf(rule)).u53(micros), content);
      return writeKnown(writer, known);
    }
    case "etcd":
      writeAction(writer, operation.action);
      return writeKnown(writer, operation.known);
    case "append":
      return writeContent(writer, operation.content);
    case "number": {
      const { how, value, known } = operation;
      writeNumber(writer.u8(hows.indexOf(how)), value);
      writer.u8(known === null ? 0 : 1);
      if (known !== null) writeNumber(writer.position(known.version), known.value);
      return;
    }
    case "list":
      return void writeEnd(writer, operation.to).u16(operation.limit);
    case "unchanged":
      return void writeEnd(writer, operation.to).position(operation.since).u53(operation.count);
    case "erase":
      writeEnd(writer, operation.to);
  }
}

function knownBytes(known: KnownHead | null): number {
  return known === null ? 1 : 1 + positionBytes + headBytes(known);
}

function writeKnown(writer: Writer, known: KnownHead | null): void {
  writer.u8(known === null ? 0 : 1);
  if (known !== null) writeHead(writer.position(known.version), known);
}

function readKnown(reader: Reader): KnownHead | null {
  return reader.u8() === 0 ? null : { version: reader.position(), ...readHead(reader) };
}

function writeEnd(writer: Writer, to: string | null): Writer {
  return to === null ? writer.u8(0) : writer.u8(1).u16(to.length).binary(to);
}

function readEnd(reader: Reader): string | null {
  return reader.u8() === 0 ? null : reader.binary(reader.u16());
}

function writeContent(writer: Writer, { type, bytes }: Content): void {
  writer.u32(bytes.byteLength);
  writeType(writer, type);
  writer.bytes(bytes);
}

export function writeNumber(writer: Writer, value: number): Writer {
  float.setFloat64(0, value, true);
  for (let at = 0; at < 8; at++) writer.u8(float.getUint8(at));
  return writer;
}

export function readNumber(reader: Reader): number {
  for (let at = 0; at < 8; at++) float.setUint8(at, reader.u8());
  return float.getFloat64(0, true);
}

/** Null if the command is malformed. Given the command's position, each add becomes a put of its final key. */
export function readTxn(reader: Reader, position?: Position): Operations | null {
  const count = reader.u16();
  const operations: Operation[] = [];
  if (reader.left > 0 && reader.bytes[reader.at] === messageElsewhereCode) reader.skip(1);
  for (let i = 0; i < count && reader.ok; i++) {
    const code = reader.u8();
    if (code >= jobCodes.done) {
      const head = { number: reader.u16(), group: reader.u16(), key: reader.binary(reader.u16()) };
      const rest = code === messageCode
        ? readMessage(reader)
        : code === letterCode
        ? { kind: "append", content: readContent(reader), isLetter: true } as const
        : readJob(reader, code);
      if (rest === null) return null;
      operations.push({ ...head, ...rest });
      continue;
    }
    const operation = read(
      reader,
      code === boundedAddCode || code === putKeepingTtl ? "put" : kinds[code - 1],
    );
    if (operation === null) return null;
    const whole = kinds.indexOf(operation.kind as typeof kinds[number]) === code - 1
      ? operation
      : extended(reader, code, operation, position);
    operations.push(code === boundedAddCode ? { ...whole, bounds: readBounds(reader) } as Operation : whole);
  }
  if (count === 0) return null;
  if (reader.done) return operations;
  return reader.u8() === 1 && reader.done
    ? Object.assign(operations, { hasRangeElsewhere: true } as const)
    : null;
}

function extended(
  reader: Reader,
  code: number,
  operation: Operation,
  position: Position | undefined,
): Operation {
  if (operation.kind === "put") {
    if (code === putKeepingTtl) return { ...operation, keepTtl: true };
    const suffix = reader.binary(reader.u16());
    return position === undefined
      ? { ...operation, suffix }
      : { ...operation, key: operation.key + formatPosition(position) + suffix };
  }
  if (operation.kind === "erase") return { ...operation, part: { index: reader.u16(), count: reader.u16() } };
  if (operation.kind === "unchanged") return { ...operation, deadlines: reader.u53() };
  if (operation.kind === "number") return { ...operation, exact: { micros: reader.u53() } };
  return { ...operation as Operation & { kind: "get" | "list" }, bytesMax: reader.u32() };
}

function read(reader: Reader, kind: typeof kinds[number] | undefined): Operation | null {
  const number = reader.u16();
  const group = reader.u16();
  const key = reader.binary(reader.u16());
  switch (kind) {
    case "check":
      return { kind, number, group, key, version: reader.u8() === 0 ? null : reader.position() };
    case "put":
      return { kind, number, group, key, micros: reader.u53(), content: readContent(reader) };
    case "update": {
      const [rule, micros, content] = [ruleNames[reader.u8()], reader.u53(), readContent(reader)];
      const known = readKnown(reader);
      return rule === undefined ? null : { kind, number, group, key, rule, micros, content, known };
    }
    case "etcd": {
      const action = readAction(reader);
      return action === null ? null : { kind, number, group, key, action, known: readKnown(reader) };
    }
    case "append":
      return { kind, number, group, key, content: readContent(reader) };
    case "number": {
      const how = hows[reader.u8()];
      const value = readNumber(reader);
      const known = reader.u8() === 0 ? null : { version: reader.position(), value: readNumber(reader) };
      return how === undefined || !Number.isFinite(value)
        ? null
        : { kind, number, group, key, how, value, known };
    }
    case "list":
      return { kind, number, group, key, to: readEnd(reader), limit: reader.u16() };
    case "unchanged":
      return { kind, number, group, key, to: readEnd(reader), since: reader.position(), count: reader.u53() };
    case "erase":
      return { kind, number, group, key, to: readEnd(reader) };
    case "get":
    case "delete":
      return { kind, number, group, key };
  }
  return null;
}

function readMessage(reader: Reader): { readonly kind: "multicast"; readonly message: Uint8Array } | null {
  const message = reader.slice(reader.u32());
  return viewMessage(new Reader().reset(message)) && { kind: "multicast", message };
}

function readContent(reader: Reader): Content {
  const length = reader.u32();
  return { type: readType(reader), bytes: reader.slice(length) };
}
