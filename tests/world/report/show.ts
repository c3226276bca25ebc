/** Prints any value on one short line. It calls no unknown getter, since that could change the run. */
import { CarillonError } from "../../../core/errors.ts";
import { formatPosition, type Position } from "../../../core/position.ts";
import { Reading } from "../../../services/call/arguments/values.ts";

const depthMax = 5;
const itemsMax = 8;
const textLengthMax = 100;
const lineLengthMax = 700;

export function show(value: unknown): string {
  return cut(nested(value, 0), lineLengthMax);
}

export function showError(error: unknown): string {
  if (!(error instanceof CarillonError)) return String(error);
  return `${error.code} (outcome ${error.outcome}): ${error.message}`;
}

/** The marks by which check/durable.ts recognises the workloads' values. */
export function valuesIn(bytes: Uint8Array): string[] {
  return [...new Set(new TextDecoder().decode(bytes).match(/#\d{9}#/g))];
}

function nested(value: unknown, depth: number): string {
  if (typeof value === "string") return JSON.stringify(cut(value, textLengthMax));
  if (typeof value === "function") return "function";
  if (typeof value !== "object" || value === null) return String(value);
  if (value instanceof Error) return showError(value);
  if (value instanceof Uint8Array) return showBytes(value);
  if (isPosition(value)) return formatPosition(value);
  if (depth === depthMax) return "…";
  if (Array.isArray(value) || value instanceof Set || value instanceof Map) {
    const items = [...value];
    const shown = items.slice(0, itemsMax).map((item) => nested(item, depth + 1));
    return `[${[...shown, ...items.length > itemsMax ? [`… ${items.length} in all`] : []].join(", ")}]`;
  }
  const fields = Object.entries(Object.getOwnPropertyDescriptors(value))
    .filter(([, { value }]) => value !== undefined && typeof value !== "function")
    .map(([name, { value }]) => `${name}: ${nested(value, depth + 1)}`);
  if (value instanceof Reading) {
    fields.unshift(
      ..."key" in value ? [`key: ${nested(value.key, 0)}`] : [],
      `value: ${showBytes(value.bytes())}`,
    );
  }
  return `{${fields.join(", ")}}`;
}

function showBytes(bytes: Uint8Array): string {
  const head = bytes.subarray(0, textLengthMax + 1);
  const isText = head.every((byte) => byte >= 32 && byte < 127);
  return isText ? nested(String.fromCharCode(...head), 0) : `${bytes.byteLength} bytes`;
}

function isPosition(value: object): value is Position {
  return "major" in value && "minor" in value && "group" in value;
}

function cut(text: string, length: number): string {
  return text.length > length ? `${text.slice(0, length)}…` : text;
}
