/**
 * All settings that have a single value. The keys of the file, the environment variables, the flags and
 * `config show` are made from this table. Nodes, groups and simulated delays are lists, which only the file can
 * have (`tables.ts`).
 */
import { parseDuration, readDuration } from "../../services/call/arguments/duration.ts";
import { integer, number, prepared, refined, reject, rule, type Schema, unchecked } from "../util/schema.ts";
import { backupEvery, backupKeep, backupKeepDays, defaultBackup } from "./backup.ts";
import {
  address,
  anyNumber,
  between,
  choice,
  insteadOfValue,
  millis,
  name,
  names,
  orDigits,
} from "./read.ts";
import { history, historyMb, valueKb } from "./store.ts";
import { isClusterId } from "../codec/cluster_id.ts";

interface Kind<T> {
  readonly kind: "text" | "path" | "address" | "number" | "choice" | "secrets" | "names";
  readonly schema: Schema<T>;
  readonly choices?: readonly string[];
}

interface Described<T, Fallback = string | number | null> extends Kind<T> {
  /** The default; null if there is none, or if it depends on other settings. */
  readonly fallback: Fallback;
  readonly help: string;
}

export interface Setting extends Described<unknown> {
  /** `section.key`: in the file, `key` in the table `[section]`; as a flag, `--section.key`. */
  readonly key: SettingKey;
}

export type SettingKey = keyof typeof settingsByKey;

/** Null is possible only for a setting without a default. */
export type ValueOf<Key extends SettingKey> = (typeof settingsByKey)[Key] extends
  Described<infer T, infer Fallback> ? T | Extract<Fallback, null>
  : never;

/** The runtime alone takes about half of this. */
const memoryMbMin = 128;
export const memoryMb = integer(
  memoryMbMin,
  Number.MAX_SAFE_INTEGER,
  insteadOfValue(`a whole number of megabytes from ${memoryMbMin}`),
);
export const watches = integer(1, Number.MAX_SAFE_INTEGER, insteadOfValue("a whole number from 1"));
const mtuBytesMin = 1_200;
const mtuBytesLimit = 65_507;
export const mtuBytes = between(mtuBytesMin, mtuBytesLimit, "a whole number of bytes");
const cacheMb = rule(
  insteadOfValue("a number of megabytes from 0"),
  number,
  (value) => value >= 0 && Number.isFinite(value),
);

/** The name of a zone or a host. It may be as long as a DNS name. */
export const domain = rule(
  insteadOfValue('up to 253 letters, digits, "_", "." and "-"'),
  name,
  (value) => /^[\w.-]{1,253}$/.test(value),
);

export const clusterId = rule(
  insteadOfValue('the 32 lower-case hexadecimal digits that "carillon config export" prints'),
  name,
  isClusterId,
);

const text = { kind: "text", schema: name } as const;
const path = { kind: "path", schema: name } as const;
const hostAndPort = { kind: "address", schema: address } as const;
/** `Values.secrets` validates them, without showing them. */
const secrets = { kind: "secrets", schema: unchecked("unknown") } as const;
/** A list in the file, separated by commas elsewhere. */
const nameList = {
  kind: "names",
  schema: prepared(
    (value) => typeof value === "string" ? value.split(",").map((one) => one.trim()) : value,
    names,
  ),
} as const;
const interval = durationFrom(100);

