/** What the drivers for Docker and Compose share. A node's secrets are in its volume, because the image is shared and may be pushed. */
import type { Ran, RunOptions } from "../../runtime/subprocess.ts";
import { joinPath, readBytes } from "../../runtime/system.ts";
import { superblockFile } from "../../storage/journal/superblock.ts";
import {
  composeOverrides,
  configFile,
  dockerOptionsFile,
  invitationOf,
  secretPaths,
} from "../deploy/files.ts";
import { keepKey, secretsInVolume, storeInvitation, tlsInVolume, volume } from "../deploy/image.ts";
import { type DeployNode, machineOf, tlsFilesIn } from "../deploy/platform.ts";
import type { Driver, ExecOptions, NodeState } from "./driver.ts";
import { allOf } from "./lock.ts";
import {
  executableDigestName,
  filesIn,
  inContainer,
  type NodeFiles,
  readScript,
  receiptScript,
  redirectScript,
  requireScript,
  writeScript,
} from "./node_files.ts";
import { commandMs, logIn, outputOf, slowMs, type Workspace } from "./workspace.ts";

const tls = tlsFilesIn(tlsInVolume);
/** The digest of the files from which the node's container was created. */
const startedPath = `${volume}/started`;
const sources = [
  "carillon",
  configFile,
  "Dockerfile",
  "compose.yaml",
  secretPaths.tokenEnv,
  ...composeOverrides,
  ".env",
  dockerOptionsFile,
];

export abstract class ContainerDriver implements Driver {
  protected readonly workspace: Workspace;

  constructor(workspace: Workspace) {
    this.workspace = workspace;
  }

  abstract prepare(nodes: readonly DeployNode[]): Promise<void>;
  abstract retire(node: DeployNode): Promise<void>;
  abstract logOf(node: DeployNode): string;
  /** The arguments of `docker` that print the container's state, and nothing if there is none. */
  protected abstract stateArguments(node: DeployNode): string[];
  /** Those that run a program in the container, with standard input. */
  protected abstract execArguments(node: DeployNode): string[];
  /** Those that run `sh` in a new container with the node's volume. */
  protected abstract shellArguments(node: DeployNode): string[];
  /** Those that print the end of its log. */
  protected abstract logArguments(node: DeployNode): string[];
  protected abstract recreate(node: DeployNode): Promise<void>;
  /** The environment that selects the node's Docker host. */
  protected abstract variablesOf(node: DeployNode): Record<string, string>;

  async stateOf(node: DeployNode): Promise<NodeState> {
    return stateIn(await this.must(node, "check", this.stateArguments(node)));
  }

