/**
 * The boundary between protocol adapters and a node. An adapter is given an `Access` and nothing else of the node:
 * `authenticate` is its only way to data, and the other members are public information, or serve `?node=`.
 */
import type { NodeId, Now, Stamp } from "../../core/ids.ts";
import { metaId, type NodeSpec } from "../../core/topology.ts";
import type { Carillon, Version } from "../../services/api.ts";
import { learnOfClosings } from "../../services/dispatch/restore_dispatcher.ts";
import { defaultServiceLimits, type ServiceLimits } from "../../services/limits.ts";
import type { Services } from "../../services/services.ts";
import { Hash } from "../../services/memory/hash.ts";
import type { AdminSources } from "../admin/local.ts";
import type { ClusterControl } from "../cluster/control.ts";
import { Events } from "../health/events.ts";
import { clusterMs, shiftMs, timeAt } from "../health/health.ts";
import { notSent } from "../requests/failure.ts";
import type { Outgoing } from "../requests/send.ts";
import { unixMillis } from "../runtime.ts";
import { AuditTrail } from "../security/credentials/audit.ts";
import { CredentialStore } from "../security/credentials/store.ts";
import type { Platform, Timers } from "../util/timer.ts";
import { Admission } from "./admission.ts";
import { Authenticator, type Verifier } from "./authenticator.ts";
import { callerBackends } from "./backends.ts";
import { backupFiles } from "./backups.ts";
import type { Caller } from "./caller.ts";
import { visibleBlocked } from "./filters.ts";
import { loopRequest } from "../formats/hints.ts";
import { Hints } from "./hints.ts";
import { Horizons } from "./horizon.ts";
import { MainWriters } from "./main_writers.ts";
import type { KeySamples } from "./key_samples.ts";
import { Latency } from "./latency.ts";
import type { Need } from "./needs.ts";
import type { Stages } from "./pipeline.ts";
import { byGrants, type Policy } from "./policy.ts";
import { type Check, liveness, type Readiness, readiness } from "./probes.ts";
import { Quotas } from "./quotas.ts";
import { RecordHolders } from "./record_holders.ts";
import { Session } from "./session.ts";
import { rootHolder } from "./share.ts";
import { stallCheck } from "./stall_check.ts";
import type { NodeFigures, Telemetry } from "./telemetry.ts";
import { Tokens } from "./tokens.ts";

/** The node behind the boundary. `edge/node` provides it, and so do tests. */
export interface AccessOptions extends NodeFigures {
  readonly platform: Platform;
  readonly carillon:
    & Pick<Services, "kv" | "log">
    & Pick<Carillon, "logs" | "append" | "multicast" | "deliveries" | "status">
    & Pick<Services, "commit" | "commands" | "linearizablePosition" | "snapshot" | "backup" | "inventory">
    & Partial<Pick<Services, "rangeSizes" | "restoreGate" | "forRestore">>
    & Partial<Pick<Services, "context" | "clientOrder">>;
  /** The furthest position that any replica of this node has applied. */
  readonly position: () => Version;
  /** Absent if the node is not part of a cluster. */
  readonly cluster?: ClusterControl;
  readonly events?: Events;
  readonly limits?: Partial<ServiceLimits>;
  /** Default: none, so callers need no token. */
  readonly tokens?: Tokens;
  /** Default: none, and none can be stored. */
  readonly credentials?: CredentialStore;
  /** Default: JWTs are refused. */
  readonly verifier?: Verifier;
  /** Default: records are not stored. */
  readonly audit?: AuditTrail;
  /** Default: a caller may do what its grants cover. */
  readonly policy?: Policy;
  /** Shared by everything that serves this node. */
  readonly admission?: Admission;
  /** Default: keys are not sampled. */
  readonly samples?: KeySamples;
  /** Requests that take this long are reported as events. Default: none are. */
  readonly slowRequestMs?: number;
  /** True once the node is shutting down. */
  readonly draining?: () => boolean;
  /** The members of the cluster. Default: only this node. */
  readonly nodes?: readonly Peer[];
  /** The same at nodes that know the same members. */
  readonly fingerprint?: () => string;
  readonly clusterId?: () => string | undefined;
  /** See `PeerRequests.send`. Default: this node has no links. */
  readonly sendToNode?: SendToNode;
  readonly quotaStore?: AdminSources["quotaStore"];
  readonly balance?: AdminSources["balance"];
  readonly unmet?: AdminSources["unmet"];
  readonly checkBackups?: AdminSources["checkBackups"];
}

