/**
 * Regions and nodes that are added to a running deployment. The nodes join by invitation, and are listed in a file that no
 * node reads: in the nodes' configuration, they would change the groups that follow from it.
 *
 * Removed nodes are only marked. Deleting an entry would renumber the nodes after it, and restart all nodes. An addition changes
 * the files first, and a removal changes them last, so the directory always lists every member.
 */
import { defaultPrefix } from "../../cluster/document/policy.ts";
import type { Sharding } from "../../cluster/regions/flags.ts";
import { parseCluster, type RegionInput } from "../../cluster/regions/input.ts";
import { togetherMax } from "../../cluster/regions/sharding.ts";
import { names, onlyKeys, read, refuse } from "../../config/read.ts";
import { readNodes, readRegions } from "../../config/tables.ts";
import { parseToml } from "../../config/toml.ts";
import { joinPath, readTextIfThere } from "../../runtime/system.ts";
import type { Call } from "../command.ts";
import { word } from "../failure.ts";
import { type Cluster, type Member, withScheme } from "./cluster.ts";
import { regionSection } from "./config_text.ts";
import { addedFile, type ConfigFile, configFile } from "./files.ts";
import { addedLayout, placementFlags } from "./layout.ts";
import { type DeployNode, hostOf, ownEndpoint, type Platform } from "./platform.ts";
import { withoutEntries } from "./table_edits.ts";
import { section } from "../../config/toml_text.ts";

const heading =
  `# The nodes and regions that were added to the running cluster. No node reads this file. "carillon rollout up" applies
# edited policies, and its flags --add and --remove change the nodes.`;

/** The lists of names at the top of the file, with their comments. */
const lists = {
  rebuilt: "These nodes of carillon.toml were invited again.",
  removed: "These nodes have left the cluster, so their entries are ignored.",
} as const;

/** The cluster with the regions that earlier runs have added. */
export async function withAdded(cluster: Cluster, directory: string): Promise<Cluster> {
  const path = joinPath(directory, addedFile);
  const text = await readTextIfThere(path);
  return text === null ? cluster : extended(cluster, { path, text });
}

/** The nodes of the configuration file that were invited again. */
export function rebuiltIn(file: ConfigFile): readonly string[] {
  return listIn(file, "rebuilt");
}

/** `text`: that of the file, if there is one. */
export function withRebuilt(text: string | null, rebuilt: readonly string[]): string {
  return withList(text ?? `${heading}\n`, "rebuilt", () => rebuilt);
}

/** A removed node that returns keeps its entry if that fits, and with it its index. */
export function withNodes(
  before: string | null,
  { listed = [] }: Cluster,
  nodes: readonly DeployNode[],
): string {
  let text = before?.replace(/\r\n?/g, "\n") ?? `${heading}\n`;
  for (const node of nodes) {
    const { name } = node;
    const old = listed.find((one) => one.name === name);
    text = withList(text, "removed", (all) => all.filter((one) => one !== name));
    if (old !== undefined && !old.isInvited) {
      if (entryOf(old) !== entryOf(node)) {
        refuse(`the name ${name}: ${configFile} describes a removed node by it; choose another`);
      }
      text = withList(text, "rebuilt", (all) => [...all, name]);
    } else if (old === undefined || entryOf(old) !== entryOf(node)) {
      const removed = listIn({ path: addedFile, text }, "removed");
      const isReplaced = (other: string): boolean =>
        other === name ||
        removed.includes(other) && listed.some((one) => one.name === other && one.link === node.link);
      text = `${withoutEntries(text, "nodes", isReplaced).trimEnd()}\n${entryOf(node)}\n`;
    }
  }
  return text;
}

/** Their entries stay, so that a repeated command knows them, and the other nodes keep their indexes. */
export function withoutNodes(text: string, nodes: readonly DeployNode[]): string {
  const leaving = nodes.map(({ name }) => name);
  const rest = withList(text, "rebuilt", (all) => all.filter((name) => !leaving.includes(name)));
  return withList(rest, "removed", (all) => [...all, ...leaving]);
}

function entryOf({ name, region = "local", zone, host, link, http }: DeployNode): string {
  return section("[[nodes]]", { name, region, zone, host, link, http }).join("\n");
}

function listIn(file: ConfigFile, key: keyof typeof lists): readonly string[] {
  const value = parseToml(file)[key];
  return value === undefined ? [] : read(names, value, `${file.path}, ${key}`);
}

function withList(
  text: string,
  key: keyof typeof lists,
  edit: (names: readonly string[]) => readonly string[],
): string {
  const before = listIn({ path: addedFile, text }, key);
  const after = [...new Set(edit(before))];
  if (after.join() === before.join()) return text;
  const rest = text.replace(new RegExp(`^[^\\S\\r\\n]*${key}\\s*=\\s*\\[[^\\]]*\\].*\\s*`, "m"), "");
  return after.length === 0 ? rest : `${key} = ${JSON.stringify(after)} # ${lists[key]}\n\n${rest}`;
}

/** Asks the running cluster. Without a response, an added region inherits the policies of the files. */
export type LivePolicies = () => Promise<readonly RegionInput[] | undefined>;

export interface Addition {
  readonly region: string;
  readonly cluster: Cluster;
  /** The new text of the file that lists the added regions. */
  readonly text: string;
}

