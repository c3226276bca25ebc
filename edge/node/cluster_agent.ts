/** Keeps a node in step with the cluster's stored configuration, and lets operators change that configuration. */
import { CarillonError } from "../../core/errors.ts";
import type { GroupId } from "../../core/ids.ts";
import { errorFrom } from "../../core/reasons.ts";
import { metaId, replaceTopology } from "../../core/topology.ts";
import type { CallOptions, ReadOptions } from "../../services/api.ts";
import { counterKey } from "../../services/machines/kv/etcd_layout.ts";
import { closedSuccessor } from "../../services/call/restore/restoring.ts";
import { untilStored } from "../../services/call/levels/stored_level.ts";
import type { LogSelection } from "../../services/log/selection.ts";
import { announceRestore } from "../../services/losses/announce.ts";
import { plainName } from "../../services/machines/log/command.ts";
import { logHomes } from "../../services/move/logs/selected_logs.ts";
import { Hash } from "../../services/memory/hash.ts";
import type { Services } from "../../services/services.ts";
import { ClusterCheck } from "../cluster/check/check.ts";
import { ConfigFile } from "../cluster/store/config_file.ts";
import { ConfigStore } from "../cluster/store/config_store.ts";
import { ClusterControl } from "../cluster/control.ts";
import { type ClusterDocument, initialDocument, publicKeysOf } from "../cluster/document/document.ts";
import { differenceNotice, needsRestart } from "./membership/differences.ts";
import { withFormerRoles } from "../cluster/document/former_roles.ts";
import { ForceSteps } from "../cluster/controllers/force_steps.ts";
import { advanceJobs } from "../cluster/changes/move_jobs.ts";
import { withNewGroups } from "../cluster/changes/new_groups.ts";
import { silentIn } from "../cluster/document/placement.ts";
import { Eraser } from "../cluster/erase/eraser.ts";
import { LossChecker } from "../cluster/controllers/loss_checker.ts";
import { PrefixPlacer } from "../cluster/controllers/prefix_placer.ts";
import type { Stored } from "../cluster/document/range_layers.ts";
import { Reconciler } from "../cluster/controllers/reconciler.ts";
import { isInvited, isListing } from "../cluster/document/refusals.ts";
import { withLeaseHolders } from "../cluster/changes/regions/leases.ts";
import type { Repair } from "../cluster/controllers/repairer.ts";
import { RestoreSteps } from "../cluster/controllers/restore_steps.ts";
import { nameOf } from "../health/status.ts";
import { newToken } from "../network/link/join/token.ts";
import { keyText } from "../network/link/keys/key.ts";
import type { Runtime } from "../runtime.ts";
import type { Checkpoints } from "../storage/checkpoints/checkpoints.ts";
import { sleep } from "../util/timer.ts";
import { Balancing, type BalancingOptions } from "./services/balancing.ts";
import { DiskRegistry } from "./membership/disk_registry.ts";
import { FirstConfiguration } from "./membership/first_configuration.ts";
import type { OwnIdentity } from "./membership/identity.ts";
import { Erasures } from "./services/erasures.ts";
import { LeftReplicas } from "./services/left_replicas.ts";
import { fencePrefix } from "../../services/dispatch/logs/fence.ts";
import type { PublicKeys } from "./options.ts";
import { PeerReports, type Reporter } from "./membership/peer_reports.ts";
import { removed, type ResolvedOptions } from "./resolve.ts";
import type { RunningNode } from "./start_node.ts";
import { StopInquiry } from "./membership/stop_inquiry.ts";
import { Unmet, type UnmetOptions } from "./goals/unmet.ts";
import { knownHosts } from "../cluster/controllers/known_hosts.ts";
import { MemberHealth } from "../cluster/controllers/member_health.ts";
import { lostIn } from "../../core/view.ts";

/** How long an invitation is valid. */
const inviteMs = 3_600_000;
const pollMs = 50;