type Peer = Pick<NodeSpec, "id" | "name" | "http"> & Partial<Pick<NodeSpec, "region">>;

export type SendToNode = (node: NodeId, path: string, outgoing: Outgoing) => Promise<Response>;

export interface Credentials {
  /** Null if none was sent. */
  readonly token: string | null;
  /** Where the protocol carries the token, for the error about a missing token. */
  readonly tokenField: string;
  /** The request belongs to a restore. With the right `admin`, it may use closed data and exceed quotas. */
  readonly isRestore?: boolean;
  /** Returns the client's IP address, if that is known. It grants nothing, and only keeps floods from other callers. */
  readonly address?: () => string | null;
}

export class Access {
  readonly nodeName: string;
  readonly version: string;
  readonly runtime: string;
  readonly limits: ServiceLimits;
  /** For shedding load before authentication. Requests are admitted through their session. */
  readonly admission: Pick<
    Admission,
    | "callsPerBatch"
    | "full"
    | "hasReserveFor"
    | "isFull"
    | "count"
    | "readers"
    | "refusal"
    | "refuse"
    | "room"
  >;
  readonly position: () => Version;
  readonly now: () => Now;
  readonly clock: Timers;
  readonly entropy: () => number;
  /** Unlike `now`, right even if this node's wall clock is not. */
  readonly time = (): ReturnType<typeof timeAt> => timeAt(this.now().wall, this.#node.health);
  readonly isDraining: () => boolean;
  readonly sendToNode: SendToNode;
  /** Adapters report each request here when it has ended. */
  readonly latency: Latency;
  readonly #node: AccessOptions;
  readonly #stages: Stages;
  readonly #restoreStages: Stages;

  constructor(node: AccessOptions) {
    const { clock, entropy } = node.platform;
    const { nodeName, tokens = new Tokens(), policy = byGrants, admission = new Admission(clock) } = node;
    const { credentials = new CredentialStore(clock), verifier } = node;
    this.#node = node;
    this.nodeName = nodeName;
    this.version = node.version;
    this.runtime = node.runtime ?? "";
    this.limits = { ...defaultServiceLimits, ...node.limits };
    this.admission = admission;
    this.position = node.position;
    this.now = node.now;
    this.clock = clock;
    this.entropy = entropy;
    this.isDraining = node.draining ?? (() => false);
    this.sendToNode = node.sendToNode ?? (() => Promise.reject(notSent("this node has no links")));
    const latency = this.latency = new Latency({
      slowMs: node.slowRequestMs ?? 0,
      isStalled: stallCheck(clock, node.view),
      groupName: (group) => node.names.group(group),
      tell: (event) => node.events?.tell(event),
    });
    const quotas = new Quotas(clock, credentials);
    const { samples = null } = node;
    const recordHolders = new RecordHolders(credentials);
    const nowMs = (): number => unixMillis(this.time().time);
    const horizons = new Horizons({ context: node.carillon.context, credentials, policy, nowMs });
    const shared = {
      admission,
      quotas,
      tokens,
      credentials,
      policy,
      samples,
      latency,
      recordHolders,
      horizons,
    };
    const writers = new MainWriters();
    this.#stages = {
      nodeName,
      limits: this.limits,
      authenticator: new Authenticator({
        clock,
        tokens,
        credentials,
        verifier,
        restoreRefusal: () => node.carillon.restoreGate?.refusal(metaId, () => "verify this token") ?? null,
        nowMs,
      }),
      quotas,
      policy,
      admission,
      isDraining: this.isDraining,
      isUpgraded: () => node.carillon.context?.upgraded.isFinished === true,
      samples,
      recordHolders,
      horizons,
      backendOf: backends(node, shared),
      hintsFor(caller, asked) {
        const { context } = node.carillon;
        if (!context || !context.peers.isNeeded && !asked.startsWith(loopRequest)) return null;
        return new Hints(context, policy, caller, asked, writers);
      },
    };
    const carillon = { ...node.carillon, ...node.carillon.forRestore };
    this.#restoreStages = { ...this.#stages, backendOf: backends({ ...node, carillon }, shared) };
  }

