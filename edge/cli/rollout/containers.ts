/** The drivers for Docker and Compose. A node's secrets are in its volume, because the image is shared and may be pushed. */
import { CarillonError } from "../../../core/errors.ts";
import { extended } from "../../../core/reasons.ts";
import { isOwnHost, type Ran, type RunOptions } from "../../runtime/subprocess.ts";
import { joinPath, readBytes, removeTree, replacePrivateText } from "../../runtime/system.ts";
import { superblockFile } from "../../storage/journal/superblock.ts";
import {
  composeOverrides,
  configFile,
  dockerOptionsFile,
  invitationOf,
  secretPaths,
} from "../deploy/files.ts";
import { keepKey, secretsInVolume, storeInvitation, tlsInVolume, volume } from "../deploy/image.ts";
import { domainVariables } from "../deploy/machines.ts";
import {
  type DeployNode,
  inUrl,
  machineOf,
  portOf,
  schemeOf,
  stopSeconds,
  tlsFilesIn,
} from "../deploy/platform.ts";
import {
  type ContainerMount,
  isPlainVolume,
  otherStorage,
  type Project,
  storageInProject,
  storageOfContainer,
  withMountsMoved,
} from "./compose_storage.ts";
import type { Driver, ExecOptions, Location, NodeState } from "./driver.ts";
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
import { dockerOptionsIn } from "../deploy/own_files.ts";
import { commandMs, jsonOf, logIn, outputOf, quote, slowMs, type Workspace } from "./workspace.ts";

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

abstract class ContainerDriver implements Driver {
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

const image = "carillon-node";

export class DockerDriver extends ContainerDriver {
  /** The machines that have the image. Each build sends the executable. */
  readonly #built = new Set<string>();

  async prepare(nodes: readonly DeployNode[]): Promise<void> {
    const oneEach = new Map(
      nodes.filter((node) => !this.#built.has(machineOf(node))).map((node) => [machineOf(node), node]),
    ).values();
    const build = ["build", "--tag", image, "."];
    await allOf(
      [...oneEach].map((node) => this.must(node, "build the image for", build, { limitMs: slowMs })),
    );
    for (const node of nodes) this.#built.add(machineOf(node));
  }

  async location(): Promise<Location> {
    const machines = new Map(this.workspace.plan.nodes.map((node) => [machineOf(node), node]));
    const engines = await Promise.all([...machines.values()].map((node) => this.engineOf(node)));
    const names = [...machines.keys()].map((machine, index) => engines[index]![1] ?? machine);
    return {
      description: `on the Docker engines of ${names.join(", ")}`,
      ids: engines.flatMap(([id]) => id ?? []),
    };
  }

  /** A node's container is removed before its successor is created, so Docker must be known to accept the options. */
  override async check(
    nodes: readonly DeployNode[],
    options?: { readonly isEmpty?: boolean },
  ): Promise<void> {
    const own = await this.#ownOptions();
    await super.check(nodes, options);
    for (const node of own.length === 0 ? [] : nodes) {
      const words = ["create", ...await this.#runOptionsOf(node), image];
      const id = await this.must(node, `use ${dockerOptionsFile} for`, words);
      await this.must(node, "check", ["rm", id.trim()]);
    }
  }

  /** A new machine has no image with which to look into a volume. */
  override async mayHaveData(node: DeployNode): Promise<boolean> {
    const volumes = await this.must(node, "check", ["volume", "ls", "--quiet"]);
    return volumes.split("\n").includes(containerOf(node)) && await super.mayHaveData(node);
  }

  async retire(node: DeployNode): Promise<void> {
    await this.#remove(node);
    await this.must(node, "retire", ["volume", "rm", "--force", containerOf(node)]);
  }

  logOf(node: DeployNode): string {
    const { DOCKER_HOST } = this.variablesOf(node);
    return `docker ${DOCKER_HOST === undefined ? "" : `--host ${DOCKER_HOST} `}logs ${containerOf(node)}`;
  }

  protected stateArguments(node: DeployNode): string[] {
    const name = containerOf(node).replaceAll(".", "\\.");
    return ["ps", "--all", "--format", "{{.State}}", "--filter", `name=^/?${name}$`];
  }

  protected execArguments(node: DeployNode): string[] {
    return ["exec", "--interactive", containerOf(node)];
  }

  protected logArguments(node: DeployNode): string[] {
    return ["logs", "--tail", "20", containerOf(node)];
  }

  protected shellArguments(node: DeployNode): string[] {
    return ["run", "--rm", "--interactive", ...this.#settingsOf(node), "--entrypoint", "sh", image];
  }

  protected async recreate(node: DeployNode): Promise<void> {
    const options = await this.#runOptionsOf(node);
    await this.#remove(node);
    await this.must(node, "start", ["run", "--detach", "--name", containerOf(node), ...options, image]);
  }

  async #runOptionsOf(node: DeployNode): Promise<string[]> {
    const { memoryMb } = this.workspace.plan;
    return [
      ...["--restart", "unless-stopped"],
      // NAT could change the UDP ports of the nodes.
      ...["--network", "host", ...this.#settingsOf(node)],
      ...["--read-only", "--tmpfs", "/tmp", "--cap-drop", "ALL", "--security-opt", "no-new-privileges"],
      ...memoryMb === undefined ? [] : ["--memory", `${memoryMb}m`],
      ...["--stop-timeout", String(stopSeconds), ...await this.#ownOptions()],
    ];
  }

  async #ownOptions(): Promise<string[]> {
    return dockerOptionsIn(await this.workspace.read(dockerOptionsFile) ?? "");
  }

  protected variablesOf(node: DeployNode): Record<string, string> {
    const machine = machineOf(node);
    return isOwnHost(machine) ? {} : { DOCKER_HOST: `ssh://${inUrl(machine)}` };
  }

  #settingsOf(node: DeployNode): string[] {
    const { plan } = this.workspace;
    return [
      ...["--volume", `${containerOf(node)}:${volume}`, "--env-file", secretPaths.tokenEnv],
      ...["--env", `CARILLON_NODE_NAME=${node.name}`],
      ...domainVariables(node).flatMap((assignment) => ["--env", assignment]),
      ...["--env", `CARILLON_URL=${schemeOf(plan)}://localhost:${portOf(node, plan)}`],
    ];
  }

  /** Stops the node gracefully, so that it transfers its leadership first. */
  async #remove(node: DeployNode): Promise<void> {
    if (await this.stateOf(node) === "absent") return;
    await this.must(node, "stop", ["stop", containerOf(node)]);
    await this.must(node, "stop", ["rm", containerOf(node)]);
  }
}

function containerOf({ name }: DeployNode): string {
  return `carillon-${name}`;
}

/** No command names a file, so Compose merges `compose.override.yaml` into all of them. */
export class ComposeDriver extends ContainerDriver {
  #project: Promise<Project | null> | undefined;

