/** Records the changes that a caller makes through `AdminService` in the audit trail. Dry runs are not recorded. */
import type { AuditedRequest, AuditTrail } from "../security/credentials/audit.ts";
import { grantsText } from "../security/credentials/grants.ts";
import { parseCredentials, parseName } from "../security/credentials/parse.ts";
import { requirementText } from "../security/credentials/requirements.ts";
import type { Identity } from "../security/credentials/record.ts";
import type { AdminChanges, AdminService, CredentialChanges } from "./api.ts";
import { adminCalls, fieldsOf, valueIn } from "./calls.ts";
import { tokenTerms } from "./credentials.ts";

type Changes = AdminChanges & CredentialChanges;

/** The target and the details. */
type Description = readonly [string, object];

/** The first field is the target. Only the fields of the call's record are taken, so that no secret can get in. */
function described(method: keyof Changes, given: readonly unknown[]): Description {
  const [target, ...details] = fieldsOf(method).filter(({ name }) => name !== "dryRun")
    .map((field) => [field.name, valueIn(given, field)] as const);
  return [String(target![1]), Object.fromEntries(details)];
}

/** The changes that `described` does not fit. */
const descriptionsAt = (nowMs: () => number): {
  readonly [Name in keyof Changes]?: (...args: Parameters<Changes[Name]>) => Description;
} => ({
  inviteNode: (name, options) => {
    // A URL may contain a password.
    const http = options?.http?.replace(/\/\/.*@/s, "//");
    return [name, { region: options?.region, link: options?.link, http }];
  },
  finishUpgrade: (options) => ["cluster", { lost: options?.lost }],
  abandonRecovery: () => ["cluster", {}],
  repair: () => ["cluster", {}],
  announceRestore: (options) => ["cluster", { replaces: options?.replaces }],
  finishRestore: (options) => ["cluster", { groups: options?.groups }],
  addGroups: (groups) => [groups.map(({ name }) => name).join(), {}],
  splitKeys: (key, group) => [group, { key }],
  // These validate first, because malformed input could have a token in any field.
  createToken: (name, terms) => {
    const { grants, expiresAtMs, rate, streams } = tokenTerms(name, terms, nowMs());
    const expires = expiresAtMs === undefined ? undefined : new Date(expiresAtMs).toISOString();
    return [name, { expires, rate, streams, grants: grantsText(grants) }];
  },
  importCredentials: (credentials, options) => {
    const parsed = parseCredentials(credentials);
    const grants = parsed.length === 1 ? grantsText(parsed[0]!.grants) : undefined;
    const { iss, aud, jwks, claims, requires } = parsed.length === 1 && parsed[0]!.issuer || {};
    // A query may contain a secret.
    const issuer = {
      iss,
      aud,
      jwks: jwks?.replace(/\?.*/s, ""),
      claims: claims && Object.entries(claims).map((pair) => pair.join(":")),
      requires: requires?.map(requirementText),
    };
    const details = { existing: options?.existing, count: parsed.length, ...issuer, grants };
    return [parsed.map(({ name }) => name).join(), details];
  },
  revokeCredential: (name, options) => [parseName(name), { subject: options?.subject }],
});

export function auditedRequest(
  { name, subject }: Pick<Identity, "name" | "subject">,
  action: string,
  target: string,
  fields: object,
): AuditedRequest {
  const details = Object.entries(fields).filter(([, value]) => value !== undefined && value !== null)
    .map(([field, value]) =>
      `${field}=${/^[\w.,:/-]+$/.test(String(value)) ? value : JSON.stringify(String(value))}`
    );
  return { by: name, ...subject !== undefined && { subject }, action, target, details: details.join(" ") };
}

type Method = (...args: unknown[]) => Promise<unknown>;

export function audited(admin: AdminService, trail: AuditTrail, caller: Identity): AdminService {
  const descriptions = descriptionsAt(() => trail.nowMs());
  const methods = Object.entries(admin).map(([name, method]: [string, Method]): [string, Method] => {
    const change = name as keyof Changes;
    if (!/^(POST|PUT|DELETE) /.test(adminCalls[change]?.route ?? "")) return [name, method];
    const describe = descriptions[change] as ((...args: unknown[]) => Description) | undefined;
    return [name, async (...args) => {
      const [target, details] = describe?.(...args) ?? described(change, args);
      const isDryRun = fieldsOf(change).some((field) => field.name === "dryRun" && valueIn(args, field));
      if (isDryRun) return await method(...args);
      return await trail.record(auditedRequest(caller, name, target, details), () => method(...args));
    }];
  });
  return Object.fromEntries(methods) as unknown as AdminService;
}
