/**
 * Bodies that are stored and returned byte for byte. They may have any content type, but are not described by the
 * wildcard or as JSON: generated clients would then encode them as JSON, and store `"hello"` for `hello`.
 */
import type { Operation, Schema } from "./operation.ts";

export const bytesType = "application/octet-stream";

export const bytesSchema: Schema = {
  type: "string",
  format: "binary",
  description: "One value, byte for byte. It may have any content type, which is stored with it.",
};

export function rawBody(example: string): NonNullable<Operation["body"]> {
  return {
    [bytesType]: { schema: bytesSchema, example },
    "text/plain": { schema: { type: "string" }, example },
  };
}
