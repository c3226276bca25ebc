/** The objects that administration calls take. */
import { durationMsMax } from "../../services/call/arguments/duration.ts";
import { auditIdPattern, auditPageMax } from "../security/credentials/audit_record.ts";
import { fields, listUpTo } from "../security/credentials/fields.ts";
import { issuerKeysMax } from "../security/credentials/issuer.ts";
import { CredentialTerms } from "../security/credentials/record.ts";
import { requirements } from "../security/credentials/requirements.ts";
import {
  about,
  commaList,
  flag,
  integer,
  matching,
  nonEmpty,
  number,
  object,
  one,
  opaque,
  optional,
  rule,
  type Static,
  text,
  textOrNull,
  unchecked,
  withKeywords,
} from "../util/schema.ts";

export const nodeNames = rule("a list of one or more node names", commaList);
const positive = integer(1, Number.MAX_SAFE_INTEGER, "a positive integer");
/** The cluster checks it against the number of acceptors. */
const quorum = integer(1, 65_535);

export type AdminOptions = Static<typeof AdminOptions>;
export const AdminOptions = object({
  signal: optional(
    opaque<AbortSignal>(
      "AbortSignal",
      "an AbortSignal",
      (value) => typeof (value as AbortSignal | null)?.addEventListener === "function",
    ),
  ),
  // The transport checks it, as for every other call.
  timeoutMs: optional(unchecked<number>("number"), "Default 30 000 for a change, otherwise 10 000."),
});
const call = AdminOptions.entries;

const dryRun = optional(flag, "Validates the change and returns its result, without applying it.");
const local = optional(flag, "Reads the node's own replica, which needs no quorum and may be stale.");

export type ChangeOptions = Static<typeof ChangeOptions>;
export const ChangeOptions = object({ ...call, dryRun });

export type QuotaOptions = Static<typeof QuotaOptions>;
export const QuotaOptions = object({
  ...call,
  replace: optional(flag, "Removes the limits of the pattern's earlier rule that are not given."),
  insist: optional(flag, "Accepts a pattern that looks like a mistake, such as `tenant/{id}/`."),
  dryRun,
});

export type MoveOptions = Static<typeof MoveOptions>;
export const MoveOptions = object({
  ...call,
  // Unlike that of most flags, its `false` differs from its absence.
  pin: optional(
    withKeywords(flag, { enum: [true, false] }),
    "Default true: the balancer leaves what moves to a named shard there. With false, a region's name means its first shard.",
  ),
  restores: optional(flag, "The move is a step of a restore, so its target may be closed for that."),
  dryRun,
});

export type InviteOptions = Static<typeof InviteOptions>;
export const InviteOptions = object({
  ...call,
  region: optional(text, "The node's region. Default `local`.", "iad"),
  link: optional(
    text,
    "Where other nodes connect, as `HOST:PORT`. Default `NAME:4101`.",
    "iad-4.internal:4101",
  ),
  http: optional(
    text,
    "The URL of the node's HTTP API. Default `http://NAME:4100`.",
    "http://iad-4.internal:4100",
  ),
  dryRun,
});

export type GroupRoles = Static<typeof GroupRoles>;
export const GroupRoles = object({
  acceptors: about(nodeNames, "The acceptors, the preferred coordinator first.", "n1"),
  learners: optional(
    nodeNames,
    "The nodes that replicate the group, including the acceptors. Default: all nodes.",
    "n1",
  ),
});

export type NewGroup = Static<typeof NewGroup>;
export const NewGroup = fields({
  name: nonEmpty,
  ...GroupRoles.entries,
  spans: optional(
    rule("a list of one or more group names", commaList),
    "Groups of this list that it spans.",
  ),
  leadMs: optional(
    rule("a number from 0 to 1000", number, (ms) => ms >= 0 && ms <= 1_000),
    "As in the configuration file.",
  ),
});

export const NewGroups = listUpTo(1_000, NewGroup);

export type GroupUpdate = Static<typeof GroupUpdate>;
export const GroupUpdate = object({
  acceptors: optional(GroupRoles.entries.acceptors),
  learners: optional(
    nodeNames,
    "The nodes that have replicas. New ones serve the group once they have caught up.",
    "n1",
  ),
  q1: optional(quorum, "Election quorum (Paxos phase 1); a majority by default.", "1"),
  q2: optional(
    quorum,
    "Write quorum (Paxos phase 2); a majority by default. With `q1`, it must exceed the acceptor count.",
    "1",
  ),
  shape: optional(one("star", "ring"), "The replication topology.", "star"),
}, "Omitted fields keep their values.");

export type MoveRange = Static<typeof MoveRange>;
export const MoveRange = object({
  from: optional(text, "The start of the range (inclusive); unbounded by default.", "asia/"),
  to: optional(textOrNull, "The end of the range (exclusive); unbounded by default.", "asia0"),
  prefix: optional(
    nonEmpty,
    "Instead of the bounds: the keys that begin with it. The logs that begin with it move too.",
    "asia/",
  ),
});

export type MovedLogs = Static<typeof MovedLogs>;
export const MovedLogs = object({
  name: optional(nonEmpty, "One log, with its default dead-letter log.", "audit"),
  prefix: optional(nonEmpty, "Instead of `name`: the logs that begin with it.", "eu/"),
  source: optional(nonEmpty, "The group or region that has the logs now.", "main"),
}, "The logs that match all given fields; without any, all logs.");

