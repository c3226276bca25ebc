/**
 * The administration interface: membership, regions, groups, key ranges, recovery and diagnostics. It is the same for an embedded
 * node and over HTTP, and knows no protocol.
 */
import type { Shape } from "../../core/topology.ts";
import type { Carillon, Version } from "../../services/api.ts";
import type { ClusterConfig, Emptied, QuorumLoss } from "../cluster/config_view.ts";
import type { NewRegion, RegionRemoval, RegionUpdate } from "../cluster/regions/changes.ts";
import type { AuditRecord } from "../credentials/audit_record.ts";
import type {
  Credential,
  CredentialTerms,
  Identity,
  IssuerCredential,
  TokenCredential,
} from "../credentials/record.ts";
import type { NodeEvent } from "../health/event.ts";

export type {
  ClusterConfig,
  GroupConfig,
  LogMoveStatus,
  MoveStatus,
  NodeConfig,
  QuorumLoss,
  RegionConfig,
} from "../cluster/config_view.ts";
export type { NewRegion, RegionRemoval, RegionUpdate };
export type { AuditRecord } from "../credentials/audit_record.ts";
export type { Issuer } from "../credentials/issuer.ts";
export type { PublicKey } from "../credentials/public_key.ts";
export type {
  Credential,
  CredentialTerms,
  Grant,
  Identity,
  IssuerCredential,
  TokenCredential,
} from "../credentials/record.ts";

export interface AdminOptions {
  readonly signal?: AbortSignal | undefined;
  /** Default 30 000 for a change, otherwise 10 000. */
  readonly timeoutMs?: number | undefined;
}

export interface ChangeOptions extends AdminOptions {
  /** Validates the change and returns the configuration that would result, without applying it. */
  readonly dryRun?: boolean | undefined;
}

export interface InviteOptions extends ChangeOptions {
  /** Default `local`. */
  readonly region?: string | undefined;
  /** Where other nodes connect, as `HOST:PORT`. Default `NAME:4101`. */
  readonly link?: string | undefined;
  /** The URL of the node's HTTP API. Default `http://NAME:4100`. */
  readonly http?: string | undefined;
}

export interface InviteResult extends ClusterConfig {
  /** The secret with which the new node joins, valid for an hour. Null for a dry run. */
  readonly invitation: string | null;
}

export interface GroupRoles {
  /** Node names, the preferred coordinator first. */
  readonly acceptors: readonly string[];
  /** The nodes that replicate the group, including the acceptors. Default: all nodes. */
  readonly learners?: readonly string[] | undefined;
}

/** Omitted fields keep their values. */
export interface GroupUpdate {
  readonly acceptors?: readonly string[] | undefined;
  readonly learners?: readonly string[] | undefined;
  /** Quorum sizes for electing a coordinator and for acknowledging a write. Their sum must exceed the acceptor count. */
  readonly q1?: number | undefined;
  readonly q2?: number | undefined;
  readonly shape?: Shape | undefined;
}

/** `from` is inclusive and `to` exclusive. An omitted bound is open. */
export interface MoveRange {
  readonly from?: string | undefined;
  readonly to?: string | null | undefined;
  /** Instead of the bounds: the keys that begin with it. The logs that begin with it move too. */
  readonly prefix?: string | undefined;
}

/** The logs that match all given fields; without any, all logs. `name` and `prefix` exclude each other. */
export interface MovedLogs {
  /** One log, with its default dead-letter log. */
  readonly name?: string | undefined;
  readonly prefix?: string | undefined;
  /** The group or region that has the logs now. */
  readonly source?: string | undefined;
}

/** An estimate of the writes of the last ten minutes to some keys of one group. */
export interface PrefixWrites {
  /** The keys up to their last `/` or `:`, at most the fourth. Empty for keys without one. */
  readonly prefix: string;
  readonly group: string;
  readonly writes: number;
  /** The number of sampled writes on which the estimate rests. */
  readonly samples: number;
}

export interface WriteReport {
  readonly node: string;
  /** The most written first. */
  readonly prefixes: readonly PrefixWrites[];
}

export interface RecoveryStatus {
  /** Empty while every group of the node has a quorum. */
  readonly losses: readonly QuorumLoss[];
  /** The members that the node cannot reach. A recovery must name all of them. */
  readonly silent: readonly string[];
  /** Absent unless nodes that are up have lost data that a group needs. A recovery names them, but keeps them. */
  readonly emptied?: Emptied;
}

