/**
 * The administration interface: membership, regions, groups, key ranges, recovery and diagnostics. It is the same for an embedded
 * node and over HTTP, and knows no protocol.
 */
import type { Carillon } from "../../services/api.ts";
import type { Quota, QuotaRule } from "../../services/api/quota.ts";
import type { Credential, IssuerCredential } from "../security/credentials/record.ts";
import type { CredentialList, DescribedEvent } from "./results.ts";
import type {
  AdminOptions,
  AuditOptions,
  BackupOptions,
  ChangeOptions,
  EventsOptions,
  GlobalRemoval,
  GroupRoles,
  GroupUpdate,
  ImportOptions,
  InviteOptions,
  IssuerOptions,
  IssuerTerms,
  ListOptions,
  MovedLogs,
  MoveOptions,
  MoveRange,
  NewGlobal,
  NewGroup,
  NewRegion,
  QuotaOptions,
  RecoveryOptions,
  RegionRemoval,
  RegionUpdate,
  RestoreOptions,
  RestoringOptions,
  RevokeOptions,
  TokenOptions,
  TokenTerms,
} from "./types/arguments.ts";
import type { ClusterConfig, UnmetList } from "./types/config.ts";
import type { Identity } from "./types/credentials.ts";
import type {
  AuditPage,
  BackupCheck,
  BalanceReport,
  CheckReport,
  CreatedToken,
  EventPage,
  ImportResult,
  InviteResult,
  LinkReport,
  Readiness,
  RecoveryResult,
  RecoveryStatus,
  RepairReport,
  StopAnswer,
  UsageReport,
  WriteReport,
} from "./types/results.ts";

export type * from "./types/arguments.ts";
export type * from "./types/config.ts";
export type * from "./types/credentials.ts";
export type * from "./types/results.ts";
export type { CredentialList, DescribedEvent };
export type { Credential, Grant, IssuerCredential, TokenCredential } from "../security/credentials/record.ts";

/**
 * The methods that change the cluster. Except for `forceRecovery`, each resolves once the change is committed; the cluster
 * then carries it out, and `pending` lists what is left. All are safe to repeat. A change that would lose data or a quorum
 * throws `bad-request`.
 */
