/**
 * A node's configuration: one TOML file, `CARILLON_…` variables and flags, each overriding the one before,
 * with the origin of every value kept. Pure: the caller reads the file and passes in the environment.
 *
 *     const config = loadConfig({ file: { path: "carillon.toml", text }, environment, flags, hostName, readSecret });
 *     parseCluster(config.topology);
 */
import type { Durability } from "../core/node.ts";
import { errorFrom } from "../core/reasons.ts";
import { Partitions } from "../services/call/partitions.ts";
import { type Domains, domainsOf } from "./cluster/document/domains.ts";
import { type ClusterInput, parseCluster } from "./cluster/regions/input.ts";
import type { BackupSettings } from "./config/backup.ts";
import { backupOf } from "./config/backup_values.ts";
import { checkJoins, type NodeKeys, readKeys, withoutKeys } from "./config/keys.ts";
import { asOrigin } from "./config/origins.ts";
import {
  type Address,
  address,
  asTable,
  formatAddress,
  isLoopback,
  onlyKeys,
  read,
  refuse,
  type Table,
} from "./config/read.ts";
import { checkExposure, type Spelling } from "./config/safety.ts";
import { settings } from "./config/settings.ts";
import type { ConfigSources, Origin } from "./config/sources.ts";
import type { StoreSettings } from "./config/store.ts";
import {
  checkDelays,
  type NodeInput,
  readDelays,
  readGlobal,
  readGroups,
  readNodes,
  readRegions,
} from "./config/tables.ts";
import { readTokens, rootTokens } from "./config/tokens.ts";
import { parseToml } from "./config/toml.ts";
import { unusedSettings } from "./config/unused.ts";
import { Values } from "./config/values.ts";
import { checkVariables } from "./config/variables.ts";
import type { TokenCredential } from "./security/credentials/record.ts";
import { regionWarnings } from "./cluster/regions/spelling.ts";
import { grantWarnings } from "./security/credentials/grant_warnings.ts";
import { didYouMean } from "./util/suggest.ts";

export type { ConfigSources, Origin };

/** Link settings, which apply to all peers. */
export interface LinkSettings {
  readonly driver: "auto" | "udp" | "h2";
  /** Maximum datagram size; null for the discovered path MTU. */
  readonly mtuBytesMax: number | null;
  /** The directory for traces; null if none are written. */
  readonly trace: string | null;
}

/** Each is the path of a PEM file, or PEM text. Files are reloaded when they change, except for `ca`. */
export interface TlsSettings {
  /** The certificate, followed by those of its issuers. With this and `key`, the HTTP port accepts only TLS. */
  readonly cert?: string;
  readonly key?: string;
  /** The CAs that the node trusts when it calls the https:// URL of another node. Default: the runtime's. */
  readonly ca?: string;
  /** Every client of the etcd port must present a certificate of one of these CAs. Its common name is a credential. */
  readonly etcdClientCa?: string;
}

export interface Config {
  /** This node's name in `topology.nodes`. */
  readonly self: string;
  readonly data: string;
  readonly http: Address;
  /** Absent if the etcd port is off. */
  readonly etcd?: Address;
  /** Names that proxies send as `Host`, in addition to the node's own. */
  readonly hosts: readonly string[];
  /** Allowed CORS origins, in addition to the node's own. Absent if none are listed. */
  readonly pageOrigins?: readonly string[];
  /** Absent while Deno KV Connect is served. */
  readonly denoKv?: false;
  /** A proxy or a private network protects the ports. Absent unless it is on. */
  readonly plaintext?: true;
  /** Absent if none of them is set. */
  readonly tls?: TlsSettings;
  /** Null if the node has no peers and cannot be joined. */
  readonly link: Address | null;
  /** Access tokens. If there are none, requests are not authenticated. */
  readonly tokens: readonly string[];
  /** The files that some of the tokens were read from. */
  readonly tokenFiles: readonly string[];
  /** `[[tokens]]`. Absent if none are listed. */
  readonly credentials?: readonly TokenCredential[];
  /** File with this node's private keys. */
  readonly keyFile: string;
  /** File with this node's join token, which is needed only while a token lists the node. */
  readonly joinFile: string;
  /** Public keys of the nodes that have any, by name. */
  readonly keys: NodeKeys;
  readonly links: LinkSettings;
  /** `node.zone` and `node.host`, or else those in this node's entry of `[[nodes]]`. Absent if there is neither. */
  readonly domains?: Domains;
  /** The memory budget, and the size of the cache for values and records. Each is absent unless it is set. */
  readonly memoryMb?: number;
  readonly cacheBytes?: number;
  /** Absent unless it is set. */
  readonly watches?: number;
  /** Absent if none of them is set. */
  readonly store?: StoreSettings;
  /** Absent without a destination. */
  readonly backup?: BackupSettings;
  /** How often replicas are compared with those of other nodes; 0: never. */
  readonly stateCheckMs: number;
  /** Absent unless it is set. */
  readonly slowRequestMs?: number;
  readonly durability: Durability;
  readonly topology: ClusterInput;
  /** Absent unless it is set. */
  readonly clusterId?: string;
  /** Simulated one-way milliseconds by pair of regions; empty outside experiments. */
  readonly delays: ReadonlyMap<string, number>;
  /** Every single-valued setting and where it came from; secrets are masked. */
  readonly origins: readonly Origin[];
  /** Settings that are valid but suspicious. */
  readonly warnings: readonly string[];
}

