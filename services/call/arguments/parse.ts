/** Parses the arguments that several services take: positions and counts. */
import { CarillonError } from "../../../core/errors.ts";
import { parsePosition, type Position } from "../../../core/position.ts";

/** Explains why a string is not a position. Even 20 hex digits can exceed the largest one. */
export function whyNoPosition(text: string): string {
  return /^[0-9a-f]{20}$/.test(text)
    ? "it exceeds the largest possible position"
    : "it is not 20 lowercase hex digits";
}

/** Throws `bad-position`. */
export function parseAfter(text: string): Position {
  const position = typeof text === "string" ? parsePosition(text) : null;
  if (position === null) {
    throw new CarillonError(
      "bad-position",
      `Cannot use ${JSON.stringify(text)} as a position: ${whyNoPosition(text)}`,
    );
  }
  return position;
}

/**
 * Validates a number of items or bytes. Throws `bad-request` unless it is a positive integer, and `too-large`
 * with the limit if it exceeds `max`.
 */
export function parseCount(value: number | undefined, fallback: number, max: number, name: string): number {
  if (value === undefined) return fallback;
  if (!Number.isSafeInteger(value) || value < 1) {
    throw new CarillonError("bad-request", `Cannot use ${name} ${value}: it must be a whole number from 1`);
  }
  if (value > max) {
    throw new CarillonError("too-large", `Cannot use ${name} ${value}: at most ${max} is allowed`, {
      facts: { limit: max },
    });
  }
  return value;
}
