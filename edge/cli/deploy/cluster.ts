/**
 * The cluster to deploy: the one in a configuration file, or a new one. Its nodes get their addresses on the
 * platform.
 */
import { parseTopology, type TopologyInput } from "../../../core/topology.ts";
import type { GlobalInput, RegionInput } from "../../cluster/regions/input.ts";
import { type Config, loadConfig } from "../../config.ts";
import { type Address, refuse } from "../../config/read.ts";
import { readNodes } from "../../config/tables.ts";
import { parseToml } from "../../config/toml.ts";
import type { TokenCredential } from "../../security/credentials/record.ts";
import { fileMark, hostName, isThere, joinPath, readTextIfThere } from "../../runtime/system.ts";
import type { Call } from "../command.ts";
import { sourcesOf } from "../node/settings.ts";
import { type Carried, carry, checkEtcd, type FileSetting, settingsIn } from "./carried.ts";
import { type ConfigFile, configFile, type Secret } from "./files.ts";
import { listOf, newLayout, placementFlags } from "./layout.ts";
import {
  type DeployNode,
  type Endpoint,
  machineOf,
  ownEndpoint,
  type Platform,
  type TlsFiles,
} from "./platform.ts";
import { checkNoProxy, chooseTls, type TlsChoice, withTls } from "./tls.ts";
import { runtime } from "#runtime";

export interface Member extends DeployNode {
  readonly id?: number;
  /** Its public keys, or its join token, as the file lists them. Null if it needs a new key. */
  readonly keys: readonly string[] | null;
}

interface Source {
  readonly name: string;
  readonly groups: NonNullable<TopologyInput["groups"]>;
  readonly regions: readonly RegionInput[];
  readonly global?: GlobalInput | undefined;
  /** Other settings that the file applies to all nodes. */
  readonly settings: readonly FileSetting[];
  /** The files that they name, unless they are in the directory already. */
  readonly settingFiles: readonly Secret[];
  readonly etcd?: Address;
  readonly memoryMb?: number;
  /** The HTTP listen address of all nodes, if the file sets one and the nodes stay on their machines. */
  readonly listen: Address | null;
  readonly tls: TlsChoice;
  /** The tokens that the file lists by their hashes. */
  readonly credentials: readonly TokenCredential[];
  /** The source file; null for a new cluster. */
  readonly file: ConfigFile | null;
  /** This command generated the file earlier. It now belongs to the user, and only `--tls` changes it. */
  readonly isOwn: boolean;
}

export interface Cluster extends Source {
  /** The name reduced to lower-case letters, digits and dashes, which every platform accepts. */
  readonly label: string;
  readonly nodes: readonly Member[];
  /** With `added.toml`: the entries of both files, including those of removed nodes. */
  readonly listed?: readonly Member[];
  /** Messages about what differs on the platform. */
  readonly notes: readonly string[];
}

/** A node before it has been given its addresses on the platform. */
type Listed = TopologyInput["nodes"][number] & Pick<Member, "keys" | "zone" | "host">;

export async function clusterOf(call: Call, platform: Platform, directory: string): Promise<Cluster> {
  const own = joinPath(directory, configFile);
  const file = await fileOf(call, own);
  const isOwn = file !== null && await fileMark(file.path) === await fileMark(own);
  if (call.text("add-region") !== undefined && !isOwn) {
    call.fail(
      `--add-region extends the deployment that ${own} describes, and needs that file; --out names its directory`,
    );
  }
  if (file === null) return withBudget(await newCluster(call, platform, directory), platform, own);
  checkNoLayout(call, file);
  const config = loadAsNode(file);
  const before = tlsIn(config);
  const tls = await chooseTls(call, platform, directory, { file, isOwn, tls: before });
  const turnsOn = before === null && tls.files !== null;
  const text = turnsOn && isOwn ? withTls(file, tls.files) : file.text;
  const carried = isOwn
    ? { settings: settingsIn(file), files: [], notes: [] }
    : await carry(file, { platform, tls, directory, home: call.environment.HOME });
  const listed = readCluster(config, platform, { file: { ...file, text }, isOwn, tls }, carried);
  if (turnsOn) checkNoProxy(listed.nodes);
  checkEtcd(config, listed.nodes, { platform, listen: listed.listen, isTls: tls.files !== null });
  const cluster = await withBudget(listed, platform, own);
  if (!isOwn || isNamed(call) || own === configFile || !await isThere(configFile)) return cluster;
  const note =
    `${own} takes precedence over ${configFile}: to regenerate it from that file, use --config ${configFile} --force`;
  return { ...cluster, notes: [note, ...cluster.notes] };
}

