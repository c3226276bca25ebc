/** A deployment directory as a rollout finds, reads and updates it. */
import { refuse } from "../../config/read.ts";
import { keyText } from "../../network/link/keys/key.ts";
import { readKeyFile } from "../../network/link/keys/key_file.ts";
import { namesIn } from "../../runtime/subprocess.ts";
import {
  isThere,
  joinPath,
  makeReadable,
  readBytes,
  readTextIfThere,
  removeTree,
  replacePrivateText,
} from "../../runtime/system.ts";
import { factsOf } from "../../runtime/x509.ts";
import { Call } from "../command.ts";
import { deployCommands } from "../commands/deploy.ts";
import { deploy, platforms } from "../deploy.ts";
import { type LivePolicies, rebuiltIn, withAdded, withRebuilt } from "../deploy/added.ts";
import { checkBackupDirectories } from "../deploy/backup_directories.ts";
import { certificatesOf } from "../deploy/certificates.ts";
import { type Cluster, clusterOf, loadAsNode } from "../deploy/cluster.ts";
import {
  addedFile,
  configFile,
  invitationOf,
  locationFile,
  secretPaths,
  secretsDirectory,
} from "../deploy/files.ts";
import { listenOf } from "../deploy/machines.ts";
import { type DeployNode, hostOf, inUrl, machineOf, type Plan } from "../deploy/platform.ts";
import { scrapesName, withTarget } from "../deploy/prometheus.ts";
import { refounding } from "../deploy/refounding.ts";
import { writeSecrets } from "../deploy/secrets.ts";
import { word } from "../failure.ts";
import { Output } from "../io/output.ts";
import { type AskImage, type Release, releaseIn } from "../deploy/release.ts";
import type { Location } from "./driver.ts";
import { locationIn, locationText } from "./location.ts";
import { type Roles, rolesFile } from "./roles.ts";
import type { Records } from "./rollout.ts";
import { certificateHolder } from "./systemd.ts";
import { clusterIdOf, editedClusterId } from "./cluster_id_line.ts";

/** A platform, and a file that none of the later ones has. */
const marks: readonly (readonly [platform: string, file: string])[] = [
  ["systemd", "carillon@.service"],
  ["compose", "compose.yaml"],
  ["kubernetes", "kustomization.yaml"],
  ["fly", "start.sh"],
  ["docker", "Dockerfile"],
];

export class Directory implements Records {
  readonly path: string;
  readonly platform: string;
  readonly plan: Plan;
  readonly label: string;
  readonly nodes: readonly DeployNode[];
  readonly regions: Plan["regions"];
  /** The cluster's name. */
  readonly cluster: string;
  /** The nodes of the configuration file that were invited again. */
  readonly rebuilt: readonly string[];
  readonly restoredFrom: string | undefined;
  readonly hasBackups: boolean;
  /** All that the files describe. */
  readonly source: Cluster;
  readonly #call: Call;

  private constructor(
    call: Call,
    path: string,
    platform: string,
    cluster: Cluster,
    rebuilt: readonly string[],
  ) {
    this.cluster = cluster.name;
    this.rebuilt = rebuilt;
    this.restoredFrom = cluster.settings.find(({ key }) => key === "cluster.restoredFrom")?.value as
      | string
      | undefined;
    this.hasBackups = cluster.settings.some(({ key }) => key.startsWith("backup."));
    this.#call = call;
    this.path = path;
    this.platform = platform;
    this.source = cluster;
    ({ label: this.label, nodes: this.nodes, regions: this.regions } = cluster);
    const { files, certificates } = cluster.tls;
    const tls = { isTls: files !== null, shipsCertificates: certificates !== "elsewhere" };
    this.plan = { ...cluster, ...tls, command: "carillon", image: null };
  }