/** Null without `--add-region`. `cluster` includes the regions that were added earlier. */
export async function additionOf(
  call: Call,
  platform: Platform,
  cluster: Cluster,
  directory: string,
  policies?: LivePolicies,
): Promise<Addition | null> {
  const region = call.text("add-region");
  if (region === undefined) return null;
  if (!/^[A-Za-z0-9][\w.-]*$/.test(region)) {
    call.fail(`--add-region takes one name of letters, digits, "_", "." and "-", not "${region}"`);
  }
  const path = joinPath(directory, addedFile);
  const before = await readTextIfThere(path) ?? `${heading}\n`;
  const others = await policies?.() ?? cluster.regions;
  const isSharded = others.some((other) => other.name !== region && hasShards(other));
  const { nodes, regions: [policy] } = addedLayout(call, platform, region, isSharded);
  const present = cluster.nodes.filter((node) => node.region === region);
  const { label, listen } = cluster;
  const placed = nodes.map((node, ordinal): DeployNode => ({
    ...node,
    ...withScheme(
      cluster,
      platform.place(node, { index: cluster.nodes.length + ordinal, ordinal, label, listen }),
    ),
  }));
  if (present.length === 0) {
    const taken = placed.find(({ name }) => cluster.nodes.some((node) => node.name === name));
    if (taken !== undefined) {
      call.fail(`the cluster already has a node ${taken.name}; name others with --nodes`);
    }
    const rest = withNodes(withoutEntries(before, "regions", (name) => name === region), cluster, placed);
    const text = [rest.trimEnd(), ...regionSection({ ...policy!, ...inherited(policy!, others) }), ""].join(
      "\n",
    );
    return { region, cluster: extended(cluster, { path, text }), text };
  }
  if (!present.every(({ isInvited }) => isInvited)) {
    call.fail(
      `the cluster already has nodes in ${region}; to give it a group, use: carillon regions add ${region}; ` +
        `if they are lost: carillon rollout restore --region ${region} --dir ${word(directory)}`,
    );
  }
  const isDescribed = ["nodes", ...placementFlags].some((flag) => call.text(flag) !== undefined);
  const entries = [...placed.map(entryOf), ...regionSection(policy!), ""].join("\n");
  if (isDescribed && !before.includes(entries)) {
    call.fail(
      `${path} has ${region} with other nodes or another policy; edit it there or, once the region runs, use: carillon regions set`,
    );
  }
  return { region, cluster, text: before };
}

/** A tenant that is placed in the new region must stay whole there, so it gets all patterns. Other values need all regions to agree. */
function inherited({ name, shards }: RegionInput, others: readonly RegionInput[]): Sharding {
  const peers = others.filter((other) => other.name !== name && hasShards(other) === (shards !== undefined));
  const fields = ["replaceAfter", "balance", ...shards === "auto" ? ["spares"] as const : []] as const;
  const agreed = fields.filter((field) => new Set(peers.map((other) => other[field])).size === 1);
  const renamed = others.flatMap(({ name: home, together = [] }) =>
    together.filter((one) => one.startsWith(defaultPrefix(home))).map((one) => name + one.slice(home.length))
  );
  const together = [...new Set([...renamed, ...others.flatMap((other) => other.together ?? [])])].slice(
    0,
    togetherMax,
  );
  return {
    ...shards !== undefined && together.length > 0 && { together },
    ...Object.fromEntries(agreed.map((field) => [field, peers[0]![field]])),
  };
}

function hasShards({ shards = "off" }: RegionInput): boolean {
  return shards !== "off";
}

/** Ignores what the configuration has already, as it does after it was exported. */
export function extended(cluster: Cluster, file: ConfigFile): Cluster {
  const table = parseToml(file);
  onlyKeys(table, ["nodes", "regions", ...Object.keys(lists)], file.path);
  const isNew = (known: readonly { readonly name: string }[]) => ({ name }: { readonly name: string }) =>
    known.every((one) => one.name !== name);
  const founders = (cluster.listed ?? cluster.nodes).filter(({ isInvited }) => !isInvited);
  const invited = readNodes(table.nodes ?? []).filter(isNew(founders)).map((node): Member => ({
    ...withScheme(cluster, ownEndpoint(node, cluster)),
    region: node.region ?? refuse(`${file.path}: node "${node.name}" has no region`),
    ...node.zone !== undefined && { zone: node.zone },
    ...node.host !== undefined && { host: node.host },
    keys: [],
    isInvited: true,
  }));
  const [listed, removed] = [[...founders, ...invited], listIn(file, "removed")];
  const nodes = withHosts(listed.filter(({ name }) => !removed.includes(name)));
  if (nodes.length === 0) refuse(`${file.path}: it lists all nodes as removed`);
  const regions = [...cluster.regions, ...readRegions(table.regions ?? []).filter(isNew(cluster.regions))];
  // The cluster would refuse these only after the machines have been created.
  parseCluster({
    nodes: listed.map(({ name, region = "local" }) => ({ name, region })),
    regions: regions.map(({ name, survive = "node", replicas = "home" }) => ({ name, survive, replicas })),
  });
  return { ...cluster, nodes, listed, regions };
}

/** A node that had its machine to itself has no `host`. It needs that of its new neighbours for its share of the memory. */
export function withHosts<Node extends DeployNode>(nodes: readonly Node[]): Node[] {
  return nodes.map((node) => {
    const host = node.host ??
      nodes.find((other) => other.host !== undefined && hostOf(other) === hostOf(node))?.host;
    return host === undefined ? node : { ...node, host };
  });
}