export interface ClusterAgentOptions {
  readonly runtime: Runtime;
  readonly resolved: Omit<ResolvedOptions, "budget">;
  readonly identity: OwnIdentity | null;
  readonly node: RunningNode;
  readonly services: Services;
  readonly checkpoints: Pick<Checkpoints, "makeAll" | "forgetOthers" | "erasure" | "erasureReport">;
  /** The keys from the local configuration. */
  readonly keys: PublicKeys;
  /** See `Internals`. */
  readonly withholdsKey?: boolean;
  readonly servesEtcd?: boolean;
  readonly balancing: Pick<BalancingOptions, "samples" | "memory" | "sharedDisk" | "tuning">;
  readonly admissions: UnmetOptions["admissions"];
  readonly reporter: Reporter;
  readonly log: (message: string) => void;
  readonly onRepair: (repair: Repair) => void;
  /** The cluster has removed this node, or has a configuration that it cannot adopt while it runs. It must stop. */
  readonly onMustStop: (reason: Error) => void;
}

export class ClusterAgent {
  readonly control: ClusterControl;
  readonly balancing: Balancing | undefined;
  readonly unmet: Unmet;
  readonly health: MemberHealth;
  readonly reports: PeerReports;
  readonly #options: ClusterAgentOptions;
  readonly #configStore: ConfigStore | null;
  readonly #first: FirstConfiguration | null;
  readonly #reconciler: Reconciler | null;
  readonly #lossChecker: LossChecker | null;
  readonly #placer: PrefixPlacer | undefined;
  readonly #diskRegistry: DiskRegistry | null;
  readonly #leftReplicas: LeftReplicas;
  readonly #erasures: Erasures;
  readonly #file: ConfigFile | null;
  #keys: PublicKeys;
  /** The last error of saving a document that was in effect already. */
  #saveError: unknown;
  #hasCompared = false;
  /** Every request for `/readyz` needs it. */
  #fingerprint: { readonly inputs: readonly unknown[]; readonly digest: string } | undefined;

