/** JSON Schemas of credentials and the audit trail. */
import type { Schema } from "./operation.ts";
import { boolean, count, list, nameList, object, one, orNull, text } from "./schema_fields.ts";

const terms = {
  grants: list("Grant"),
  "expiresAtMs?": count("Unix milliseconds."),
  "rate?": count("Requests per second at each node."),
  "streams?": count("Open streams and waiting requests at each node."),
};

export const credentialSchemas = {
  Grant: object({
    kind: one("keys", "logs", "groups", "cluster"),
    "name?": text("One key, log or group."),
    "prefix?": text("Instead of `name`. Empty for all."),
    rights: nameList,
  }),
  Identity: object({ name: text(), "subject?": text("The `sub` claim of a JWT."), ...terms }),
  NewToken: object({ name: text(), ...terms, "validMs?": count("Instead of `expiresAtMs`.") }),
  CreatedToken: object({ name: text(), ...terms, token: orNull(text("Null for a dry run.")) }),
  Credential: object({
    name: text(),
    "hash?": text("`sha256:` and the token's hash in hex."),
    "issuer?": { type: "object", description: "Instead of `hash`.", additionalProperties: true },
    ...terms,
    "revokedSubjects?": { type: "array", items: object({ subject: text(), atMs: count() }) },
  }),
  Credentials: object({
    credentials: list("Credential"),
    "configured?": {
      ...list("Credential"),
      description: "Listed in this node's configuration. Not imported.",
    },
  }),
  ImportedCredentials: object({ changed: nameList }),
  Revoked: object({ existed: boolean }),
  AuditPage: object({
    records: {
      type: "array",
      items: object({
        id: text(),
        at: text("RFC 3339."),
        node: text(),
        by: text("The name of a credential, `root` or `anonymous`."),
        "subject?": text(),
        action: text(),
        target: text(),
        details: text(),
        outcome: one("applied", "none", "unknown"),
        "error?": text("The error code."),
      }),
    },
  }),
} as const satisfies Record<string, Schema>;