export interface AdminChanges {
  /** Inviting a name again invalidates its earlier invitation. */
  inviteNode(name: string, options?: InviteOptions): Promise<InviteResult>;
  /** Removes a node, or all nodes of a host, permanently. An unknown name is not an error. */
  removeNode(name: string, options?: ChangeOptions): Promise<ClusterConfig>;
  /** Transfers the node's votes and replicas to the node `by`, and removes it. */
  replaceNode(name: string, by: string, options?: ChangeOptions): Promise<ClusterConfig>;
  /** The node hands over the groups that it coordinates, and reports itself as not ready. It also takes a host or a zone. */
  drainNode(name: string, options?: ChangeOptions): Promise<ClusterConfig>;
  undrainNode(name: string, options?: ChangeOptions): Promise<ClusterConfig>;
  /**
   * Gives a region, whose nodes have joined, a group and a key prefix. From then on the cluster chooses the group's acceptors
   * and learners.
   */
  addRegion(name: string, region: NewRegion, options?: ChangeOptions): Promise<ClusterConfig>;
  setRegion(name: string, update: RegionUpdate, options?: ChangeOptions): Promise<ClusterConfig>;
  /** Removes the region's policy and group, but not its nodes. An unknown name is not an error. */
  removeRegion(name: string, removal: RegionRemoval, options?: ChangeOptions): Promise<ClusterConfig>;
  /**
   * Makes the keys and logs with a prefix global: they survive the loss of any region, and are read locally in all. All
   * such prefixes share one group, whose roles the cluster chooses.
   */
  addGlobal(prefix: string, global?: NewGlobal, options?: ChangeOptions): Promise<ClusterConfig>;
  /** Moves the global keys and logs with a prefix back, or `all` of them. The group is removed with the last ones. */
  removeGlobal(
    prefix: string | undefined,
    removal?: GlobalRemoval,
    options?: ChangeOptions,
  ): Promise<ClusterConfig>;
  /** The new group owns no keys. */
  addGroup(name: string, roles: GroupRoles, options?: ChangeOptions): Promise<ClusterConfig>;
  /** Adds all or none. A group can span only those that are added with it. */
  addGroups(groups: readonly NewGroup[], options?: ChangeOptions): Promise<ClusterConfig>;
  setGroup(name: string, update: GroupUpdate, options?: ChangeOptions): Promise<ClusterConfig>;
  /** The group must have no keys and no logs. An unknown name is not an error. */
  removeGroup(name: string, options?: ChangeOptions): Promise<ClusterConfig>;
  /**
   * Moves a range to `group` or to the region of that name. A move to a shard, of which `fra.1` is the first, pins the range
   * there. One to a region leaves what is in any of its shards, and releases the pins.
   */
  moveKeys(group: string, range: MoveRange, options?: MoveOptions): Promise<ClusterConfig>;
  /** Cancels every move to `group` that overlaps the range. Refused once the group may have accepted writes. */
  cancelMoves(group: string, range: MoveRange, options?: ChangeOptions): Promise<ClusterConfig>;
  /** Moves logs, with their queues, to `group` or to the region of that name. */
  moveLogs(group: string, logs: MovedLogs, options?: MoveOptions): Promise<ClusterConfig>;
  /** Cancels every log move to `group` that overlaps `logs`. Logs that have finished copying stay there. */
  cancelLogMoves(group: string, logs: MovedLogs, options?: ChangeOptions): Promise<ClusterConfig>;
  /** Moves the keys from `key` to the end of its range to `group`. */
  splitKeys(key: string, group: string, options?: ChangeOptions): Promise<ClusterConfig>;
  /** Moves the range that starts at `key` to the group of the preceding range. */
  mergeKeys(key: string, options?: ChangeOptions): Promise<ClusterConfig>;
  /**
   * Makes the node the only acceptor of each group that has no quorum and of which it has the longest log. Writes that only
   * the `lost` nodes had are lost. Call it at every node that `recoveryStatus` names in `by`. Returns the forced groups.
   * Like `finishRecovery`, it throws `bad-request` while this node or one of its peers reaches a lost node.
   */
  forceRecovery(
    lost: readonly string[],
    options?: RecoveryOptions,
  ): Promise<{ readonly groups: readonly string[] }>;
  /** Removes the lost nodes from the configuration, once every group has a quorum again. Ends with `repair`, and throws if a finding remains. */
  finishRecovery(lost: readonly string[], options?: RecoveryOptions): Promise<RecoveryResult>;
  /** Keeps the history of the nodes that an unfinished recovery took for lost. Call it at one of them. The survivor then rolls back. */
  abandonRecovery(options?: AdminOptions): Promise<ClusterConfig>;
  /** Repairs what `check` finds, and checks again. It continues if the caller times out. */
  repair(options?: AdminOptions): Promise<RepairReport>;
  /** Ends a held upgrade, which cannot be undone. Throws `joining` while a node runs an earlier release, or is down and not `lost`. */
  finishUpgrade(
    options?: AdminOptions & { readonly lost?: readonly string[] },
  ): Promise<{ readonly commandLevel: number }>;
  /** Call before restoring a backup. Reads from before the cluster's first write then get `compacted`. */
  announceRestore(options?: RestoreOptions): Promise<{ readonly announced: boolean }>;
  /** Refuses the calls of applications until `finishRestore`. `backup`: the name of the backup that they wait for. */
  beginRestore(backup: string, options?: RestoringOptions): Promise<ClusterConfig>;
  /** Opens what is closed for a restore to applications, with whatever data it has. Safe to repeat. */
  finishRestore(options?: RestoringOptions): Promise<ClusterConfig>;
}

/** The methods that change credentials. Adding one needs a root token at the node. */
export interface CredentialChanges {
  /** The token works at every node immediately. Throws `exists-differently` if the name is taken. */
  createToken(name: string, terms: TokenTerms, options?: TokenOptions): Promise<CreatedToken>;
  /** Adds exported tokens or issuers atomically, or replaces their terms. Safe to repeat. */
  importCredentials(credentials: readonly Credential[], options?: ImportOptions): Promise<ImportResult>;
  /** Deletes a credential and ends its streams. An unknown name is not an error, so check `existed`. */
  revokeCredential(name: string, options?: RevokeOptions): Promise<{ readonly existed: boolean }>;
}

