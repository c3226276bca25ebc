/** The routes for credentials, quotas and the audit trail. */
import { guarded } from "./failures.ts";
import type { Failure, Operation } from "./operation.ts";
import * as parameter from "./parameters.ts";
import { ref } from "./schema_fields.ts";

const timeout = parameter.timeout("How long the body may take to arrive. By default, it may pause for 10 s.");
const reading: readonly Failure[] = [...guarded, "timeout", "disk-full"];
const revoking: readonly Failure[] = [...reading, "unsupported-type", "too-large"];
const adding: readonly Failure[] = [...revoking, "draining", "exists-differently", [408, "timeout"]];

const grants = [{ kind: "keys", prefix: "shop/", rights: ["write"] }];

export const credentialOperations: Readonly<Record<string, Operation>> = {
  "GET /v1/whoami": {
    id: "whoami",
    summary: "Get the caller's own name, grants and expiry",
    answers: { 200: { description: "The caller.", body: { json: "Identity" } } },
    errors: guarded,
    curl: "curl localhost:4100/v1/whoami",
  },
  "GET /v1/credentials": {
    id: "listCredentials",
    summary: "List or export the credentials",
    answers: {
      200: { description: "Credentials, with the hashes of their tokens.", body: { json: "Credentials" } },
    },
    errors: reading,
    curl: "curl localhost:4100/v1/credentials",
  },
  "POST /v1/credentials": {
    id: "createToken",
    summary: "Create a token",
    details: "Only this response contains the token. The node must have a root token." +
      ' A grant is `{"kind":"keys","prefix":"shop/","rights":["write"]}`, or has a `name` instead of the ' +
      "`prefix`.",
    query: { timeout },
    refuses: { "idempotency-key": "the token is not stored, so a retry could not return it" },
    needsBody: true,
    body: { "application/json": { schema: ref("NewToken"), example: { name: "shop", grants } } },
    answers: { 201: { description: "The token and its terms.", body: { json: "CreatedToken" } } },
    errors: adding,
    curl: `curl "localhost:4100/v1/credentials?dry-run" -d '${JSON.stringify({ name: "shop", grants })}'`,
  },
  "PUT /v1/credentials": {
    id: "importCredentials",
    summary: "Import tokens by their hashes, or add issuers",
    details: "All are stored, or none. Credentials that the body does not name are kept.",
    query: { timeout },
    needsBody: true,
    body: { "application/json": { schema: ref("Credentials"), example: { credentials: [] } } },
    answers: { 200: { description: "What was added or replaced.", body: { json: "ImportedCredentials" } } },
    errors: adding,
    curl: `curl -X PUT localhost:4100/v1/credentials -d '{"credentials":[]}'`,
  },
  "DELETE /v1/credentials/{credential}": {
    id: "revokeCredential",
    summary: "Revoke a credential and end its streams",
    answers: { 200: { description: "Whether the credential existed.", body: { json: "Revoked" } } },
    errors: revoking,
    curl: 'curl -X DELETE "localhost:4100/v1/credentials/shop?dry-run"',
  },
  "GET /v1/quotas": {
    id: "listQuotas",
    summary: "List the quota rules",
    answers: { 200: { description: "The rules, by pattern.", body: { json: "QuotaRules" } } },
    errors: reading,
    curl: "curl localhost:4100/v1/quotas",
  },
  "PUT /v1/quotas": {
    id: "setQuota",
    summary: "Limit each prefix that matches a pattern",
    details:
      "It needs at least one limit, and all those of the pattern's earlier rule unless `replace` is set. The limits apply in each region.",
    answers: { 200: { description: "The rule.", body: { json: "QuotaRule" } } },
    errors: [...revoking, "draining"],
    curl: 'curl -X PUT "localhost:4100/v1/quotas?pattern=example/*/&keys=10000&dry-run"',
  },
  "DELETE /v1/quotas": {
    id: "deleteQuota",
    summary: "Delete a quota rule",
    answers: { 200: { description: "Whether the rule existed.", body: { json: "DeletedQuota" } } },
    errors: [...revoking, "draining"],
    curl: 'curl -X DELETE "localhost:4100/v1/quotas?pattern=example/*/"',
  },
  "GET /v1/audit": {
    id: "listAuditRecords",
    summary: "Read the audit trail",
    answers: { 200: { description: "Records, newest first.", body: { json: "AuditPage" } } },
    errors: reading,
    curl: "curl localhost:4100/v1/audit",
  },
};