/** The link to one peer. Optional fields are absent without a link driver, and null if the driver cannot measure them. */
export interface LinkStatus {
  readonly peer: string;
  readonly region: string;
  readonly connected: boolean;
  readonly suspected: boolean;
  readonly rttMs: number | null;
  /** Null if nothing was ever received from the peer. */
  readonly heardMsAgo: number | null;
  /** The peer's node key if it was learned through a join token; null if it is configured. */
  readonly learnedKey: string | null;
  readonly address?: string;
  readonly connectedMs?: number | null;
  readonly driver?: "udp" | "h2";
  /** Why this driver is in use. */
  readonly reason?: string;
  readonly lossRatio?: number | null;
  readonly mtuBytes?: number | null;
  readonly congestionWindowBytes?: number | null;
  /** Packets. */
  readonly retransmitted?: number | null;
  readonly lost?: number | null;
  /** Messages. */
  readonly sent?: number;
  readonly received?: number;
  readonly dropped?: number;
  readonly sentBytes?: number;
  readonly receivedBytes?: number;
  readonly queuedBytes?: number;
  readonly reconnects?: number;
  /** The state of the UDP path, also while HTTP/2 is in use. Null if UDP is not tried. */
  readonly udp?: {
    readonly state: "trying" | "open" | "failing";
    readonly failure: string | null;
    readonly failingMs: number | null;
    /** The largest datagram that arrived, and the smallest that did not. */
    readonly passedBytes: number | null;
    readonly stuckBytes: number | null;
  } | null;
}

export interface LinkReport {
  readonly node: string;
  /** The node's wall clock (RFC 3339), for estimating clock offsets. */
  readonly at: string;
  readonly links: readonly LinkStatus[];
  /** Since the node started. Null for a node without peers. */
  readonly counts: {
    readonly handshakes: number;
    readonly handshakesRefused: number;
    readonly datagramsIgnored: number;
  } | null;
  readonly position: Version;
}

/** `text` describes the event, so a reader need not know every kind. */
export type DescribedEvent = NodeEvent & { readonly text: string };

export interface EventsOptions extends AdminOptions {
  /** An event id. If the node does not retain that event, all retained events are returned. */
  readonly after?: string | undefined;
  readonly limit?: number | undefined;
}

export interface EventPage {
  /** Oldest first. */
  readonly events: readonly DescribedEvent[];
  /** Pass it as `after` to continue. */
  readonly next: string;
}

export interface Readiness {
  readonly ready: boolean;
  /** `reason` is empty for a check that passed. */
  readonly checks: readonly { readonly name: string; readonly ok: boolean; readonly reason: string }[];
}

export interface BackupOptions extends AdminOptions {
  /** Omits the groups that have no quorum instead of failing. */
  readonly partial?: boolean | undefined;
}

export interface RecoveryOptions extends AdminOptions {
  /** The regions or groups that only the lost nodes had. They continue empty: all their keys and logs are lost. */
  readonly giveUp?: readonly string[] | undefined;
}

/**
 * The methods that change the cluster. Except for `forceRecovery`, each resolves once the change is committed; the cluster
 * then carries it out, and `pending` lists what is left. All are safe to repeat. A change that would lose data or a quorum
 * throws `bad-request`.
 */
export interface AdminChanges {
  /** Inviting a name again invalidates its earlier invitation. */
  inviteNode(name: string, options?: InviteOptions): Promise<InviteResult>;
  /** Removes a node permanently. An unknown name is not an error. */
  removeNode(name: string, options?: ChangeOptions): Promise<ClusterConfig>;
  /** Transfers the node's votes and replicas to the node `by`, and removes it. */
  replaceNode(name: string, by: string, options?: ChangeOptions): Promise<ClusterConfig>;
  /** The node hands over the groups that it coordinates, and reports itself as not ready. */
  drainNode(name: string, options?: ChangeOptions): Promise<ClusterConfig>;
  undrainNode(name: string, options?: ChangeOptions): Promise<ClusterConfig>;
  /**
   * Gives a region, whose nodes have joined, a group and a key prefix. From then on the cluster chooses the group's acceptors
   * and learners. Needs all nodes upgraded.
   */
  addRegion(name: string, region: NewRegion, options?: ChangeOptions): Promise<ClusterConfig>;
  setRegion(name: string, update: RegionUpdate, options?: ChangeOptions): Promise<ClusterConfig>;
  /** Removes the region's policy and group, but not its nodes. An unknown name is not an error. */
  removeRegion(name: string, removal: RegionRemoval, options?: ChangeOptions): Promise<ClusterConfig>;
  /** The new group owns no keys. */
  addGroup(name: string, roles: GroupRoles, options?: ChangeOptions): Promise<ClusterConfig>;
  setGroup(name: string, update: GroupUpdate, options?: ChangeOptions): Promise<ClusterConfig>;
  /** The group must have no keys and no logs. An unknown name is not an error. */
  removeGroup(name: string, options?: ChangeOptions): Promise<ClusterConfig>;
  /** Moves a range, which must belong to one group, to `group` or to the region of that name. */
  moveKeys(group: string, range: MoveRange, options?: ChangeOptions): Promise<ClusterConfig>;
  /** Cancels every move to `group` that overlaps the range. Refused once the group may have accepted writes. */
  cancelMoves(group: string, range: MoveRange, options?: ChangeOptions): Promise<ClusterConfig>;
  /** Moves logs, with their queues, to `group` or to the region of that name. */
  moveLogs(group: string, logs: MovedLogs, options?: ChangeOptions): Promise<ClusterConfig>;
  /** Cancels every log move to `group` that overlaps `logs`. Logs that have finished copying stay there. */
  cancelLogMoves(group: string, logs: MovedLogs, options?: ChangeOptions): Promise<ClusterConfig>;
  /** Moves the keys from `key` to the end of its range to `group`. */
  splitKeys(key: string, group: string, options?: ChangeOptions): Promise<ClusterConfig>;
  /** Moves the range that starts at `key` to the group of the preceding range. */
  mergeKeys(key: string, options?: ChangeOptions): Promise<ClusterConfig>;
  /**
   * Makes the node the only acceptor of each group that has no quorum and of which it has the longest log. Writes that only
   * the `lost` nodes had are lost. Call it at every node that `recoveryStatus` names in `by`. Returns the forced groups.
   */
  forceRecovery(
    lost: readonly string[],
    options?: RecoveryOptions,
  ): Promise<{ readonly groups: readonly string[] }>;
  /** Removes the lost nodes from the configuration, once every group has a quorum again. */
  finishRecovery(lost: readonly string[], options?: RecoveryOptions): Promise<ClusterConfig>;
}