export const settingsByKey = {
  "node.name": setting(text, null, "this node's name in the list of nodes (default: the host name)"),
  "node.region": setting(
    text,
    "local",
    "region of this node, used in labels and for simulated distances (default: local)",
  ),
  "node.zone": setting(
    { kind: "text", schema: domain },
    null,
    "zone of this node within its region; a group's replicas are spread over zones (default: none)",
  ),
  "node.host": setting(
    { kind: "text", schema: domain },
    null,
    "machine that this node runs on; a group's replicas are spread over hosts (default: the node's name)",
  ),
  "node.data": setting(
    path,
    "./data",
    "data directory (default: ./data, beside the configuration file if there is one)",
  ),
  "node.key": setting(path, null, "file with this node's private keys (default: node.key in node.data)"),
  "node.join": setting(
    path,
    null,
    "file with this node's join token or invitation, needed until its key is listed (default: join.token in node.data)",
  ),
  "node.memoryMb": setting(
    numeric(memoryMb),
    null,
    "megabytes of memory that the node may use (default: the container's limit, else the machine's memory)",
  ),
  "node.watches": setting(
    numeric(watches),
    null,
    "watches that may be open at this node (default: 1000000, fewer in a small budget)",
  ),
  "node.cacheMb": setting(
    numeric(cacheMb),
    64,
    "megabytes of memory for caching values and records (default: 64, less in a small budget)",
  ),
  "node.whenRemoved": setting(
    oneOf("exit", "wait"),
    "exit",
    "after the cluster removes this node: exit with code 8, or wait idle until stopped (default: exit)",
  ),
  "node.stateCheck": setting(
    interval,
    "5m",
    "interval for comparing changed replicas with other nodes; 0s: never (default: 5m)",
  ),
  "node.slowRequest": setting(
    durationFrom(1),
    "500ms",
    "requests for data that take this long are logged with their phases; 0s: none (default: 500ms)",
  ),
  "store.valueKb": setting(
    numeric(valueKb),
    1_024,
    "largest value, record or message that this node accepts, in KiB, up to 1792 (default: 1024)",
  ),
  "store.historyMb": setting(
    numeric(historyMb),
    64,
    "megabytes of history on disk for watches, reads of the past and reverts, per partition (default: 64)",
  ),
  "store.history": setting(
    { kind: "text", schema: history },
    null,
    "also retain all changes of this time, such as 24h, as far as memory and disk allow",
  ),
  "backup.to": setting(
    text,
    null,
    "directory or s3://BUCKET/PREFIX for scheduled backups; {region} is the node's region (default: none)",
  ),
  "backup.regions": setting(
    nameList,
    null,
    "destinations of single regions, as REGION=URL, instead of backup.to",
  ),
  "backup.every": setting(
    { kind: "text", schema: backupEvery },
    defaultBackup.every,
    "interval of scheduled backups, the same at all nodes (default: 1h)",
  ),
  "backup.keep": setting(numeric(backupKeep), defaultBackup.keep, "complete backups to keep (default: 24)"),
  "backup.keepDays": setting(
    numeric(backupKeepDays),
    null,
    "days of which the first complete backup is kept too (default: 7, or 0 if backup.keep is set)",
  ),
  "backup.recipients": setting(
    nameList,
    null,
    "age public keys that backups are encrypted to, or none (required for S3)",
  ),
  "backup.endpoint": setting(
    text,
    null,
    "URL of the S3 server, such as https://s3.eu-central-1.amazonaws.com",
  ),
  "backup.s3Region": setting(
    text,
    null,
    "S3 region (default: the one in the endpoint's name, else us-east-1)",
  ),
  "backup.ca": setting(path, null, "PEM file with the CAs of the S3 server (default: the system's)"),
  "backup.accessKeyId": setting(secrets, null, "access key ID for S3"),
  "backup.secretAccessKey": setting(secrets, null, "secret access key for S3"),
  "backup.sessionToken": setting(secrets, null, "session token for S3, if the access key is temporary"),
  "listen.http": setting(
    hostAndPort,
    "127.0.0.1:4100",
    "address for clients (default: the port of this node's own http, else 127.0.0.1:4100)",
  ),
  "listen.link": setting(hostAndPort, null, "address for peers (default: the port of this node's own link)"),
  "listen.etcd": setting(
    hostAndPort,
    null,
    "address for etcd v3 clients, such as 127.0.0.1:2379 (default: off)",
  ),
  "listen.token": setting(secrets, null, "access token that clients must send as `Authorization: Bearer …`"),
  "listen.plaintext": setting(
    oneOf("on", "off"),
    "off",
    "allow a token without TLS on a non-loopback address that a proxy or private network protects (default: off)",
  ),
  "listen.hosts": setting(
    nameList,
    null,
    "names that a proxy sends as Host; without a token, all others are refused",
  ),
  "listen.origins": setting(
    nameList,
    null,
    "allowed CORS origins, such as https://app.example (default: only the node's own)",
  ),
  "listen.denoKv": setting(
    oneOf("on", "off"),
    "on",
    "serve Deno KV Connect on the HTTP port, under /v1/deno/ (default: on)",
  ),
  "tls.cert": setting(
    path,
    null,
    "PEM file with the certificate chain; the HTTP port then accepts only TLS (default: no TLS)",
  ),
  "tls.key": setting(path, null, "PEM file with the private key of tls.cert"),
  "tls.ca": setting(
    path,
    null,
    "PEM file with the CAs that this node and its commands trust (default: the runtime's)",
  ),
  "tls.etcdClientCa": setting(
    path,
    null,
    "PEM file with CAs; clients of listen.etcd then need one of their certificates (default: none)",
  ),
  "cluster.name": setting(text, "carillon", "name of the cluster; nodes of other clusters are refused"),
  "cluster.id": setting(
    { kind: "text", schema: clusterId },
    null,
    "id of an existing cluster; the node then never begins a new one, and joins no other",
  ),
  "cluster.restoredFrom": setting(
    text,
    null,
    "name of a backup; a new cluster refuses applications until that is restored",
  ),
  "cluster.merge": setting(
    oneOf("ts", "rr"),
    "ts",
    "how groups are merged into one order: by timestamp (ts) or round-robin (rr)",
  ),
  "cluster.turn": setting(numeric(anyNumber), 1, "merge rr: commands per group per turn (M)"),
  "cluster.skipRate": setting(
    numeric(anyNumber),
    9_000,
    "merge rr: slots per second that each group fills, with skips if it is idle (λ)",
  ),
  "cluster.skipIntervalMs": setting(
    numeric(millis),
    5,
    "merge rr: milliseconds between skip proposals (Δ)",
  ),
  "link.driver": setting(
    oneOf("auto", "udp", "h2"),
    "auto",
    "transport between nodes: UDP, HTTP/2, or chosen automatically per peer",
  ),
  "link.mtu": setting(
    numeric(mtuBytes),
    null,
    "maximum datagram size in bytes (default: by the interface on a LAN, otherwise 1200)",
  ),
  "link.trace": setting(path, null, "directory for link traces, for debugging (default: no traces)"),
  "durability.ack": setting(
    oneOf("sync", "async", "memory"),
    "sync",
    "acknowledge a write after it is synced to disk (sync), before that (async), or keep it only in memory",
  ),
};

