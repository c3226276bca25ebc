/** A generated deployment of three nodes, with TLS and tokens, in an engine of its own. */
import { join } from "node:path";
import { OlderRelease } from "../harness/older_release.ts";
import { peerReleases } from "../upgrade/kit.ts";
import { Engine, releaseImage } from "./engine.ts";
import { Writer } from "./writer.ts";

/** What differs between the platforms. Its functions return scripts, which run in the deployment directory. */
export interface Platform {
  readonly name: "docker" | "compose" | "kubernetes";
  readonly nodes: readonly [string, string, string];
  readonly urls: readonly string[];
  /** The file from which `deploy` takes the nodes. */
  readonly configuration?: string;
  /** The beginning of a command that runs a program in the node's container. */
  exec(node: string): string;
  /** Succeeds if the platform's own check finds the node ready. */
  isHealthy(node: string): string;
  /** Prints how often the platform has restarted the node's container. */
  restarts(node: string): string;
  /** Succeeds if the platform reports that the kernel has killed the node for lack of memory. */
  wasOutOfMemory(node: string): string;
  /** Destroys the containers of these nodes, and their volumes. */
  lose(nodes: readonly string[]): string;
}

export const lastRelease = peerReleases[0];

export class Deployment implements AsyncDisposable {
  readonly engine: Engine;
  readonly platform: Platform;
  readonly directory: string;
  /** In Kubernetes, where the pods are. */
  namespace = "default";

  private constructor(engine: Engine, platform: Platform) {
    this.engine = engine;
    this.platform = platform;
    this.directory = `deploy/${platform.name}`;
  }

  /** Builds the release's image. Nothing is generated yet. */
  static async prepare(platform: Platform): Promise<Deployment> {
    const engine = await Engine.start(platform.name === "kubernetes" ? "kubernetes" : "docker");
    try {
      await engine.buildReleaseImage();
    } catch (error) {
      await engine[Symbol.asyncDispose]();
      throw error;
    }
    return new Deployment(engine, platform);
  }

  /** Generates the files for the release's image, and returns the commands that `deploy` prints. */
  generate(flags: string = ""): Promise<string> {
    return this.#deploy("carillon", `--image ${releaseImage} ${flags}`);
  }

  /** Generates the files with the last release, and builds the image from its executable. */
  async generateWithLastRelease(): Promise<void> {
    await using older = await OlderRelease.of(lastRelease.commit);
    older.compile(join(older.directory, "carillon"));
    this.engine.copy(join(older.directory, "carillon"), "/root/earlier/carillon");
    await this.#deploy("/root/earlier/carillon", "");
    await this.run("cp /root/earlier/carillon .");
    const image = `carillon:${lastRelease.version}`;
    if (this.platform.name === "kubernetes") await this.run(`docker build --tag ${image} .; load ${image}`);
  }

  /** Runs a script in the deployment directory. */
  run(script: string): Promise<string> {
    return this.engine.run(`cd ${this.directory}; ${script}`);
  }

  until(script: string): Promise<string> {
    return this.engine.until(`cd ${this.directory}; ${script}`);
  }

  /** The last release asks for 65 536 open files, so its containers do not start if the engine has fewer. */
  async openFilesOfLastRelease(): Promise<number> {
    return Math.min(65_536, Number(await this.run("ulimit -Hn")));
  }

  /** Replaces a text, which the file must have. */
  edit(file: string, from: string | RegExp, to: string): void {
    const text = this.engine.read(`${this.directory}/${file}`);
    const edited = text.replaceAll(from, to);
    if (edited === text) throw new Error(`Cannot edit ${file}: it does not have ${from}`);
    this.engine.write(`${this.directory}/${file}`, edited);
  }

  async becomesHealthy(): Promise<void> {
    for (const node of this.platform.nodes) await this.until(this.platform.isHealthy(node));
    await this.until("carillon rollout run -- doctor");
  }

  /** Runs a script for each node, and returns what each prints. */
  async atEach(script: (node: string) => string): Promise<string[]> {
    const printed: string[] = [];
    for (const node of this.platform.nodes) printed.push((await this.run(script(node))).trim());
    return printed;
  }

  startWriter(): Promise<Writer> {
    const { engine, directory, namespace, platform: { urls } } = this;
    return Writer.start(engine, { directory, urls, namespace });
  }

  #deploy(program: string, flags: string): Promise<string> {
    const { name, configuration } = this.platform;
    if (configuration !== undefined && !flags.includes("--force")) {
      this.engine.write("/root/nodes.toml", configuration);
      flags += " --config /root/nodes.toml --tls";
    }
    return this.engine.run(`${program} deploy ${name} ${flags}`);
  }

  [Symbol.asyncDispose](): Promise<void> {
    return this.engine[Symbol.asyncDispose]();
  }
}
