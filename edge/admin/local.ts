/** The administration interface of the node in this process. */
import { CarillonError } from "../../core/errors.ts";
import type { KeyRange } from "../../core/topology.ts";
import type { NodeView } from "../../core/view.ts";
import type { Carillon } from "../../services/api.ts";
import type { RangeSize } from "../../services/dispatch/gather/sizes.ts";
import { effectsOf } from "../../services/call/effects.ts";
import {
  lacksSeparator,
  refuseNeighbours,
  refuseWildcard,
} from "../../services/call/arguments/neighbours.ts";
import { parseLogName } from "../../services/log/names.ts";
import type { LogSelection } from "../../services/log/selection.ts";
import { unclearArgument } from "../../services/machines/destructive.ts";
import type { Change } from "../cluster/document/change.ts";
import { drainNode, removeNode, replaceNode, setGroup } from "../cluster/changes/membership.ts";
import type { ClusterControl } from "../cluster/control.ts";
import { mergeKeys } from "../cluster/changes/keys.ts";
import { prefixRange } from "../cluster/document/prefixes.ts";
import {
  cancelByOperator,
  cancelLogsByOperator,
  splitByOperator,
} from "../cluster/changes/regions/targets.ts";
import { endsHistory } from "../cluster/status/move_status.ts";
import { setRegion } from "../cluster/changes/regions/changes.ts";
import type { AuditTrail } from "../security/credentials/audit.ts";
import { describe, type NodeEvent } from "../health/event.ts";
import type { Events } from "../health/events.ts";
import type {
  AdminOptions,
  AdminService,
  BackupCheck,
  BalanceReport,
  ChangeOptions,
  ClusterConfig,
  DescribedEvent,
  Identity,
  LinkReport,
  LinkStatus,
  MovedLogs,
  MoveRange,
  UnmetList,
} from "./api.ts";
import { withErasure } from "./erasure.ts";
import { createToken, type CredentialSources, importCredentials, revokeCredential } from "./credentials.ts";
import { quotaAdmin, type QuotaSources } from "./quotas.ts";
import { byPrefix, type KeySample, usageOf } from "./usage.ts";
import type { Actor } from "../cluster/rules/rule.ts";
import type { MoveOptions } from "./arguments.ts";

/** Admission control does not limit followers, because events must stay readable on an overloaded node. */
const followersMax = 256;

