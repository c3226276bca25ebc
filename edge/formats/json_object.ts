/**
 * Reads objects in JSON bodies. An unknown field is refused, and the message names the most similar known
 * one.
 */
import { didYouMean } from "../util/suggest.ts";
import { decodeText, withoutMark } from "../util/text.ts";
import { isArray, isObject, NotJson, type Span, spansOf, textAt, wholeOf } from "./json.ts";
import { badRequest, quote } from "./problems.ts";

export class JsonObject {
  readonly json: Uint8Array;
  readonly #fields: Map<string, Span> = new Map();

  /** `what`: the object's name in messages. Throws `bad-request` if `part` is not an object or has unknown fields. */
  constructor(json: Uint8Array, part: Span, known: readonly string[], what: string) {
    this.json = json;
    if (!isObject(json, part)) throw badRequest(`Cannot read ${what}: not a JSON object`);
    for (const field of spansOf(json, part)) {
      const { key } = field;
      if (!known.includes(key)) {
        throw badRequest(
          `Cannot use field ${quote(key)} of ${what}: expected one of ${known.join(", ")}${
            didYouMean(key.slice(0, 64), known)
          }`,
          { field: key },
        );
      }
      if (this.#fields.has(key)) {
        throw badRequest(`Cannot use field "${key}" of ${what}: it is given twice`, { field: key });
      }
      this.#fields.set(key, field);
    }
  }

  /** Where the field's value is; undefined if the field is absent. */
  part(field: string): Span | undefined {
    return this.#fields.get(field);
  }

  text(field: string): string | undefined {
    const part = this.part(field);
    if (part === undefined) return undefined;
    return textAt(this.json, part) ?? refuseField(field, "text");
  }

  /**
   * A list of names. Reading stops at `max` + 1 names, so that the caller can see that there are too many.
   */
  texts(field: string, max: number): string[] {
    const part = this.part(field);
    const texts: string[] = [];
    if (part === undefined || !isArray(this.json, part)) return refuseField(field, "a list of names");
    for (const item of spansOf(this.json, part)) {
      texts.push(textAt(this.json, item) ?? refuseField(field, "a list of names"));
      if (texts.length > max) break;
    }
    return texts;
  }

  wholeNumber(field: string): number | undefined {
    const part = this.part(field);
    if (part === undefined) return undefined;
    return this.#whole(part) ?? refuseField(field, "a whole number from 0");
  }

  /** A list of whole numbers; empty if the field is absent. */
  wholeNumbers(field: string): number[] {
    const part = this.part(field);
    if (part === undefined) return [];
    const refuse = (): never => refuseField(field, "a list of whole numbers from 0");
    if (!isArray(this.json, part)) return refuse();
    return Array.from(spansOf(this.json, part), (item) => this.#whole(item) ?? refuse());
  }

  #whole({ from, to }: Span): number | null {
    // No whole number that is accepted is longer than 32 characters.
    const text = to - from > 32 ? "" : String.fromCharCode(...this.json.subarray(from, to));
    const value = /^[0-9]/.test(text) ? Number(text) : NaN;
    return Number.isSafeInteger(value) ? value : null;
  }
}

export function refuseField(field: string, what: string): never {
  throw badRequest(`Cannot use field "${field}": it must be ${what}`, { field });
}

export function objectOf(body: Uint8Array, known: readonly string[]): JsonObject {
  const json = jsonOf(body);
  try {
    return new JsonObject(json, wholeOf(json), known, "the body");
  } catch (error) {
    if (error instanceof NotJson) throw badRequest(`Cannot read the body: not JSON (${error.message})`);
    throw error;
  }
}

/** The body without a byte-order mark. Throws `bad-request` if it is not UTF-8, as RFC 8259 requires. */
export function jsonOf(body: Uint8Array): Uint8Array {
  const decoded = decodeText(body);
  if ("problem" in decoded) throw badRequest(`Cannot read the body: ${decoded.problem}`);
  if (decoded.encoding !== "UTF-8") throw badRequest("Cannot read the body: it is UTF-16; send it as UTF-8");
  return withoutMark(body);
}
