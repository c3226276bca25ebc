/**
 * Decodes user-supplied text: files saved by editors and PowerShell, request bodies, and piped input. A leading
 * byte-order mark is honoured. All other text must be UTF-8; the encoding is never guessed.
 */
import { errorFrom } from "../../core/reasons.ts";

export type Decoded =
  /** Without its byte-order mark. */
  | { readonly text: string; readonly encoding: "UTF-8" | "UTF-16" }
  /** Completes "Cannot read FILE: ", and includes a remedy. */
  | { readonly problem: string };

const remedy = "save it as UTF-8";
const strict: TextDecoder = new TextDecoder("utf-8", { fatal: true });
const lenient: TextDecoder = new TextDecoder("utf-8", { ignoreBOM: true });
const utf8: TextEncoder = new TextEncoder();
const none: Uint8Array = new Uint8Array(0);

export function decodeText(bytes: Uint8Array): Decoded {
  const form = formOf(bytes);
  if (form === "unmarked UTF-16") return { problem: `it is UTF-16 without a byte-order mark; ${remedy}` };
  let text: string;
  try {
    text = (form === "UTF-8" ? strict : utf16(form)).decode(bytes);
  } catch {
    if (form !== "UTF-8") return { problem: `it is UTF-16 and damaged; ${remedy}` };
    return {
      problem: `line ${
        firstBadLine(bytes)
      } is not UTF-8; if it is in an older encoding such as Windows-1252, ${remedy}`,
    };
  }
  const zero = text.indexOf("\0");
  if (zero === -1) return { text, encoding: form === "UTF-8" ? form : "UTF-16" };
  let line = 1;
  for (let at = 0; at < zero; at++) if (text.charCodeAt(at) === 10) line++;
  return {
    problem:
      `line ${line} has zero bytes, as if UTF-16 had been appended to it (PowerShell's >> does that); ${remedy}`,
  };
}

/** The bytes without a UTF-8 byte-order mark, if they begin with one. */
export function withoutMark(bytes: Uint8Array): Uint8Array {
  return startsWith(bytes, [0xef, 0xbb, 0xbf]) ? bytes.subarray(3) : bytes;
}

/**
 * Converts piped input to UTF-8 without a byte-order mark. Input without a mark passes unchanged, because a record
 * may be binary. Throws `bad-request` for UTF-16 without a mark, whose characters would be split at line ends.
 */
export async function* utf8Chunks(
  chunks: AsyncIterable<Uint8Array>,
  what: string,
): AsyncGenerator<Uint8Array> {
  // The first four bytes determine the encoding, and a pipe may deliver them one at a time.
  let head: Uint8Array = none;
  let pass: ((bytes: Uint8Array, more: boolean) => Uint8Array) | null = null;
  for await (const chunk of chunks) {
    if (pass !== null) {
      yield pass(chunk, true);
      continue;
    }
    head = joined([head, chunk]);
    if (head.byteLength < 4) continue;
    pass = passerFor(head, what);
    yield pass(withoutMark(head), true);
  }
  yield pass === null ? passerFor(head, what)(withoutMark(head), false) : pass(none, false);
}

function passerFor(head: Uint8Array, what: string): (bytes: Uint8Array, more: boolean) => Uint8Array {
  const refuse = (problem: string): never => {
    throw errorFrom("bad-request", {
      kind: "bad-encoding",
      action: `read ${what}`,
      text: problem,
      remark: `; ${remedy}`,
    });
  };
  const form = formOf(head);
  if (form === "UTF-8") return (bytes) => bytes;
  if (form === "unmarked UTF-16") return refuse("it is UTF-16 without a byte-order mark");
  const decoder = utf16(form);
  return (bytes, more) => {
    try {
      return utf8.encode(decoder.decode(bytes, { stream: more }));
    } catch {
      return refuse("it is UTF-16 and damaged");
    }
  };
}

type Form = "UTF-8" | "UTF-16LE" | "UTF-16BE" | "unmarked UTF-16";

/** Recognises UTF-16 by its byte-order mark, or by the zero byte in each ASCII character. */
function formOf(bytes: Uint8Array): Form {
  if (startsWith(bytes, [0xff, 0xfe])) return "UTF-16LE";
  if (startsWith(bytes, [0xfe, 0xff])) return "UTF-16BE";
  const zeros = Array.from(bytes.subarray(0, 4), (byte) => byte === 0 ? "0" : "x").join("");
  return zeros === "x0x0" || zeros === "0x0x" ? "unmarked UTF-16" : "UTF-8";
}

function utf16(form: "UTF-16LE" | "UTF-16BE"): TextDecoder {
  return new TextDecoder(form, { fatal: true });
}

function startsWith(bytes: Uint8Array, start: readonly number[]): boolean {
  return start.every((byte, at) => bytes[at] === byte);
}

/** Returns the first line at which the output of a lenient decoder differs from the input. */
function firstBadLine(bytes: Uint8Array): number {
  const read = utf8.encode(lenient.decode(bytes));
  let line = 1;
  for (let at = 0; bytes[at] === read[at]; at++) if (bytes[at] === 10) line++;
  return line;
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
