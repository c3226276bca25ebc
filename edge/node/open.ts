/** Starts a node in this process from its options: ordering, services and the HTTP API. */
import { CarillonError } from "../../core/errors.ts";
import type { NodeId } from "../../core/ids.ts";
import { replaceTopology, type Topology } from "../../core/topology.ts";
import { checkDuration } from "../../services/call/arguments/duration.ts";
import type { ServiceLimits } from "../../services/limits.ts";
import { copyWith } from "../../services/memory/copy.ts";
import type { Services } from "../../services/services.ts";
import type { AccessOptions } from "../access/access.ts";
import type { NodeInfo } from "../cluster/changes/membership.ts";
import { readSaved, type Saved } from "../cluster/store/config_file.ts";
import { publicKeysOf } from "../cluster/document/document.ts";
import type { BalanceTuning } from "../cluster/controllers/balancer/balancer.ts";
import { read } from "../config/read.ts";
import { clusterId as clusterIdSchema } from "../config/settings.ts";
import { nameOf } from "../health/status.ts";
import type { Identity } from "../network/link/keys/identity.ts";
import type { Runtime } from "../runtime.ts";
import type { Checkpoints } from "../storage/checkpoints/checkpoints.ts";
import { checkMembers } from "../storage/journal/members.ts";
import { prepareBackups } from "./services/backups.ts";
import type { ClusterAgent } from "./cluster_agent.ts";
import { loadEtcdPort } from "./ports/etcd_port.ts";
import { checkMayFound } from "./membership/founding.ts";
import { OwnIdentity } from "./membership/identity.ts";
import { LocalNode } from "./node.ts";
import type { NodeOptions } from "./options.ts";
import { readyAlone } from "./ready_alone.ts";
import { distances, linkAddress, resolveOptions } from "./resolve.ts";
import type { ServedCertificate } from "./ports/served_certificate.ts";
import { type RunningNode, startNode, type StartNodeOptions } from "./start_node.ts";
import { Traces } from "./monitoring/traces.ts";
import { sleep } from "../util/timer.ts";

const trimWaitMs = 10_000;

/** What is no option for programs: an invitation, and what a simulator sets or observes. */
export interface Internals extends Pick<StartNodeOptions, "limits" | "segmentBytes"> {
  /** The cluster configuration from an invitation. A stored configuration is newer and takes precedence. */
  readonly invited?: Saved;
  /** The invited node only fetches the configuration, and stays invited. */
  readonly withholdsKey?: boolean | undefined;
  /** Replaces the option of that name, and gets no configuration group unless it has one. */
  readonly topology?: Topology;
  /** Node keys that never change, instead of those in the options. */
  readonly identity?: (topology: Topology, self: NodeId) => Identity;
  /** What the node publishes about itself, instead of its entry in the topology. */
  readonly advertised?: NodeInfo;
  /** Like `limits`, these take precedence over what follows from the memory budget. */
  readonly serviceLimits?: Partial<ServiceLimits>;
  /** The times and thresholds of the balancer. */
  readonly balance?: Partial<BalanceTuning> | undefined;
  /** The journal is replayed and the links are open, but there are no services yet. */
  readonly onRecovered?: (node: RunningNode, topology: Topology) => void;
  /** All components exist, and none has been restored or started. */
  readonly onAssembled?: (node: LocalNode) => void;
}

export interface Components {
  /** Changes in place with the cluster. */
  readonly topology: Topology;
  readonly node: RunningNode;
  readonly services: Services;
  readonly checkpoints: Checkpoints;
  readonly history: { readonly isReclaiming: boolean };
  readonly agent: ClusterAgent;
  /** What the service boundary gets of the node. */
  readonly access: () => AccessOptions;
}

