/** Records the changes that a caller makes through `AdminService` in the audit trail. Dry runs are not recorded. */
import type { AuditedRequest, AuditTrail } from "../credentials/audit.ts";
import { grantsText } from "../credentials/grants.ts";
import { parseCredentials, parseName } from "../credentials/parse.ts";
import type { Identity } from "../credentials/record.ts";
import type { AdminChanges, AdminService, ChangeOptions, CredentialChanges } from "./api.ts";
import { tokenTerms } from "./credentials.ts";

type Changes = AdminChanges & CredentialChanges;

/** The target, the details, and the call's options. */
type Description = readonly [string, object, ChangeOptions | undefined];

/** Each names the fields to record, so that no secret can get in. The compiler reports a missing method. */
const descriptionsAt = (nowMs: () => number): {
  readonly [Name in keyof Changes]: (...args: Parameters<Changes[Name]>) => Description;
} => ({
  inviteNode: (name, options) => {
    // A URL may contain a password.
    const http = options?.http?.replace(/\/\/.*@/s, "//");
    return [name, { region: options?.region, link: options?.link, http }, options];
  },
  removeNode: (name, options) => [name, {}, options],
  replaceNode: (name, by, options) => [name, { by }, options],
  drainNode: (name, options) => [name, {}, options],
  undrainNode: (name, options) => [name, {}, options],
  addRegion: (
    name,
    { survive, replicas, prefix, group },
    options,
  ) => [name, { survive, replicas, prefix, group }, options],
  setRegion: (name, { survive, replicas }, options) => [name, { survive, replicas }, options],
  removeRegion: (name, { to, keepGroup }, options) => [name, { to, keepGroup }, options],
  addGroup: (name, { acceptors, learners }, options) => [name, { acceptors, learners }, options],
  setGroup: (name, { acceptors, learners, q1, q2, shape }, options) => [
    name,
    { acceptors, learners, q1, q2, shape },
    options,
  ],
  removeGroup: (name, options) => [name, {}, options],
  moveKeys: (group, { from, to, prefix }, options) => [group, { from, to, prefix }, options],
  cancelMoves: (group, { from, to, prefix }, options) => [group, { from, to, prefix }, options],
  moveLogs: (group, { name, prefix, source }, options) => [group, { name, prefix, source }, options],
  cancelLogMoves: (group, { name, prefix, source }, options) => [group, { name, prefix, source }, options],
  splitKeys: (key, group, options) => [group, { key }, options],
  mergeKeys: (key, options) => [key, {}, options],
  forceRecovery: (lost, options) => [lost.join(), { giveUp: options?.giveUp }, undefined],
  finishRecovery: (lost, options) => [lost.join(), { giveUp: options?.giveUp }, undefined],
  // These validate first, because malformed input could have a token in any field.
  createToken: (name, terms, options) => {
    const { grants, expiresAtMs, rate, streams } = tokenTerms(name, terms, nowMs());
    const expires = expiresAtMs === undefined ? undefined : new Date(expiresAtMs).toISOString();
    return [name, { expires, rate, streams, grants: grantsText(grants) }, options];
  },
  importCredentials: (credentials, options) => {
    const parsed = parseCredentials(credentials);
    const grants = parsed.length === 1 ? grantsText(parsed[0]!.grants) : undefined;
    const { iss, aud, jwks } = parsed.length === 1 && parsed[0]!.issuer || {};
    // A query may contain a secret.
    const issuer = { iss, aud, jwks: jwks?.replace(/\?.*/s, "") };
    const details = { existing: options?.existing, count: parsed.length, ...issuer, grants };
    return [parsed.map(({ name }) => name).join(), details, options];
  },
  revokeCredential: (name, options) => [parseName(name), { subject: options?.subject }, options],
});

export function auditedRequest(
  { name, subject }: Identity,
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

/** `admin` is an instance of a class. The result has its methods as own properties. */
export function audited(admin: AdminService, trail: AuditTrail, caller: Identity): AdminService {
  const descriptions = descriptionsAt(() => trail.nowMs());
  const names = Object.getOwnPropertyNames(Object.getPrototypeOf(admin)).filter((name) =>
    name !== "constructor"
  );
  const methods = names.map((name): [string, Method] => {
    const method = (Reflect.get(admin, name) as Method).bind(admin);
    const describe = Reflect.get(descriptions, name) as ((...args: unknown[]) => Description) | undefined;
    if (describe === undefined) return [name, method];
    return [name, async (...args) => {
      const [target, details, options] = describe(...args);
      if (options?.dryRun) return await method(...args);
      return await trail.record(auditedRequest(caller, name, target, details), () => method(...args));
    }];
  });
  return Object.fromEntries(methods) as unknown as AdminService;
}