/** Throws CarillonError `config`. The message names the setting and, for a typo, suggests a correction. */
export function loadConfig(sources: ConfigSources): Config {
  const file = ofCluster(readFile(sources.file), sources.own);
  const values = new Values(sources, file);
  const unknown = checkVariables(sources.environment, values);
  const nodes = file.nodes === undefined ? [] : readNodes(file.nodes);
  const keys: NodeKeys = file.nodes === undefined ? new Map() : readKeys(file.nodes);
  const groups = file.groups === undefined ? undefined : readGroups(file.groups);
  const delays = readDev(file.dev);
  const given = values.get("node.name") ?? sources.own?.name ?? null;
  const self = ownName(given, nodes, sources.hostName);
  const listed = nodes.find((node) => node.name === self) ?? sources.own;
  deriveHttp(values, listed);
  const members = nodes.length > 0 ? nodes : [{ name: self, region: values.get("node.region") }];
  const merge = values.get("cluster.merge");
  const restoredFrom = values.get("cluster.restoredFrom");
  const topology: ClusterInput = {
    ...restoredFrom && { restoredFrom },
    cluster: values.get("cluster.name"),
    merge,
    ...(merge === "rr"
      ? {
        turn: values.get("cluster.turn"),
        skipRate: values.get("cluster.skipRate"),
        skipIntervalMs: values.get("cluster.skipIntervalMs"),
      }
      : {}),
    nodes: members,
    ...(groups === undefined ? {} : { groups }),
    ...(file.regions === undefined ? {} : { regions: readRegions(file.regions) }),
    ...(file.global === undefined ? {} : { global: readGlobal(file.global) }),
  };
  new Partitions(parseCluster(topology)); // Throws for mistakes now, before anything has started.
  checkDelays(delays, [...new Set(members.map((node) => node.region ?? "local"))]);
  const own = members.find((node) => node.name === self)!;
  // A standalone node can be joined if it has a link address and a key.
  const isOpen = members.length > 1 || own.link !== undefined && keys.has(self);
  // The peers of an invited node are only in the stored configuration.
  const isLinked = isOpen || Boolean(sources.own?.link) && sources.own?.keys?.length !== 0;
  const link = isOpen || isLinked && values.isGiven("listen.link") ? linkAddress(values, own) : null;
  // It is used only after a removal, which is too late to find a typo.
  values.get("node.whenRemoved");
  const etcd = values.get("listen.etcd");
  const origins = values.get("listen.origins");
  const memoryMb = values.get("node.memoryMb");
  const credentials = file.tokens === undefined ? undefined : readTokens(file.tokens);
  const clusterId = values.get("cluster.id");
  const watches = values.get("node.watches");
  const domains = domainsOf({ zone: values.get("node.zone"), host: values.get("node.host") }, own);
  return {
    self,
    ...Object.keys(domains).length > 0 && { domains },
    data: values.get("node.data"),
    http: values.get("listen.http"),
    ...etcd !== null && { etcd },
    hosts: values.get("listen.hosts") ?? [],
    ...origins !== null &&
      { pageOrigins: origins.map((text) => asOrigin(text, values.place("listen.origins"))) },
    ...values.get("listen.denoKv") === "off" && { denoKv: false },
    ...values.get("listen.plaintext") === "on" && { plaintext: true },
    ...tlsOf(values),
    link,
    tokens: rootTokens(values.secrets("listen.token"), values.place("listen.token")),
    tokenFiles: values.secretFiles("listen.token"),
    ...credentials && { credentials },
    keyFile: keyFileOf(values),
    joinFile: joinFileOf(values),
    keys,
    links: {
      driver: values.get("link.driver"),
      mtuBytesMax: values.get("link.mtu"),
      trace: values.get("link.trace"),
    },
    ...clusterId !== null && { clusterId },
    ...memoryMb !== null && { memoryMb },
    ...watches !== null && { watches },
    ...values.isGiven("node.cacheMb") && { cacheBytes: Math.round(values.get("node.cacheMb") * 2 ** 20) },
    ...storeOf(values),
    ...backupOf(values),
    stateCheckMs: values.get("node.stateCheck"),
    ...values.isGiven("node.slowRequest") && { slowRequestMs: values.get("node.slowRequest") },
    durability: values.get("durability.ack"),
    topology,
    delays,
    origins: values.origins(),
    warnings: [
      ...unknown,
      ...unusedSettings(values, listed, isLinked),
      ...regionWarnings(topology),
      ...credentials?.flatMap(grantWarnings) ?? [],
      ...addressWarnings(values, listed),
      ...servesTls(values) && listed?.http?.startsWith("http:")
        ? [
          `node "${self}" accepts only TLS, but its http is ${listed.http}; change that to https://`,
        ]
        : [],
    ],
  };
}

