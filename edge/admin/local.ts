/** The administration interface of the node in this process. */
import { CarillonError } from "../../core/errors.ts";
import type { KeyRange } from "../../core/topology.ts";
import type { NodeView } from "../../core/view.ts";
import type { Carillon } from "../../services/api.ts";
import { effectsOf } from "../../services/call/effects.ts";
import { parseLogName } from "../../services/log/names.ts";
import type { LogSelection } from "../../services/log/selection.ts";
import { type Change, drainNode, removeNode, replaceNode, setGroup } from "../cluster/changes.ts";
import type { ClusterControl } from "../cluster/control.ts";
import { cancelMoves, mergeKeys, splitKeys, startMove } from "../cluster/keys.ts";
import { cancelLogMoves } from "../cluster/log_moves.ts";
import { prefixRange } from "../cluster/prefixes.ts";
import { setRegion } from "../cluster/regions/changes.ts";
import type { AuditTrail } from "../credentials/audit.ts";
import { describe, type NodeEvent } from "../health/event.ts";
import type { Events } from "../health/events.ts";
import type {
  AdminOptions,
  AdminService,
  AuditOptions,
  AuditPage,
  ChangeOptions,
  ClusterConfig,
  CreatedToken,
  Credential,
  CredentialList,
  DescribedEvent,
  EventPage,
  EventsOptions,
  GroupRoles,
  GroupUpdate,
  Identity,
  ImportOptions,
  ImportResult,
  InviteOptions,
  InviteResult,
  LinkReport,
  LinkStatus,
  ListOptions,
  MovedLogs,
  MoveRange,
  NewRegion,
  RecoveryOptions,
  RecoveryStatus,
  RegionRemoval,
  RegionUpdate,
  RevokeOptions,
  TokenTerms,
  WriteReport,
} from "./api.ts";
import { createToken, type CredentialSources, importCredentials, revokeCredential } from "./credentials.ts";
import { byPrefix, type WriteSample } from "./writes.ts";

/** Admission control does not limit followers, because events must stay readable on an overloaded node. */
const followersMax = 256;

/** The parts of a node that administration uses. */
export interface AdminSources extends CredentialSources {
  readonly audit: AuditTrail;
  /** Absent if the node is not part of a cluster. */
  readonly cluster?: ClusterControl;
  readonly carillon: Pick<Carillon, "status">;
  readonly view: () => NodeView;
  readonly events: Events;
  readonly writes?: { recent(): readonly WriteSample[] };
  readonly metrics?: {
    readonly links?: () => readonly (Partial<LinkStatus> & Pick<LinkStatus, "peer">)[];
    readonly linkCounts?: () => LinkReport["counts"];
    readonly learnedKey?: (peer: string) => string | null;
  };
}

/**
 * Changes are recorded in the `Effects` that their options carry, and stop when `signal` aborts. Each step of a change has
 * the store's default timeout; `timeoutMs` is left to the caller.
 */
export class LocalAdmin implements AdminService {
  readonly #sources: AdminSources;
  readonly #caller: Identity;

  constructor(sources: AdminSources, caller: Identity) {
    this.#sources = sources;
    this.#caller = caller;
  }

