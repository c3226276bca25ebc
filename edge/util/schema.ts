/**
 * The vocabulary of the schemas of administration, credentials and settings, on Valibot. A schema gives a type,
 * validation and a part of /openapi.json. Its descriptions become the comments of the published types (docs/design/calls.md).
 *
 * The error messages are our own, because Valibot's would show values that may be secrets.
 */
import { toJsonSchemaDefs } from "@valibot/to-json-schema";
import * as v from "valibot";
import type { ErrorCode } from "../../core/errors.ts";
import { errorFrom } from "../../core/reasons.ts";

export type Schema<T = unknown> = v.GenericSchema<T>;
export type Entries = Readonly<Record<string, Schema>>;

/** The type of a schema's values. */
export type Static<S extends Schema> = Frozen<v.InferOutput<S>>;
type Frozen<T> = T extends AbortSignal ? T : T extends object ? { readonly [K in keyof T]: Frozen<T[K]> } : T;

/** `example`: as it appears in a URL. */
export function about<S extends Schema>(schema: S, description?: string, example?: string): S {
  if (description === undefined) return schema;
  return withKeywords(schema, { description, ...example !== undefined && { examples: [example] } });
}

/** Adds keywords of JSON Schema, which validation ignores. */
export function withKeywords<S extends Schema>(schema: S, keywords: Record<string, unknown>): S {
  return v.pipe(schema, v.metadata(keywords)) as Schema as S;
}

/** A field of an argument, which may be absent or undefined. */
export function optional<S extends Schema>(
  schema: S,
  description?: string,
  example?: string,
): v.OptionalSchema<S, undefined> {
  return v.optional(about(schema, description, example));
}

/** A field of a result, which may be absent. */
export function maybe<S extends Schema>(
  schema: S,
  description?: string,
): v.ExactOptionalSchema<S, undefined> {
  return v.exactOptional(about(schema, description));
}

export function orNull<S extends Schema>(schema: S, description?: string): v.NullableSchema<S, undefined> {
  return about(v.nullable(schema), description);
}

export function list<S extends Schema>(item: S, description?: string): v.ArraySchema<S, undefined> {
  return about(v.array(item), description);
}

/** A list, or a single item in its place. The error for a single item names no index. */
export function oneOrMore<T>(item: Schema<T>): Schema<T[]> {
  const several = list(item);
  const single = refined(item, (value) => [value]);
  return v.lazy((value) => Array.isArray(value) ? several : single);
}

export function object<E extends Entries>(entries: E, description?: string): v.ObjectSchema<E, undefined> {
  return about(v.object(entries), description);
}

/** An object that may have further fields. */
export function extensible<S extends Schema>(schema: S): S {
  return withKeywords(schema, { additionalProperties: true });
}

export function either<const S extends readonly Schema[]>(...options: S): v.UnionSchema<S, undefined> {
  return v.union(options);
}

export function one<const T extends readonly string[]>(...words: T): Schema<T[number]> {
  return among(words, words.length > 2 ? `one of ${words.join(", ")}` : words.join(" or "));
}

export function among<const T extends readonly string[]>(words: T, expected: Expected): Schema<T[number]> {
  return rule(expected, v.picklist(words));
}

/** Completes the error message "it must be …". A function is given the invalid value. */
export type Expected = string | ((value: unknown) => string);

export function rule<T>(
  expected: Expected,
  schema: Schema<T>,
  isValid: (value: T) => boolean = () => true,
): Schema<T> {
  return v.message(
    v.pipe(schema, v.check(isValid)),
    ({ input }) => `it must be ${typeof expected === "string" ? expected : expected(input)}`,
  );
}

export function integer(
  min: number,
  max: number,
  expected: Expected = `a whole number from ${min} to ${max}`,
): Schema<number> {
  return rule(expected, v.pipe(v.number(), v.integer(), v.minValue(min), v.maxValue(max)));
}

export function matching(expected: string, pattern: RegExp): Schema<string> {
  return rule(expected, v.pipe(v.string(), v.regex(pattern)));
}

/** A value that JSON Schema cannot describe. `type` is its name in TypeScript. */
export function opaque<T>(type: string, expected: string, isValid: (value: unknown) => boolean): Schema<T> {
  return withKeywords(v.custom<T>(isValid, `it must be ${expected}`), { title: type });
}

/** Validates what `prepare` makes of a value. It may call `reject`. */
export function prepared<T>(prepare: (value: unknown) => unknown, schema: Schema<T>): Schema<T> {
  return v.pipe(refined(v.unknown(), prepare), schema) as Schema<T>;
}

/** Checks or converts a valid value further. `refine` may call `reject`. */
export function refined<T, R>(schema: Schema<T>, refine: (value: T) => R): Schema<R> {
  return v.pipe(
    schema,
    v.rawTransform(({ dataset, addIssue, NEVER }) => {
      try {
        return refine(dataset.value);
      } catch (error) {
        if (!(error instanceof Rejection)) throw error;
        addIssue({ message: error.message, input: error });
        return NEVER;
      }
    }),
  ) as Schema as Schema<R>;
}

class Rejection extends Error {
  /** The part of the value that is wrong, such as `, keys[0]`. */
  readonly within?: string;
  /** The limit that the value exceeds. The error is then `too-large`. */
  readonly limit?: number;
}

/** `problem` completes "Cannot use PLACE: …". */
export function reject(problem: string, details: Pick<Rejection, "within" | "limit"> = {}): never {
  throw Object.assign(new Rejection(problem), details);
}

