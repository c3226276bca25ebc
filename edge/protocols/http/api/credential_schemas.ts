/** Schemas of credentials, quotas and the audit trail. */
import { TokenTerms } from "../../../admin/arguments.ts";
import { quotaRule } from "../../../admin/quota_schemas.ts";
import { AuditPage, CreatedToken, ImportResult } from "../../../admin/results.ts";
import { Grant } from "../../../security/credentials/grants.ts";
import { Credential, Identity } from "../../../security/credentials/record.ts";
import { flag, list, maybe, object, text } from "../../../util/schema.ts";

export const credentialSchemas = {
  Grant,
  Identity,
  NewToken: object({ name: text, ...TokenTerms.entries }),
  CreatedToken,
  Credential,
  Credentials: object({
    credentials: list(Credential),
    configured: maybe(list(Credential), "Listed in this node's configuration. Not imported."),
  }),
  ImportedCredentials: ImportResult,
  Revoked: object({ existed: flag }),
  QuotaRule: quotaRule,
  QuotaRules: object({ quotas: list(quotaRule) }),
  DeletedQuota: object({ existed: flag }),
  AuditPage,
};