  async location(): Promise<Location> {
    const { nodes, label } = this.workspace.plan;
    const [[id, host = "this machine"], project] = await Promise.all([
      this.engineOf(nodes[0]!),
      this.#config(),
    ]);
    const storage = await Promise.all(nodes.map(async (node) => [node.name, await this.#storageOf(node)]));
    return {
      description: `in the project ${project?.name ?? label} on the Docker engine of ${host}`,
      ids: id === undefined || project === null ? [] : [`${id}/${project.name}`],
      storage: Object.fromEntries(storage.filter(([, one]) => one !== undefined)),
    };
  }

  /** Invalid files make every command fail, which must not look like a lost machine. */
  override async stateOf(node: DeployNode): Promise<NodeState> {
    try {
      return await super.stateOf(node);
    } catch (error) {
      if (!(error instanceof CarillonError) || await this.#config() !== null) throw error;
      if (await this.ask(node, ["compose", "version"]) === null) throw error;
      throw extended(error, {
        remark: ". Compose cannot load its files, so correct them",
        next: this.#line("config --quiet"),
      });
    }
  }

  /** A rollout starts only nodes: it cannot tell when another service may start or restart. */
  async warnings(): Promise<string[]> {
    const { nodes } = this.workspace.plan;
    const absent: string[] = [];
    for (const name of Object.keys((await this.#config())?.services ?? {})) {
      if (nodes.some((node) => node.name === name)) continue;
      const listing = await this.ask(nodes[0]!, this.stateArguments({ name }));
      if (listing !== null && stateIn(listing) === "absent") absent.push(quote(name));
    }
    if (absent.length === 0) return [];
    const start = this.#line(`up --detach --no-deps ${absent.join(" ")}`);
    return [`a rollout starts only the nodes; to start your other services: ${start}`];
  }

  async storageFor({ name }: DeployNode): Promise<string | undefined> {
    const project = await this.#config();
    return project === null ? undefined : storageInProject(project, name);
  }

  async checkStorage(node: DeployNode, storage: string, mayHaveMoved: boolean): Promise<void> {
    const project = await this.#config();
    if (project === null || storageInProject(project, node.name) === storage) return;
    if (await this.stateOf(node) !== "absent") return await this.#checkMounts(node);
    const isRemoved = storage.startsWith("volume ") && !await this.#hasVolume(node, storage);
    if (isRemoved || mayHaveMoved && await this.mayHaveData(node)) return;
    throw otherStorage(this.workspace.directory, node.name, storage, storageInProject(project, node.name));
  }

  override async check(
    nodes: readonly DeployNode[],
    options?: { readonly isEmpty?: boolean },
  ): Promise<void> {
    for (const node of options?.isEmpty ? [] : nodes) await this.#checkMounts(node);
    await super.check(nodes, options);
  }

  async mountFrom(directory: string): Promise<void> {
    const { workspace } = this;
    const pathOf = async (directory: string): Promise<string> =>
      (await workspace.must(`find ${directory}`, ["pwd", "-P"], { directory })).trim();
    const project = await this.#config();
    const moved = project &&
      withMountsMoved(project, await pathOf(workspace.directory), await pathOf(directory));
    if (!moved) return;
    await replacePrivateText(joinPath(workspace.directory, "compose.yaml"), JSON.stringify(moved));
    for (const name of composeOverrides) await removeTree(joinPath(workspace.directory, name));
    this.#project = undefined;
  }

  /** Throws if the files would give the node's container other storage than it has. */
  async #checkMounts(node: DeployNode): Promise<void> {
    const [had, project] = [await this.#storageOf(node), await this.#config()];
    const wanted = project && storageInProject(project, node.name);
    if (had && wanted && had !== wanted) throw otherStorage(this.workspace.directory, node.name, had, wanted);
  }

  /** Undefined if the node has no container. */
  async #storageOf(node: DeployNode): Promise<string | undefined> {
    const [[, name] = []] = containersIn(await this.ask(node, this.stateArguments(node)) ?? "");
    const mounts = name && await this.ask(node, ["inspect", "--format", "{{json .Mounts}}", name]);
    return mounts ? storageOfContainer(jsonOf<ContainerMount[]>(`check ${node.name}`, mounts)) : undefined;
  }

  /** Null if the files are invalid, which every other command reports. It has the root token, so no error repeats it. */
  #config(): Promise<Project | null> {
    return this.#project ??= this.ask(this.workspace.plan.nodes[0]!, [
      "compose",
      "config",
      "--format",
      "json",
    ])
      .then((text) => JSON.parse(text ?? "null") as Project | null).catch(() => null);
  }

  async prepare(): Promise<void> {
    await this.workspace.must("build the image", ["docker", "compose", "build"], { limitMs: slowMs });
    // Concurrent commands would each create the project's network.
    const [first] = this.workspace.plan.nodes;
    await this.must(first!, "prepare", [...this.shellArguments(first!), "-c", "true"]);
  }

  override async mayHaveData(node: DeployNode): Promise<boolean> {
    return !await this.#isUnused(node) && await super.mayHaveData(node);
  }

  /** On a new machine, a look into the volume would first build the image and create the network. */
  async #isUnused(node: DeployNode): Promise<boolean> {
    const project = await this.#config();
    const storage = project && storageInProject(project, node.name);
    // The operator may have mounted something else.
    if (storage === null || !isPlainVolume(project!, storage)) return false;
    return !await this.#hasVolume(node, storage) && await this.stateOf(node) === "absent";
  }

  async #hasVolume(node: DeployNode, storage: string): Promise<boolean> {
    const volumes = await this.must(node, "check", ["volume", "ls", "--quiet"]);
    return volumes.split("\n").some((name) => `volume ${name}` === storage);
  }