/** A record, so that the compiler reports a missing method. */
export const adminChanges: Readonly<Record<keyof AdminChanges, true>> = {
  inviteNode: true,
  removeNode: true,
  replaceNode: true,
  drainNode: true,
  undrainNode: true,
  addRegion: true,
  setRegion: true,
  removeRegion: true,
  addGroup: true,
  setGroup: true,
  removeGroup: true,
  moveKeys: true,
  cancelMoves: true,
  moveLogs: true,
  cancelLogMoves: true,
  splitKeys: true,
  mergeKeys: true,
  forceRecovery: true,
  finishRecovery: true,
};

export interface TokenTerms extends CredentialTerms {
  /** Instead of `expiresAtMs`: the time until the token expires. */
  readonly validMs?: number | undefined;
}

export interface IssuerTerms extends TokenTerms {
  /** The `iss` and `aud` claims of its JWTs. In a JWT without `aud`, `client_id` or else `azp` takes its place. */
  readonly iss: string;
  readonly aud: string;
  /** The URL of its key set: `https://`, or `http://` for a loopback address. Default: discovered from `iss`. */
  readonly jwks?: string | undefined;
  /** Instead of `jwks`: public keys. Each is a JWK, a JWKS, the JSON text of either, or a PEM key or certificate. */
  readonly keys?: readonly (string | object)[] | undefined;
  /** Such as `ES256`. Default: every supported public-key algorithm. */
  readonly algorithms?: readonly string[] | undefined;
  /** The longest time from `iat` to `exp`. Default: one hour. */
  readonly maxLifetimeMs?: number | undefined;
}

export interface IssuerOptions extends ChangeOptions {
  /** Replaces a credential of this name. Revoked subjects stay revoked. */
  readonly replace?: boolean | undefined;
}

export interface CreatedToken extends Identity {
  /** The secret. The cluster stores only its hash, so it cannot be shown again. Null for a dry run. */
  readonly token: string | null;
}

export interface ImportOptions extends ChangeOptions {
  /** What to do if a name belongs to a different credential. Default: throw `exists-differently`, and change nothing. */
  readonly existing?: "keep" | "replace" | undefined;
}

export interface ImportResult {
  /** The names of the credentials that were added or replaced. */
  readonly changed: readonly string[];
}

export interface RevokeOptions extends ChangeOptions {
  /** Keeps an issuer, and revokes the JWTs that it has issued to this subject so far, and those of the next 30 seconds. */
  readonly subject?: string | undefined;
}

export interface ListOptions extends AdminOptions {
  /** Reads the node's own replica, which needs no quorum and may be stale. */
  readonly local?: boolean | undefined;
}

export interface CredentialList {
  /** Stored in the cluster, by name. Pass them to `importCredentials` to restore them. */
  readonly credentials: readonly Credential[];
  /** Listed in this node's configuration. */
  readonly configured: readonly TokenCredential[];
}

export interface AuditOptions extends ListOptions {
  /** Default 100, at most 1 000. */
  readonly limit?: number | undefined;
  /** The id of the last record of the previous page. */
  readonly before?: string | undefined;
}

export interface AuditPage {
  /** Newest first. */
  readonly records: readonly AuditRecord[];
}

/** The methods that change credentials. Adding one needs a root token at the node, and all nodes upgraded. */
export interface CredentialChanges {
  /** The token works at every node immediately. Throws `exists-differently` if the name is taken. */
  createToken(name: string, terms: TokenTerms, options?: ChangeOptions): Promise<CreatedToken>;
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
  config(options?: AdminOptions): Promise<ClusterConfig>;
  recoveryStatus(options?: AdminOptions): Promise<RecoveryStatus>;
  links(options?: AdminOptions): Promise<LinkReport>;
  /** Which keys clients write through this node, from a sample. Empty while all nodes are in one region. */
  writes(options?: AdminOptions): Promise<WriteReport>;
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