/** The only assembly of a node. Its time, randomness, disk and sockets are those of `runtime`. */
export async function openNode(
  given: NodeOptions,
  runtime: Runtime,
  more: Internals = {},
): Promise<LocalNode> {
  if (runtime.copyPart !== undefined) copyWith(runtime.copyPart);
  checkDuration(Math.max(0, given.readyWithinMs ?? 0), "readyWithinMs", { maxMs: Infinity });
  const { certificate, ca } = await tlsOf(given);
  const backups = given.backup ? await prepareBackups(given.backup) : null;
  const saved = await readIfThere(given, runtime) ?? more.invited ?? null;
  const options = saved === null
    ? given
    : { ...given, keys: { ...given.keys, ...publicKeysOf(saved.document) } };
  const resolved = resolveOptions(options, saved, runtime.resources, more.topology);
  const { durability, topology, self, budget } = resolved;
  const clusterId = options.clusterId === undefined || durability === "memory"
    ? undefined
    : read(clusterIdSchema, options.clusterId, "the option clusterId");
  const log = (message: string): void => options.onNotice?.(message);
  const membership = saved !== null || durability === "memory"
    ? null
    : await checkMembers({ disk: await runtime.openDisk(options.data!), crc32: runtime.crc32, log }, {
      ...topology,
    }, self);
  if (membership !== null) replaceTopology(topology, membership.topology);
  const link = linkAddress(options, resolved);
  const own = link === null || more.identity
    ? null
    : await OwnIdentity.of({ ...options, runtime }, topology, self);
  const identity = more.identity?.(topology, self) ?? own;
  if ((link !== null || clusterId !== undefined) && saved === null && durability !== "memory") {
    const peerOptions = { runtime, topology, self, link, identity, links: linksOf(options, null) };
    await checkMayFound(peerOptions, await runtime.openDisk(options.data!), clusterId);
  }
  const traces = identity === null ? null : await tracesOf(options, runtime, topology, self);
  if (options.etcd) await loadEtcdPort();
  const crashed: { node: LocalNode | null; error: Error | null } = { node: null, error: null };
  const onFatal = (error: Error): void => {
    crashed.error = error;
    crashed.node?.crash(error);
  };
  const node = await startNode({
    runtime,
    topology,
    file: resolved.file,
    self,
    durability,
    isGoverned: saved !== null,
    membership,
    clusterId,
    hasRegistry: true,
    ...(options.data === undefined ? {} : { data: options.data }),
    link,
    identity,
    links: { ...linksOf(options, traces), laneBytes: budget.laneBytes },
    limits: { ...budget.core, ...more.limits },
    ...(more.segmentBytes === undefined ? {} : { segmentBytes: more.segmentBytes }),
    backlogBytes: budget.backlogBytes,
    forwarding: budget.forwarding,
    ...(options.delays === undefined ? {} : { delays: distances(topology, self, options.delays) }),
    log,
    onFatal,
  });
  try {
    if (own !== null) {
      own.onUnlisted = (claimed) => {
        node.noteUnlisted(claimed);
        crashed.node?.components.agent.unmet.unknownPeers.note(claimed);
      };
    }
    more.onRecovered?.(node, topology);
    const local = new LocalNode(
      options,
      {
        ...resolved,
        advertised: more.advertised ?? resolved.advertised,
        serviceLimits: { ...resolved.serviceLimits, ...more.serviceLimits },
        balance: more.balance,
        withholdsKey: more.withholdsKey,
        runtime,
        identity: own,
        traces,
        certificate,
        ca,
        backups,
      },
      node,
    );
    crashed.node = local;
    if (own !== null) own.joins.onEvent = (event) => local.tell(event);
    node.cluster.reportTo((event) => local.tell(event));
    more.onAssembled?.(local);
    const { services, agent, access } = local.components;
    await local.begin();
    if (crashed.error !== null) throw crashed.error;
    const commands = (): number => services.replicas.reduce((sum, { commands }) => sum + commands, 0);
    const untilReadyAlone = (): Promise<void> => readyAlone((ms) => local.ready(ms), commands, log);
    await local.listen();
    local.servePeers();
    local.watch();
    backups?.start(
      {
        runtime,
        topology,
        self,
        kv: services.cluster!,
        data: node.checkpointing.disk?.root,
        view: () => node.wholeView(),
        tell: (event) => local.tell(event),
      },
      access(),
    );
    const { readyWithinMs = null } = options;
    if (readyWithinMs === null && topology.nodes.length === 1) await untilReadyAlone();
    else if (readyWithinMs !== null && readyWithinMs > 0) await local.ready(readyWithinMs);
    // The next start must find the groups, even if the program exits at once.
    if (topology.nodes.length === 1 && readyWithinMs !== 0) await agent.found();
    // A full journal is trimmed soon after the start. A program that exits at its first error would never get that far.
    const waits = readyWithinMs !== 0 && topology.nodes.length === 1;
    for (
      let ms = 0;
      waits && ms < trimWaitMs && node.orderer.throttled !== null && !node.orderer.full;
      ms += 50
    ) {
      await sleep(runtime.clock, 50);
    }
    return local;
  } catch (error) {
    // The inner node closes last, so that nothing is written to a directory whose lock has been released.
    await (crashed.node ?? node).close();
    throw error;
  }
}

/** Throws `config`, also for `tls: true` or misspelt keys, which must not result in a port without TLS. */
async function tlsOf({ tls }: NodeOptions): Promise<{ certificate: ServedCertificate | null; ca?: string }> {
  if (!tls) return { certificate: null };
  const [{ ServedCertificate }, { loadAuthorities }] = await Promise.all([
    import("./ports/served_certificate.ts"),
    import("../security/tls/load.ts"),
  ]);
  const certificate = await ServedCertificate.load(tls);
  if (certificate === null && (tls.ca === undefined || Object.keys(tls).length > 1)) {
    throw new CarillonError(
      "config",
      'Cannot use the option tls: it needs cert and key, such as { cert: "n1.crt", key: "n1.key" }',
    );
  }
  return { certificate, ...tls.ca !== undefined && { ca: await loadAuthorities(tls.ca, "tls.ca") } };
}

/** Reads the cluster configuration stored by the node's previous run. */
export async function readIfThere(
  { data, durability }: Pick<NodeOptions, "data" | "durability">,
  runtime: Runtime,
): Promise<Saved | null> {
  if (data === undefined || durability === "memory") return null;
  return await readSaved(await runtime.openDisk(data), runtime.crc32);
}

/** Opens the link traces, which use separate files for each incarnation of the node. */
async function tracesOf(
  { links, onNotice }: NodeOptions,
  { clock }: Runtime,
  topology: Topology,
  self: NodeId,
): Promise<Traces | null> {
  const directory = links?.trace ?? null;
  if (directory === null) return null;
  const nodeName = nameOf(topology.nodes);
  const incarnation = new Date(clock.unixMs()).toISOString().replaceAll(":", "");
  return await Traces.open(directory, {
    clock,
    self: nodeName(self),
    incarnation,
    nameOf: nodeName,
    log: (message) => onNotice?.(message),
  });
}

function linksOf({ links }: NodeOptions, traces: Traces | null): NonNullable<StartNodeOptions["links"]> {
  const mtuBytesMax = links?.mtuBytesMax ?? null;
  return {
    driver: links?.driver ?? "auto",
    ...(mtuBytesMax === null ? {} : { mtuBytesMax }),
    ...(traces === null ? {} : { trace: traces.add }),
  };
}
