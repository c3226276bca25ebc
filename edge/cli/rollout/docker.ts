/** The driver for Docker: each node is a container on its machine's engine, which is reached over SSH unless it is local. */
import { isOwnHost } from "../../runtime/subprocess.ts";
import { dockerOptionsFile, secretPaths } from "../deploy/files.ts";
import { volume } from "../deploy/image.ts";
import { domainVariables } from "../deploy/machines.ts";
import { type DeployNode, inUrl, machineOf, portOf, schemeOf, stopSeconds } from "../deploy/platform.ts";
import { ContainerDriver } from "./containers.ts";
import type { Location } from "./driver.ts";
import { allOf } from "./lock.ts";
import { dockerOptionsIn } from "../deploy/own_files.ts";
import { slowMs } from "./workspace.ts";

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