  /** Reads the one that `--dir` names, else the current one, else the only one in ./deploy. */
  static async of(call: Call, given?: string): Promise<Directory> {
    const path = given ?? call.text("dir") ?? await onlyDeployment(call);
    const platform = await platformIn(path) ??
      call.fail(`${path} has no files of "carillon deploy"`);
    if (!await isThere(joinPath(path, secretsDirectory))) {
      call.fail(
        `there is no ${
          joinPath(path, secretsDirectory)
        }: copy it from where the files were first generated, or run "carillon rollout fetch"`,
      );
    }
    const listed = await clusterOf(deployCall(call, platform, path), platforms[platform]!, path);
    const cluster = await withAdded(listed, path);
    const added = joinPath(path, addedFile);
    const rebuilt = rebuiltIn({ path: added, text: await readTextIfThere(added) ?? "" });
    const nodes = cluster.nodes.map((node) =>
      rebuilt.includes(node.name) && !node.isInvited
        ? { ...node, isInvited: true, isRebuilt: true } as const
        : node
    );
    return new Directory(call, path, platform, { ...cluster, nodes }, rebuilt);
  }

  /** These nodes join by invitation, even if the configuration file lists them. Read the directory again afterwards. */
  async setRebuilt(names: readonly string[]): Promise<void> {
    const before = this.rebuilt;
    if (before.join() === names.join()) return;
    for (const name of before) if (!names.includes(name)) await this.saveInvitation(name, null);
    const path = joinPath(this.path, addedFile);
    await replaceText(path, withRebuilt(await readTextIfThere(path), names));
  }

  async clusterId(): Promise<string | undefined> {
    return clusterIdOf(configFile, await readTextIfThere(joinPath(this.path, configFile)) ?? "");
  }

  async setClusterId(id: string | undefined): Promise<void> {
    if (id === await this.clusterId()) return;
    const path = joinPath(this.path, configFile);
    await replaceText(path, editedClusterId(path, await readBytes(path), id));
  }

  async location(): Promise<Location | null> {
    return locationIn(await readTextIfThere(joinPath(this.path, locationFile)) ?? "", await this.clusterId());
  }

  async saveLocation(location: Location): Promise<void> {
    const id = await this.clusterId();
    if (id === undefined || JSON.stringify(location) === JSON.stringify(await this.location())) return;
    await replaceText(joinPath(this.path, locationFile), locationText(id, location));
  }

  releaseOf(ask: AskImage): Promise<Release | null> {
    return releaseIn(this.path, ask);
  }

  async savedRoles(): Promise<Roles> {
    const lines = (await readTextIfThere(joinPath(this.path, rolesFile)) ?? "").split("\n");
    return lines.map((line) => line.trim().split(" ")).filter(({ length }) => length > 1);
  }

  saveRoles(roles: Roles): Promise<void> {
    const file = joinPath(this.path, rolesFile);
    return roles.length === 0
      ? removeTree(file)
      : replaceText(file, roles.map((words) => `${words.join(" ")}\n`).join(""));
  }

  hasInvitation(node: string): Promise<boolean> {
    return isThere(joinPath(this.path, invitationOf(node)));
  }

  saveInvitation(node: string, invitation: string | null): Promise<void> {
    const path = joinPath(this.path, invitationOf(node));
    return invitation === null ? removeTree(path) : replacePrivateText(path, `${invitation}\n`);
  }