  /**
   * Returns a promise only for a token that this node has not verified yet, or for a restore. Throws `unauthenticated`, or an
   * error that is retryable if the node cannot tell.
   */
  authenticate(
    { token, tokenField, isRestore, address }: Credentials,
  ): Session | Promise<Session> {
    const session = this.#sessionOf(
      this.#stages.authenticator.identify(token, tokenField, address),
      isRestore,
    );
    if (this.requiresToken) return session;
    return session instanceof Session
      ? withUncheckedToken(session, token)
      : session.then((session) => withUncheckedToken(session, token));
  }

  /**
   * Like `authenticate`, for a client whose verified certificate names a credential, or `root`. `rootToken` stands
   * in for the token that it does not have.
   */
  authenticateCertified(name: string, rootToken: string): Session | Promise<Session> {
    return this.#sessionOf(this.#stages.authenticator.certify(name, rootToken));
  }

  #sessionOf(
    caller: Caller | Promise<Caller>,
    isRestore = false,
  ): Session | Promise<Session> {
    if (caller instanceof Promise) {
      return caller.then((caller) => this.#sessionOf(caller, isRestore));
    }
    if (isRestore && this.#stages.policy.allows(caller, { resource: "cluster", right: "admin" })) {
      const { context } = this.#node.carillon;
      const begin = (): Session =>
        new Session(this.#favoursRestores ? this.#restoreStages : this.#stages, caller);
      return (context && learnOfClosings(context))?.then(begin) ?? begin();
    }
    return new Session(this.#stages, caller);
  }

  /** While this is false, a restore's calls are like any others. */
  get #favoursRestores(): boolean {
    const { restoreGate, context } = this.#node.carillon;
    return restoreGate?.isActive === true || context?.quotas.isActive === true;
  }

  /** Whether a full node still admits the bearer of this token. It verifies no token that it has not seen. */
  hasReserveFor(token: string | null): boolean {
    const caller = this.#stages.authenticator.peek(token);
    return caller !== null && this.admission.hasReserveFor(caller.holder ?? rootHolder);
  }

  get requiresToken(): boolean {
    return this.#stages.authenticator.requiresToken;
  }

  /** Whether the bearer of this token has all rights here. */
  isRoot(token: string | null): boolean {
    const { tokens } = this.#node;
    return tokens === undefined || tokens.none || tokens.accepts(token);
  }

  nameOf(node: NodeId): string {
    return this.#node.names.node(node);
  }

  /** Names and addresses, for requests that name their node. */
  get nodes(): readonly Peer[] {
    return this.#node.nodes ?? [];
  }

  /** By this, a client recognizes its cluster. It is a hash, because probes need no token. */
  get identity(): string | undefined {
    const id = this.#node.clusterId?.();
    return id && new Hash().text(id).digest();
  }

  /** A client spreads only over nodes for which both are the same. Undefined if this node is alone. */
  get location(): { readonly cluster: string; readonly region: string } | undefined {
    if (this.nodes.length < 2) return undefined;
    const cluster = this.#node.fingerprint?.();
    const region = this.nodes.find(({ name }) => name === this.nodeName)?.region;
    return cluster === undefined || region === undefined ? undefined : { cluster, region };
  }

  /** This node's hybrid clock, which dates the writes that `?node=` forwards. */
  stamp(): Stamp | undefined {
    return this.#node.carillon.context?.orderer.multiGroup.clock().stamp;
  }

  /** For the writes of authenticated callers. */
  get clientOrder(): Services["clientOrder"] | undefined {
    return this.#node.carillon.clientOrder;
  }

  /** Whether an operator has drained this node. It still serves the requests that reach it. */
  get isDrained(): boolean {
    return this.#node.cluster?.isDrained ?? false;
  }

  liveness(): readonly Check[] {
    return liveness(this.#node);
  }

  /** Needs no token. The names of blocked keys and logs are user data, so only an observer that may read them sees them. */
  async readiness(token: string | null): Promise<Readiness> {
    const status = await this.#node.carillon.status();
    const { authenticator, policy } = this.#stages;
    const caller = authenticator.peek(token);
    const observes = caller !== null && policy.allows(caller, { resource: "cluster", right: "observe" });
    const allows = (need: Need): boolean => observes && policy.allows(caller, need);
    return readiness(this.#node, status, {
      isDraining: this.isDraining(),
      filter: (blocked) => visibleBlocked(allows, blocked),
    });
  }

  /** Whether the readiness probe of a pod fails. It passes at an unready node that some group cannot spare. */
  async failsPodProbe({ checks }: Readiness): Promise<boolean> {
    const isEnding = this.isDraining() || this.liveness().some(({ ok }) => !ok);
    const condition = isEnding ? "ending" : checks.every(({ ok }) => ok) ? "ready" : "unready";
    return await this.#node.cluster?.stops.failsPodProbe(condition) ?? condition !== "ready";
  }

  /** The name of a group, for the examples in an API description. */
  async exampleGroup(): Promise<string> {
    const { groups } = await this.#node.carillon.status();
    return groups.find(({ spans }) => spans.length === 0)?.name ?? "main";
  }
}

type Shared =
  & Pick<Stages, "admission" | "quotas" | "policy" | "samples" | "horizons">
  & Required<Pick<Stages, "recordHolders">>
  & Pick<Access, "latency">
  & Required<Pick<AccessOptions, "tokens" | "credentials">>;

function backends(
  node: AccessOptions,
  { admission, quotas, policy, tokens, credentials, samples, latency, recordHolders, horizons }: Shared,
): Stages["backendOf"] {
  const { carillon, nodeName, version, runtime = "", view, now, names, metrics = {}, health = {} } = node;
  const { platform, cluster, events = new Events(platform.clock, nodeName) } = node;
  const { audit = new AuditTrail({ platform, kv: null, nodeName }) } = node;
  const telemetry = (): Telemetry => ({
    ...{ nodeName, version, runtime, view, now, names, metrics, health },
    invited: cluster?.invited ?? [],
    admission: admission.stats(),
    shares: admission.shares(),
    recordHolder: (number) => recordHolders.find(number),
    credentials: quotas.usage,
    eventCounts: events.counts,
    latency: [...latency.series],
    failedRequests: latency.failed,
  });
  const data: Parameters<typeof callerBackends>[0] = {
    ...carillon,
    backup: backupFiles((options) => carillon.backup(options), () => clusterMs(now().wall, health), {
      cluster,
      credentials,
      quotaStore: node.quotaStore,
    }, () => shiftMs(health)),
    telemetry: () => Promise.resolve(telemetry()),
  };
  const sources = {
    platform,
    carillon,
    view,
    now,
    health,
    events,
    metrics,
    tokens,
    credentials,
    audit,
    samples,
    quotaStore: node.quotaStore,
    balance: node.balance,
    unmet: node.unmet,
    checkBackups: node.checkBackups,
    ...cluster && { cluster },
  };
  return callerBackends(data, sources, policy, horizons);
}

function withUncheckedToken(session: Session, token: string | null): Session {
  session.trail.uncheckedToken = token ?? "";
  return session;
}
