/**
 * The body of a message command, after the common header. A message changes no state: it only needs a position.
 *
 *   count u8 · groups u16 each · type · payload
 */
import type { GroupId } from "../../../core/ids.ts";
import { type Reader, Writer } from "../../memory/bytes.ts";
import { type Content, readType, skipType, typeBytes, writeType } from "../../memory/content.ts";
import { shortLived } from "../../memory/slab.ts";
import { headerBytes } from "../command.ts";

export interface Message extends Content {
  /** The groups it was sent to, which need not include the one that carried it. */
  readonly groups: readonly GroupId[];
}

/** Room for the header is left in front. */
export function encodeMessage(message: Message): Uint8Array {
  const { groups, type, bytes } = message;
  const writer = new Writer(
    shortLived(headerBytes + 1 + groups.length * 2 + typeBytes(type) + bytes.byteLength),
  );
  writer.at = headerBytes;
  writer.u8(groups.length);
  for (const group of groups) writer.u16(group);
  writeType(writer, type);
  return writer.bytes(bytes).out;
}

/** A copy of the message at the reader; null if it is malformed. */
export function parseMessage(reader: Reader): Message | null {
  const groups = readGroups(reader);
  const type = readType(reader);
  return reader.ok && groups.length > 0 ? { groups, type, bytes: reader.slice(reader.left) } : null;
}

/** A view of the whole message at the reader; null if it is malformed. */
export function viewMessage(reader: Reader): Uint8Array | null {
  const body = reader.bytes.subarray(reader.at, reader.at + reader.left);
  const groups = reader.u8();
  reader.skip(2 * groups);
  skipType(reader);
  return reader.ok && groups > 0 ? body : null;
}

/** Names of the groups that a message goes to, and how large it is. */
export interface MessageSummary {
  readonly kind: "message";
  readonly groups: readonly string[];
  readonly bytes: number;
}

/** Null if the message at the reader is malformed. */
export function summarizeMessage(reader: Reader, nameOf: (id: GroupId) => string): MessageSummary | null {
  const groups = readGroups(reader);
  skipType(reader);
  if (!reader.ok || groups.length === 0) return null;
  return { kind: "message", groups: groups.map(nameOf), bytes: reader.left };
}

function readGroups(reader: Reader): GroupId[] {
  const count = reader.u8();
  const groups: GroupId[] = [];
  for (let i = 0; i < count && reader.ok; i++) groups.push(reader.u16());
  return groups;
}