/**
 * Throws `config` for an unsafe configuration. `insecure`: the operator allows HTTP without a token on a public
 * address. Links between nodes always require keys.
 */
export function checkSafety(config: Config, insecure: boolean): void {
  const keyless = withoutKeys(config);
  if (keyless.length > 0) {
    const [what, line] = keyless.length === 1 ? ["it has", "its line"] : ["they have", "their lines"];
    throw errorFrom("config", {
      kind: "no-node-key",
      action: `use [[nodes]] ${keyless.map((name) => `"${name}"`).join(", ")}`,
      text: `${what} no key, and nodes authenticate each other by their keys`,
      remark: `; run "carillon init" on each and paste ${line} key = "ck1_…"`,
    });
  }
  checkJoins(config.keys, config.links.driver);
  checkExposure({ ...config, token: config.tokens, insecure }, settingSpelling);
}

const settingSpelling: Spelling = {
  http: "listen.http",
  etcd: "listen.etcd",
  token: "listen.token",
  tls: "tls.cert and tls.key",
  insecure: "--insecure",
  plaintext:
    'set listen.plaintext = "on" or CARILLON_LISTEN_PLAINTEXT=on. In a generated deployment, "carillon deploy PLATFORM --force" does that',
};

/** One line per risky setting that an operator must not overlook. */
export function riskWarnings(config: Config): string[] {
  const lines: string[] = [];
  if (config.durability === "async") {
    lines.push("durability.ack = async: a power failure may lose the most recent acknowledged writes");
  }
  if (config.durability === "memory") {
    lines.push("durability.ack = memory: acknowledged writes are lost when a quorum stops");
  }
  if (config.delays.size > 0) {
    lines.push("[dev] delays: messages to peers are delayed artificially; for experiments only");
  }
  return lines;
}

/** An invited node may start with a file that predates its invitation. That file's cluster sections are ignored. */
function ofCluster(file: Table, own: ConfigSources["own"]): Table {
  if (own === undefined || file.nodes === undefined) return file;
  if (readNodes(file.nodes).some(({ name }) => name === own.name)) return file;
  const { nodes: _nodes, groups: _groups, regions: _regions, global: _global, dev: _dev, ...rest } = file;
  return rest;
}

const sections = [...new Set(settings.map((setting) => setting.key.split(".")[0]!))];

