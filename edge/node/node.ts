/** A complete node in this process: starts its components, serves clients, and shuts down in the right order. */
import { CarillonError } from "../../core/errors.ts";
import { metaId } from "../../core/topology.ts";
import type { Carillon, ClusterStatus, DeliveryEvent, Extensions } from "../../services/api.ts";
import { checkDuration } from "../../services/call/arguments/duration.ts";
import type { Services } from "../../services/services.ts";
import { Access, type AccessOptions } from "../access/access.ts";
import { Admission, limitsWithin } from "../access/admission.ts";
import { KeySamples } from "../access/key_samples.ts";
import { adminGrants } from "../access/rights.ts";
import { Tokens } from "../access/tokens.ts";
import type { Admin } from "../admin/api.ts";
import { audited } from "../admin/audited.ts";
import { localErasure } from "../admin/erasure.ts";
import { localAdmin } from "../admin/local.ts";
import { auditedKv } from "../admin/audited_kv.ts";
import { inProcessAdmin } from "../client/admin.ts";
import type { ClusterDocument } from "../cluster/document/document.ts";
import { formatAddress, isLoopback } from "../config/read.ts";
import type { Happening } from "../health/event.ts";
import { Events } from "../health/events.ts";
import { clusterMs, type NodeHealth } from "../health/health.ts";
import { Observer } from "../health/observer.ts";
import { nameOf } from "../health/status.ts";
import { embeddedAdmin } from "../library/embedded_admin.ts";
import { checkedInventory } from "../library/inventory.ts";
import { TrackedSession } from "../library/sessions.ts";
import { keyText } from "../network/link/keys/key.ts";
import { type App, createApp } from "../protocols/http/app.ts";
import type { HttpOptions } from "../protocols/http/context.ts";
import { type HttpServer, type Runtime, wallMicros } from "../runtime.ts";
import { isTokenLent } from "../requests/next_hop.ts";
import { rootName, type TokenCredential } from "../security/credentials/record.ts";
import { Checkpoints } from "../storage/checkpoints/checkpoints.ts";
import { sleep } from "../util/timer.ts";
import { version } from "../version.ts";
import { backupState, type NodeBackups } from "./services/backups.ts";
import { ClusterAgent } from "./cluster_agent.ts";
import { drainRequests } from "./ports/drain.ts";
import { type EtcdServer, openEtcdPort } from "./ports/etcd_port.ts";
import { staggered } from "./memory/gc.ts";
import { healthOf } from "./monitoring/health.ts";
import { HistoryKeeper } from "./disk/history.ts";
import { HistoryForPeers } from "./disk/history_for_peers.ts";
import { openHttpPort, sharedByApps } from "./ports/http_port.ts";
import type { OwnIdentity } from "./membership/identity.ts";
import { NodeMemory } from "./memory/memory.ts";
import { metricsOf } from "./monitoring/metrics.ts";
import type { Components, Internals } from "./open.ts";
import type { LocalCarillon, NodeOptions, PublicKeys } from "./options.ts";
import { OwnStatus } from "./monitoring/own_status.ts";
import { Poller } from "./monitoring/poller.ts";
import type { ResolvedOptions } from "./resolve.ts";
import { NodeSecurity } from "./services/security.ts";
import type { ServedCertificate } from "./ports/served_certificate.ts";
import { servicesOf } from "./services/services.ts";
import type { RunningNode } from "./start_node.ts";
import { embeddedTenancy } from "./services/tenancy.ts";
import type { Traces } from "./monitoring/traces.ts";

const pollMs = 2;
const slowPollMs = 50;
/** How long a closing node sends responses. With the timeouts of drain.ts, it is below the grace period of container runtimes. */
const responsesWithinMs = 3_000;

