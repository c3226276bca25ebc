/** The parts of schemas for JSON that users write. Errors name the place, such as `credential "shop", rate`. */
import { errorFrom } from "../../../core/reasons.ts";
import { shown } from "../../util/escape.ts";
import { closed, list, prepared, refined, reject, type Schema, text } from "../../util/schema.ts";
import { didYouMean } from "../../util/suggest.ts";

export { shown };

export type Fields = Readonly<Record<string, unknown>>;

export function invalid(place: string, problem: string): never {
  throw errorFrom("bad-request", {
    kind: "invalid-value",
    subject: place,
    action: `use ${place}`,
    text: problem,
  });
}

/** Unknown fields are errors: ignoring a misspelled `expiresAtMs` would create a token that never expires. */
export const fields = closed(
  "an object",
  (unknown, known) =>
    `there is no field ${shown(unknown)}${
      didYouMean(unknown.slice(0, 64), known) || `; the fields are ${known.join(", ")}`
    }`,
);

/** The length is checked before the items. */
export function listUpTo<T>(limit: number, item: Schema<T>): Schema<T[]> {
  return prepared((value) => {
    if (!Array.isArray(value)) reject("it must be a list");
    if (value.length <= limit) return value;
    reject(`there are ${value.length}, and at most ${limit} are allowed`, { limit });
  }, list(item));
}

export function textUpTo(lengthMax: number): Schema<string> {
  return refined(
    text,
    (value) => value.length <= lengthMax ? value : reject(`it is longer than ${lengthMax} characters`),
  );
}
