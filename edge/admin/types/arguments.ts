// Written by `npm run reference`: change the schemas of the same names instead.
import type { Grant } from "../../security/credentials/grants.ts";

export interface AdminOptions {
  readonly signal?: AbortSignal | undefined;
  /** Default 30 000 for a change, otherwise 10 000. */
  readonly timeoutMs?: number | undefined;
}

export interface ChangeOptions {
  readonly signal?: AbortSignal | undefined;
  /** Default 30 000 for a change, otherwise 10 000. */
  readonly timeoutMs?: number | undefined;
  /** Validates the change and returns its result, without applying it. */
  readonly dryRun?: boolean | undefined;
}

export interface QuotaOptions {
  readonly signal?: AbortSignal | undefined;
  /** Default 30 000 for a change, otherwise 10 000. */
  readonly timeoutMs?: number | undefined;
  /** Removes the limits of the pattern's earlier rule that are not given. */
  readonly replace?: boolean | undefined;
  /** Accepts a pattern that looks like a mistake, such as `tenant/{id}/`. */
  readonly insist?: boolean | undefined;
  /** Validates the change and returns its result, without applying it. */
  readonly dryRun?: boolean | undefined;
}

export interface MoveOptions {
  readonly signal?: AbortSignal | undefined;
  /** Default 30 000 for a change, otherwise 10 000. */
  readonly timeoutMs?: number | undefined;
  /**
   * Default true: the balancer leaves what moves to a named shard there. With false, a region's name means its
   * first shard.
   */
  readonly pin?: boolean | undefined;
  /** The move is a step of a restore, so its target may be closed for that. */
  readonly restores?: boolean | undefined;
  /** Validates the change and returns its result, without applying it. */
  readonly dryRun?: boolean | undefined;
}

export interface InviteOptions {
  readonly signal?: AbortSignal | undefined;
  /** Default 30 000 for a change, otherwise 10 000. */
  readonly timeoutMs?: number | undefined;
  /** The node's region. Default `local`. */
  readonly region?: string | undefined;
  /** Where other nodes connect, as `HOST:PORT`. Default `NAME:4101`. */
  readonly link?: string | undefined;
  /** The URL of the node's HTTP API. Default `http://NAME:4100`. */
  readonly http?: string | undefined;
  /** Validates the change and returns its result, without applying it. */
  readonly dryRun?: boolean | undefined;
}

export interface GroupRoles {
  /** The acceptors, the preferred coordinator first. */
  readonly acceptors: readonly string[];
  /** The nodes that replicate the group, including the acceptors. Default: all nodes. */
  readonly learners?: readonly string[] | undefined;
}

export interface NewGroup {
  readonly name: string;
  /** The acceptors, the preferred coordinator first. */
  readonly acceptors: readonly string[];
  /** The nodes that replicate the group, including the acceptors. Default: all nodes. */
  readonly learners?: readonly string[] | undefined;
  /** Groups of this list that it spans. */
  readonly spans?: readonly string[] | undefined;
  /** As in the configuration file. */
  readonly leadMs?: number | undefined;
}

/** Omitted fields keep their values. */
export interface GroupUpdate {
  /** The acceptors, the preferred coordinator first. */
  readonly acceptors?: readonly string[] | undefined;
  /** The nodes that have replicas. New ones serve the group once they have caught up. */
  readonly learners?: readonly string[] | undefined;
  /** Election quorum (Paxos phase 1); a majority by default. */
  readonly q1?: number | undefined;
  /** Write quorum (Paxos phase 2); a majority by default. With `q1`, it must exceed the acceptor count. */
  readonly q2?: number | undefined;
  /** The replication topology. */
  readonly shape?: "star" | "ring" | undefined;
}

export interface MoveRange {
  /** The start of the range (inclusive); unbounded by default. */
  readonly from?: string | undefined;
  /** The end of the range (exclusive); unbounded by default. */
  readonly to?: string | null | undefined;
  /** Instead of the bounds: the keys that begin with it. The logs that begin with it move too. */
  readonly prefix?: string | undefined;
}