  async retire(node: DeployNode): Promise<void> {
    if (await this.#isUnused(node)) return;
    if (await this.stateOf(node) !== "absent") {
      await this.must(node, "retire", ["compose", "rm", "--stop", "--force", node.name]);
    }
    // The volume's name depends on the project's, which the environment can change.
    const script = `find ${volume} -mindepth 1 -delete`;
    await this.must(node, "retire", [...this.shellArguments(node), "-c", script]);
  }

  logOf({ name }: DeployNode): string {
    return this.#line(`logs ${name}`);
  }

  /** A command to paste. */
  #line(words: string): string {
    return `docker compose --project-directory ${quote(this.workspace.directory)} ${words}`;
  }

  protected stateArguments({ name }: Pick<DeployNode, "name">): string[] {
    return ["compose", "ps", "--all", "--format", "{{.State}} {{.Name}}", name];
  }

  protected execArguments({ name }: DeployNode): string[] {
    return ["compose", "exec", "-T", name];
  }

  protected logArguments({ name }: DeployNode): string[] {
    return ["compose", "logs", "--no-log-prefix", "--tail", "20", name];
  }

  protected shellArguments({ name }: DeployNode): string[] {
    return ["compose", "run", "--rm", "--no-deps", "-T", "--entrypoint", "sh", name];
  }

  protected async recreate(node: DeployNode): Promise<void> {
    // A return to earlier files has had no check.
    await this.#checkMounts(node);
    await this.must(node, "start", ["compose", "up", "--detach", "--no-deps", "--force-recreate", node.name]);
  }

  protected variablesOf(): Record<string, string> {
    return {};
  }
}

/** `listing`: a line for each container, with its state and name. Compose also lists the one-off containers of `compose run`. */
function containersIn(listing: string): string[][] {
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
