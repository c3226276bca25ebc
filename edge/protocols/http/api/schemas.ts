/** JSON Schemas of the response bodies. Clients should ignore unknown fields. */
import { problems } from "../../../formats/problems.ts";
import { jsonSchemas } from "../../../util/schema.ts";
import { clusterSchemas } from "./cluster_schemas.ts";
import { credentialSchemas } from "./credential_schemas.ts";
import { dataSchemas } from "./data_schemas.ts";
import type { Schema } from "./operation.ts";
import { count, number, object, one, text } from "./schema_fields.ts";

export const schemas = {
  ...dataSchemas,
  ...jsonSchemas({ ...clusterSchemas, ...credentialSchemas }),
  Version: object({ name: text(), version: text(), api: text(), node: text(), runtime: text() }),
  Explanation: object({ code: text(), status: count(), title: text(), meaning: text() }),
  Document: { type: "object", description: "An OpenAPI document.", additionalProperties: true },
  Problem: {
    ...object({
      type: text("The path of a page about this error."),
      title: text(),
      status: count(),
      code: { type: "string", enum: Object.keys(problems) },
      detail: text("What happened, and what to do."),
      outcome: {
        ...one("none", "unknown", "applied"),
        description: "Whether the write was applied: no, possibly, or yes.",
      },
      retryable: { type: "boolean", description: "Whether the same request may succeed later." },
      "retryAfterMs?": number(),
    }, "An error (RFC 9457). Some codes have further fields."),
    additionalProperties: true,
  },
} as const satisfies Record<string, Schema>;

export type SchemaName = keyof typeof schemas;