/** The logs that match all given fields; without any, all logs. */
export interface MovedLogs {
  /** One log, with its default dead-letter log. */
  readonly name?: string | undefined;
  /** Instead of `name`: the logs that begin with it. */
  readonly prefix?: string | undefined;
  /** The group or region that has the logs now. */
  readonly source?: string | undefined;
}

export interface RestoreOptions {
  readonly signal?: AbortSignal | undefined;
  /** Default 30 000 for a change, otherwise 10 000. */
  readonly timeoutMs?: number | undefined;
  /** This cluster takes the place of the backup's, so all its own history of keys counts as compacted too. */
  readonly replaces?: boolean | undefined;
}

export interface RecoveryOptions {
  readonly signal?: AbortSignal | undefined;
  /** Default 30 000 for a change, otherwise 10 000. */
  readonly timeoutMs?: number | undefined;
  /** The regions or groups that only the lost nodes had. They continue empty: all their keys and logs are lost. */
  readonly giveUp?: readonly string[] | undefined;
  /** The name of a backup. The groups that are given up stay closed to applications until it is restored. */
  readonly restoring?: string | undefined;
}

export interface RestoringOptions {
  readonly signal?: AbortSignal | undefined;
  /** Default 30 000 for a change, otherwise 10 000. */
  readonly timeoutMs?: number | undefined;
  /** The regions or groups. Default: the whole cluster. */
  readonly groups?: readonly string[] | undefined;
}

export interface EventsOptions {
  readonly signal?: AbortSignal | undefined;
  /** Default 30 000 for a change, otherwise 10 000. */
  readonly timeoutMs?: number | undefined;
  /** Only events after the one with this `id`. If the node does not retain that event, all retained events. */
  readonly after?: string | undefined;
  /** At most this many events. */
  readonly limit?: number | undefined;
}

export interface BackupOptions {
  readonly signal?: AbortSignal | undefined;
  /** Default 30 000 for a change, otherwise 10 000. */
  readonly timeoutMs?: number | undefined;
  /** Omits the groups that have no quorum instead of failing. */
  readonly partial?: boolean | undefined;
  /** Makes a part, which has only these groups' data. */
  readonly groups?: readonly string[] | undefined;
  /**
   * Makes a part at this time, in Unix milliseconds and at most a minute ahead. Parts with one time form one
   * backup.
   */
  readonly at?: number | undefined;
  /**
   * Saves only this log, without keys, layout and credentials. It needs the rights `read` and `manage` on it,
   * instead of `admin`.
   */
  readonly log?: string | undefined;
}

export interface TokenTerms {
  readonly grants: readonly Grant[];
  /** Unix milliseconds, by each node's own clock. Default: never. */
  readonly expiresAtMs?: number | undefined;
  /** Requests per second at each node; for an issuer, of each subject. Default: no limit. */
  readonly rate?: number | undefined;
  /** Open streams and waiting requests at each node; for an issuer, of each subject. Default: no limit. */
  readonly streams?: number | undefined;
  /** Instead of `expiresAtMs`: the time until the token expires. */
  readonly validMs?: number | undefined;
}

export interface IssuerTerms {
  /** The `iss` claim of its JWTs. */
  readonly iss: string;
  /** The `aud` claim of its JWTs. In a JWT without it, `client_id` or else `azp` takes its place. */
  readonly aud: string;
  /** Such as `ES256`. Default: every supported public-key algorithm. */
  readonly algorithms?: readonly string[] | undefined;
  /** The longest time from `iat` to `exp`. Default: one hour. */
  readonly maxLifetimeMs?: number | undefined;
  /** The URL of its key set: `https://`, or `http://` for a loopback address. Default: discovered from `iss`. */
  readonly jwks?: string | undefined;
  /** Instead of `jwks`: public keys. Each is a JWK, a JWKS, the JSON text of either, or a PEM key or certificate. */
  readonly keys?: readonly (string | object)[] | undefined;
  /**
   * With `{ org: "org_id" }`, `{org}` in a grant stands for the claim `org_id`. Dots separate the names of nested
   * claims.
   */
  readonly claims?: Readonly<Record<string, string>> | undefined;
  /** A JWT is refused unless it meets all of these, such as `{ claim: "sts", isNot: "pending" }`. */
  readonly requires?:
    | readonly {
      /** Dots separate the names of nested claims. */
      readonly claim: string;
      /** The claim must have this value, or be a list that contains it. */
      readonly is?: string;
      /** Instead of `is`: the opposite, which also holds if the claim is absent. */
      readonly isNot?: string;
    }[]
    | undefined;
  readonly grants: readonly Grant[];
  /** Unix milliseconds, by each node's own clock. Default: never. */
  readonly expiresAtMs?: number | undefined;
  /** Requests per second at each node; for an issuer, of each subject. Default: no limit. */
  readonly rate?: number | undefined;
  /** Open streams and waiting requests at each node; for an issuer, of each subject. Default: no limit. */
  readonly streams?: number | undefined;
  /** Instead of `expiresAtMs`: the time until the token expires. */
  readonly validMs?: number | undefined;
}

