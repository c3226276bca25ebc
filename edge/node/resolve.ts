/** Checks the options of a node in this process, and fills in the defaults. */
import { CarillonError } from "../../core/errors.ts";
import type { NodeId } from "../../core/ids.ts";
import type { Durability } from "../../core/node.ts";
import type { NodeSpec, Topology } from "../../core/topology.ts";
import { checkDuration } from "../../services/call/arguments/duration.ts";
import type { ServiceLimits } from "../../services/limits.ts";
import { defaultSlowRequestMs } from "../access/latency.ts";
import type { NodeInfo } from "../cluster/changes/membership.ts";
import type { Saved } from "../cluster/store/config_file.ts";
import { type ClusterDocument, withMeta } from "../cluster/document/document.ts";
import { domainsOf } from "../cluster/document/domains.ts";
import { type ClusterInput, parseCluster } from "../cluster/regions/input.ts";
import { asOrigin } from "../config/origins.ts";
import { type Address, address, isLoopback, read } from "../config/read.ts";
import { domain } from "../config/settings.ts";
import { historyMsOf, storeLimits } from "../config/store.ts";
import { delayBetween } from "../config/tables.ts";
import type { Resources } from "../runtime.ts";
import { type Budget, budgetOf, withHistory } from "./memory/budget.ts";
import type { NodeOptions } from "./options.ts";

export interface ResolvedOptions {
  readonly topology: Topology;
  /** The topology of the local configuration. */
  readonly file: Topology;
  /** That configuration as it is written. Undefined if a topology was given instead. */
  readonly input: ClusterInput | undefined;
  /** The cluster configuration stored by the node's previous run, or null if the local configuration still applies. */
  readonly document: ClusterDocument | null;
  /** That configuration, and how it is stored. */
  readonly saved: Saved | null;
  readonly self: NodeId;
  /** This node's entry in the local configuration, which is published to the cluster. */
  readonly advertised: NodeInfo;
  /** The entries of the configuration file, which have hosts and zones. */
  readonly listedNodes: NonNullable<NodeOptions["topology"]>["nodes"];
  readonly durability: Durability;
  /** Origins allowed to use the HTTP API, besides the node's own. */
  readonly origins: readonly string[];
  readonly serviceLimits: Partial<ServiceLimits>;
  readonly budget: Budget;
  /** `store.history`; null if it is not set. */
  readonly historyMs: number | null;
  readonly slowRequestMs: number;
}

/**
 * Fills in the defaults. `saved` is the cluster configuration stored by the node's previous run, if any. `given`
 * replaces the option `topology`, as it is. Throws CarillonError `config` for missing or conflicting options.
 */
