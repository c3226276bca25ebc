/** The driver for Compose: each node is a service of one project. */
import { CarillonError } from "../../../core/errors.ts";
import { extended } from "../../../core/reasons.ts";
import { joinPath, removeTree, replacePrivateText } from "../../runtime/system.ts";
import { composeOverrides } from "../deploy/files.ts";
import { volume } from "../deploy/image.ts";
import type { DeployNode } from "../deploy/platform.ts";
import {
  type ContainerMount,
  isPlainVolume,
  otherStorage,
  type Project,
  storageInProject,
  storageOfContainer,
  withMountsMoved,
} from "./compose_storage.ts";
import { ContainerDriver, containersIn, stateIn } from "./containers.ts";
import type { Location, NodeState } from "./driver.ts";
import { jsonOf, quote, slowMs } from "./workspace.ts";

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
