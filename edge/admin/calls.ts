/**
 * One record for each administration call. Validation, the client's request, the route's parser, its query in
 * /openapi.json and the audit record all follow from it.
 */
import {
  GlobalRemoval,
  NewGlobal,
  NewRegion,
  RegionRemoval,
  RegionUpdate,
} from "../cluster/regions/arguments.ts";
import { parseName } from "../security/credentials/parse.ts";
import {
  about,
  type Entries,
  entriesOf,
  nonEmpty,
  object,
  opaque,
  optional,
  rule,
  type Schema,
  wellFormed,
} from "../util/schema.ts";
import type { Admin } from "./api.ts";
import * as args from "./arguments.ts";
import { quotaLimits, quotaPattern } from "./quota_schemas.ts";

export type AdminMethod = keyof Admin;

export interface AdminCall {
  /** The method and path. The first argument fills a part in braces, and the other fields form the query. */
  readonly route: string | null;
  /** In order. The options come last. */
  readonly parameters: Entries;
  /** All arguments but the options are sent in a body instead. */
  readonly hasBody: boolean;
}

function call(
  route: string | null,
  parameters: Entries = {},
  options: Schema = args.AdminOptions,
  hasBody = false,
): AdminCall {
  return { route, parameters: { ...parameters, options: optional(options) }, hasBody };
}

function change(route: string, parameters: Entries): AdminCall {
  return call(route, parameters, args.ChangeOptions);
}

// URL parsers resolve "." and ".." in a path, so the request would reach another route.
const name = rule("the name of a node, group or region", wellFormed, (value) => !/^\.{0,2}$/.test(value));
const prefix = about(wellFormed, "The prefix of the keys and logs.", "global/");
const lost = about(args.nodeNames, "All nodes that cannot be reached.", "gone-1,gone-2");
// `parseName` throws an error of its own, which does not show the text.
const credentialName = opaque("string", "a name", (value) => parseName(value) !== "");
export const anyObject = opaque(
  "object",
  "an object",
  (value) => Object.prototype.toString.call(value) === "[object Object]",
);
const { after, signal } = args.EventsOptions.entries;

