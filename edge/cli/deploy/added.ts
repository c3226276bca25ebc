/**
 * Regions that are added to a running deployment. Their nodes join by invitation, and are listed in a file that no
 * node reads: in the nodes' configuration, they would change the groups that follow from it.
 */
import { parseCluster } from "../../cluster/regions/input.ts";
import { names, onlyKeys, read, refuse } from "../../config/read.ts";
import { readNodes, readRegions } from "../../config/tables.ts";
import { parseToml } from "../../config/toml.ts";
import { joinPath, readTextIfThere } from "../../runtime/system.ts";
import type { Call } from "../command.ts";
import { word } from "../failure.ts";
import { type Cluster, type Member, withScheme } from "./cluster.ts";
import { regionSection } from "./config_text.ts";
import { addedFile, type ConfigFile } from "./files.ts";
import { addedLayout, placementFlags } from "./layout.ts";
import { ownEndpoint, type Platform } from "./platform.ts";
import { releaseWithoutShards } from "./release.ts";
import { section } from "../../config/toml_text.ts";

const heading =
  `# The regions that "carillon deploy --add-region" has added. No node reads this file. After you change an address here,
# or delete the entries of nodes that you have removed, run "carillon deploy" again.`;

/** The cluster with the regions that earlier runs have added. */
export async function withAdded(cluster: Cluster, directory: string): Promise<Cluster> {
  const path = joinPath(directory, addedFile);
  const text = await readTextIfThere(path);
  return text === null ? cluster : extended(cluster, { path, text });
}

/** The nodes that a restore has invited again. */
export function rebuiltIn(file: ConfigFile): readonly string[] {
  const { rebuilt } = parseToml(file);
  return rebuilt === undefined ? [] : read(names, rebuilt, `${file.path}, rebuilt`);
}

/** `text`: that of the file, if there is one. */
export function withRebuilt(text: string | null, rebuilt: readonly string[]): string {
  const rest = (text ?? `${heading}\n`).replace(/^[ \t]*rebuilt\s*=\s*\[[^\]]*\].*\s*/m, "");
  const remark = '# "carillon rollout restore" has invited these nodes again.';
  return rebuilt.length === 0 ? rest : `rebuilt = ${JSON.stringify(rebuilt)} ${remark}\n\n${rest}`;
}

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
): Promise<Addition | null> {
  const region = call.text("add-region");
  if (region === undefined) return null;
  if (!/^[A-Za-z0-9][\w.-]*$/.test(region)) {
    call.fail(`--add-region takes one name of letters, digits, "_", "." and "-", not "${region}"`);
  }
  const path = joinPath(directory, addedFile);
  const before = await readTextIfThere(path) ?? `${heading}\n`;
  // A deployment that has no shards may run a release that has none.
  const isSharded = await releaseWithoutShards(call, directory) === null &&
    cluster.regions.some(({ name, shards }) => name !== region && shards !== undefined);
  const { nodes, regions: [policy] } = addedLayout(call, platform, region, isSharded);
  const present = cluster.nodes.filter((node) => node.region === region);
  const { label, listen } = cluster;
  const placed = nodes.map((node, ordinal) =>
    withScheme(
      cluster,
      platform.place(node, { index: cluster.nodes.length + ordinal, ordinal, label, listen }),
    )
  );
  const entries = [
    ...placed.flatMap(({ name, link, http }, index) =>
      section("[[nodes]]", { name, region, host: nodes[index]!.host, link, http })
    ),
    ...regionSection(policy!),
    "",
  ].join("\n");
  if (present.length === 0) {
    const taken = placed.find(({ name }) => cluster.nodes.some((node) => node.name === name));
    if (taken !== undefined) {
      call.fail(`the cluster already has a node ${taken.name}; name others with --nodes`);
    }
    const text = `${before.trimEnd()}\n${entries}`;
    return { region, cluster: extended(cluster, { path, text }), text };
  }
  if (!present.every(({ isInvited }) => isInvited)) {
    call.fail(
      `the cluster already has nodes in ${region}; to give it a group, use: carillon regions add ${region}; ` +
        `if they are lost: carillon rollout restore --region ${region} --dir ${word(directory)}`,
    );
  }
  const isDescribed = ["nodes", ...placementFlags].some((flag) => call.text(flag) !== undefined);
  if (isDescribed && !before.includes(entries)) {
    call.fail(
      `${path} has ${region} with other nodes or another policy; edit it there or, once the region runs, use: carillon regions set`,
    );
  }
  return { region, cluster, text: before };
}

/** Ignores what the cluster has already, as it does after its configuration was exported. */
function extended(cluster: Cluster, file: ConfigFile): Cluster {
  const table = parseToml(file);
  onlyKeys(table, ["nodes", "regions", "rebuilt"], file.path);
  const isNew = (known: readonly { readonly name: string }[]) => ({ name }: { readonly name: string }) =>
    known.every((one) => one.name !== name);
  const invited = readNodes(table.nodes ?? []).filter(isNew(cluster.nodes)).map((node): Member => ({
    ...withScheme(cluster, ownEndpoint(node, cluster)),
    region: node.region ?? refuse(`${file.path}: node "${node.name}" has no region`),
    ...node.zone !== undefined && { zone: node.zone },
    ...node.host !== undefined && { host: node.host },
    keys: [],
    isInvited: true,
  }));
  const nodes = [...cluster.nodes, ...invited];
  const regions = [...cluster.regions, ...readRegions(table.regions ?? []).filter(isNew(cluster.regions))];
  // The cluster would refuse these only after the machines have been created.
  parseCluster({
    nodes: nodes.map(({ name, region = "local" }) => ({ name, region })),
    regions: regions.map(({ name, survive = "node", replicas = "home" }) => ({ name, survive, replicas })),
  });
  return { ...cluster, nodes, regions };
}