/** The parts of a node that administration uses. */
export interface AdminSources extends CredentialSources, QuotaSources {
  readonly audit: AuditTrail;
  /** Absent if the node is not part of a cluster. */
  readonly cluster?: ClusterControl;
  readonly carillon: Pick<Carillon, "status"> & Partial<Pick<Carillon, "kv">> & {
    rangeSizes?(): readonly RangeSize[];
  };
  readonly view: () => NodeView;
  readonly events: Events;
  /** Undefined without scheduled backups. */
  readonly checkBackups?: (() => Promise<Omit<BackupCheck, "node">> | undefined) | undefined;
  readonly balance?: ((signal: AbortSignal | undefined) => Promise<BalanceReport[]>) | undefined;
  readonly unmet?: ((signal: AbortSignal | undefined) => Promise<UnmetList>) | undefined;
  readonly samples?: { recent(): readonly KeySample[] } | null;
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
export function localAdmin(sources: AdminSources, caller: Identity): AdminService {
  const control = (options?: AdminOptions): ClusterControl => {
    if (sources.cluster !== undefined) return sources.cluster.recording(effectsOf(options), options?.signal);
    throw new CarillonError("config", "Cannot change the cluster: this node is not part of one");
  };
  const change = async (wanted: Change, options?: ChangeOptions): Promise<ClusterConfig> =>
    await control(options).change(wanted, isDry(options));
  const changeNodes = async (
    names: string,
    wanted: Change,
    options?: ChangeOptions,
  ): Promise<ClusterConfig> => await change(await control().stops.withHosts(names, wanted), options);
  return {
    whoami: () => Promise.resolve(caller),
    async credentials({ local = false, signal } = {}) {
      const { credentials } = sources;
      return { credentials: await credentials.list(local, signal), configured: credentials.configured };
    },
    async audit({ limit = 100, before, local = false, signal } = {}) {
      return { records: await sources.audit.list(limit, before, local, signal) };
    },
    createToken: (name, terms, options) => createToken(sources, name, terms, options),
    importCredentials: (credentials, options) => importCredentials(sources, credentials, options),
    revokeCredential: (name, options) => revokeCredential(sources, name, options),
    ...quotaAdmin(sources),

    config: async () => await control().currentConfig(),
    async inviteNode(name, options = {}) {
      const { region, link, http } = options;
      const { config, invitation } = await control(options).invite(
        { name, region, link, http },
        isDry(options),
      );
      return { ...config, invitation };
    },
    removeNode: (name, options) => changeNodes(name, removeNode(name), options),
    replaceNode: (name, by, options) => change(replaceNode(name, by), options),
    drainNode: (name, options) => changeNodes(name, drainNode(name, true), options),
    undrainNode: (name, options) => changeNodes(name, drainNode(name, false), options),
    mayStop: async (name) => await control().stops.mayStop(name),
    addRegion: async (name, region, options) =>
      await control(options).addRegion(name, region, isDry(options)),
    setRegion: (name, update, options) => change(setRegion(name, update), options),
    removeRegion: async (name, removal, options) =>
      await control(options).removeRegion(name, removal, isDry(options)),
    addGlobal: async (prefix, global = {}, options) =>
      await control(options).addGlobal(prefix, global, isDry(options)),
    removeGlobal: async (prefix, removal = {}, options) => {
      if (prefix === undefined && !removal.all) {
        throw unclearArgument("prefix", "it is missing; give one, or `all`");
      }
      return await control(options).removeGlobal(prefix ?? "", removal, isDry(options));
    },
    addGroup: async (name, roles, options) => await control(options).addGroup(name, roles, isDry(options)),
    addGroups: async (groups, options) => await control(options).addGroups(groups, isDry(options)),
    setGroup: (name, update, options) => change(setGroup(name, update), options),
    removeGroup: async (name, options) => await control(options).removeGroup(name, isDry(options)),

    async moveKeys(group, range, options) {
      const { from, to } = boundsOf(range);
      if (range.prefix === undefined) {
        return await control(options).moveKeys(
          { from, to },
          group,
          isDry(options),
          options?.pin,
          moverOf(options),
        ).then((config) => withErasure(config, { keys: { from, to } }, group, isDry(options)));
      }
      const { prefix } = range;
      const move = (dryRun: boolean): Promise<ClusterConfig> =>
        control(options).movePrefix(prefix, group, dryRun, options?.pin, moverOf(options));
      const advice = "give their range: from and to, or in the CLI --from and --before";
      refuseWildcard("move these keys", prefix, advice);
      // Only a move out of a region harms a neighbour. Without a separator, as in "m", a prefix divides the key space.
      if (
        /[/:]/.test(prefix) && lacksSeparator(prefix) && endsHistory(await move(true), prefixRange(prefix))
      ) {
        refuseNeighbours("move these keys out of their region", range, undefined, advice);
      }
      return await withErasure(await move(isDry(options)), { prefix }, group, isDry(options));
    },
    cancelMoves: async (group, range, options) =>
      await change(cancelByOperator(boundsOf(range), group), options),
    moveLogs: async (group, logs, options) =>
      await control(options).moveLogs(
        selectionOf(logs),
        logs.source,
        group,
        isDry(options),
        options?.pin,
        moverOf(options),
      ).then((config) =>
        withErasure(config, { logs: selectionOf(logs), source: logs.source }, group, isDry(options))
      ),
    cancelLogMoves: async (group, logs, options) =>
      await change(cancelLogsByOperator(selectionOf(logs), group, logs.source), options),
    splitKeys: (key, group, options) => change(splitByOperator(key, group), options),
    mergeKeys: (key, options) => change(mergeKeys(key), options),

    async recoveryStatus() {
      const { recovery } = control();
      await recovery.surveyLosses();
      const diagnosis = await recovery.diagnosis();
      const emptied = recovery.emptied();
      const silent = recovery.silent();
      const { forced, removed, contested } = recovery.earlierSteps();
      return {
        losses: recovery.losses(),
        silent,
        ...diagnosis.kind !== "none" && { diagnosis },
        ...forced.length > 0 && { forced },
        ...contested.length > 0 && { contested },
        ...silent.length + emptied.nodes.length > 0 && removed && { removed },
        ...(emptied.nodes.length > 0 || emptied.changing !== undefined) && { emptied },
      };
    },
    forceRecovery: async (lost, options) => ({
      groups: await control(options).recovery.recover(lost, options?.giveUp),
    }),
    finishRecovery: async (lost, options) =>
      await control(options).recovery.finishRecovery(lost, options?.giveUp, options?.restoring),
    abandonRecovery: async (options) => await control(options).recovery.abandonRecovery(),
    check: async (options) => await control(options).check(),
    async announceRestore(options) {
      await control(options).announceRestore(options?.replaces);
      return { announced: true };
    },
    beginRestore: async (backup, options) => await control(options).beginRestore(backup, options?.groups),
    finishRestore: async (options) => await control(options).finishRestore(options?.groups),
    finishUpgrade: async (options) => ({
      commandLevel: await control(options).finishUpgrade(options?.lost ?? []),
    }),
    repair: async (options) => await control(options).repair(),

    async checkBackups() {
      const { node } = await sources.carillon.status();
      return { node, to: null, error: null, warnings: [], ...await sources.checkBackups?.() };
    },
    links: () => linkReport(sources),
    async writes() {
      const { carillon, cluster, samples } = sources;
      const { node, nodes } = await carillon.status();
      if (!cluster || nodes.every(({ region }) => region === nodes[0]!.region)) return { node, prefixes: [] };
      return { node, prefixes: byPrefix(samples?.recent() ?? [], cluster.groupsOfKeys()) };
    },
    async usage() {
      const { carillon, samples } = sources;
      const { node } = await carillon.status();
      return { node, ...usageOf(samples?.recent() ?? [], carillon.rangeSizes?.() ?? []) };
    },
    balance: async (options) => await sources.balance?.(options?.signal) ?? [],
    unmet: async (options) =>
      await sources.unmet?.(options?.signal) ?? { unmet: [], omitted: 0, unasked: [] },
    events({ after, limit } = {}) {
      const page = sources.events.after(after ?? null).slice(0, limit);
      return Promise.resolve({ events: page.map(described), next: page.at(-1)?.id ?? sources.events.last });
    },
    // Throws `overloaded` when it is called, so that an adapter can refuse before it starts a stream.
    followEvents({ after, signal } = {}) {
      if (sources.events.listeners >= followersMax) {
        throw new CarillonError(
          "overloaded",
          `Cannot follow the events: ${followersMax} clients already do`,
          { retryable: true },
        );
      }
      return follow(sources.events, after ?? null, signal ?? new AbortController().signal);
    },
  };
}

function moverOf(options: MoveOptions | undefined): Actor {
  return options?.restores ? "restore" : "operator";
}

function isDry(options: ChangeOptions | undefined): boolean {
  return options?.dryRun ?? false;
}

async function linkReport(sources: AdminSources): Promise<LinkReport> {
  const { carillon, view, now, metrics, cluster } = sources;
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
    at: new Date(sources.platform.clock.unixMs()).toISOString(),
    links,
    counts: metrics?.linkCounts?.() ?? null,
    position,
  };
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