export interface TokenOptions {
  readonly signal?: AbortSignal | undefined;
  /** Default 30 000 for a change, otherwise 10 000. */
  readonly timeoutMs?: number | undefined;
  /** Validates the change and returns its result, without applying it. */
  readonly dryRun?: boolean | undefined;
  /** Accepts a claim that users can edit, Clerk's pending sessions, and a `*` or `{name}` that is part of a key. */
  readonly insist?: boolean | undefined;
}

export interface IssuerOptions {
  readonly signal?: AbortSignal | undefined;
  /** Default 30 000 for a change, otherwise 10 000. */
  readonly timeoutMs?: number | undefined;
  /** Validates the change and returns its result, without applying it. */
  readonly dryRun?: boolean | undefined;
  /** Replaces a credential of this name. Revoked subjects stay revoked. */
  readonly replace?: boolean | undefined;
  /** Accepts a claim that users can edit, Clerk's pending sessions, and a `*` or `{name}` that is part of a key. */
  readonly insist?: boolean | undefined;
}

export interface ImportOptions {
  readonly signal?: AbortSignal | undefined;
  /** Default 30 000 for a change, otherwise 10 000. */
  readonly timeoutMs?: number | undefined;
  /**
   * What to do if a name belongs to a different credential. Default: fail with `exists-differently`, and change
   * nothing.
   */
  readonly existing?: "keep" | "replace" | undefined;
  /** Validates the change and returns its result, without applying it. */
  readonly dryRun?: boolean | undefined;
  /** Accepts a claim that users can edit, Clerk's pending sessions, and a `*` or `{name}` that is part of a key. */
  readonly insist?: boolean | undefined;
}

export interface RevokeOptions {
  readonly signal?: AbortSignal | undefined;
  /** Default 30 000 for a change, otherwise 10 000. */
  readonly timeoutMs?: number | undefined;
  /**
   * Keeps an issuer, and revokes the JWTs that it has issued to this subject so far, and those of the next 30
   * seconds.
   */
  readonly subject?: string | undefined;
  /** Validates the change and returns its result, without applying it. */
  readonly dryRun?: boolean | undefined;
}

export interface ListOptions {
  readonly signal?: AbortSignal | undefined;
  /** Default 30 000 for a change, otherwise 10 000. */
  readonly timeoutMs?: number | undefined;
  /** Reads the node's own replica, which needs no quorum and may be stale. */
  readonly local?: boolean | undefined;
}

export interface AuditOptions {
  readonly signal?: AbortSignal | undefined;
  /** Default 30 000 for a change, otherwise 10 000. */
  readonly timeoutMs?: number | undefined;
  /** Default 100, at most 1 000. */
  readonly limit?: number | undefined;
  /** The `id` of the last record of the previous page. */
  readonly before?: string | undefined;
  /** Reads the node's own replica, which needs no quorum and may be stale. */
  readonly local?: boolean | undefined;
}