export type RestoreOptions = Static<typeof RestoreOptions>;
export const RestoreOptions = object({
  ...call,
  replaces: optional(
    flag,
    "This cluster takes the place of the backup's, so all its own history of keys counts as compacted too.",
  ),
});

export const backupName = rule("the name of a backup", nonEmpty, (name) => /^\P{C}{1,200}$/u.test(name));

export type RecoveryOptions = Static<typeof RecoveryOptions>;
export const RecoveryOptions = object({
  ...call,
  giveUp: optional(
    rule("a list of one or more regions or groups", commaList),
    "The regions or groups that only the lost nodes had. They continue empty: all their keys and logs are lost.",
    "gone",
  ),
  restoring: optional(
    backupName,
    "The name of a backup. The groups that are given up stay closed to applications until it is restored.",
    "monday",
  ),
});

export type RestoringOptions = Static<typeof RestoringOptions>;
export const RestoringOptions = object({
  ...call,
  groups: optional(
    rule("a list of one or more regions or groups", commaList),
    "The regions or groups. Default: the whole cluster.",
    "main",
  ),
});

export type EventsOptions = Static<typeof EventsOptions>;
export const EventsOptions = object({
  ...call,
  after: optional(
    matching("the id of an event", /^[0-9a-z]{1,12}-[0-9]{1,15}$/),
    "Only events after the one with this `id`. If the node does not retain that event, all retained events.",
    "",
  ),
  limit: optional(positive, "At most this many events.", "1"),
});

export type BackupOptions = Static<typeof BackupOptions>;
export const BackupOptions = object({
  ...call,
  partial: optional(flag, "Omits the groups that have no quorum instead of failing."),
  groups: optional(
    rule("a list of one or more groups", commaList),
    "Makes a part, which has only these groups' data.",
  ),
  at: optional(
    positive,
    "Makes a part at this time, in Unix milliseconds and at most a minute ahead. Parts with one time form one backup.",
  ),
  log: optional(
    nonEmpty,
    "Saves only this log, without keys, layout and credentials. It needs the rights `read` and `manage` on it, instead of `admin`.",
  ),
});

export type TokenTerms = Static<typeof TokenTerms>;
export const TokenTerms = fields({
  ...CredentialTerms.entries,
  validMs: optional(integer(1, durationMsMax), "Instead of `expiresAtMs`: the time until the token expires."),
});

export type IssuerTerms = Static<typeof IssuerTerms>;
/** `Issuer` validates the issuer's own settings, once the defaults are filled in. */
export const IssuerTerms = fields({
  iss: about(unchecked<string>("string"), "The `iss` claim of its JWTs."),
  aud: about(
    unchecked<string>("string"),
    "The `aud` claim of its JWTs. In a JWT without it, `client_id` or else `azp` takes its place.",
  ),
  algorithms: optional(
    unchecked<string[]>("readonly string[]"),
    "Such as `ES256`. Default: every supported public-key algorithm.",
  ),
  maxLifetimeMs: optional(
    unchecked<number>("number"),
    "The longest time from `iat` to `exp`. Default: one hour.",
  ),
  jwks: optional(
    unchecked<string>("string"),
    "The URL of its key set: `https://`, or `http://` for a loopback address. Default: discovered from `iss`.",
  ),
  keys: optional(
    listUpTo(issuerKeysMax, unchecked<string | object>("string | object")),
    "Instead of `jwks`: public keys. Each is a JWK, a JWKS, the JSON text of either, or a PEM key or certificate.",
  ),
  claims: optional(
    unchecked<Readonly<Record<string, string>>>("Readonly<Record<string, string>>"),
    'With `{ org: "org_id" }`, `{org}` in a grant stands for the claim `org_id`. Dots separate the names of nested claims.',
  ),
  requires: optional(
    requirements,
    'A JWT is refused unless it meets all of these, such as `{ claim: "sts", isNot: "pending" }`.',
  ),
  ...TokenTerms.entries,
});

const insist = optional(
  flag,
  "Accepts a claim that users can edit, Clerk's pending sessions, and a `*` or `{name}` that is part of a key.",
);

export type TokenOptions = Static<typeof TokenOptions>;
export const TokenOptions = object({ ...call, dryRun, insist });

export type IssuerOptions = Static<typeof IssuerOptions>;
export const IssuerOptions = object({
  ...call,
  dryRun,
  replace: optional(flag, "Replaces a credential of this name. Revoked subjects stay revoked."),
  insist,
});

export type ImportOptions = Static<typeof ImportOptions>;
export const ImportOptions = object({
  ...call,
  existing: optional(
    one("keep", "replace"),
    "What to do if a name belongs to a different credential. Default: fail with `exists-differently`, and change nothing.",
    "keep",
  ),
  dryRun,
  insist,
});

export type RevokeOptions = Static<typeof RevokeOptions>;
export const RevokeOptions = object({
  ...call,
  subject: optional(
    nonEmpty,
    "Keeps an issuer, and revokes the JWTs that it has issued to this subject so far, and those of the next 30 seconds.",
    "ada",
  ),
  dryRun,
});

export type ListOptions = Static<typeof ListOptions>;
export const ListOptions = object({ ...call, local });

export type AuditOptions = Static<typeof AuditOptions>;
export const AuditOptions = object({
  ...call,
  limit: optional(integer(1, auditPageMax, `from 1 to ${auditPageMax}`), "Default 100, at most 1 000.", "10"),
  before: optional(
    matching("the id of an audit record", auditIdPattern),
    "The `id` of the last record of the previous page.",
    "ffffffffffff-00000000",
  ),
  local,
});
