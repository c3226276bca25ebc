/** Finds the part of a value that JSON or CBOR would silently drop or change. */

/** `exact-json` is for values that must be read back unchanged. It also refuses a date, which `json` stores as text. */
export type Format = "json" | "exact-json" | "cbor";

interface Problem {
  readonly what: string;
  path: string;
}

/** Returns a phrase such as "a value of type Map at .cart[0]", or null. */
export function lossIn(value: unknown, format: Format): string | null {
  try {
    const problem = problemIn(value, format);
    return problem &&
      (problem.path === "" ? problem.what : `${problem.what} at ${problem.path.slice(0, 200)}`);
  } catch (error) {
    if (error instanceof RangeError) return "a cycle";
    throw error;
  }
}

function problemIn(value: unknown, format: Format): Problem | null {
  if (typeof value === "string") {
    return format !== "cbor" || value.isWellFormed() ? null : found("half of a surrogate pair");
  }
  if (value === null || typeof value === "boolean") return null;
  if (typeof value === "number") {
    return format === "cbor" || Number.isFinite(value) ? null : found(String(value));
  }
  if (value === undefined) return format === "cbor" ? null : found("undefined");
  if (format === "json" && typeof (value as Date).toJSON === "function") {
    if (value instanceof Date) return Number.isNaN(value.getTime()) ? found("an invalid date") : null;
    const replacement: unknown = (value as Date).toJSON();
    if (replacement !== value) return replacement === undefined ? null : problemIn(replacement, format);
  }
  if (typeof value !== "object") {
    return format === "cbor" && typeof value === "bigint" ? null : found(`a ${typeof value}`);
  }
  if (Array.isArray(value)) {
    for (let at = 0; at < value.length; at++) {
      const problem = problemIn(value[at], format);
      if (problem !== null) return within(`[${at}]`, problem);
    }
    return null;
  }
  // Test the tag rather than the prototype: objects from another realm, and the rows of some database drivers, have
  // other prototypes.
  const tag = Object.prototype.toString.call(value);
  if (tag !== "[object Object]") {
    if (format === "cbor") {
      if (value instanceof Map || value instanceof Set) return problemIn([...value], format);
      if (value instanceof Date || value instanceof ArrayBuffer || ArrayBuffer.isView(value)) return null;
    }
    return found(`a value of type ${tag.slice(8, -1)}`);
  }
  const names = Object.keys(value);
  if (names.length === 0 && isOpaque(value, format)) {
    return found(`an instance of ${value.constructor.name} without public fields`);
  }
  for (const name of names) {
    if (format === "cbor" && !name.isWellFormed()) return found("half of a surrogate pair in a name");
    const member = (value as Record<string, unknown>)[name];
    const problem = member === undefined ? null : problemIn(member, format);
    if (problem !== null) return within(`.${name}`, problem);
  }
  return null;
}

/** An instance of a class may keep its state in private fields, which would silently become `{}`. */
function isOpaque(value: object, format: Format): boolean {
  return typeof value.constructor === "function" && value.constructor.name !== "Object" &&
    (format === "cbor" || !("toJSON" in value));
}

function found(what: string): Problem {
  return { what, path: "" };
}

function within(step: string, problem: Problem): Problem {
  problem.path = step + problem.path;
  return problem;
}