  whoami(): Promise<Identity> {
    return Promise.resolve(this.#caller);
  }

  async credentials({ local = false, signal }: ListOptions = {}): Promise<CredentialList> {
    const { credentials } = this.#sources;
    return { credentials: await credentials.list(local, signal), configured: credentials.configured };
  }

  async audit({ limit = 100, before, local = false, signal }: AuditOptions = {}): Promise<AuditPage> {
    return { records: await this.#sources.audit.list(limit, before, local, signal) };
  }

  createToken(name: string, terms: TokenTerms, options?: ChangeOptions): Promise<CreatedToken> {
    return createToken(this.#sources, name, terms, options);
  }

  importCredentials(credentials: readonly Credential[], options?: ImportOptions): Promise<ImportResult> {
    return importCredentials(this.#sources, credentials, options);
  }

  revokeCredential(name: string, options?: RevokeOptions): Promise<{ readonly existed: boolean }> {
    return revokeCredential(this.#sources, name, options);
  }

  config(): Promise<ClusterConfig> {
    return new Promise((resolve) => resolve(this.#control().config()));
  }

  async inviteNode(name: string, options: InviteOptions = {}): Promise<InviteResult> {
    const { region, link, http, dryRun = false } = options;
    const { config, invitation } = await this.#control(options).invite({ name, region, link, http }, dryRun);
    return { ...config, invitation };
  }

  removeNode(name: string, options?: ChangeOptions): Promise<ClusterConfig> {
    return this.#change(removeNode(name), options);
  }

  replaceNode(name: string, by: string, options?: ChangeOptions): Promise<ClusterConfig> {
    return this.#change(replaceNode(name, by), options);
  }

  drainNode(name: string, options?: ChangeOptions): Promise<ClusterConfig> {
    return this.#change(drainNode(name, true), options);
  }

  undrainNode(name: string, options?: ChangeOptions): Promise<ClusterConfig> {
    return this.#change(drainNode(name, false), options);
  }

  async addRegion(name: string, region: NewRegion, options: ChangeOptions = {}): Promise<ClusterConfig> {
    return await this.#control(options).addRegion(name, region, options.dryRun ?? false);
  }

  setRegion(name: string, update: RegionUpdate, options?: ChangeOptions): Promise<ClusterConfig> {
    return this.#change(setRegion(name, update), options);
  }

  async removeRegion(
    name: string,
    removal: RegionRemoval,
    options: ChangeOptions = {},
  ): Promise<ClusterConfig> {
    return await this.#control(options).removeRegion(name, removal, options.dryRun ?? false);
  }

  async addGroup(name: string, roles: GroupRoles, options: ChangeOptions = {}): Promise<ClusterConfig> {
    return await this.#control(options).addGroup(name, roles, options.dryRun ?? false);
  }

  setGroup(name: string, update: GroupUpdate, options?: ChangeOptions): Promise<ClusterConfig> {
    return this.#change(setGroup(name, update), options);
  }

  async removeGroup(name: string, options: ChangeOptions = {}): Promise<ClusterConfig> {
    return await this.#control(options).removeGroup(name, options.dryRun ?? false);
  }

  async moveKeys(group: string, range: MoveRange, options?: ChangeOptions): Promise<ClusterConfig> {
    const { from, to } = boundsOf(range);
    if (range.prefix !== undefined) {
      return await this.#control(options ?? {}).movePrefix(range.prefix, group, options?.dryRun ?? false);
    }
    return await this.#change(startMove(from, to, group), options);
  }

  async cancelMoves(group: string, range: MoveRange, options?: ChangeOptions): Promise<ClusterConfig> {
    const { from, to } = boundsOf(range);
    return await this.#change(cancelMoves(from, to, group), options);
  }

  async moveLogs(group: string, logs: MovedLogs, options: ChangeOptions = {}): Promise<ClusterConfig> {
    return await this.#control(options).moveLogs(
      selectionOf(logs),
      logs.source,
      group,
      options.dryRun ?? false,
    );
  }

  async cancelLogMoves(group: string, logs: MovedLogs, options?: ChangeOptions): Promise<ClusterConfig> {
    return await this.#change(cancelLogMoves(selectionOf(logs), group, logs.source), options);
  }

  splitKeys(key: string, group: string, options?: ChangeOptions): Promise<ClusterConfig> {
    return this.#change(splitKeys(key, group), options);
  }

  mergeKeys(key: string, options?: ChangeOptions): Promise<ClusterConfig> {
    return this.#change(mergeKeys(key), options);
  }

  async recoveryStatus(): Promise<RecoveryStatus> {
    const control = this.#control();
    await control.surveyLosses();
    const emptied = control.emptied();
    return {
      losses: control.losses(),
      silent: control.silent(),
      ...(emptied.nodes.length > 0 || emptied.changing !== undefined) && { emptied },
    };
  }

  async forceRecovery(
    lost: readonly string[],
    options?: RecoveryOptions,
  ): Promise<{ readonly groups: readonly string[] }> {
    return { groups: await this.#control(options).recover(lost, options?.giveUp) };
  }

  async finishRecovery(lost: readonly string[], options?: RecoveryOptions): Promise<ClusterConfig> {
    const control = this.#control(options);
    return await (options?.giveUp === undefined
      ? control.removeLost(lost)
      : control.giveUp(lost, options.giveUp));
  }

  async links(): Promise<LinkReport> {
    const { carillon, view, now, metrics, cluster } = this.#sources;
    await cluster?.surveyRegions();
    const { node, nodes, position } = await carillon.status();
    const peers = new Map(view().peers.map((peer) => [peer.node, peer]));
    const drivers = new Map((metrics?.links?.() ?? []).map((link) => [link.peer, link]));
    const links = nodes.filter(({ name }) => name !== node).map(({ id, name, region, connected, rttMs }) => {
      const peer = peers.get(id);
      const link = drivers.get(name);
      const wasSeen = peer !== undefined && Number.isFinite(peer.lastSeenAt);
      return {
        ...link,
        peer: name,
        region,
        connected: link === undefined ? connected : link.connectedMs !== null,
        // The driver's value is more accurate: heartbeats also wait for the event loops of both nodes.
        rttMs: link?.rttMs ?? rttMs,
        suspected: peer?.suspected ?? false,
        learnedKey: metrics?.learnedKey?.(name) ?? null,
        heardMsAgo: wasSeen ? Math.max(0, Math.round(now().mono - peer.lastSeenAt)) : null,
      };
    });
    return {
      node,
      at: new Date(this.#sources.platform.clock.unixMs()).toISOString(),
      links,
      counts: metrics?.linkCounts?.() ?? null,
      position,
    };
  }

  async writes(): Promise<WriteReport> {
    const { carillon, cluster, writes } = this.#sources;
    const { node } = await carillon.status();
    return { node, prefixes: cluster && writes ? byPrefix(writes.recent(), cluster.groupsOfKeys()) : [] };
  }

  events({ after, limit }: EventsOptions = {}): Promise<EventPage> {
    const { events } = this.#sources;
    const page = events.after(after ?? null).slice(0, limit);
    return Promise.resolve({ events: page.map(described), next: page.at(-1)?.id ?? events.last });
  }

  /** Throws `overloaded` when it is called, so that an adapter can refuse before it starts a stream. */
  followEvents(
    { after, signal }: Pick<EventsOptions, "after" | "signal"> = {},
  ): AsyncIterable<DescribedEvent> {
    const { events } = this.#sources;
    if (events.listeners >= followersMax) {
      throw new CarillonError(
        "overloaded",
        `Cannot follow the events: ${followersMax} clients already do`,
        { retryable: true },
      );
    }
    return follow(events, after ?? null, signal ?? new AbortController().signal);
  }

  async #change(change: Change, options: ChangeOptions = {}): Promise<ClusterConfig> {
    return await this.#control(options).change(change, options.dryRun ?? false);
  }

  #control(options?: AdminOptions): ClusterControl {
    const { cluster } = this.#sources;
    if (cluster !== undefined) return cluster.recording(effectsOf(options), options?.signal);
    throw new CarillonError("config", "Cannot change the cluster: this node is not part of one");
  }
}

function boundsOf({ from, to, prefix }: MoveRange): KeyRange {
  if (prefix === undefined) return { from: from ?? "", to: to ?? null };
  if (!from && (to ?? null) === null) return prefixRange(prefix);
  throw new CarillonError(
    "bad-request",
    "Cannot use a prefix together with from or to: give one or the other",
    {
      facts: { parameter: "prefix" },
    },
  );
}

function selectionOf({ name, prefix }: MovedLogs): LogSelection {
  if (name === undefined) return { prefix: prefix ?? "" };
  if (prefix === undefined) return { name: parseLogName(name) };
  throw new CarillonError("bad-request", "Cannot use a name together with a prefix: give one or the other", {
    facts: { parameter: "prefix" },
  });
}

async function* follow(
  events: Events,
  after: string | null,
  signal: AbortSignal,
): AsyncGenerator<DescribedEvent> {
  for await (const event of events.follow(after, signal)) yield described(event);
  throw new CarillonError("cancelled", "Cannot follow the events: the caller cancelled the request");
}

function described(event: NodeEvent): DescribedEvent {
  return { ...event, text: describe(event) };
}
