/** Read-only figures about a node, from which adapters render metrics. */
import type { NodeId, Now } from "../../core/ids.ts";
import type { NodeView } from "../../core/view.ts";
import type { Holder } from "../../services/call/peers/trail.ts";
import type { ServiceStats } from "../../services/services.ts";
import type { BackupStatus, NodeHealth } from "../health/health.ts";
import type { LinkCounts, PeerStats, UdpPath } from "../network/link/link.ts";
import type { DiskSpace, MachineFacts } from "../runtime.ts";
import type { HistogramView } from "../util/histogram.ts";
import type { AdmissionStats } from "./admission.ts";
import type { LatencySeries } from "./latency.ts";
import type { CredentialUsage } from "./quotas.ts";
import type { ShareStats } from "./share.ts";

/** What the node provides. */
export interface NodeFigures {
  readonly nodeName: string;
  readonly version: string;
  /** Such as "bun 1.4.5". */
  readonly runtime?: string;
  readonly view: () => NodeView;
  readonly now: () => Now;
  /** The name of a node or group by its id, for labels. */
  readonly names: { readonly node: (id: number) => string; readonly group: (id: number) => string };
  readonly metrics?: MetricsSources;
  readonly health?: NodeHealth;
}

export interface Telemetry extends NodeFigures {
  /** Nodes that have been invited and have not joined yet. */
  readonly invited: readonly NodeId[];
  readonly admission: AdmissionStats;
  readonly shares?: readonly ShareStats[];
  /** See `RecordHolders.find`. */
  readonly recordHolder?: (number: number) => Holder | undefined;
  /** By the name of a credential. */
  readonly credentials: ReadonlyMap<string, Readonly<CredentialUsage>>;
  /** By kind, since the process started. */
  readonly eventCounts: ReadonlyMap<string, number>;
  readonly latency: readonly Readonly<LatencySeries>[];
  readonly failedRequests: number;
}

/** Figures of the journal. A journal in memory has only some of them. */
export interface JournalMetrics {
  /** Space that the journal takes on disk now. */
  readonly bytes: number;
  /** Since the process started. */
  readonly bytesWritten?: number;
  readonly records?: number;
  readonly batches?: number;
  /** Time from the write of a batch until it is durable. */
  readonly syncSeconds?: HistogramView;
  /** Why the journal can no longer be written; absent while it can. */
  readonly failed?: string;
}

/** The link to one peer. What its driver does not know is null. Counters begin when the process starts. */
export interface LinkStats extends Omit<PeerStats, "peer" | "connectedSince" | "udp"> {
  /** The name of the peer. */
  readonly peer: string;
  /** Where this node connects to it. */
  readonly address: string;
  /** How long the connection has lasted; null while there is none. */
  readonly connectedMs: number | null;
  readonly udp: Omit<UdpPath, "failingSince"> & { readonly failingMs: number | null } | null;
}

/** Who can reach the HTTP port, and what protects it. */
export interface Listener {
  readonly loopback: boolean;
  readonly tls: boolean;
  readonly token: boolean;
}

/** What this node has of an issuer of JWTs. */
export interface IssuerStatus {
  readonly name: string;
  /** `fetching`: the first fetch of its JWKS has not ended. `failing`: the last one has failed. */
  readonly state: "current" | "fetching" | "failing" | "expired";
  /** The number of keys for its algorithms. */
  readonly keys: number;
}

export interface ProcessStats {
  /** How late the event loop runs. */
  readonly eventLoopDelayMs?: number;
  readonly residentBytes?: number;
  readonly cpuSeconds?: number;
}

/**
 * Sources of `/metrics`, called at every scrape, so they must be cheap. Metrics of absent ones are left out.
 */
export interface MetricsSources {
  readonly journal?: () => JournalMetrics;
  /** Of the file system with the data directory. Null if it is unknown. */
  readonly space?: () => DiskSpace | null;
  readonly links?: () => readonly LinkStats[];
  readonly linkCounts?: () => LinkCounts;
  /**
   * The key of a peer, by the peer's name, if this node learned it through a join token; null if the key is
   * listed in the configuration.
   */
  readonly learnedKey?: (peer: string) => string | null;
  readonly machine?: () => MachineFacts & { readonly openFilesMax: number };
  readonly process?: () => ProcessStats;
  readonly services?: () => ServiceStats;
  readonly issuers?: () => readonly IssuerStatus[];
  /** Null without scheduled backups. */
  readonly backups?: () => BackupStatus | null;
  /** Of the certificate that the HTTP port serves, in Unix time. */
  readonly certificateExpiresAtMs?: () => number;
  readonly caExpiries?: () => readonly (readonly [setting: string, atMs: number])[];
  /** Null if the node has no HTTP port. */
  readonly listener?: () => Listener | null;
}
