/** The counters of a node's parts, in the form that `/metrics` needs. */
import type { Millis } from "../../../core/ids.ts";
import type { Topology } from "../../../core/topology.ts";
import type { Services } from "../../../services/services.ts";
import type { JournalMetrics, LinkStats, MetricsSources } from "../../access/telemetry.ts";
import { keyText } from "../../network/link/keys/key.ts";
import type { PeerStats, UdpPath } from "../../network/link/link.ts";
import type { Clock, Resources } from "../../runtime.ts";
import type { OwnIdentity } from "../membership/identity.ts";
import type { ServedCertificate } from "../ports/served_certificate.ts";
import type { RunningNode } from "../start_node.ts";

export interface Measured {
  readonly node: RunningNode;
  readonly services: Services;
  /** Null for a node without peers. */
  readonly identity: Pick<OwnIdentity, "joins"> | null;
  readonly topology: Topology;
  readonly clock: Clock;
  readonly resources: Resources;
  /** Why the node has stopped, if it has. */
  readonly failed: () => string | null;
  readonly eventLoopDelayMs: () => number;
  readonly issuers: NonNullable<MetricsSources["issuers"]>;
  readonly backups: NonNullable<MetricsSources["backups"]>;
  readonly space: NonNullable<MetricsSources["space"]>;
  readonly listener: NonNullable<MetricsSources["listener"]>;
  /** Null without TLS. */
  readonly certificate: ServedCertificate | null;
}

export function metricsOf(
  {
    node,
    services,
    identity,
    topology,
    clock,
    resources,
    failed,
    eventLoopDelayMs,
    certificate,
    listener,
    issuers,
    backups,
    space,
  }: Measured,
): MetricsSources {
  return {
    journal: (): JournalMetrics => {
      const reason = failed();
      return { ...node.journalStats(), ...(reason === null ? {} : { failed: reason }) };
    },
    links: () => (node.link?.stats() ?? []).map((peer) => linkStats(peer, topology, clock.now().mono)),
    ...(node.link === null ? {} : { linkCounts: node.link.counts.bind(node.link) }),
    learnedKey: (peer) => {
      const key = identity?.joins.learnedOf(topology.nodes.find(({ name }) => name === peer)?.id ?? 0) ??
        null;
      return key === null ? null : keyText(key);
    },
    machine: () => ({ ...resources.machine?.(), openFilesMax: resources.openFilesMax }),
    process: () => ({
      residentBytes: resources.residentBytes(),
      cpuSeconds: resources.cpuSeconds(),
      eventLoopDelayMs: eventLoopDelayMs(),
    }),
    services: () => services.stats(),
    listener,
    issuers,
    backups,
    space,
    ...certificate &&
      {
        certificateExpiresAtMs: () => certificate.current.expiresAtMs,
        caExpiries: () => certificate.caExpiries,
      },
  };
}

/** Converts a link's counters for display: names instead of ids, and durations instead of monotonic times. */
function linkStats(
  { connectedSince, udp, ...stats }: PeerStats,
  { nodes }: Topology,
  now: Millis,
): LinkStats {
  const { name, link } = nodes.find(({ id }) => id === stats.peer)!;
  const since = (instant: Millis | null): number | null =>
    instant === null ? null : Math.max(0, Math.round(now - instant));
  return {
    ...stats,
    peer: name,
    address: link,
    connectedMs: since(connectedSince),
    udp: udp === null ? null : pathStats(udp, since),
  };
}

function pathStats(
  { failingSince, ...path }: UdpPath,
  since: (instant: Millis | null) => number | null,
): LinkStats["udp"] {
  return { ...path, failingMs: since(failingSince) };
}
