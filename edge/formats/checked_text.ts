/** The format of small human-readable files: one line of JSON, then a line with its checksum. */
import type { Crc32 } from "../../services/integrity/crc.ts";

export function checkedText(facts: unknown, crc32: Crc32): Uint8Array {
  const text = JSON.stringify(facts);
  return new TextEncoder().encode(`${text}\n${checksum(text, crc32)}\n`);
}

/** Returns null if the text is damaged. */
export function readCheckedText(bytes: Uint8Array, crc32: Crc32): Readonly<Record<string, unknown>> | null {
  const [text, sum, rest] = new TextDecoder().decode(bytes).split("\n");
  if (text === undefined || rest !== "" || sum !== checksum(text, crc32)) return null;
  try {
    return JSON.parse(text);
  } catch {
    return null;
  }
}

function checksum(text: string, crc32: Crc32): string {
  return crc32(new TextEncoder().encode(text)).toString(16).padStart(8, "0");
}
