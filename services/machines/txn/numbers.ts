/**
 * Which numbers `sum`, `min` and `max` accept, and their arithmetic. Numbers are stored as decimal text and computed as
 * doubles, so this file finds the cases in which that would change a digit. Replicas depend on `combine`: its results
 * must never change.
 *
 * Arbitrary precision would need another result type and checkpoint format. Refusing every rounded fraction too would make
 * sums of measurements fail unpredictably.
 */
import { CarillonError } from "../../../core/errors.ts";
import { errorFrom } from "../../../core/reasons.ts";
import type { How } from "./command.ts";

/** From here on, a number is printed with an exponent, and is not mistaken for an exact integer. */
const exponentFrom = 1e21;
/** Below this, a double keeps at least three decimal places, and a sum may lose the ones that do not fit. */
export const roundedBelow = 1e12;

export const exactRange = "integers are exact up to ±9007199254740991 (2^53 - 1), fractions up to 15 digits";

/** False for an integer that may be the rounded form of another one. */
export function isSafe(value: number): boolean {
  const size = Math.abs(value);
  return size <= Number.MAX_SAFE_INTEGER || size >= exponentFrom && size < Infinity;
}

/** The number that this decimal text names; null if no safe number has exactly that value. */
export function parseExact(text: string): number | null {
  const value = Number(text);
  if (!isSafe(value)) return null;
  if (String(value) === text) return value;
  const wanted = decimalOf(text);
  // Some languages print every double with 17 digits: 0.1 as 0.10000000000000001.
  const forms = Math.abs(value) < roundedBelow ? [String(value), value.toPrecision(17)] : [String(value)];
  return forms.some((form) => isEqual(decimalOf(form), wanted)) ? value : null;
}

/** Null unless the value is a number in JSON. */
export function numberText(bytes: Uint8Array): string | null {
  const number = /^[ \t\r\n]*(-?(?:0|[1-9]\d*)(?:\.\d+)?(?:[eE][-+]?\d+)?)[ \t\r\n]*$/;
  return number.exec(new TextDecoder().decode(bytes))?.[1] ?? null;
}

/** An operand as a caller passes it. Throws `bad-request`. */
export function parseOperand(value: number | bigint): number {
  if (typeof value !== "bigint" && !Number.isFinite(value)) {
    const shown = typeof value === "number" ? value : `this ${typeof value}`;
    throw new CarillonError("bad-request", `Cannot use ${shown} in a transaction: it is not a finite number`);
  }
  return parseOperandText(String(value));
}

/** An operand as decimal text. Throws `bad-request`. */
export function parseOperandText(text: string): number {
  if (text.length > 1_024 || !/^[-+]?\d+(\.\d+)?(e[-+]?\d+)?$/i.test(text)) {
    const shown = JSON.stringify(text.slice(0, 64));
    throw new CarillonError(
      "bad-request",
      `Cannot use ${shown} as a number: expected a decimal such as 5, -2 or 0.25`,
    );
  }
  const value = parseExact(text);
  if (value !== null) return value;
  throw errorFrom("bad-request", {
    action: `use ${text.slice(0, 64)} as a number without rounding it`,
    text: exactRange,
    remark: "; nothing was written",
  });
}

/** Null if the result would be wrong. Sums are decimal, so 0.1 + 0.2 is 0.3. */
export function combine(how: How, before: number, operand: number): number | null {
  if (!isSafe(before) || !isSafe(operand)) return null;
  if (how !== "sum") return Math[how](before, operand);
  if (Number.isSafeInteger(before) && Number.isSafeInteger(operand)) {
    return Number.isSafeInteger(before + operand) ? before + operand : null;
  }
  const [a, b] = [decimalOf(String(before)), decimalOf(String(operand))];
  const exponent = Math.min(a.exponent, b.exponent);
  const scaled = (one: Decimal): bigint => BigInt(one.digits) * 10n ** BigInt(one.exponent - exponent);
  const exact = decimalOf(`${scaled(a) + scaled(b)}e${exponent}`);
  // ECMAScript fixes the result of parsing only up to 20 digits, and replicas may run on different engines.
  const kept = exact.digits.slice(0, 20);
  const sum = Number(`${kept}e${exact.exponent + exact.digits.length - kept.length}`);
  if (Math.abs(sum) < roundedBelow) return sum;
  return isSafe(sum) && isEqual(decimalOf(String(sum)), exact) ? sum : null;
}

/** The arithmetic of the commands in journals up to 0.1.1. It rounds. */
export function combineRounding(how: How, before: number, operand: number): number {
  if (how !== "sum") return Math[how](before, operand);
  // JSON has no infinity, so an overflow would leave the entry without a number.
  return Math.max(-Number.MAX_VALUE, Math.min(Number.MAX_VALUE, before + operand));
}

/** `digits` × 10^`exponent`. The digits may have a minus sign, and neither begin nor end with 0, unless they are "0". */
interface Decimal {
  readonly digits: string;
  readonly exponent: number;
}

function decimalOf(text: string): Decimal {
  const [mantissa = "", power = "0"] = text.toLowerCase().split("e");
  const [whole = "", fraction = ""] = mantissa.split(".");
  const all = (whole + fraction).replace(/^[-+]?0*/, "");
  let end = all.length;
  while (all[end - 1] === "0") end--;
  if (end === 0) return { digits: "0", exponent: 0 };
  return {
    digits: (whole.startsWith("-") ? "-" : "") + all.slice(0, end),
    exponent: Number(power) - fraction.length + all.length - end,
  };
}

function isEqual(a: Decimal, b: Decimal): boolean {
  return a.digits === b.digits && a.exponent === b.exponent;
}