/** Omitted fields keep their values. */
export interface RegionUpdate {
  /** The failure after which the region's group still accepts writes. */
  readonly survive?: "node" | "region" | undefined;
  /** Where its data is stored besides the acceptors: `home`, `all`, or a list of regions. */
  readonly replicas?: "home" | "all" | readonly string[] | undefined;
  /** Where linearizable reads are local, through read leases. `all` also sets `replicas` to `all`. */
  readonly localReads?: "none" | "home" | "all" | undefined;
  /**
   * The number of its groups, each on three nodes. `auto` is one for every three nodes, and `off` one group on
   * all.
   */
  readonly shards?: "auto" | "off" | number | undefined;
  /** The nodes that `auto` holds back. */
  readonly spares?: number | undefined;
  /**
   * Prefixes whose keys and logs stay in one shard; `*` stands for one segment. It replaces the list, and may be
   * empty.
   */
  readonly together?: readonly string[] | undefined;
  /** How long a node may be silent until others take its roles: a duration such as `10m`, `never` or `default`. */
  readonly replaceAfter?: string | undefined;
  /** Whether keys move between its shards automatically. */
  readonly balance?: boolean | undefined;
}

/** The defaults are `node`, `home` and `none`. */
export interface NewRegion {
  /** The failure after which the region's group still accepts writes. */
  readonly survive?: "node" | "region" | undefined;
  /** Where its data is stored besides the acceptors: `home`, `all`, or a list of regions. */
  readonly replicas?: "home" | "all" | readonly string[] | undefined;
  /** Where linearizable reads are local, through read leases. `all` also sets `replicas` to `all`. */
  readonly localReads?: "none" | "home" | "all" | undefined;
  /**
   * The number of its groups, each on three nodes. `auto` is one for every three nodes, and `off` one group on
   * all.
   */
  readonly shards?: "auto" | "off" | number | undefined;
  /** The nodes that `auto` holds back. */
  readonly spares?: number | undefined;
  /**
   * Prefixes whose keys and logs stay in one shard; `*` stands for one segment. It replaces the list, and may be
   * empty.
   */
  readonly together?: readonly string[] | undefined;
  /** How long a node may be silent until others take its roles: a duration such as `10m`, `never` or `default`. */
  readonly replaceAfter?: string | undefined;
  /** Whether keys move between its shards automatically. */
  readonly balance?: boolean | undefined;
  /** The keys with this prefix move to the region. Default: its name and a slash. */
  readonly prefix?: string | undefined;
  /** An existing group that the region takes over, with its keys and logs, instead of getting a new one. */
  readonly group?: string | undefined;
}

/** A region that has keys or logs needs one of these. */
export interface RegionRemoval {
  /** The region or group to which its keys and logs move. */
  readonly to?: string | undefined;
  /** Removes only the policy. The group keeps its keys and roles, which can then be changed. */
  readonly keepGroup?: boolean | undefined;
}

export interface NewGlobal {
  /**
   * An existing group that becomes the one for global data, with its keys and logs. Default: `global`, which is
   * added if it is missing.
   */
  readonly group?: string | undefined;
}

export interface GlobalRemoval {
  /** Allows leaving out the prefix, to move all global keys and logs. */
  readonly all?: boolean | undefined;
  /** The region or group to which the keys and logs move. Default: the one that has the keys around them. */
  readonly to?: string | undefined;
  /** Removes only the policy. The group keeps its keys and roles, which can then be changed. */
  readonly keepGroup?: boolean | undefined;
}

/** For the compiler's comparison with the schemas. */
export interface ArgumentsTypes {
  AdminOptions: AdminOptions;
  ChangeOptions: ChangeOptions;
  QuotaOptions: QuotaOptions;
  MoveOptions: MoveOptions;
  InviteOptions: InviteOptions;
  GroupRoles: GroupRoles;
  NewGroup: NewGroup;
  GroupUpdate: GroupUpdate;
  MoveRange: MoveRange;
  MovedLogs: MovedLogs;
  RestoreOptions: RestoreOptions;
  RecoveryOptions: RecoveryOptions;
  RestoringOptions: RestoringOptions;
  EventsOptions: EventsOptions;
  BackupOptions: BackupOptions;
  TokenTerms: TokenTerms;
  IssuerTerms: IssuerTerms;
  TokenOptions: TokenOptions;
  IssuerOptions: IssuerOptions;
  ImportOptions: ImportOptions;
  RevokeOptions: RevokeOptions;
  ListOptions: ListOptions;
  AuditOptions: AuditOptions;
  RegionUpdate: RegionUpdate;
  NewRegion: NewRegion;
  RegionRemoval: RegionRemoval;
  NewGlobal: NewGlobal;
  GlobalRemoval: GlobalRemoval;
}
