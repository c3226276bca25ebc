/** A deployment platform: how nodes address each other on it, and the files that run them. */
import type { RegionInput } from "../../cluster/regions/input.ts";
import { type Address, isLoopback, refuse } from "../../config/read.ts";
import { hostName } from "../../runtime/system.ts";
import { version } from "../../version.ts";

/** Where the other nodes reach a node. */
export interface Endpoint {
  readonly name: string;
  /** `host:port` */
  readonly link: string;
  readonly http: string;
}

export interface DeployNode extends Endpoint {
  readonly region?: string;
  /** Its failure domains, if its entry names them. */
  readonly zone?: string;
  readonly host?: string;
  /** It was added to the running cluster, so it has an invitation instead of a key. */
  readonly isInvited?: true;
  /** The configuration file lists it, but that node was removed, and this one invited. Only rollouts know this. */
  readonly isRebuilt?: true;
}

/** The input from which the files are generated. */
export interface Plan {
  /** The cluster name in a form that every platform accepts. */
  readonly label: string;
  readonly nodes: readonly DeployNode[];
  /** The entries of the files, if they may include removed nodes. */
  readonly listed?: readonly DeployNode[];
  /** The regions that have a group of their own. */
  readonly regions: readonly RegionInput[];
  /** The HTTP listen address of all nodes, if a file sets one. */
  readonly listen: Address | null;
  /** `listen.etcd`, if it is set. */
  readonly etcd?: Address;
  /** `node.memoryMb`, if it is set. It is also the limit of a node's container. */
  readonly memoryMb?: number;
  /** The directories to which nodes write backups. */
  readonly backupDirectories?: readonly string[];
  /** The command that runs Carillon on this machine, in the directory of the files. */
  readonly command: string;
  /** An existing image; null if the executable is placed next to the files. */
  readonly image: string | null;
  /** The nodes serve TLS themselves. */
  readonly isTls: boolean;
  /** Their certificates and CA come from `secrets/tls`. */
  readonly shipsCertificates: boolean;
}

/** The `[tls]` section of a configuration. */
export interface TlsFiles {
  readonly cert: string;
  readonly key: string;
  readonly ca?: string;
}

/** The names are those in a Secret of cert-manager. */
export function tlsFilesIn(directory: string): Required<TlsFiles> {
  return { cert: `${directory}/tls.crt`, key: `${directory}/tls.key`, ca: `${directory}/ca.crt` };
}

/** It stays the same when other nodes are removed, and so do the ports that follow from it. */
export function indexOf({ nodes, listed = nodes }: Pick<Plan, "nodes" | "listed">, node: string): number {
  return listed.findIndex(({ name }) => name === node);
}

export function schemeOf({ isTls }: Pick<Plan, "isTls">): string {
  return isTls ? "https" : "http";
}

export interface EndpointOptions {
  /** Index of the node in the list. */
  readonly index: number;
  /** Its index among the nodes of its region, if regions have groups. */
  readonly ordinal?: number;
  readonly label: string;
  readonly listen: Address | null;
}

export interface Platform {
  /** Defaults for a new cluster. */
  readonly usual: { readonly nodes: readonly string[]; readonly regions?: readonly string[] };
  /** The memory budget of a new deployment's nodes, if they do not have a machine each. */
  readonly memoryMb?: number;
  /** What to do instead of `--nodes-per-machine`, if the platform does not take it. */
  readonly insteadOfPerMachine?: string;
  /** Cluster names must be globally unique on this platform. */
  readonly namesAreGlobal?: boolean;
  /** Where a node finds the access token. With `env:`, the token is written as an environment file. */
  readonly token: string;
  /** Where a node finds its certificate, its TLS key and the CA's certificate. */
  readonly tlsDirectory: string;
  /** A node can read files of its machine, because it runs in no container. */
  readonly seesHostFiles?: boolean;
  /** The names by which clients reach a node, besides those in its addresses. */
  hostsOf?(node: DeployNode, label: string): readonly string[];
  /** The `host:port` at which Prometheus reaches a node, if it is not that of its URL. */
  targetOf?(index: number): string;
  /** The URLs for clients, if they are not those of the nodes. */
  urlsOf?(plan: Plan): readonly string[];
  /** `node` is the entry from the configuration. */
  place(node: Pick<Endpoint, "name"> & Partial<DeployNode>, options: EndpointOptions): Endpoint;
  /** The node's data directory on this platform, if the node stays on its machine. */
  dataOf?(name: string): string;
  /** File contents by name. */
  files(plan: Plan): Readonly<Record<string, string>>;
  /** Updates the file that lists all nodes, and keeps its edits. Throws CarillonError `config` if that is not possible. */
  resized?(text: string, before: Plan, after: Plan): string;
  /** Shell commands, to be run in the directory of the files. */
  steps(plan: Plan): readonly string[];
  /** With regions, `up.sh` replaces the steps, and these commands precede it. They run outside the directory. */
  stepsBefore?(plan: Plan, directory: string): readonly string[];
  /** Warnings about what the platform cannot provide. */
  notesOf?(plan: Plan): readonly string[];
}