export interface Parts extends ResolvedOptions {
  readonly runtime: Runtime;
  /** Null for a node without peers. */
  readonly identity: OwnIdentity | null;
  /** Null unless tracing is enabled. */
  readonly traces: Traces | null;
  /** Null without TLS. */
  readonly certificate: ServedCertificate | null;
  /** The CAs of `tls.ca`, as PEM. */
  readonly ca: string | undefined;
  readonly backups: NodeBackups | null;
  readonly balance?: Internals["balance"];
  readonly withholdsKey?: Internals["withholdsKey"];
}

export class LocalNode implements LocalCarillon, Extensions {
  readonly #options: NodeOptions;
  readonly #resolved: Parts;
  readonly #clock: Runtime["clock"];
  readonly #node: RunningNode;
  readonly #services: Services;
  readonly #session: TrackedSession;
  readonly #checkpoints: Checkpoints;
  readonly #admission: Admission;
  readonly #shared: HttpOptions;
  readonly #memory: NodeMemory;
  readonly #history: HistoryKeeper;
  readonly #samples = new KeySamples(() => this.#clock.mono());
  readonly #security: NodeSecurity;
  readonly #events: Events;
  readonly #poller: Poller;
  readonly #agent: ClusterAgent;
  readonly #own: OwnStatus;
  readonly #health: NodeHealth;
  readonly #nowMs = (): number => clusterMs(this.#clock.now().wall, this.#health);
  /** Looks names up on every call, because nodes and groups can be added at any time. */
  readonly #names = {
    node: (id: number) => nameOf(this.#resolved.topology.nodes)(id),
    group: (id: number) => nameOf(this.#resolved.topology.groups)(id),
  };
  #server: HttpServer | null = null;
  #etcd: EtcdServer | null = null;
  #boundary: Access | null = null;
  #app: App | null = null;
  /** The app behind the HTTP port. Its metrics count the requests. */
  #listener: App | null = null;
  #admin: Admin | null = null;
  #draining = false;
  #failed: Error | null = null;
  #closing: Promise<void> | null = null;

  constructor(options: NodeOptions, resolved: Parts, node: RunningNode) {
    this.#options = options;
    const tokens = new Tokens(typeof options.token === "string" ? [options.token] : options.token);
    this.#resolved = resolved;
    this.#node = node;
    const { runtime, budget } = resolved;
    this.#clock = runtime.clock;
    const startedAt = runtime.clock.mono();
    const log = (message: string): void => options.onNotice?.(message);
    this.#admission = new Admission(
      runtime.clock,
      limitsWithin(runtime.resources.openFilesMax, budget.admission),
    );
    this.#shared = sharedByApps(runtime.clock, budget);
    const services = (): Services => this.#services;
    const [admission, dropCaches] = [this.#admission, (): void => this.#checkpoints.dropCaches()];
    this.#memory = new NodeMemory({ ...resolved, node, admission, services, dropCaches, log });
    const { sharedDisk } = this.#services = servicesOf(
      runtime,
      node,
      log,
      resolved.serviceLimits,
      this.#memory,
      { admission: this.#admission, tokens },
    );
    const kv = auditedKv(this.#services.kv, () => this.#security.audit, { name: rootName });
    this.#session = new TrackedSession({ ...this.#services, kv, samples: this.#samples }, runtime, "node");
    this.#security = new NodeSecurity({
      runtime,
      options,
      tokens,
      ca: resolved.ca,
      disk: node.checkpointing.disk,
      services: this.#services,
      isReplayed: () =>
        this.#agent.isFilled &&
        node.wholeView().subscriptions.some(({ groups, lag }) => groups.includes(metaId) && lag === 0),
      nodeName: this.#names.node(resolved.self),
      nowMs: this.#nowMs,
      log,
      tell: (event) => this.tell(event),
    });
    this.#history = new HistoryKeeper({
      topology: resolved.topology,
      clock: runtime.clock,
      timekeeping: node.orderer.timekeeping,
      histories: () => this.#services.histories(),
      quotas: () => this.#services.context.quotas.rules,
      keepMs: resolved.historyMs,
      disk: node.checkpointing.disk,
      memoryBytes: budget.historyBytes,
      isDiskFull: () => node.orderer.full,
      journalBytes: () => node.checkpointing.journalBytesWritten(),
      tell: (event) => this.tell(event),
    });
    const forPeers = new HistoryForPeers({
      ...resolved,
      stats: () => this.#services.stats(),
      leftBehind: () => node.disks.leftBehind,
      send: (to, message) => node.link?.send({ to, message }),
      limit: (group, bytes) => this.#history.limit(group, bytes),
    });
    node.onAdvisories.push((_, one) => one.topic === "data" && forPeers.onAdvisory(one));
    node.disks.dropHistory = () => {
      this.#services.shedMessages();
      return this.#history.onDiskFull();
    };
    this.#checkpoints = new Checkpoints({
      ...resolved,
      node: node.checkpointing,
      replicas: this.#services.replicas,
      machines: this.#services.movingMachines,
      advise: (to, message) => node.link?.send({ to: [to], message }),
      clock: runtime.clock,
      hash: (key, data) => runtime.cryptography.hmacSha256(key, data),
      crc32: runtime.crc32,
      tell: (event) => this.tell(event),
      isReclaiming: () => this.#history.isReclaiming,
      isUnmarked: () => node.releases.isUnmarked,
      mayOffer: () => this.#services.context.upgraded.mayUseBase,
      collectGarbage: staggered(resolved.self, () => runtime.collectGarbage()),
      limits: { ...budget.checkpoints, ...options.checkpoints },
      log: (message) => options.onNotice?.(message),
    });
    node.onAdvisories.push((from, one) => this.#checkpoints.onAdvisory(from, one));
    this.#services.onNewReplica((replica) => {
      this.#checkpoints.add(replica);
      this.#history.retain();
    });
    if (resolved.identity !== null) resolved.identity.time = () => wallMicros(this.#nowMs());
    this.#health = {
      ...healthOf(node, this.#checkpoints, resolved),
      blocked: () => this.#services.blocked(),
      memory: () => this.#memory.status(),
      history: () => this.#history.status(),
      unmet: () => this.#agent.unmet.sampled(),
    };
    this.#agent = new ClusterAgent({
      runtime,
      resolved,
      identity: resolved.identity,
      node,
      services: this.#services,
      checkpoints: this.#checkpoints,
      keys: options.keys ?? {},
      withholdsKey: resolved.withholdsKey === true,
      balancing: { samples: this.#samples, memory: this.#memory, sharedDisk, tuning: resolved.balance },
      admissions: this.#admission.outcomes,
      servesEtcd: options.etcd !== undefined,
      log: (message) => options.onNotice?.(message),
      reporter: { status: () => this.#own.status() },
      onRepair: (repair) => this.tell({ kind: "replacing", ...repair }),
      onMustStop: (reason) => this.crash(reason),
    });
    this.#own = new OwnStatus({
      resolved,
      node,
      services: this.#services,
      agent: this.#agent,
      security: this.#security,
      clock: runtime.clock,
      startedAt,
      url: () => this.url,
      isDraining: () => this.#draining,
    });
    node.orderer.mayLackGroups = () => this.#agent.mayLackGroups(this.#own.hasBeenReady());
    node.orderer.isMetaFilled = () => this.#agent.isFilled;
    this.#events = new Events(runtime.clock, this.#names.node(resolved.self));
    if (options.onEvent !== undefined) this.#events.listen(options.onEvent);
    const observer = new Observer({
      self: resolved.self,
      names: this.#names,
      view: () => node.view(),
      now: () => runtime.clock.now().mono,
      notReady: () => this.#own.notReady(),
      draining: () => this.#draining,
      refused: () => this.#admission.stats().refused,
      health: this.#health,
      links: () => node.link?.stats() ?? [],
    }, (event) => this.#events.tell(event));
    this.#poller = new Poller({
      clock: runtime.clock,
      records: () => node.journalStats().records,
      onDelay: (lateMs) => this.#admission.adapt(lateMs),
      poll: (isFull) => {
        this.#history.poll();
        forPeers.poll();
        this.#agent.poll();
        observer.poll(isFull);
      },
    });
  }

  /** For simulators, whose oracles look inside the node. */
  get components(): Components {
    const { topology } = this.#resolved;
    return {
      topology,
      node: this.#node,
      services: this.#services,
      checkpoints: this.#checkpoints,
      history: this.#history,
      agent: this.#agent,
      access: () => this.#parts(),
    };
  }

  /** Starts reporting node events. */
  watch(): void {
    this.#poller.start();
  }

  get kv(): TrackedSession["kv"] {
    return this.#session.kv;
  }

  get admin(): Admin {
    if (this.#admin !== null) return this.#admin;
    const root = { name: rootName, grants: adminGrants };
    const { tokens, credentials, audit } = this.#security;
    const access = { tokens, credentials, audit };
    return this.#admin = embeddedAdmin(
      audited(localAdmin({ ...this.#parts(), ...access, events: this.#events }, root), audit, root),
      inProcessAdmin(
        this.#resolved.runtime,
        (request) => (this.#listener ?? this).fetch(request),
        () => this.#security.ownToken,
      ),
      () => this.#closing !== null,
      this.#nowMs,
      this.#clock,
    );
  }

  readonly #inventory = checkedInventory(() => this.#services.inventory());
  readonly usage: Extensions["usage"] = this.#inventory.usage;
  readonly largest: Extensions["largest"] = this.#inventory.largest;
  readonly queues: Extensions["queues"] = this.#inventory.queues;
  readonly place: Extensions["place"] = (...args) => this.#tenancy.place(...args);
  readonly locate: Extensions["locate"] = (...args) => this.#tenancy.locate(...args);
  readonly erase: Extensions["erase"] = (...args) => this.#tenancy.erase(...args);
  readonly erasure: Extensions["erasure"] = (...args) => localErasure(this.#agent.control, ...args);

  get #tenancy(): ReturnType<typeof embeddedTenancy> {
    return embeddedTenancy({ cluster: this.#agent.control, audit: this.#security.audit });
  }

  get url(): string | null {
    if (this.#server === null) return null;
    const { host, port } = this.#server;
    const scheme = this.#resolved.certificate === null ? "http" : "https";
    return `${scheme}://${formatAddress({ host: host === "127.0.0.1" ? "localhost" : host, port })}`;
  }

  get etcdUrl(): string | null {
    return this.#etcd?.url ?? null;
  }

  get linkAddress(): string | null {
    return this.#node.link?.address ?? null;
  }

  /** The HTTP API, for a program that serves it itself, under any host name. */
  readonly fetch = (request: Request): Response | Promise<Response> => {
    this.#app ??= this.#newApp(this.#access);
    const token = isTokenLent(request) ? this.#security.ownToken : undefined;
    if (token) request.headers.set("authorization", `Bearer ${token}`);
    return this.#app.fetch(request);
  };

  /** Restores every replica from its newest checkpoint, and resumes it with the commands ordered since. */
  async begin(): Promise<void> {
    this.#memory.guard.start();
    await this.#security.load();
    this.#history.retain();
    await this.#checkpoints.restore();
    this.#memory.indexes.start();
    this.#services.start();
    this.#checkpoints.start();
    this.#agent.start();
    this.#security.start();
  }

  /** Resolves when this node has received the full cluster configuration, and that lists its key unless it withholds that. */
  joined(withinMs: number): Promise<ClusterDocument> {
    return this.#agent.joined(withinMs);
  }

  async listen(): Promise<void> {
    const newApp = (more: HttpOptions): App => this.#listener = this.#newApp(this.#access, more);
    this.#server = await openHttpPort(this.#options, this.#resolved, newApp);
    const ownToken = (): string | null => this.#security.ownToken ?? null;
    this.#etcd = await openEtcdPort(this.#options, this.#resolved, () => this.#access, ownToken);
    const servers = [this.#server, this.#etcd].filter((server) => server !== null);
    const certificate = servers.length === 0 ? null : this.#resolved.certificate;
    certificate?.follow(servers, this.#clock, (event) => this.tell(event));
    for (const problem of certificate?.dateProblems ?? []) this.#options.onNotice?.(problem);
  }

  /** Serves the requests that peers forward like those of clients, whether or not this node has an HTTP port. */
  servePeers(): void {
    this.#node.requests.serveWith(this.#listener?.fetch ?? this.fetch);
  }

  async ready(withinMs: number): Promise<void> {
    // A deadline that has passed gives a negative time.
    checkDuration(Math.max(0, withinMs ?? Infinity), "withinMs", { maxMs: Infinity });
    const started = this.#clock.mono();
    for (;;) {
      const notReady = this.#own.notReady();
      if (this.#failed !== null || this.#closing !== null) {
        throw new CarillonError("closed", "Cannot become ready: this node is closed");
      }
      if (notReady.length === 0) return;
      const waitedMs = this.#clock.mono() - started;
      if (waitedMs > withinMs) {
        throw new CarillonError(
          "joining",
          `Cannot become ready within ${withinMs} ms: ${notReady.join("; ")}`,
          {
            retryable: true,
          },
        );
      }
      // After a second, only other nodes can be the cause, so poll less often.
      await sleep(this.#clock, waitedMs < 1_000 ? pollMs : slowPollMs);
    }
  }

  readonly txn: Carillon["txn"] = (...args) => this.#session.txn(...args);
  readonly transact: Carillon["transact"] = (...args) => this.#session.transact(...args);
  readonly session: Carillon["session"] = (...args) => this.#session.session(...args);
  readonly sessionToken: Carillon["sessionToken"] = (...args) => this.#session.sessionToken(...args);
  readonly log: Carillon["log"] = (...args) => this.#session.log(...args);
  readonly logs: Carillon["logs"] = (...args) => this.#session.logs(...args);
  readonly append: Carillon["append"] = (...args) => this.#session.append(...args);
  readonly multicast: Carillon["multicast"] = (...args) => this.#session.multicast(...args);

  deliveries(...args: Parameters<Carillon["deliveries"]>): AsyncIterable<DeliveryEvent> {
    return this.#services.deliveries(...args);
  }

  async changeKeys(keys: PublicKeys): Promise<void> {
    const { identity, topology } = this.#resolved;
    if (identity === null) return;
    const { changes, heldChanged } = await this.#agent.changeKeys(keys);
    for (const { node, added, gone } of changes) {
      this.tell({ kind: "keys-changed", peer: nameOf(topology.nodes)(node), added, gone });
    }
    if (!heldChanged) return;
    this.tell({ kind: "own-keys-changed", keys: identity.keys.map(({ publicKey }) => keyText(publicKey)) });
  }

  changeTokens(given: readonly string[], credentials?: readonly TokenCredential[]): void {
    this.#security.changeTokens(given, credentials);
  }

  tell(event: Happening): void {
    this.#events.tell(event);
  }

  status(): Promise<ClusterStatus> {
    return Promise.resolve({
      ...this.#own.status(),
      blocked: this.#services.blocked(),
      memory: this.#memory.status(),
      history: this.#history.status({ namesHolders: true }),
      ...backupState(this.#resolved.backups, this.#resolved.topology),
    });
  }

  /** The core has stopped. The node closes, because it can no longer guarantee what it serves. */
  crash(error: Error): void {
    this.#failed = error;
    this.#options.onNotice?.(`Cannot continue: ${error.message}`);
    void this.close();
    this.#options.onCrash?.(error);
  }

  close(): Promise<void> {
    this.#closing ??= this.#close();
    return this.#closing;
  }

  async [Symbol.asyncDispose](): Promise<void> {
    await this.close();
  }

  /**
   * Transfers leadership of this node's groups and completes requests in progress. Then it fails the callers that
   * are still waiting, and closes the port. The journal is closed last, so that every response is backed by a
   * working node.
   */
  async #close(): Promise<void> {
    this.#draining = true;
    this.#etcd?.drain();
    this.#resolved.certificate?.stop();
    this.#security.audit.close();
    const backupsClosed = this.#resolved.backups?.close();
    this.#poller.pollNow();
    // Releasing locks and leases needs a node that still works. After a crash they expire.
    const released = this.#services.endActivities();
    if (this.#failed === null) await released;
    await this.#node.transferLeadership();
    await drainRequests(this.#clock, this.#services, () => this.#failed !== null);
    // Report the leadership transfers as the last events.
    this.#poller.pollNow();
    this.#poller.stop();
    this.#events.close();
    await backupsClosed;
    await this.#agent.close();
    await this.#security.close();
    await this.#services.close();
    await Promise.all([
      this.#server?.close(responsesWithinMs),
      this.#etcd?.close(responsesWithinMs),
      this.#node.requests.finish(responsesWithinMs),
    ]);
    await this.#checkpoints.close();
    this.#memory.close();
    await this.#resolved.identity?.joins.close();
    await this.#node.close();
    await this.#resolved.traces?.close();
  }

  /** What protocol adapters get of this node. */
  get #access(): Access {
    return this.#boundary ??= new Access(this.#parts());
  }

  #newApp(access: Access, more: HttpOptions = {}): App {
    return createApp(access, {
      ...more,
      origins: this.#resolved.origins,
      denoKv: this.#options.denoKv ?? true,
      ...this.#shared,
      onCut: (path) => this.#events.tell({ kind: "slow-reader", path }),
      report: (error, route) => this.#node.orderer.report(error, `serve ${route}`),
    });
  }

  #parts(): AccessOptions {
    const { runtime, topology, self } = this.#resolved;
    const names = this.#names;
    return {
      platform: runtime,
      carillon: { ...this.#services, status: () => this.status() },
      nodeName: names.node(self),
      version,
      runtime: `${runtime.name} ${runtime.version}`,
      position: () => this.#services.position(),
      view: () => this.#node.view(),
      now: () => runtime.clock.now(),
      names,
      cluster: this.#agent.control,
      get nodes() {
        return topology.nodes;
      },
      fingerprint: () => this.#agent.fingerprint,
      clusterId: () => this.#node.cluster.id,
      limits: this.#resolved.serviceLimits,
      admission: this.#admission,
      samples: this.#samples,
      slowRequestMs: this.#resolved.slowRequestMs,
      events: this.#events,
      health: this.#health,
      metrics: metricsOf({
        node: this.#node,
        services: this.#services,
        identity: this.#resolved.identity,
        topology,
        clock: runtime.clock,
        resources: runtime.resources,
        failed: () => this.#failed?.message ?? null,
        eventLoopDelayMs: () => this.#poller.delayMs,
        certificate: this.#resolved.certificate,
        backups: () => this.#resolved.backups?.status() ?? null,
        space: () => this.#history.space,
        issuers: () => this.#security.verifier.status(),
        listener: () =>
          this.#server && {
            loopback: isLoopback(this.#server.host),
            tls: this.#resolved.certificate !== null,
            token: !this.#security.tokens.none,
          },
      }),
      ...this.#security.parts,
      balance: this.#agent.balancing?.reports,
      unmet: (signal) => this.#agent.unmet.gather(signal),
      checkBackups: () => this.#resolved.backups?.check(),
      sendToNode: (node, path, outgoing) => this.#node.requests.send(node, path, outgoing),
      draining: () => this.#draining,
    };
  }
}