/** Parses the file, and rejects unknown sections and keys. */
function readFile(file: ConfigSources["file"]): Table {
  if (file === undefined) return {};
  const table = parseToml(file);
  onlyKeys(table, [...sections, "nodes", "groups", "regions", "global", "tokens", "dev"], file.path);
  for (const section of sections) {
    if (table[section] === undefined) continue;
    const written = asTable(table[section], `${file.path}, [${section}]`);
    if (section === "cluster" && written.secret !== undefined) {
      refuse(
        `${file.path}, [cluster]: "secret" is no longer supported; nodes have keys instead. Run "carillon init" on each, ` +
          `paste the keys it prints into [[nodes]], and remove the secret`,
      );
    }
    const keys = settings.filter((setting) => setting.key.startsWith(`${section}.`)).map((setting) =>
      setting.key.split(".")[1]!
    );
    onlyKeys(written, keys, `${file.path}, [${section}]`);
  }
  return table;
}

/**
 * The settings of one node that the file need not list yet. `carillon init` uses them to make the node's key.
 */
export interface OwnSettings {
  readonly name: string;
  readonly data: string;
  readonly keyFile: string;
  readonly joinFile: string;
  /** The node's entry in `[[nodes]]`: from the file, or else derived from the other settings. */
  readonly node: NodeInput;
  /** Its public keys as the file lists them. */
  readonly listed: readonly string[];
}

/** Like `loadConfig`, but for a node that the file need not list yet. */
export function loadOwn(sources: ConfigSources): OwnSettings {
  const file = readFile(sources.file);
  const values = new Values(sources, file);
  const nodes = file.nodes === undefined ? [] : readNodes(file.nodes);
  const name = values.get("node.name") ?? ownName(null, [], sources.hostName);
  const region = values.get("node.region");
  return {
    name,
    data: values.get("node.data"),
    keyFile: keyFileOf(values),
    joinFile: joinFileOf(values),
    node: nodes.find((node) => node.name === name) ?? {
      name,
      ...(region === "local" ? {} : { region }),
      ...domainsOf({ zone: values.get("node.zone"), host: values.get("node.host") }, undefined),
      link: values.isGiven("listen.link")
        ? formatAddress(asSeen(values.get("listen.link")!, name))
        : `${name}:4101`,
      // The default address is loopback, where other machines would reach themselves. So it is left out.
      ...(values.isGiven("listen.http")
        ? {
          http: `${servesTls(values) ? "https" : "http"}://${
            formatAddress(asSeen(values.get("listen.http"), name))
          }`,
        }
        : {}),
    },
    listed: file.nodes === undefined ? [] : readKeys(file.nodes).get(name) ?? [],
  };
}

/** Where a removed node waits; null if it exits. The file need not list the node any more. */
export function waitingAddress(sources: ConfigSources): Address | null {
  const values = new Values(sources, readFile(sources.file));
  if (values.get("node.whenRemoved") === "exit") return null;
  deriveHttp(values, loadOwn(sources).node);
  return values.get("listen.http");
}

/** The TLS settings alone, which do not require the file to list this node. */
export function loadTls(sources: ConfigSources): TlsSettings {
  return tlsOf(new Values(sources, readFile(sources.file))).tls ?? {};
}

/** The entries of `[[nodes]]`. */
export function loadNodes(sources: ConfigSources): readonly NodeInput[] {
  const { nodes } = readFile(sources.file);
  return nodes === undefined ? [] : readNodes(nodes);
}

function tlsOf(values: Values): Pick<Config, "tls"> {
  const [cert, key, ca] = (["tls.cert", "tls.key", "tls.ca"] as const).map((setting) => values.get(setting));
  const etcdClientCa = values.get("tls.etcdClientCa");
  if (etcdClientCa && !cert) {
    const subject = values.place("tls.etcdClientCa");
    throw errorFrom("config", { subject, action: `use ${subject}`, text: "it needs tls.cert and tls.key" });
  }
  const tls = {
    ...cert && { cert },
    ...key && { key },
    ...ca && { ca },
    ...etcdClientCa && { etcdClientCa },
  };
  return cert || key || ca ? { tls } : {};
}

function servesTls(values: Values): boolean {
  return values.isGiven("tls.cert");
}

/** A node that listens on all interfaces can be reached by its name. */
function asSeen({ host, port }: Address, name: string): Address {
  return { host: host === "0.0.0.0" || host === "::" ? name : host, port };
}

