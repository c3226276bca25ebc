/**
 * All settings that have a single value. The keys of the file, the environment variables, the flags and
 * `config show` are made from this table. Nodes, groups and simulated delays are lists, which only the file can
 * have (`tables.ts`).
 */

export interface Setting {
  /** `section.key`: in the file, `key` in the table `[section]`; as a flag, `--section.key`. */
  readonly key: string;
  readonly kind: "text" | "path" | "address" | "number" | "choice" | "secrets" | "names";
  readonly choices?: readonly string[];
  /** The default; null if there is none, or if it depends on other settings. */
  readonly fallback: string | number | null;
  readonly help: string;
}

export const settings: readonly Setting[] = [
  {
    key: "node.name",
    kind: "text",
    fallback: null,
    help: "this node's name in the list of nodes (default: the host name)",
  },
  {
    key: "node.region",
    kind: "text",
    fallback: "local",
    help: "region of this node, used in labels and for simulated distances (default: local)",
  },
  { key: "node.data", kind: "path", fallback: "./data", help: "data directory (default: ./data)" },
  {
    key: "node.key",
    kind: "path",
    fallback: null,
    help: "file with this node's private keys (default: node.key in node.data)",
  },
  {
    key: "node.join",
    kind: "path",
    fallback: null,
    help:
      "file with this node's join token or invitation, needed until its key is listed (default: join.token in node.data)",
  },
  {
    key: "node.memoryMb",
    kind: "number",
    fallback: null,
    help:
      "megabytes of memory that the node may use (default: the container's limit, else the machine's memory)",
  },
  {
    key: "node.cacheMb",
    kind: "number",
    fallback: 64,
    help: "megabytes of memory for caching values and records (default: 64, less in a small budget)",
  },
  {
    key: "node.whenRemoved",
    kind: "choice",
    choices: ["exit", "wait"],
    fallback: "exit",
    help: "after the cluster removes this node: exit with code 8, or wait idle until stopped (default: exit)",
  },
  {
    key: "node.stateCheck",
    kind: "text",
    fallback: "5m",
    help: "interval for comparing changed replicas with other nodes; 0s: never (default: 5m)",
  },
  {
    key: "store.valueKb",
    kind: "number",
    fallback: 1_024,
    help: "largest value, record or message that this node accepts, in KiB, up to 1792 (default: 1024)",
  },
  {
    key: "store.historyMb",
    kind: "number",
    fallback: 8,
    help:
      "megabytes of history for watches and snapshot reads, per partition (default: 8, less in a small budget)",
  },
  {
    key: "listen.http",
    kind: "address",
    fallback: "127.0.0.1:4100",
    help: "address for clients (default: the port of this node's own http, else 127.0.0.1:4100)",
  },
  {
    key: "listen.link",
    kind: "address",
    fallback: null,
    help: "address for peers (default: the port of this node's own link)",
  },
  {
    key: "listen.etcd",
    kind: "address",
    fallback: null,
    help: "address for etcd v3 clients, such as 127.0.0.1:2379 (default: off)",
  },
  {
    key: "listen.token",
    kind: "secrets",
    fallback: null,
    help: "access token that clients must send as `Authorization: Bearer …`",
  },
  {
    key: "listen.hosts",
    kind: "names",
    fallback: null,
    help: "names that a proxy sends as Host; without a token, all others are refused",
  },
  {
    key: "listen.origins",
    kind: "names",
    fallback: null,
    help: "allowed CORS origins, such as https://app.example (default: only the node's own)",
  },
  {
    key: "listen.denoKv",
    kind: "choice",
    choices: ["on", "off"],
    fallback: "on",
    help: "serve Deno KV Connect on the HTTP port, under /v1/deno/ (default: on)",
  },
  {
    key: "tls.cert",
    kind: "path",
    fallback: null,
    help: "PEM file with the certificate chain; the HTTP port then accepts only TLS (default: no TLS)",
  },
  { key: "tls.key", kind: "path", fallback: null, help: "PEM file with the private key of tls.cert" },
  {
    key: "tls.ca",
    kind: "path",
    fallback: null,
    help: "PEM file with the CAs that this node and its commands trust (default: the system's)",
  },
  {
    key: "tls.etcdClientCa",
    kind: "path",
    fallback: null,
    help: "PEM file with CAs; clients of listen.etcd then need one of their certificates (default: none)",
  },
  {
    key: "cluster.name",
    kind: "text",
    fallback: "carillon",
    help: "name of the cluster; nodes of other clusters are refused",
  },
  {
    key: "cluster.merge",
    kind: "choice",
    choices: ["ts", "rr"],
    fallback: "ts",
    help: "how groups are merged into one order: by timestamp (ts) or round-robin (rr)",
  },
  {
    key: "cluster.turn",
    kind: "number",
    fallback: 1,
    help: "merge rr: commands per group per turn (M)",
  },
  {
    key: "cluster.skipRate",
    kind: "number",
    fallback: 9_000,
    help: "merge rr: slots per second that each group fills, with skips if it is idle (λ)",
  },
  {
    key: "cluster.skipIntervalMs",
    kind: "number",
    fallback: 5,
    help: "merge rr: milliseconds between skip proposals (Δ)",
  },
  {
    key: "link.driver",
    kind: "choice",
    choices: ["auto", "udp", "h2"],
    fallback: "auto",
    help: "transport between nodes: UDP, HTTP/2, or chosen automatically per peer",
  },
  {
    key: "link.mtu",
    kind: "number",
    fallback: null,
    help: "maximum datagram size in bytes (default: the discovered path MTU)",
  },
  {
    key: "link.trace",
    kind: "path",
    fallback: null,
    help: "directory for link traces, for debugging (default: no traces)",
  },
  {
    key: "durability.ack",
    kind: "choice",
    choices: ["sync", "async", "memory"],
    fallback: "sync",
    help:
      "acknowledge a write after it is synced to disk (sync), before that (async), or keep it only in memory",
  },
];

/** `cluster.skipRate` → `CARILLON_CLUSTER_SKIP_RATE`. */
export function variableOf(key: string): string {
  return `CARILLON_${key.replace(/([a-z])([A-Z])/g, "$1_$2").replaceAll(".", "_").toUpperCase()}`;
}

/** Passes the invitation to `carillon start`, like `--join`, but hidden from other users of the machine. */
export const invitationVariable = "CARILLON_INVITATION";

/** Variables that the commands read themselves: they are not settings of a node. */
export const clientVariables: readonly string[] = [
  "CARILLON_URL",
  "CARILLON_TOKEN",
  "CARILLON_CA",
  "CARILLON_CONFIG",
  invitationVariable,
];