  /** A volume outlasts its container. */
  async mayHaveData(node: DeployNode): Promise<boolean> {
    const script = `[ -e ${volume}/data/${superblockFile} ] || echo empty`;
    return !/^empty$/m.test((await this.#docker(node, [...this.shellArguments(node), "-c", script])).stdout);
  }

  async isCurrent(node: DeployNode, config?: Uint8Array): Promise<boolean> {
    const said = outputOf(
      `check ${node.name}`,
      await this.exec(node, `cat ${startedPath} 2>/dev/null || true`),
    );
    return said.trim() === await this.workspace.digestOf(sources, config);
  }

  async filesOf(node: DeployNode): Promise<NodeFiles> {
    const script = readScript(node, inContainer(tlsInVolume));
    if (await this.stateOf(node) === "running") return filesIn(node, await this.exec(node, script));
    const files = filesIn(node, await this.#docker(node, [...this.shellArguments(node), "-c", script]));
    // Only the volume of that container is the node's.
    for (const name of [configFile, executableDigestName, secretPaths.tokenEnv]) files.delete(name);
    return files;
  }

  async saveReceipt(node: DeployNode, text: string): Promise<void> {
    const { script, input } = receiptScript(text);
    await this.must(node, "record the files of", [...this.execArguments(node), "sh", "-c", script], {
      input,
    });
  }

  /** A container of the new image gets the secrets in its /tmp. Running containers keep their image. */
  async check(nodes: readonly DeployNode[], { isEmpty = false } = {}): Promise<void> {
    const { workspace } = this;
    await this.prepare(nodes);
    const secrets = await workspace.nodeSecrets();
    await allOf(nodes.map(async (node) => {
      const [key, invitation, own] = [
        `secrets/${node.name}.key`,
        invitationOf(node.name),
        `${secretPaths.tls}/${node.name}`,
      ];
      const moved = workspace.plan.shipsCertificates
        ? { [tls.ca]: secretPaths.ca, [tls.key]: `${own}.key`, [tls.cert]: `${own}.crt` }
        : {};
      const paths = [
        ...[configFile, ...Object.values(moved), ...secrets.map((name) => `${secretPaths.node}/${name}`)],
        ...await workspace.present([node.isInvited ? invitation : key]),
      ];
      await workspace.require(`install ${node.name}`, paths);
      const files = paths.map(async (path) =>
        [path, await readBytes(joinPath(workspace.directory, path))] as const
      );
      const { script, input } = writeScript(new Map(await Promise.all(files)));
      const steps = [
        `set -e; here=$(mktemp -d); trap 'rm -rf "$here"' EXIT; cd "$here"`,
        script,
        redirectScript(secrets, moved),
        ...(await workspace.unshippedSecrets()).map(requireScript),
        ...isEmpty ? ["export CARILLON_NODE_DATA=data CARILLON_NODE_KEY="] : [],
        `[ -s "$CARILLON_NODE_KEY" ] || export CARILLON_NODE_KEY=${key}`,
        `[ ! -f ${invitation} ] || export CARILLON_NODE_JOIN=${invitation}`,
        `carillon config check --config ${configFile}`,
      ];
      await this.#inVolume(node, steps.join("\n"), input);
    }));
  }

  async crashOf(node: DeployNode): Promise<string | null> {
    return await this.stateOf(node) === "running"
      ? null
      : logIn(await this.#docker(node, this.logArguments(node)));
  }

  async install(node: DeployNode): Promise<void> {
    await this.#inVolume(node, `rm -f ${startedPath}`);
    const identity = await this.workspace.read(
      node.isInvited ? invitationOf(node.name) : `secrets/${node.name}.key`,
    );
    if (identity !== null) await this.#inVolume(node, node.isInvited ? storeInvitation : keepKey, identity);
    for (const name of await this.workspace.nodeSecrets()) {
      await this.#store(node, `${secretPaths.node}/${name}`, `${secretsInVolume}/${name}`);
    }
    await this.sendCertificate(node);
  }

  async restart(node: DeployNode): Promise<void> {
    await this.recreate(node);
    await this.#inVolume(node, `cat > ${startedPath}`, await this.workspace.digestOf(sources));
  }

  async sendCertificate(node: DeployNode): Promise<void> {
    if (!this.workspace.plan.shipsCertificates) return;
    const own = `${secretPaths.tls}/${node.name}`;
    await this.#store(node, secretPaths.ca, tls.ca);
    await this.#store(node, `${own}.key`, tls.key);
    await this.#store(node, `${own}.crt`, tls.cert);
  }

  exec(node: DeployNode, script: string, options: ExecOptions = {}): Promise<Ran> {
    return this.#docker(node, [...this.execArguments(node), "sh", "-c", script], options);
  }

  async versionOf(node: DeployNode, image: string): Promise<string | null> {
    const ran = await this.#docker(node, ["run", "--rm", "--entrypoint", "carillon", image, "--version"], {
      limitMs: slowMs,
    });
    return ran.code === 0 ? ran.stdout : null;
  }

  protected async must(
    node: DeployNode,
    action: string,
    words: readonly string[],
    options?: RunOptions,
  ): Promise<string> {
    return outputOf(`${action} ${node.name}`, await this.#docker(node, words, options));
  }

  /** Null if it fails. */
  protected async ask(node: DeployNode, words: readonly string[]): Promise<string | null> {
    const { code, stdout } = await this.#docker(node, words);
    return code === 0 ? stdout.trim() : null;
  }

  /** The id and the host name of the node's engine. Neither if it cannot be asked. */
  protected async engineOf(node: DeployNode): Promise<readonly string[]> {
    return (await this.ask(node, ["info", "--format", "{{.ID}} {{.Name}}"]))?.match(/^(\S+) (\S+)$/)?.slice(
      1,
    ) ?? [];
  }

  #docker(node: DeployNode, words: readonly string[], options?: RunOptions): Promise<Ran> {
    const variables = this.variablesOf(node);
    const machine = "DOCKER_HOST" in variables ? machineOf(node) : null;
    return this.workspace.runFor(machine, ({ prefix }) => [...prefix, "docker", ...words], {
      variables,
      limitMs: commandMs,
      ...options,
    });
  }

  /** Replaces the file atomically, because a running node reloads it. */
  async #store(node: DeployNode, source: string, target: string): Promise<void> {
    await this.workspace.require(`install ${node.name}`, [source]);
    const script = 'umask 077; mkdir -p "${0%/*}" && cat > "$0.new" && mv "$0.new" "$0"';
    await this.#inVolume(node, script, (await this.workspace.read(source))!, target);
  }

  async #inVolume(node: DeployNode, script: string, input: string = "", ...words: string[]): Promise<void> {
    await this.must(node, "install", [...this.shellArguments(node), "-c", script, ...words], { input });
  }
}

/** `listing`: a line for each container, with its state and name. Compose also lists the one-off containers of `compose run`. */
export function containersIn(listing: string): string[][] {
  return listing.split("\n").map((line) => line.trim().split(" "))
    .filter(([state, name = ""]) => state !== "" && !/[-_]run[-_][\da-f]{12}$/.test(name));
}

export function stateIn(listing: string): NodeState {
  const states = containersIn(listing).map(([state]) => state);
  return states.length === 0
    ? "absent"
    : states.includes("running") || states.includes("paused")
    ? "running"
    : "stopped";
}