export const settings: readonly Setting[] = Object.entries(settingsByKey).map(([key, one]) => ({
  key: key as SettingKey,
  ...one,
}));

function setting<T, Fallback extends string | number | null>(
  kind: Kind<T>,
  fallback: Fallback,
  help: string,
): Described<T, Fallback> {
  return { ...kind, fallback, help };
}

/** Milliseconds; 0 for never. */
function durationFrom(minMs: number): Kind<number> {
  const schema = refined(name, (value) => {
    const ms = parseDuration(value) === 0 ? 0 : readDuration(value, { minMs, maxMs: 7 * 86_400_000 });
    return typeof ms === "number" ? ms : reject(ms.trouble);
  });
  return { kind: "text", schema };
}

function numeric(schema: Schema<number>): Kind<number> {
  return { kind: "number", schema: orDigits(schema) };
}

function oneOf<const T extends readonly string[]>(...choices: T): Kind<T[number]> {
  return { kind: "choice", schema: choice(...choices), choices };
}

/** `cluster.skipRate` → `CARILLON_CLUSTER_SKIP_RATE`. */
export function variableOf(key: string): string {
  return `CARILLON_${key.replace(/([a-z])([A-Z])/g, "$1_$2").replaceAll(".", "_").toUpperCase()}`;
}

/** Passes the invitation to `carillon start`, like `--join`, but hidden from other users of the machine. */
export const invitationVariable = "CARILLON_INVITATION";

/** Variables that the commands read or set themselves: they are not settings of a node. */
export const clientVariables: readonly string[] = [
  "CARILLON_URL",
  "CARILLON_TOKEN",
  "CARILLON_CA",
  "CARILLON_ALLOW_HTTP",
  "CARILLON_LOCK_TOKEN",
  "CARILLON_CONFIG",
  invitationVariable,
];
