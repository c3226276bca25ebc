/** Encodes users' values. Replicas must agree, so a value that JSON would change silently is refused. */
import { CarillonError } from "../../core/errors.ts";

/** The limit of a command, a result and an exchanged value. With its envelope, each fits into a record of 1 MiB. */
export const jsonBytesMax = 1_000_000;

const encoder = new TextEncoder();

/**
 * Encodes a value, or returns undefined for undefined. Throws `unsupported-type`, with the message "Cannot `what`: …".
 */
export function toJson(value: unknown, what: string): string | undefined {
  let problem: string | null;
  try {
    problem = value === undefined ? null : problemIn(value);
  } catch (error) {
    if (!(error instanceof RangeError)) throw error;
    problem = "a cycle";
  }
  if (problem === null) return JSON.stringify(value);
  throw new CarillonError(
    "unsupported-type",
    `Cannot ${what}: it contains ${problem}, which JSON does not keep. Use plain objects, arrays, strings and finite numbers`,
  );
}

/** Like `toJson`, and throws `too-large`. */
export function toLimitedJson(value: unknown, what: string): string | undefined {
  const text = toJson(value, what);
  if (text === undefined || text.length * 3 <= jsonBytesMax) return text;
  const bytes = encoder.encode(text).byteLength;
  if (bytes <= jsonBytesMax) return text;
  throw new CarillonError(
    "too-large",
    `Cannot ${what}: it has ${bytes} bytes as JSON, and the limit is ${jsonBytesMax}`,
    { facts: { limit: jsonBytesMax } },
  );
}

function problemIn(value: unknown): string | null {
  if (value === null || typeof value === "string" || typeof value === "boolean") return null;
  if (typeof value === "number") return Number.isFinite(value) ? null : String(value);
  if (typeof value !== "object") return value === undefined ? "undefined in an array" : `a ${typeof value}`;
  const isArray = Array.isArray(value);
  // Test the tag rather than the prototype: objects from another realm, and the rows of some database drivers, have
  // other prototypes.
  const tag = isArray ? "Object" : Object.prototype.toString.call(value).slice(8, -1);
  if (tag !== "Object") return `a value of type ${tag}`;
  const members: unknown[] = isArray ? value : Object.values(value);
  if (!isArray && members.length === 0 && isOpaque(value)) {
    return `an instance of ${value.constructor.name} without public fields`;
  }
  for (const member of members) {
    const problem = member === undefined && !isArray ? null : problemIn(member);
    if (problem !== null) return problem;
  }
  return null;
}

/** An instance of a class may keep its state in private fields, which would silently become `{}`. */
function isOpaque(value: object): boolean {
  return typeof value.constructor === "function" && value.constructor.name !== "Object" &&
    !("toJSON" in value);
}