  async keysOf(node: string): Promise<readonly string[]> {
    const path = joinPath(this.path, secretsDirectory, `${node}.key`);
    const pairs = await isThere(path) ? await readKeyFile(path, this.#call.runtime.cryptography) : [];
    return pairs.map(({ publicKey }) => keyText(publicKey));
  }

  /** A node that could start from the directory's files alone. */
  async nodeWithKey(): Promise<DeployNode | undefined> {
    for (const node of this.source.nodes.filter(({ isInvited }) => !isInvited)) {
      if ((await this.keysOf(node.name)).some((key) => node.keys?.includes(key))) return node;
    }
  }

  async serialOf(name: string): Promise<string | null> {
    const node = this.platform === "systemd"
      ? certificateHolder(this.nodes.find((one) => one.name === name)!, this.plan)
      : name;
    const cert = await readTextIfThere(joinPath(this.path, secretPaths.tls, `${node}.crt`));
    return cert === null || !this.plan.shipsCertificates ? null : factsOf(cert).serial;
  }

  setScraped(node: string, isScraped: boolean): Promise<void> {
    return editScrapes(
      this.path,
      (text) => withTarget(text, this.plan, platforms[this.platform]!, node, isScraped),
    );
  }

  /** Throws if the nodes would lose their backups. The configuration may have been edited since `deploy`. */
  checkBackups(): Promise<void> {
    return checkBackupDirectories(loadAsNode(this.source.file!), {
      platform: this.platform,
      directory: this.path,
    });
  }

  /** Throws unless the directory can issue certificates that today's clients trust. */
  async checkAuthority(): Promise<void> {
    if (!this.plan.shipsCertificates) {
      this.#call.fail(`the nodes use no certificates from ${secretPaths.tls}`);
    }
    for (const path of [secretPaths.ca, secretPaths.caKey].map((name) => joinPath(this.path, name))) {
      if (!await isThere(path)) {
        this.#call.fail(`issuing certificates needs ${path}. ${withoutAuthority(this.platform, this.path)}`);
      }
    }
  }

  /** Replaces the certificates of these nodes, and of those that share their files. */
  async issue(nodes: readonly DeployNode[] = this.nodes): Promise<void> {
    const members = nodes.map((node) => ({ ...node, keys: [] }));
    const { files } = await certificatesOf({ ...this.source, nodes: members }, platforms[this.platform]!, {
      directory: this.path,
      renews: true,
      toRenew: `carillon deploy ${this.platform} --out ${word(this.path)} --renew`,
    });
    await writeSecrets(this.path, files);
  }

  /** The node on another host, and the step that writes its address into every file. Throws if that is not possible. */
  async moving(
    node: DeployNode,
    host: string,
  ): Promise<{ readonly node: DeployNode; apply(): Promise<void> }> {
    const to = inUrl(host);
    const url = new URL(node.http);
    const link = `${to}:${node.link.split(":").at(-1)}`;
    // Another host in the URL is that of a proxy.
    const isOwn = url.hostname === inUrl(hostOf(node));
    const http = isOwn ? node.http.replace(/\/\/(\[.*\]|[^:/]*)/, `//${to}`) : node.http;
    const taken = this.nodes.find((other) => other !== node && other.link === link);
    if (taken !== undefined) this.#call.fail(`${taken.name} has the address ${link}`);
    const file = joinPath(this.path, node.isInvited && !node.isRebuilt ? addedFile : configFile);
    // A removed node may have had the address. Its entry gets the old one, because no two may be equal.
    const text = await readTextIfThere(file) ?? "";
    const addressed = swapped(swapped(text, node.link, link), node.http, http);
    if (addressed === text) {
      refuse(`${file}: it has no link = "${node.link}" for ${node.name}; add that line`);
    }
    const neighbours = this.nodes.filter((other) =>
      other !== node && machineOf(other) === machineOf({ link })
    );
    // With a host, a node also listens on the port of its URL, which may be a proxy's.
    const mayHaveHost = listenOf({ ...node, host }, this.plan)?.port === this.plan.listen?.port;
    // The name of a host cannot have the colons of an IPv6 address.
    const domain = node.host === undefined && !mayHaveHost ? {} : {
      host: neighbours.find((other) => other.host && hostOf(other) === host)?.host ??
        host.replaceAll(":", "-"),
    };
    const moved = domain.host === undefined ? addressed : withHost(addressed, link, domain.host);
    if (this.plan.shipsCertificates) await this.checkAuthority();
    const apply = async (): Promise<void> => {
      if (this.plan.shipsCertificates) await this.issue([...neighbours, { ...node, link, http }]);
      await moveScrapes(this.path, [[node.http, http]]);
      // This comes last, so that a repetition after an interruption does all of it again.
      await replaceText(file, moved);
    };
    return { node: { ...node, ...domain, link, http }, apply };
  }

  /** Does what `deploy --add-region` does, without its advice. */
  async addRegion(
    region: string,
    flags: ReadonlyMap<string, string>,
    policies?: LivePolicies,
  ): Promise<void> {
    await deploy(
      deployCall(this.#call, this.platform, this.path, [["add-region", region], ...flags]),
      policies,
    );
  }

  /** Before a new cluster starts, takes the removed nodes out of the configuration. Read the directory again afterwards. */
  async refound(): Promise<void> {
    const path = joinPath(this.path, configFile);
    const before = (await readTextIfThere(path))!;
    const { text, successors } = refounding({ path, text: before }, this.nodes);
    const keyOf = (name: string): string => joinPath(this.path, secretsDirectory, `${name}.key`);
    for (const [name, next] of successors) {
      const key = await readTextIfThere(keyOf(name)) ??
        refuse(`${keyOf(name)}, which ${next} needs in a new cluster: it is missing`);
      await replacePrivateText(keyOf(next), key);
      await this.saveInvitation(next, null);
    }
    if (text !== before) await replaceText(path, text);
  }
}

/** The remedy for a lost key of the CA. */
export function withoutAuthority(platform: string, directory: string): string {
  const command = `carillon deploy ${platform} --out ${word(directory)} --renew`;
  return `Without a copy, move ${secretPaths.tls} away, run "${command}", and give clients both CAs`;
}

/** `moves`: the earlier and the present URL of each node. */
export function moveScrapes(directory: string, moves: readonly (readonly [string, string])[]): Promise<void> {
  const hosts = new Map(moves.map(([from, to]) => [new URL(from).host, new URL(to).host]));
  return editScrapes(
    directory,
    (text) => text.replace(/(?<=["'])[^"'\s]+(?=["'])/g, (host) => hosts.get(host) ?? host),
  );
}

async function editScrapes(directory: string, edit: (text: string) => string): Promise<void> {
  const path = joinPath(directory, scrapesName);
  const text = await readTextIfThere(path);
  if (text !== null && edit(text) !== text) await replaceText(path, edit(text));
}

function swapped(text: string, before: string, after: string): string {
  const others = new Map(text.includes(before) ? [[before, after], [after, before]] : []);
  return text.replace(/(?<=["'])[^"'\s]+(?=["'])/g, (value) => others.get(value) ?? value);
}

/** Sets `host` in the table of the node with this link. */
function withHost(text: string, link: string, host: string): string {
  const line = /^([ \t]*host\s*=\s*)(["']).*?\2/m;
  return text.split(/(?=^\s*\[)/m).map((table) =>
    table.includes(`"${link}"`) || table.includes(`'${link}'`)
      ? line.test(table)
        ? table.replace(line, (_, start) => `${start}"${host}"`)
        : table.replace(/^(?=[ \t]*link\s*=)/m, `host = "${host}"\n`)
      : table
  ).join("");
}

export async function replaceText(path: string, text: string): Promise<void> {
  await replacePrivateText(path, text);
  await makeReadable(path);
}

/** A silent `carillon deploy` for the directory. No variable may name another configuration. */
export function deployCall(
  { system }: Call,
  platform: string,
  path: string,
  flags: readonly (readonly [string, string])[] = [],
): Call {
  return new Call({
    command: deployCommands.find(({ words }) => words[1] === platform)!,
    operands: [],
    flags: new Map([["out", path], ...flags]),
    output: new Output("text", "never", {}, { ...system, write: () => Promise.resolve() }),
    environment: {},
    system,
  });
}

export async function platformIn(path: string): Promise<string | null> {
  const names = await namesIn(path);
  if (!names.includes(configFile)) return null;
  return marks.find(([, file]) => names.includes(file))?.[0] ?? null;
}

export async function onlyDeployment(call: Call): Promise<string> {
  const found: string[] = [];
  // A project may have a Dockerfile and a carillon.toml of its own.
  if (await isThere(secretsDirectory) && await platformIn(".") !== null) return ".";
  for (const name of await namesIn("deploy")) {
    if (await platformIn(joinPath("deploy", name)) !== null) found.push(joinPath("deploy", name));
  }
  if (found.length === 1) return found[0]!;
  call.fail(
    found.length === 0
      ? 'there is no deployment here or in ./deploy; name its directory with --dir, or create one with "carillon deploy"'
      : `choose one of ${found.join(", ")} with --dir`,
  );
}