/** What protocol adapters call. Reads return the view of one node, and need no quorum. */
export interface AdminService extends AdminChanges, CredentialChanges {
  /** The caller's own name, grants and expiry. It needs no right. */
  whoami(options?: AdminOptions): Promise<Identity>;
  /** Needs a quorum of the configuration group unless `local` is set, and so does `audit`. */
  credentials(options?: ListOptions): Promise<CredentialList>;
  audit(options?: AuditOptions): Promise<AuditPage>;
  /** The quota rules, by pattern. Needs a quorum of the configuration group unless `local` is set. */
  quotas(options?: ListOptions): Promise<{ readonly quotas: readonly QuotaRule[] }>;
  /** Limits each prefix that matches the pattern. Data beyond a limit stays. To drop a limit of the pattern's earlier rule, set `replace`. */
  setQuota(pattern: string, quota: Quota, options?: QuotaOptions): Promise<QuotaRule>;
  /** Deletes the rule of exactly this pattern. An unknown one is not an error, so check `existed`. */
  deleteQuota(pattern: string, options?: ChangeOptions): Promise<{ readonly existed: boolean }>;
  config(options?: AdminOptions): Promise<ClusterConfig>;
  recoveryStatus(options?: AdminOptions): Promise<RecoveryStatus>;
  /**
   * Whether every group continues if these nodes stop together, by fresh reports of all nodes. `name`: a node, a host or a
   * zone, or several, separated by commas. Drain them first if others may stop nodes at the same time.
   */
  mayStop(name: string, options?: AdminOptions): Promise<StopAnswer>;
  /** Compares all groups with each other, the configuration and the catalog. A group without a quorum is `unchecked`. */
  check(options?: AdminOptions): Promise<CheckReport>;
  /** Writes, lists, reads and deletes a small file at this node's destination of scheduled backups. */
  checkBackups(options?: AdminOptions): Promise<BackupCheck>;
  links(options?: AdminOptions): Promise<LinkReport>;
  /** Which keys clients write through this node, from a sample. Empty while all nodes are in one region. */
  writes(options?: AdminOptions): Promise<WriteReport>;
  /** The size of each key range, and the ranges and prefixes that clients use through this node, from a sample. */
  usage(options?: AdminOptions): Promise<UsageReport>;
  /** For each region with `shards`: their pressure, and what its balancer does next or why it cannot help. */
  balance(options?: AdminOptions): Promise<BalanceReport[]>;
  /** What is wanted and not yet true in the whole cluster, with reasons and ages. It needs no quorum. */
  unmet(options?: AdminOptions): Promise<UnmetList>;
  events(options?: EventsOptions): Promise<EventPage>;
  /** The retained events, then new ones as they happen. Throws `cancelled` when the signal aborts. */
  followEvents(options?: Pick<EventsOptions, "after" | "signal">): AsyncIterable<DescribedEvent>;
}

/** What programs get as `carillon.admin`. */
export interface Admin extends AdminService {
  /** Accepts the JWTs of an issuer. Throws `exists-differently` if the name belongs to a different credential. */
  createIssuer(name: string, terms: IssuerTerms, options?: IssuerOptions): Promise<IssuerCredential>;
  /** The checks of `/readyz`. A node that is not ready is a result, not an error. */
  readiness(options?: AdminOptions): Promise<Readiness>;
  /** The node's metrics in the Prometheus text format. */
  metrics(options?: AdminOptions): Promise<string>;
  /** The bytes of a backup file. The stream throws unless the backup arrives completely. */
  backup(options?: BackupOptions): AsyncIterable<Uint8Array>;
}

/** What `open` returns. */
export interface CarillonWithAdmin extends Carillon {
  readonly admin: Admin;
}

export const readTimeoutMs = 10_000;
/** A change reads and then writes the configuration. The node's own error, which names the cause, should arrive first. */
export const changeTimeoutMs = 30_000;
