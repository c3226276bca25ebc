/** A record that is kept aside for its consumers, although its log begins after it. It has the bytes of a record in a run (log/tail_run.ts). */
import { positionBytes, Reader, Writer } from "../../memory/bytes.ts";
import { skipType, typeBytes, writeType } from "../../memory/content.ts";
import { recordHeaderBytes, type StoredRecord } from "../log/tail_run.ts";
import { dateBytes, readDate, writeDate } from "../log/time.ts";

export function encodeKept(
  { position, appendedAtMs, type, bytes }: Omit<StoredRecord, "offset">,
): Uint8Array {
  const date = appendedAtMs === undefined ? 0 : dateBytes;
  const writer = new Writer(recordHeaderBytes + date + typeBytes(type) + bytes.byteLength);
  writer.u32(bytes.byteLength).position(position);
  if (appendedAtMs !== undefined) writeDate(writer, appendedAtMs);
  writeType(writer, type);
  return writer.bytes(bytes).out;
}

export function isRecord(body: Uint8Array): boolean {
  const reader = new Reader().reset(body);
  const length = reader.u32();
  reader.skip(positionBytes);
  readDate(reader);
  skipType(reader);
  return reader.ok && reader.left === length;
}
