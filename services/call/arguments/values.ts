/**
 * Encodes and decodes user values. The writer specifies the content type, and the reader chooses the
 * decoding.
 */
import { CarillonError } from "../../../core/errors.ts";
import type { Value } from "../../api.ts";
import type { Content } from "../../memory/content.ts";
import { utf8OrNull } from "../../memory/text.ts";

export interface Cbor {
  readonly encodeCbor: (value: unknown) => Uint8Array;
  readonly decodeCbor: (bytes: Uint8Array) => unknown;
}

const encoder = new TextEncoder();
/** Text is returned as stored, including a byte-order mark. JSON parsing skips the mark. */
const decoder = new TextDecoder("utf-8", { ignoreBOM: true });
const jsonDecoder = new TextDecoder();
const printable = /^[\x20-\x7e]*$/;

/** Throws `bad-request`, `unsupported-type`, or `too-large` with the limit. */
export function parseValue(
  value: Value,
  cbor: Cbor,
  limits: { readonly valueBytesMax: number; readonly typeBytesMax: number },
): Content {
  const content = encodeValue(value, cbor);
  if (!printable.test(content.type)) {
    throw new CarillonError(
      "unsupported-type",
      "Cannot store this value: its content type is not printable ASCII",
    );
  }
  if (content.type.length > limits.typeBytesMax) {
    const limit = limits.typeBytesMax;
    throw new CarillonError(
      "too-large",
      `Cannot store this value: its content type is longer than ${limit} bytes`,
      { facts: { limit } },
    );
  }
  if (content.bytes.byteLength > limits.valueBytesMax) {
    const limit = limits.valueBytesMax;
    throw new CarillonError(
      "too-large",
      `Cannot store a value of ${content.bytes.byteLength} bytes: at most ${limit} are allowed`,
      {
        facts: { limit },
      },
    );
  }
  return content;
}

/** Bytes are not copied. Throws `bad-request`. */
export function encodeValue(value: Value, cbor: Cbor): Content {
  if (typeof value === "string") return { type: "text/plain;charset=utf-8", bytes: encodeText(value) };
  if (value instanceof Uint8Array) return { type: "", bytes: value };
  if (typeof value === "object" && value !== null) {
    if ("json" in value) return { type: "application/json", bytes: encoder.encode(json(value.json)) };
    if ("cbor" in value) return { type: "application/cbor", bytes: encodeCbor(value.cbor, cbor) };
    if (value.bytes instanceof Uint8Array && typeof value.type === "string") {
      return { type: value.type, bytes: value.bytes };
    }
  }
  throw new CarillonError(
    "bad-request",
    "Cannot store this value: it is neither text, bytes, { json }, { cbor } nor { bytes, type }",
  );
}

/** Throws `bad-request` for a text that UTF-8 would change. */
export function encodeText(text: string): Uint8Array {
  if (text.isWellFormed()) return encoder.encode(text);
  throw new CarillonError(
    "bad-request",
    "Cannot store this text: it contains half of a surrogate pair, which UTF-8 does not keep; " +
      "cut text only between characters, or store it as JSON",
  );
}

function json(value: unknown): string {
  let text: string | undefined;
  try {
    text = JSON.stringify(value);
  } catch (cause) {
    throw new CarillonError("bad-request", "Cannot store this value: it cannot be written as JSON", {
      cause,
    });
  }
  if (text === undefined) {
    throw new CarillonError("bad-request", "Cannot store this value: JSON cannot express it");
  }
  return text;
}

function encodeCbor(value: unknown, cbor: Cbor): Uint8Array {
  try {
    return cbor.encodeCbor(value);
  } catch (cause) {
    throw new CarillonError("bad-request", "Cannot store this value: it cannot be written as CBOR", {
      cause,
    });
  }
}

const inspect: unique symbol = Symbol.for("nodejs.util.inspect.custom");
/** Fields that repeat `key` and `expiresAtMs` in another form. */
const unshown: readonly string[] = ["keyBytes", "deadline"];
const shownMax = 2_000;

/** The accessors shared by entries, records and messages. */
export class Reading {
  readonly type: string;
  readonly #bytes: Uint8Array;
  readonly #cbor: Cbor;

  constructor(content: Content, cbor: Cbor) {
    this.type = content.type;
    this.#bytes = content.bytes;
    this.#cbor = cbor;
  }

  /** The caller may keep the array. */
  bytes(): Uint8Array {
    return this.#bytes;
  }

  /** Decoded as UTF-8. Bytes that are not UTF-8 show as replacement characters. */
  text(): string {
    return decoder.decode(this.#bytes);
  }

  /** Throws `unsupported-type` if the value is not JSON. */
  json<T = unknown>(): T {
    try {
      return JSON.parse(jsonDecoder.decode(this.#bytes)) as T;
    } catch (cause) {
      throw new CarillonError("unsupported-type", "Cannot read this value: it is not JSON", { cause });
    }
  }

  /** Throws `unsupported-type` if the value is not CBOR. */
  cbor<T = unknown>(): T {
    try {
      return this.#cbor.decodeCbor(this.#bytes) as T;
    } catch (cause) {
      throw new CarillonError("unsupported-type", "Cannot read this value: it is not CBOR", { cause });
    }
  }

  /** What `console.log` shows on Bun, Deno and Node: the public fields, and the value, which is private. */
  [inspect](): Record<string, unknown> {
    const fields = Object.entries(this).filter(([name, field]) =>
      field !== undefined && typeof field !== "function" && !unshown.includes(name)
    );
    // An entry's key may be a getter.
    const key = "key" in this ? { key: this.key } : {};
    return { ...key, value: this.#shown(), ...Object.fromEntries(fields) };
  }

  /** JSON is shown as text, because parsing would round large integers. */
  #shown(): unknown {
    const bytes = this.#bytes;
    if (this.type === "application/cbor") {
      try {
        return this.#cbor.decodeCbor(bytes);
      } catch {
        return bytes;
      }
    }
    const text = utf8OrNull(bytes);
    // Bytes without a type that contain control characters are probably not meant as text.
    if (text === null || this.type === "" && /[^\P{Cc}\t\n\r]/u.test(text)) return bytes;
    return text.length <= shownMax ? text : `${text.slice(0, shownMax)}… (${bytes.byteLength} bytes)`;
  }
}