export const adminCalls: Readonly<Record<AdminMethod, AdminCall>> = {
  config: call("GET /v1/config"),
  inviteNode: call(
    "POST /v1/nodes",
    { name: about(nonEmpty, "The node's name.", "iad-4") },
    args.InviteOptions,
  ),
  removeNode: change("DELETE /v1/nodes/{node}", { name }),
  replaceNode: change("PUT /v1/nodes/{node}/successor", {
    name,
    by: about(nonEmpty, "The replacement node.", "n1"),
  }),
  drainNode: change("PUT /v1/nodes/{node}/drain", { name }),
  undrainNode: change("DELETE /v1/nodes/{node}/drain", { name }),
  mayStop: call("GET /v1/nodes/{node}/may-stop", { name }),
  addRegion: change("POST /v1/regions", {
    name: about(name, "The region's name.", "local"),
    region: NewRegion,
  }),
  setRegion: change("PUT /v1/regions/{region}", { name, update: RegionUpdate }),
  removeRegion: change("DELETE /v1/regions/{region}", { name, removal: RegionRemoval }),
  addGlobal: change("PUT /v1/global", { prefix, global: optional(NewGlobal) }),
  removeGlobal: change("DELETE /v1/global", {
    prefix: optional(nonEmpty, "The prefix of the keys and logs.", "global/"),
    removal: optional(GlobalRemoval),
  }),
  addGroup: change("POST /v1/groups", {
    name: about(nonEmpty, "The group's name.", "asia"),
    roles: args.GroupRoles,
  }),
  addGroups: call("PUT /v1/groups", { groups: args.NewGroups }, args.ChangeOptions, true),
  setGroup: change("PUT /v1/groups/{group}", { name, update: args.GroupUpdate }),
  removeGroup: change("DELETE /v1/groups/{group}", { name }),
  moveKeys: call("PUT /v1/groups/{group}/keys", { group: name, range: args.MoveRange }, args.MoveOptions),
  cancelMoves: change("DELETE /v1/groups/{group}/keys", { group: name, range: args.MoveRange }),
  moveLogs: call("PUT /v1/groups/{group}/logs", { group: name, logs: args.MovedLogs }, args.MoveOptions),
  cancelLogMoves: change("DELETE /v1/groups/{group}/logs", { group: name, logs: args.MovedLogs }),
  splitKeys: change("PUT /v1/splits", {
    key: about(nonEmpty, "The first key of the second part.", "user/n"),
    group: about(nonEmpty, "The group that receives the second part.", "main"),
  }),
  mergeKeys: change("DELETE /v1/splits", {
    key: about(nonEmpty, "The first key of the second range.", "user/n"),
  }),
  recoveryStatus: call("GET /v1/recovery"),
  forceRecovery: call("POST /v1/recovery", { lost }, args.RecoveryOptions),
  finishRecovery: call("DELETE /v1/recovery", { lost }, args.RecoveryOptions),
  abandonRecovery: call("POST /v1/recovery/abandon"),
  check: call("GET /v1/check"),
  repair: call("POST /v1/repair"),
  announceRestore: call("POST /v1/restores", {}, args.RestoreOptions),
  beginRestore: call("PUT /v1/restores", {
    backup: about(args.backupName, "The name of the backup.", "monday"),
  }, args.RestoringOptions),
  finishRestore: call("DELETE /v1/restores", {}, args.RestoringOptions),
  finishUpgrade: call(
    "POST /v1/upgrade",
    {},
    object({
      ...args.AdminOptions.entries,
      lost: optional(args.nodeNames, "Nodes that will never run the earlier release again."),
    }),
  ),
  whoami: call("GET /v1/whoami"),
  credentials: call("GET /v1/credentials", {}, args.ListOptions),
  audit: call("GET /v1/audit", {}, args.AuditOptions),
  // The node validates the terms and the credentials.
  createToken: call(
    "POST /v1/credentials",
    { name: credentialName, terms: anyObject },
    args.TokenOptions,
    true,
  ),
  createIssuer: call(null, { name: credentialName, terms: anyObject }, args.IssuerOptions),
  importCredentials: call(
    "PUT /v1/credentials",
    { credentials: opaque("unknown[]", "a list", Array.isArray) },
    args.ImportOptions,
    true,
  ),
  revokeCredential: call("DELETE /v1/credentials/{credential}", { name: credentialName }, args.RevokeOptions),
  quotas: call("GET /v1/quotas", {}, args.ListOptions),
  setQuota: call("PUT /v1/quotas", { pattern: quotaPattern, quota: quotaLimits }, args.QuotaOptions),
  deleteQuota: change("DELETE /v1/quotas", { pattern: quotaPattern }),
  checkBackups: call("GET /v1/backup/check"),
  links: call("GET /v1/links"),
  writes: call("GET /v1/writes"),
  usage: call("GET /v1/usage"),
  balance: call("GET /v1/balance"),
  unmet: call("GET /v1/unmet"),
  events: call("GET /v1/events", {}, args.EventsOptions),
  followEvents: call(null, {}, object({ after, signal })),
  readiness: call(null),
  metrics: call(null),
  backup: call(null, {}, args.BackupOptions),
};

/** An argument, or a field of one, that is sent in the URL. */
export interface Field {
  readonly name: string;
  readonly schema: Schema;
  /** The index of the argument. */
  readonly at: number;
  readonly isWholeArgument: boolean;
  /** The name of its query parameter; null for a part of the path. */
  readonly parameter: string | null;
}

export function fieldsOf(method: AdminMethod): readonly Field[] {
  const { route, parameters, hasBody } = adminCalls[method];
  return Object.entries(parameters).flatMap(([argument, whole], at) => {
    if (hasBody && argument !== "options") return [];
    const entries = entriesOf(whole);
    return Object.entries(entries ?? { [argument]: whole })
      .filter(([name]) => !(name in args.AdminOptions.entries))
      .map(([name, schema]) => ({
        name,
        schema,
        at,
        isWholeArgument: entries === undefined,
        parameter: at === 0 && route?.includes("{") ? null : name.replace(/[A-Z]/g, "-$&").toLowerCase(),
      }));
  });
}

export function valueIn(given: readonly unknown[], { name, at, isWholeArgument }: Field): unknown {
  return isWholeArgument ? given[at] : (given[at] as Record<string, unknown> | undefined)?.[name];
}

/** The index of a call's options among its arguments. */
export function optionsAt(method: AdminMethod): number {
  return Object.keys(adminCalls[method].parameters).length - 1;
}

export function methodOf(route: string): AdminMethod {
  return (Object.keys(adminCalls) as AdminMethod[]).find((method) => adminCalls[method].route === route)!;
}
