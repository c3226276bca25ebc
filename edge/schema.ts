/**
 * The vocabulary of the schemas of administration, on valibot. A schema gives a type, validation and a part of
 * /openapi.json. Its descriptions become the comments of the published types (docs/decisions/0107).
 */
import { toJsonSchemaDefs } from "@valibot/to-json-schema";
import * as v from "valibot";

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
  return v.picklist(words, words.join(" or "));
}

/** `expected` completes the error message "it must be …". */
export function rule<T>(
  expected: string,
  schema: Schema<T>,
  isValid: (value: T) => boolean = () => true,
): Schema<T> {
  return v.message(v.pipe(schema, v.check(isValid)), expected);
}

export function integer(
  min: number,
  max: number,
  expected = `a whole number from ${min} to ${max}`,
): Schema<number> {
  return rule(expected, v.pipe(v.number(), v.integer(), v.minValue(min), v.maxValue(max)));
}

export function matching(expected: string, pattern: RegExp): Schema<string> {
  return rule(expected, v.pipe(v.string(), v.regex(pattern)));
}

/** A value that JSON Schema cannot describe. `type` is its name in TypeScript. */
export function opaque<T>(type: string, expected: string, isValid: (value: unknown) => boolean): Schema<T> {
  return withKeywords(v.custom<T>(isValid, expected), { title: type });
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
export const flag: Schema<boolean> = v.boolean("true or false");
export const number: Schema<number> = v.number();
export const count: Schema<number> = v.pipe(v.number(), v.integer(), v.minValue(0));
/** For a value that something else validates. */
export const unchecked = <T>(type: string): Schema<T> => opaque(type, "", () => true);
/** A field that only another member of a union has. */
export const absent = v.optional(v.never());

export const dateTime = withKeywords(text, { format: "date-time" });
export const positionPattern = "^[0-9a-f]{20}$";
export const position = withKeywords(text, {
  pattern: positionPattern,
  description: "A position in the total order: 20 hex digits that sort as text.",
});

/** What the value must be instead; null if it is valid. */
export function expectedOf(schema: Schema, value: unknown): string | null {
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
  return schema.type === "optional";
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
    ignoreActions: ["check"],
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
