/**
 * Decodes user-supplied text: files saved by editors and PowerShell, request bodies, and piped input. Text is UTF-8,
 * unless a byte-order mark specifies UTF-16. It has no zero characters, so binary data and unmarked UTF-16 are refused.
 */
import { getBOMEncoding } from "@exodus/bytes/encoding-lite.js";
import { errorFrom } from "../../core/reasons.ts";

export type Decoded =
  /** Without its byte-order mark. */
  | { readonly text: string; readonly encoding: "UTF-8" | "UTF-16" }
  /** Completes "Cannot read FILE: ", and includes a remedy. */
  | { readonly problem: string };

export const notText = "it is not UTF-8 text; save it as UTF-8";
const markBytesMax = 3;

export function decodeText(bytes: Uint8Array): Decoded {
  const decoder = decoderFor(bytes);
  const text = textOrNull(decoder, bytes, false);
  if (text === null) return { problem: notText };
  return { text, encoding: decoder.encoding === "utf-8" ? "UTF-8" : "UTF-16" };
}

/** The bytes without a UTF-8 byte-order mark, if they begin with one. */
export function withoutMark(bytes: Uint8Array): Uint8Array {
  return getBOMEncoding(bytes) === "utf-8" ? bytes.subarray(markBytesMax) : bytes;
}

/**
 * Converts lines of input to UTF-8 without a byte-order mark. Only UTF-16 is decoded, so that a record in any other
 * encoding keeps its bytes. Throws `bad-request` for damaged UTF-16, and for a zero character.
 */
export async function* utf8Chunks(
  chunks: AsyncIterable<Uint8Array>,
  what: string,
): AsyncGenerator<Uint8Array> {
  let decoder: TextDecoder | undefined;
  const converted = (bytes: Uint8Array, hasMore: boolean): Uint8Array => {
    const rest = decoder === undefined ? withoutMark(bytes) : bytes;
    decoder ??= decoderFor(bytes);
    if (decoder.encoding === "utf-8") return rest.includes(0) ? refuse(what) : rest;
    return new TextEncoder().encode(textOrNull(decoder, rest, hasMore) ?? refuse(what));
  };
  // A pipe may deliver the mark one byte at a time.
  let pending: Uint8Array[] = [];
  for await (const chunk of chunks) {
    const bytes = joined([...pending, chunk]);
    pending = decoder === undefined && bytes.byteLength < markBytesMax ? [bytes] : [];
    if (pending.length === 0) yield converted(bytes, true);
  }
  yield converted(joined(pending), false);
}

function decoderFor(head: Uint8Array): TextDecoder {
  return new TextDecoder(getBOMEncoding(head) ?? "utf-8", { fatal: true });
}

function textOrNull(decoder: TextDecoder, bytes: Uint8Array, hasMore: boolean): string | null {
  try {
    const text = decoder.decode(bytes, { stream: hasMore });
    return text.includes("\0") ? null : text;
  } catch {
    return null;
  }
}

function refuse(what: string): never {
  throw errorFrom("bad-request", { kind: "bad-encoding", action: `read ${what}`, text: notText });
}

export function joined(pieces: readonly Uint8Array[]): Uint8Array {
  if (pieces.length === 1) return pieces[0]!;
  const whole = new Uint8Array(pieces.reduce((sum, { byteLength }) => sum + byteLength, 0));
  let at = 0;
  for (const piece of pieces) {
    whole.set(piece, at);
    at += piece.byteLength;
  }
  return whole;
}