/**
 * Without a budget, each node would count on all of a machine that it shares. A deployment that exists keeps what it
 * has, because its nodes may already need more than the usual budget. `own` is the path of its configuration.
 */
async function withBudget(cluster: Cluster, platform: Platform, own: string): Promise<Cluster> {
  if (cluster.memoryMb !== undefined) return cluster;
  const earlier = await readTextIfThere(own);
  const before = /^\s*(?:node\.)?memoryMb\s*=\s*([\d_]+)/m.exec(earlier ?? "")?.[1]?.replaceAll("_", "");
  const memoryMb = earlier === null ? platform.memoryMb : before === undefined ? undefined : Number(before);
  if (memoryMb !== undefined && platform.memoryMb !== undefined) {
    return {
      ...cluster,
      memoryMb,
      settings: [...cluster.settings, { key: "node.memoryMb", value: memoryMb }],
    };
  }
  // systemd divides the memory among the nodes of one `host`.
  const unlimited = cluster.nodes.filter(({ host }) =>
    host === undefined || platform.insteadOfPerMachine !== undefined
  );
  const shares = platform.memoryMb !== undefined || new Set(unlimited.map(machineOf)).size < unlimited.length;
  const note =
    `the nodes have no memory budget, so each counts on all of a machine that it shares: set node.memoryMb in ${own}, and run this command with --force`;
  return shares ? { ...cluster, notes: [...cluster.notes, note] } : cluster;
}

/** Flags never change the groups of a cluster that may be running. */
function checkNoLayout(call: Call, { path }: ConfigFile): void {
  const ofNodes = call.text("add-region") === undefined ? ["nodes", ...placementFlags] : [];
  const flag = ["name", ...ofNodes, "regions", "hosts"].find((name) => call.text(name) !== undefined);
  if (flag === undefined) return;
  const remedy = flag === "global"
    ? "change it there before the first start; afterwards, use carillon global add"
    : flag === "regions" || placementFlags.includes(flag)
    ? "change it there before the first start; afterwards, use --add-region or carillon regions"
    : `change ${flag === "hosts" ? "listen.hosts" : "it"} there`;
  call.fail(`--${flag} is for a new cluster, and ${path} describes one: ${remedy}`);
}

function isNamed(call: Call): boolean {
  return (call.text("config") ?? call.environment.CARILLON_CONFIG ?? "") !== "";
}

/** Returns the named file, else the previously generated one, else carillon.toml. */
async function fileOf(call: Call, own: string): Promise<ConfigFile | null> {
  const text = isNamed(call) ? null : await readTextIfThere(own);
  return text === null ? (await sourcesOf(call)).file ?? null : { path: own, text };
}

/** The configuration as the first of the nodes would load it. Throws CarillonError `config` if it could not. */
export function loadAsNode(file: ConfigFile, readSecret: (path: string) => string = () => ""): Config {
  const { nodes } = parseToml(file);
  const first = nodes === undefined ? undefined : readNodes(nodes)[0]?.name;
  return loadConfig({
    file,
    environment: {},
    // The access token is stored where the node runs, not here.
    flags: new Map([
      ["listen.token", "unknown"],
      ...(first === undefined ? [] : [["node.name", first] as const]),
    ]),
    hostName: hostName(),
    readSecret,
  });
}

function tlsIn({ tls = {} }: Config): TlsFiles | null {
  const { cert, key } = tls;
  return cert === undefined || key === undefined ? null : { ...tls, cert, key };
}

