/** Encodes users' values. Replicas must agree, so a value that JSON would change silently is refused. */
import { CarillonError } from "../../core/errors.ts";
import { lossIn } from "../util/storable.ts";

/** The limit of a command, a result and an exchanged value. With its envelope, each fits into a record of 1 MiB. */
export const jsonBytesMax = 1_000_000;

const encoder = new TextEncoder();

/**
 * Encodes a value, or returns undefined for undefined. Throws `unsupported-type`, with the message "Cannot `what`: …".
 */
export function toJson(value: unknown, what: string): string | undefined {
  const problem = value === undefined ? null : lossIn(value, "exact-json");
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