/**
 * Returns a form of `object` that rejects unknown fields. They are reported first, because one may be the misspelling
 * of a missing field. A missing field gets the message of its own schema, and an undefined one is omitted.
 */
export function closed(
  noun: string,
  problem: (unknown: string, known: readonly string[]) => string,
): typeof object {
  return <E extends Entries>(entries: E, description?: string) => {
    const known = Object.keys(entries);
    const schema = prepared((value) => {
      if (typeof value !== "object" || value === null || Array.isArray(value)) reject(`it must be ${noun}`);
      const unknown = Object.keys(value).find((name) => !known.includes(name));
      if (unknown !== undefined) reject(problem(unknown, known));
      const given = known.map((name) => [name, (value as Json)[name]] as const);
      return Object.fromEntries(
        given.filter(([name, field]) => field !== undefined || !isOptional(entries[name]!)),
      );
    }, object(entries, description));
    return { ...schema, entries } as v.ObjectSchema<E, undefined>;
  };
}

/** A lone surrogate has no UTF-8 form, so a URL would carry different text. */
export const wellFormed: Schema<string> = v.pipe(
  v.string(),
  v.check((value) => !/\p{Surrogate}/u.test(value)),
);

/** Over HTTP, a list is separated by commas and its items are trimmed. */
export const commaList: Schema<string[]> = withKeywords(
  v.pipe(
    v.array(
      v.pipe(wellFormed, v.check((item) => item !== "" && item === item.trim() && !item.includes(","))),
    ),
    v.minLength(1),
  ),
  { uniqueItems: true },
);
export const text = rule("a string", wellFormed);
export const textOrNull = rule("a string or null", v.nullable(wellFormed));
export const nonEmpty = rule("a non-empty string", wellFormed, (value) => value !== "");
export const texts = list(text);
/** An object whose fields have any names. */
export const textsByName: Schema<Readonly<Record<string, string>>> = withKeywords(
  v.record(v.string(), text, "it must be an object"),
  { title: "Readonly<Record<string, string>>" },
);
export const flag: Schema<boolean> = v.boolean("it must be true or false");
export const number: Schema<number> = v.number();
export const count: Schema<number> = v.pipe(v.number(), v.integer(), v.minValue(0));
/** For a value that something else validates. */
export const unchecked = <T>(type: string): Schema<T> => opaque(type, "", () => true);

export const dateTime = withKeywords(text, { format: "date-time" });
export const positionPattern = "^[0-9a-f]{20}$";
export const position = withKeywords(text, {
  pattern: positionPattern,
  description: "A position in the total order: 20 hex digits that sort as text.",
});

/** Returns a copy with the fields in the schema's order. The error names the first invalid part of `place`. */
export function parse<T>(
  schema: Schema<T>,
  value: unknown,
  place: string,
  code: ErrorCode = "bad-request",
): T {
  const result = v.safeParse(schema, value, { abortEarly: true });
  if (result.success) return result.output;
  const [{ path = [], message, input }] = result.issues;
  const { within = "", limit }: Partial<Rejection> = input instanceof Rejection ? input : {};
  const parts = path.map(({ key }) => typeof key === "number" ? `[${key}]` : `, ${key}`).join("");
  const subject = `${place}${parts}${within}`;
  const invalid = { kind: "invalid-value" as const, subject, action: `use ${subject}`, text: message };
  throw limit === undefined
    ? errorFrom(code, invalid)
    : errorFrom("too-large", invalid, { facts: { limit } });
}

/** Such as "it must be a string"; null if the value is valid. */
export function problemOf(schema: Schema, value: unknown): string | null {
  return v.safeParse(schema, value, { abortEarly: true }).issues?.[0].message ?? null;
}

export function isSchema(value: unknown): value is Schema {
  return (value as Partial<Schema> | null)?.kind === "schema";
}

/** What `withKeywords` has added to a schema, or to the schema that it makes optional. */
export function keywordsOf(schema: Schema): Json {
  const { wrapped } = schema as { readonly wrapped?: Schema };
  return { ...wrapped && keywordsOf(wrapped), ...v.getMetadata(schema) };
}

export function isOptional(schema: Schema): boolean {
  return schema.type === "optional" || schema.type === "exact_optional";
}

/** The fields of an object, whether it is optional or not; undefined for any other schema. */
export function entriesOf(schema: Schema): Entries | undefined {
  const { wrapped, entries } = schema as { readonly wrapped?: Schema; readonly entries?: Entries };
  return wrapped === undefined ? entries : entriesOf(wrapped);
}

type Json = Record<string, unknown>;

/** JSON Schemas of the same names, which refer to each other as components of an OpenAPI document. */
export function jsonSchemas<Name extends string>(
  schemas: Readonly<Record<Name, Schema>>,
): Record<Name, Json> {
  return toJsonSchemaDefs(schemas, {
    target: "draft-2020-12",
    typeMode: "output",
    ignoreActions: ["check", "raw_transform"],
    overrideRef: ({ referenceId }) => `#/components/schemas/${referenceId}`,
    overrideSchema({ valibotSchema, jsonSchema: { anyOf, required, ...rest } }) {
      if (required?.length === 0) return rest;
      const [value] = (anyOf ?? []) as Json[];
      // Client generators handle a list of types better than `anyOf`.
      if (valibotSchema.type === "nullable" && value!["type"]) {
        return { ...value, type: [value!["type"] as "string", "null"] };
      }
    },
  }) as Record<Name, Json>;
}