function readCluster(
  { topology, keys, origins, http, etcd, memoryMb, credentials = [] }: Config,
  platform: Platform,
  { file, isOwn, tls }: Pick<Source, "file" | "isOwn" | "tls">,
  carried: Carried,
): Cluster {
  const set = origins.filter(({ origin }) => origin.startsWith("file "));
  const staysThere = isOwn || platform.dataOf !== undefined;
  const source: Source = {
    name: topology.cluster!,
    groups: topology.groups ?? [],
    regions: topology.regions ?? [],
    global: topology.global,
    settings: carried.settings,
    settingFiles: carried.files,
    ...etcd !== undefined && { etcd },
    ...memoryMb !== undefined && { memoryMb },
    listen: staysThere && set.some(({ key }) => key === "listen.http") ? http : null,
    tls,
    credentials,
    file,
    isOwn,
  };
  const nodes = topology.nodes.map((node) => ({ ...node, keys: keys.get(node.name) ?? null }));
  const cluster = place(platform, source, nodes);
  const notes = nodes.flatMap(({ name }, index) => {
    const now = cluster.nodes[index]!.name;
    return name === now ? [] : [`node "${name}" is named "${now}" on this platform`];
  });
  if (isOwn) return { ...cluster, notes };
  const data = set.find(({ key }) => key === "node.data")?.value;
  return { ...cluster, notes: [...notes, ...carried.notes, ...toMove(platform, nodes, data)] };
}

/** Nodes that were run in another way store their data elsewhere: in `data`, if the file sets it. */
function toMove({ dataOf }: Platform, nodes: readonly Listed[], data: string | undefined): string[] {
  if (dataOf === undefined) return [];
  const from = data === undefined ? "its data directory" : `its data directory ${data}`;
  return nodes.map(({ name }) =>
    `if ${name} has run before, stop it and move ${from} to ${dataOf(name)}, or it will start empty`
  );
}

async function newCluster(call: Call, platform: Platform, directory: string): Promise<Cluster> {
  const suffix = (runtime.entropy() % 36 ** 4).toString(36).padStart(4, "0");
  const name = call.text("name") ?? (platform.namesAreGlobal ? `carillon-${suffix}` : "carillon");
  const hosts = listOf(call, "hosts");
  const settings = hosts === undefined ? [] : [{ key: "listen.hosts", value: hosts }];
  const tls = await chooseTls(call, platform, directory, { file: null, isOwn: false, tls: null });
  const { nodes, regions, global } = newLayout(call, platform);
  return place(
    platform,
    {
      name,
      groups: [],
      regions,
      global,
      settings,
      settingFiles: [],
      listen: null,
      tls,
      credentials: [],
      file: null,
      isOwn: false,
    },
    nodes.map((node) => ({ ...node, keys: null })),
  );
}

/** Gives the nodes their names and addresses on the platform. */
function place(platform: Platform, source: Source, nodes: readonly Listed[]): Cluster {
  // Reject invalid names before addresses are derived from them.
  parseTopology({ cluster: source.name, nodes: nodes.map(({ name }) => ({ name })) });
  const label = labelOf(source.name);
  const placed = nodes.map(({ keys, ...node }, index): Member => {
    const ordinal = nodes.slice(0, index).filter(({ region }) => region === node.region).length;
    const options = { index, label, listen: source.listen, ...source.regions.length > 0 && { ordinal } };
    const there = source.isOwn ? ownEndpoint(node, options) : platform.place(node, options);
    // A different address means a different machine, which needs its own key.
    if (node.link === there.link) return { ...node, ...withScheme(source, there), keys };
    const { zone: _zone, host: _host, ...elsewhere } = node;
    return { ...platform.dataOf === undefined ? elsewhere : node, ...withScheme(source, there), keys: null };
  });
  const names = new Map(nodes.map(({ name }, index) => [name, placed[index]!.name]));
  const groups = source.groups.map((group) => {
    const roles = (["acceptors", "learners", "proposers", "ring"] as const).flatMap((role) =>
      group[role] === undefined ? [] : [[role, group[role].map((name) => names.get(name) ?? name)]]
    );
    return { ...group, ...Object.fromEntries(roles) };
  });
  return { ...source, label, nodes: placed, groups, notes: [] };
}

export function withScheme({ tls }: Pick<Source, "tls">, node: Endpoint): Endpoint {
  return tls.files === null ? node : { ...node, http: node.http.replace(/^http:/, "https:") };
}

function labelOf(name: string): string {
  const words = name.toLowerCase().replace(/[^a-z0-9]+/g, "-").replace(/^[^a-z]+/, "");
  // Truncate first, because a name must not end with a dash.
  const label = words.slice(0, 40).replace(/-$/, "");
  return label === "" ? refuse(`the cluster name "${name}": platforms need a name that has letters`) : label;
}
