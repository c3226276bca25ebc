/** Builds the JSON Schemas of the data routes, which only describe. Schemas that validate are in edge/util/schema.ts. */
import { positionPattern } from "../../../util/schema.ts";
import type { Schema } from "./operation.ts";

/** An object with these fields. A name that ends in "?" marks an optional field. */
export function object(fields: Readonly<Record<string, Schema>>, description?: string): Schema {
  const required = Object.keys(fields).filter((name) => !name.endsWith("?"));
  return {
    type: "object",
    ...(description === undefined ? {} : { description }),
    ...(required.length === 0 ? {} : { required }),
    properties: Object.fromEntries(
      Object.entries(fields).map(([name, schema]) => [name.replace(/\?$/, ""), schema]),
    ),
  };
}

export const text = (description?: string): Schema => ({
  type: "string",
  ...(description === undefined ? {} : { description }),
});
export const nameList: Schema = { type: "array", items: { type: "string" } };
export const count = (description?: string): Schema => ({
  type: "integer",
  minimum: 0,
  ...(description === undefined ? {} : { description }),
});
export const number = (description?: string): Schema => ({
  type: "number",
  ...(description === undefined ? {} : { description }),
});
export const boolean: Schema = { type: "boolean" };
export const orNull = (schema: Schema): Schema => ({ ...schema, type: [schema["type"], "null"] });
export const one = (...values: string[]): Schema => ({ type: "string", enum: values });
export const position: Schema = {
  type: "string",
  pattern: positionPattern,
  description: "A position in the total order: 20 hex digits that sort as text.",
};
export const list = (name: string): Schema => ({ type: "array", items: ref(name) });

/** The fields of a value in a request. */
export const newValue: Readonly<Record<string, Schema>> = {
  "json?": { description: "Any JSON. It is stored as it was sent." },
  "text?": text(),
  "base64?": { type: "string", contentEncoding: "base64" },
  "type?": text("A content type."),
};

export function ref(name: string): Schema {
  return { $ref: `#/components/schemas/${name}` };
}