  constructor(options: ClusterAgentOptions) {
    const { resolved: { topology, self, saved }, identity, node, services, checkpoints, log } = options;
    const { runtime } = options;
    const kv = services.cluster;
    this.#options = options;
    this.#keys = options.keys;
    this.unmet = new Unmet({
      context: services.context,
      carillon: services,
      document: () => this.#configStore?.newest ?? null,
      view: () => this.health.view(),
      erasure: () => checkpoints.erasure(),
      backpressure: () => node.orderer.backlog(),
      admissions: options.admissions,
      log,
    });
    const { disk } = node.checkpointing;
    this.#file = disk && new ConfigFile(disk, runtime.crc32);
    const after = (ms: number, callback: () => void): () => void =>
      runtime.clock.wakeAt(runtime.clock.now().mono + ms, callback);
    this.health = new MemberHealth({
      self,
      topology,
      view: node.wholeView,
      fullDisks: () => node.disks.nodes,
      after,
    });
    const { view } = this.health;
    const onDropped = (): void => void checkpoints.forgetOthers();
    this.#leftReplicas = new LeftReplicas({ topology, self, services, after, onDropped });
    const logsIn = async (name: string): Promise<string[]> => {
      const group = topology.groups.find((one) => one.name === name)?.id;
      if (group === undefined) return [];
      return (await services.logMover.list({ prefix: "" }, { group })).map((log) => plainName(log.name));
    };
    const homesOf = async (selection: LogSelection, options?: ReadOptions): Promise<readonly GroupId[]> =>
      (await logHomes(services.context, selection, options)).filter((home) =>
        closedSuccessor(topology, home) === undefined
      );
    this.#configStore = kv === null ? null : new ConfigStore({
      kv,
      self,
      topology,
      saved,
      layers: { inlineBytes: services.context.limits.inlineRangeBytes },
      valueBytesMax: services.context.limits.valueBytesMax,
      quotas: () => services.quotas.rules,
      fullOfRanges: () => services.context.keySpace.fullIndexOf(metaId, "ranges"),
      keys: () => this.#keys,
      view,
      // The etcd ports may be on other nodes.
      usesEtcd: async (call) => options.servesEtcd || await services.kv.get(counterKey, call) !== null,
      askHost: knownHosts(services.context, self, options.resolved.advertised.domains ?? {}),
      isNew: () => services.context.orderer.startedEmpty && node.standing !== "wiped",
      found: (call, actor) => this.#first!.found(call, actor === "operator"),
      complete: (next, before = next) => {
        const lost = next.moveJobs?.length ? lostIn(view()) : [];
        const completed = advanceJobs(withLeaseHolders(withNewGroups(before, next)), lost);
        return withFormerRoles(before, completed);
      },
      adopt: (_, stored) => this.#adopt(stored),
      after,
      log,
    });
    this.reports = new PeerReports(services.context, node, options.reporter);
    this.#first = kv && new FirstConfiguration({
      reports: this.reports,
      context: services.context,
      kv,
      configStore: this.#configStore!,
      node,
      file: options.resolved.file,
      catchUp: (consistency, call) => this.#catchUp(consistency, call),
      log,
    });
    this.#diskRegistry = kv === null ? null : new DiskRegistry({
      kv,
      topology,
      self,
      node,
      configStore: this.#configStore!,
      knowsCluster: () => this.whyClosed === null,
      after,
      log,
    });
    this.balancing = this.#configStore === null ? undefined : new Balancing({
      ...options.balancing,
      report: this.unmet.reporter(),
      runtime,
      self,
      node,
      services,
      configStore: this.#configStore,
      after,
      log,
    });
    this.#reconciler = this.#configStore === null ? null : new Reconciler({
      configStore: this.#configStore,
      self,
      facts: () => {
        const { advertised } = options.resolved;
        return identity === null || options.withholdsKey
          ? advertised
          : { ...advertised, keys: identity.keys.map(({ publicKey }) => keyText(publicKey)) };
      },
      view,
      survey: (nodes) => node.survey(nodes),
      onRepair: options.onRepair,
      reportRepairs: this.unmet.reporter(),
      handOver: (group, fallbacks) => node.orderer.handover(group, 0, fallbacks),
      services,
      makeCheckpoints: () => checkpoints.makeAll(),
      logsIn,
      homesOf,
      fencePrefix: (prefix, movedIn) => fencePrefix(services.context, prefix, movedIn),
      balancer: this.balancing,
      watchMove: (step, attempt) => this.unmet.moves.watch(step, attempt),
      newAttempt: () => runtime.entropy() || 1,
      after,
      log,
    });
    this.#placer = this.#configStore === null ? undefined : new PrefixPlacer({
      configStore: this.#configStore,
      topology,
      homesOf,
      lost: () => lostIn(view()),
      after,
    });
    this.#erasures = new Erasures({
      context: services.context,
      disk,
      document: async (signal) => await this.#configStore?.current(signal) ?? initialDocument(topology, {}),
      homesOf,
      report: (query) => checkpoints.erasureReport(query),
    });
    const check = new ClusterCheck({ services, configStore: this.#configStore, topology, view, log });
    this.#lossChecker = this.#configStore &&
      new LossChecker({ configStore: this.#configStore, check, view, host: runtime, log });
    const forceSteps = new ForceSteps({
      context: services.context,
      configStore: this.#configStore,
      view,
      force: (group, commands) => node.force(group, commands),
      log,
    });
    this.control = new ClusterControl({
      context: services.context,
      check,
      configStore: this.#configStore,
      topology,
      keys: () => this.#keys,
      view,
      self,
      commandLevel: () => services.commandLevel(),
      reports: this.reports,
      stops: new StopInquiry({ ...options, view, configStore: this.#configStore }),
      isDeployed: () => runtime.resources.machine?.().deployment !== undefined,
      restores: new RestoreSteps(services, view),
      finishUpgrade: async (lost, options) => {
        const level = await services.context.upgraded.finish(lost, options);
        await untilStored(services.context, level, silentIn(view()));
        return level;
      },
      announceRestore: (options, replaces) => announceRestore(services.context, options, replaces),
      force: (group, prepared) => forceSteps.force(group, prepared),
      forceSteps,
      survey: (nodes) => node.survey(nodes),
      after,
      // The node that finally removes the group checks again.
      logsIn: (group) =>
        logsIn(group).catch((error: CarillonError) => {
          if (error.code === "unreachable") return [];
          throw error;
        }),
      homesOf,
      placer: this.#placer,
      eraser: this.#placer && new Eraser(kv!, {
        view,
        services,
        configStore: this.#configStore!,
        placer: this.#placer,
        report: this.unmet.reporter(),
        log,
      }),
      erasures: this.#erasures,
      newToken: () => {
        const validMs = inviteMs - Math.round(node.orderer.timekeeping.times().error / 1_000);
        const { token, listing } = newToken(runtime, runtime.clock.unixMs() + validMs);
        return { token, join: listing.text };
      },
    });
  }

  start(): void {
    const { resolved, checkpoints, services, node } = this.#options;
    services.context.upgraded.onFinished(() => node.releases.finish());
    node.cluster.start(services.cluster);
    this.#mendFile();
    const leased = withLeaseHolders(resolved.topology);
    if (resolved.document === null && leased !== resolved.topology) {
      replaceTopology(resolved.topology, leased);
      node.configure();
      services.remap();
    }
    // This node may have exited before freeing the space of a group that it no longer replicates.
    if (resolved.document !== null) void checkpoints.forgetOthers();
    services.context.onLogPlaced.add((name, home) => void this.#placer?.checkNewLog(name, home));
    services.context.adopters.add(() => this.#catchUp());
    this.health.start();
    if (this.whyClosed === null) this.#compareFile();
    this.#configStore?.start();
    this.#first?.start();
    this.#lossChecker?.wake();
    this.#diskRegistry?.start();
    this.#reconciler?.wake();
  }

  /** Call this often. */
  poll(): void {
    this.unmet.poll();
    this.control.eraser?.poll();
  }

  async close(): Promise<void> {
    this.#first?.close();
    this.health.close();
    this.unmet.close();
    this.#leftReplicas.close();
    this.#erasures.close();
    this.#reconciler?.close();
    this.balancing?.close();
    this.#lossChecker?.close();
    this.control.eraser?.close();
    this.#placer?.close();
    this.#diskRegistry?.close();
    await this.#configStore?.close();
    await this.#file?.idle();
  }

  /** Why the node's calls wait at the gate, or null. */
  get whyClosed(): string | null {
    return this.#first?.whyClosed ?? null;
  }

  /** The cluster gives no role to a node that it lists only as invited, so a script must be able to wait for that. */
  get whyUnready(): string | null {
    const own = this.#configStore?.document?.nodes.find(({ id }) => id === this.#options.resolved.self);
    const isJoining = own !== undefined && isInvited(own);
    return this.whyClosed ?? (isJoining ? "this node has yet to register its key with the cluster" : null);
  }

  /** Stores the configuration now if that is possible. Otherwise it is stored later. */
  async found(): Promise<void> {
    await this.#first?.found({}).catch((error: unknown) => {
      if (!(error instanceof CarillonError) && error !== this.#saveError) throw error;
    });
  }

  /** See `DiskRegistry`. */
  get isFilled(): boolean {
    return this.#diskRegistry?.isFilled ?? true;
  }

  /** See `Orderer.mayLackGroups`. */
  mayLackGroups(wasReady: boolean): boolean {
    if (this.#diskRegistry === null || this.#options.resolved.topology.nodes.length === 1) return false;
    return !wasReady || this.#diskRegistry.isCatchingUp;
  }

  /** Whether an operator has drained the node. */
  get isDrained(): boolean {
    return this.control.isDrained;
  }

  /** A hash of the members and their keys. Names would not tell a cluster from its standby, or from a restored copy. */
  get fingerprint(): string {
    const document = this.#configStore?.document;
    const { nodes } = this.#options.resolved.topology;
    const inputs = [nodes, document?.nodes, document?.version, this.#keys];
    if (this.#fingerprint?.inputs.every((input, at) => input === inputs[at])) return this.#fingerprint.digest;
    const keys = document?.version ? publicKeysOf(document) : this.#keys;
    const hash = nodes.reduce(
      (hash, { name, link }) => hash.text(`${name} ${link} ${keys[name]}`),
      new Hash(),
    );
    return (this.#fingerprint = { inputs, digest: hash.digest() }).digest;
  }

  /** Applies changed keys from the local configuration. Keys in the cluster's stored configuration take precedence. */
  async changeKeys(keys: PublicKeys): Promise<Awaited<ReturnType<OwnIdentity["change"]>>> {
    const document = this.#configStore?.document ?? null;
    const changed = await this.#options.identity!.change(
      document === null ? keys : { ...keys, ...publicKeysOf(document) },
    );
    this.#keys = keys;
    // Publish this node's new keys.
    this.#reconciler?.wake();
    return changed;
  }

  /** Resolves when this node has stored the full cluster configuration, and that lists its key unless it withholds that. */
  async joined(withinMs: number): Promise<ClusterDocument> {
    const { topology: { nodes }, self } = this.#options.resolved;
    const { clock } = this.#options.runtime;
    const end = clock.mono() + withinMs;
    while (clock.mono() < end) {
      const document = this.#configStore?.isAdopted ? this.#configStore.document : null;
      const own = document?.nodes.find(({ id }) => id === self);
      const isDone = this.#options.withholdsKey ? this.whyClosed === null : !own?.keys.some(isListing);
      if (document !== null && document.version > 0 && own !== undefined && isDone) return document;
      await sleep(clock, pollMs);
    }
    const others = nodes.filter(({ id }) => id !== self).map(({ link }) => link).join(", ");
    throw new CarillonError(
      "joining",
      `Cannot join: no node of the cluster responded within ${
        withinMs / 1_000
      } s; check that ${others} can be ` +
        `reached over TCP from here, and this node from there, then repeat the command`,
      { retryable: true },
    );
  }

  #mendFile(): void {
    const { log, node: { checkpointing: { disk } } } = this.#options;
    this.#file?.mend().then(
      (files) =>
        files.forEach((file) => log(`The file "${disk!.root}/${file}" was damaged, and is repaired`)),
      (error: Error) => log(`Cannot keep two copies of the cluster configuration: ${error.message}`),
    );
  }

  /** See `Context.adopters`. */
  async #catchUp(consistency: "local" | "linearizable" = "local", options: CallOptions = {}): Promise<void> {
    const { self } = this.#options.resolved;
    const isTaken = await this.#configStore?.catchUp(self, consistency, options).catch((error) => {
      // A document that cannot be saved, as on a full disk, is in effect all the same.
      if (error !== this.#saveError) throw error;
    });
    if (isTaken === false) {
      throw new CarillonError("joining", "it lacks this node, or all the peers that this node knows", {
        retryable: true,
      });
    }
  }

  /** Says once whether the node's file differs from what it runs with. */
  #compareFile(): void {
    const { resolved: { file, input, topology }, log } = this.#options;
    const notice = this.#hasCompared ? null : differenceNotice(file, input, topology);
    if (notice !== null) log(notice);
    this.#hasCompared ||= notice !== null || this.#configStore?.document != null;
  }

  /** Applies a new cluster configuration to all components, and persists it for the next start. */
  async #adopt(stored: Stored): Promise<void> {
    const { resolved: { topology, self }, identity, node, services, checkpoints, onMustStop } = this.#options;
    const { document } = stored;
    const { disk } = node.checkpointing;
    const keep = async (): Promise<void> => await this.#file?.save({ ...stored, self });
    if (document.nodes.every(({ id }) => id !== self)) {
      await keep();
      return onMustStop(removed(nameOf(topology.nodes)(self), disk?.root));
    }
    const isFirst = !("version" in topology);
    if (isFirst && needsRestart(topology, document)) {
      await keep();
      return onMustStop(otherFounder(nameOf(topology.nodes)(self), disk !== null));
    }
    if (document.lostGroups !== undefined) await node.aside.keepLost(document, services.replicas);
    replaceTopology(topology, document);
    this.#compareFile();
    this.#leftReplicas.adopt();
    node.configure();
    services.remap();
    await identity?.change({ ...this.#keys, ...publicKeysOf(document) });
    node.connect();
    this.health.start();
    try {
      await keep();
    } catch (error) {
      this.#saveError = error;
      throw error;
    } finally {
      // The document is in effect even if the disk is full, and that is when a new shard is needed most.
      this.#placer?.onAdopted(document);
      this.#reconciler?.wake();
      this.#lossChecker?.wake();
    }
    this.#leftReplicas.linger();
    this.#diskRegistry?.start();
    // An edit of the file may have taken replicas from this node.
    if (isFirst && !node.recovery.fresh) void checkpoints.forgetOthers();
  }
}

function otherFounder(name: string, hasDisk: boolean): CarillonError {
  return errorFrom("config", {
    kind: "edited-file",
    action: `run node "${name}" with its configuration file`,
    text: "the cluster was founded with another merge, or with other names or spans of groups",
    remark: hasDisk
      ? ". Start the node again, and it follows the cluster's configuration"
      : `. Start the node with the output of "carillon config export"`,
  });
}