/** The ports of nodes that have an address of their own. */
export const ports = { http: 4_100, link: 4_101 } as const;

/** The etcd port, if clients outside a node's container can reach it. */
export function etcdPortOf({ etcd }: Pick<Plan, "etcd">): number | null {
  return etcd === undefined || isLoopback(etcd.host) ? null : etcd.port;
}

/** Each connection uses a file descriptor. Containers inherit their engine's limit, because it cannot start one that asks for more. */
export const openFiles = 65_536;

/** A stopping node transfers its leadership and finishes requests in flight, which takes up to ten seconds. */
export const stopSeconds = 30;

/** The image that the generated Dockerfile builds. */
export const ownImage: string = `carillon:${version}`;

export function hostOf({ link }: Pick<Endpoint, "link">): string {
  return new URL(`http://${link}`).hostname.replace(/^\[|\]$/g, "");
}

/** Formats a host for a URL, with IPv6 addresses in brackets. */
export function inUrl(host: string): string {
  return host.includes(":") ? `[${host}]` : host;
}

/** Returns the node name as a host name. Throws CarillonError `config` if it would be parsed as an IP address. */
export function asHost(name: string): string {
  const url = `http://${name}`;
  // "1" would be the address 0.0.0.1, and "a.1" none at all.
  if (URL.canParse(url) && new URL(url).hostname === name.toLowerCase()) return name;
  const better = name.replace(/[^.]*$/, "n$&");
  refuse(
    `the node name "${name}" as a host name: it would be read as an IP address; put a letter before the number, as in "${better}"`,
  );
}

/** The port in the URL of a node. Null if it has none, or uses TLS and the node does not: then it is a proxy's. */
export function ownPort({ http }: Pick<Endpoint, "http">, isTls: boolean): number | null {
  const { port, protocol } = new URL(http);
  return protocol === "https:" && !isTls || port === "" ? null : Number(port);
}

export function isBehindProxy(node: Pick<Endpoint, "http">, isTls: boolean): boolean {
  return !isTls && ownPort(node, isTls) === null;
}

/** Returns the node's HTTP port on its machine. */
export function portOf(
  node: Pick<Endpoint, "http">,
  { listen, isTls }: Pick<Plan, "listen" | "isTls">,
): number {
  return listen?.port ?? ownPort(node, isTls) ?? ports.http;
}

/** For nodes on their own named machines: the configured addresses take precedence. */
export function ownEndpoint(
  { name, link, http }: Pick<Endpoint, "name"> & Partial<Endpoint>,
  { listen }: Pick<EndpointOptions, "listen">,
): Endpoint {
  const where = link ?? `${asHost(name)}:${ports.link}`;
  return {
    name,
    link: where,
    http: http ?? `http://${inUrl(hostOf({ link: where }))}:${listen?.port ?? ports.http}`,
  };
}

/** Returns the ssh host name of the node's machine. */
export function machineOf(node: Pick<Endpoint, "link">): string {
  const host = hostOf(node);
  return isLoopback(host) ? "localhost" : host;
}

/** Only for printed commands: generated scripts detect where they run. */
export function isThisMachine(host: string): boolean {
  return host === "localhost" || host === hostName().toLowerCase();
}