export function resolveOptions(
  options: NodeOptions,
  saved: Saved | null,
  resources: Resources,
  given?: Topology,
): ResolvedOptions {
  const document = saved?.document ?? null;
  const durability = options.durability ?? (options.data === undefined ? "memory" : "sync");
  if (durability !== "memory" && options.data === undefined) {
    throw new CarillonError(
      "config",
      `Cannot open a node: durability "${durability}" needs a data directory`,
    );
  }
  const input = options.topology ?? { nodes: [{ name: options.self ?? "local" }] };
  const configured = given ?? parseCluster(input);
  const file = given ?? withMeta(configured);
  const topology = document ?? file;
  if (options.self === undefined && configured.nodes.length > 1) {
    throw new CarillonError(
      "config",
      `Cannot open a node: which of ${configured.nodes.map((node) => node.name).join(", ")} is it? Set self`,
    );
  }
  const self = options.self ?? configured.nodes[0]!.name;
  // The name of a removed node may have been reused.
  const own = topology.nodes.find(({ id, name }) => saved === null ? name === self : id === saved.self);
  if (saved !== null && own === undefined) throw removed(self, options.data);
  if (own === undefined) {
    throw new CarillonError(
      "config",
      `Cannot open node "${self}": it is not among ${topology.nodes.map((node) => node.name).join(", ")}`,
    );
  }
  // A configuration without other nodes names its node after the machine.
  if (configured.nodes.length > 1 && own.name !== self) {
    throw new CarillonError(
      "config",
      `Cannot open node "${self}": the data directory "${options.data}" belongs to node "${own.name}"; ` +
        "correct the node's name or its directory",
    );
  }
  if (configured.nodes.length > 1 && configured.cluster !== topology.cluster) {
    throw new CarillonError(
      "config",
      `Cannot use "${options.data}": it belongs to cluster "${topology.cluster}", not "${configured.cluster}"; ` +
        "correct cluster.name or the node's directory",
    );
  }
  const origins = (options.origins ?? []).map((origin) => asOrigin(origin, "the option origins"));
  const groups = topology.groups.filter(({ members }) => members.includes(own.id)).length;
  const [store, historyMs] = [storeLimits(options.store), historyMsOf(options.store)];
  const usual = budgetOf(options.memoryMb, groups, resources, options.watches);
  const budget = withHistory(usual, groups, options.store ?? {}, durability !== "memory");
  const domains = domainsOf(options, options.topology?.nodes.find(({ name }) => name === self));
  for (const [key, value] of Object.entries(domains)) read(domain, value, `the option ${key}`);
  // The node's components share this object, which is updated when the cluster changes.
  return {
    durability,
    topology: { ...topology },
    file,
    input: given === undefined ? input : undefined,
    document,
    saved,
    self: own.id,
    advertised: { ...advertisedOf(configured, own), domains },
    listedNodes: options.topology?.nodes ?? [],
    origins,
    serviceLimits: { ...budget.services, ...store },
    budget,
    historyMs,
    slowRequestMs: checkDuration(options.slowRequestMs ?? defaultSlowRequestMs, "slowRequestMs"),
  };
}

function advertisedOf({ nodes }: Topology, { name }: NodeSpec): NodeInfo {
  const own = nodes.find((node) => node.name === name);
  return own === undefined || own.link === ""
    ? {}
    : { link: own.link, region: own.region, ...(own.http === "" ? {} : { http: own.http }) };
}

/** Returns the error of a node that the cluster has removed. */
export function removed(name: string, data = "its data directory"): CarillonError {
  return new CarillonError(
    "config",
    `Cannot run node "${name}": the cluster has removed it, and continues without its data. To make this machine a ` +
      `new node, move ${data} away and run "carillon rollout up --add MACHINE", or without a deployment directory, "carillon nodes invite NAME" on another node`,
    { facts: { removed: true } },
  );
}

export function isRemoval(error: unknown): error is CarillonError {
  return error instanceof CarillonError && error.facts["removed"] === true;
}

/** Returns the listen address for peers, or null for a standalone node that cannot be joined. */
export function linkAddress(
  options: NodeOptions,
  { topology, self, document, advertised }: Pick<
    ResolvedOptions,
    "topology" | "self" | "document" | "advertised"
  >,
): Address | null {
  if (topology.nodes.length === 1) return options.link ?? null;
  const own = topology.nodes.find((node) => node.id === self)!;
  if (options.link === undefined && own.link === "") {
    throw new CarillonError("config", `Cannot open node "${own.name}": it has peers and no link address`);
  }
  if (options.link !== undefined) return options.link;
  const { host, port } = read(address, advertised.link ?? own.link, `node "${own.name}", link`);
  // A host name may resolve to an address that is not local (NAT). Listening on all addresses is safe, because
  // peers authenticate by key.
  return document === null || isLiteral(host) ? { host, port } : { host: "::", port };
}

function isLiteral(host: string): boolean {
  return isLoopback(host) || /^[\d.]+$/.test(host) || host.includes(":");
}

/** Returns the simulated one-way latency to each peer in milliseconds, or 0 for a node that has left. */
export function distances(
  topology: Topology,
  self: NodeId,
  delays: ReadonlyMap<string, number>,
): (peer: NodeId) => number {
  // A link may outlast its node by a moment.
  const regionOf = (id: NodeId): string => topology.nodes.find((node) => node.id === id)?.region ?? "";
  return (peer) => delayBetween(delays, regionOf(self), regionOf(peer));
}