function keyFileOf(values: Values): string {
  return inData(values, "node.key", "node.key");
}

function joinFileOf(values: Values): string {
  return inData(values, "node.join", "join.token");
}

/** A file in the data directory, unless its setting names another path. */
function inData(values: Values, setting: "node.key" | "node.join", file: string): string {
  return values.get(setting) ?? `${values.get("node.data").replace(/\/+$/, "")}/${file}`;
}

function storeOf(values: Values): Pick<Config, "store"> {
  const history = values.get("store.history");
  if (!values.isGiven("store.valueKb") && !values.isGiven("store.historyMb") && history === null) return {};
  const valueKb = values.get("store.valueKb");
  return {
    store: {
      valueKb,
      ...values.isGiven("store.historyMb") && { historyMb: values.get("store.historyMb") },
      ...history !== null && { history },
    },
  };
}

function readDev(value: unknown): ReadonlyMap<string, number> {
  if (value === undefined) return new Map();
  const dev = asTable(value, "[dev]");
  onlyKeys(dev, ["delays"], "[dev]");
  return dev.delays === undefined ? new Map() : readDelays(dev.delays);
}

function ownName(given: string | null, nodes: readonly NodeInput[], hostName: string): string {
  const names = nodes.map((node) => node.name);
  // A host name may contain characters that a node name may not. They are removed if the node is alone,
  // because then it can have any name.
  const name = given ??
    (names.length > 0 ? hostName : hostName.replace(/[^A-Za-z0-9_.-]/g, "").slice(0, 63) || "node");
  if (names.length === 0 || names.includes(name)) return name;
  refuse(
    `node.name "${name}"${given === null ? " (the host name)" : ""}: it is not among the nodes ${
      names.join(", ")
    }${didYouMean(name, names)}`,
  );
}

/** The HTTP port defaults to the one that the node's entry in `[[nodes]]` advertises. */
function deriveHttp(values: Values, self: NodeInput | undefined): void {
  const advertised = advertisedHttp(values, self);
  if (advertised === null) return;
  const host = isLoopback(advertised.host) ? advertised.host : "127.0.0.1";
  values.deriveDefault(
    "listen.http",
    formatAddress({ host, port: advertised.port }),
    `http of node "${self!.name}"`,
  );
}

/** The address in the node's `http`. Null if that has no port, or uses TLS while the node does not: it is a proxy's. */
function advertisedHttp(values: Values, self: NodeInput | undefined): Address | null {
  // A node that has always been standalone advertises no address.
  const url = self?.http === undefined || self.http === "" ? null : new URL(self.http);
  if (url === null || url.port === "") return null;
  return url.protocol === "http:" || servesTls(values) ? read(address, url.host, "http") : null;
}

/**
 * Warns if the advertised address differs from the listen address. That is correct only behind a proxy or a
 * forwarded port, which this node cannot detect.
 */
function addressWarnings(values: Values, self: NodeInput | undefined): string[] {
  const advertised = advertisedHttp(values, self);
  const { host, port } = values.get("listen.http");
  if (advertised === null) return [];
  const where = `node "${self!.name}" listens on ${formatAddress({ host, port })}, and advertises ${
    self!.http
  }`;
  if (advertised.port !== port) {
    return [`${where}: this works only if that port is forwarded; otherwise make http and listen.http agree`];
  }
  if (isLoopback(host) && !isLoopback(advertised.host)) {
    return [
      `${where}, which only this machine could reach; unless a proxy forwards them, set listen.http = ":${port}", listen.token and tls.cert`,
    ];
  }
  return [];
}

/**
 * The listen address for peers: as configured, or else the advertised port, on every interface that the advertised
 * host could resolve to.
 */
function linkAddress(values: Values, self: NodeInput): Address {
  const given = values.get("listen.link");
  if (given !== null) return given;
  if (self.link === undefined) {
    refuse(`node "${self.name}": it has peers but no link address; add link = "host:4101" to it`);
  }
  const { host, port } = read(address, self.link, `node "${self.name}", link`);
  const literal = isLoopback(host) || /^[\d.]+$/.test(host) || host.includes(":");
  return { host: literal ? host : "::", port };
}
