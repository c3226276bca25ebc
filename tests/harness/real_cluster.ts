/** Nodes as processes of `carillon start` on loopback, to be killed, paused, cut off and started again. In a simulation, so are they. */
import {
  appendFileSync,
  closeSync,
  existsSync,
  mkdirSync,
  mkdtempSync,
  openSync,
  readdirSync,
  readFileSync,
  renameSync,
  rmSync,
  statSync,
} from "node:fs";
import { mkdir, mkdtemp, rm, writeFile } from "node:fs/promises";
import { tmpdir } from "node:os";
import { basename, dirname, join } from "node:path";
import type { LinkDriver } from "../../edge/network/link/open.ts";
import type { TestAuthority } from "./certificates.ts";
import { freePorts } from "./ports.ts";
import { newNodeKey } from "../../mod.ts";
import { Middlebox } from "./middlebox.ts";
import { type Child, type Signal, SimulatedProgram } from "./simulation/program.ts";
import { Simulation } from "./simulation/simulation.ts";
import type { Machine } from "../world/machine.ts";
import { testedBinary } from "./tested_binary.ts";
import { until } from "./until.ts";

export { freePorts } from "./ports.ts";

const root = join(import.meta.dir, "../..");

export interface ClusterOptions {
  /** Default `sync`. */
  readonly durability?: "sync" | "async" | "memory";
  /** Default `star`. */
  readonly shape?: "star" | "ring";
  /** Where the data goes; default a directory for temporary files. */
  readonly parent?: string;
  /** Default: the source, run by this Bun. `commands`: one for each node in turn. */
  readonly command?: readonly string[];
  readonly commands?: readonly (readonly string[])[];
  /** Default 3. */
  readonly nodes?: number;
  /** Default `auto`. */
  readonly link?: LinkDriver;
  /** As in the configuration file; default one, `main`, of all nodes and keys. */
  readonly groups?: readonly string[];
  /** The region of each node. */
  readonly regions?: readonly string[];
  /** Simulated one-way delays in milliseconds, by pair of regions: `fra-iad`. */
  readonly delays?: ReadonlyMap<string, number>;
  /** All traffic between nodes passes a middlebox, where faults can be injected. With a region: only the traffic to and from it. */
  readonly middlebox?: boolean | { readonly around: string };
  /** The HTTP ports serve TLS, with certificates of this CA. */
  readonly tls?: TestAuthority;
  /** Called when the directories' parent exists, before any node is started. */
  readonly beforeStart?: (nodes: readonly RealNode[]) => Promise<void>;
}

/** The built binary if there is one, else the source. */
export function fastestCommand(): readonly string[] {
  const binary = join(root, "dist/carillon");
  return existsSync(binary) ? [binary] : sourceCommand;
}

/**
 * The binary as a user gets it, built first if it is missing or older than the source. If it cannot be built,
 * this prints why and returns the command for the source, except in CI.
 */
export function builtCommand(): readonly string[] {
  const binary = join(root, "dist/carillon");
  try {
    if (!isUpToDate(binary)) build("binary", binary);
    return [binary];
  } catch (error) {
    if (process.env["CI"]) throw error;
    console.log(`Testing the source instead. ${(error as Error).message}`);
    return sourceCommand;
  }
}

function isUpToDate(file: string): boolean {
  return existsSync(file) && statSync(file).mtimeMs >= newestSource();
}

/** Replaces the file atomically, because other test processes may be running or building it. */
function build(product: "binary" | "command", file: string): void {
  mkdirSync(dirname(file), { recursive: true });
  const scratch = mkdtempSync(join(dirname(file), "building-"));
  try {
    const command = [process.execPath, "build.ts", "--only", product, "--out", scratch];
    const { exitCode, stderr } = Bun.spawnSync(command, { cwd: root, stdout: "ignore", stderr: "pipe" });
    if (exitCode !== 0) throw new Error(`Cannot build ${file}: ${stderr.toString().trim()}`);
    renameSync(join(scratch, basename(file)), file);
  } finally {
    rmSync(scratch, { recursive: true, force: true });
  }
}

function newestSource(): number {
  let newest = 0;
  for (const folder of ["core", "services", "edge"]) {
    for (const file of readdirSync(join(root, folder), { recursive: true, encoding: "utf8" })) {
      if (file.endsWith(".ts")) newest = Math.max(newest, statSync(join(root, folder, file)).mtimeMs);
    }
  }
  return newest;
}

/** The command as one file, built first if it is out of date, and run by the Node.js on the path. */
export function nodeCommand(): readonly string[] {
  const bundle = join(root, "dist/carillon.mjs");
  if (!isUpToDate(bundle)) build("command", bundle);
  return ["node", bundle];
}

/** The source, run by Deno. */
export const denoCommand: readonly string[] = [
  join(root, "node_modules/.bin/deno"),
  "run",
  "-A",
  join(root, "edge/main.ts"),
];

export const sourceCommand: readonly string[] = [process.execPath, join(root, "edge/main.ts")];

export class RealNode {
  readonly name: string;
  readonly url: string;
  readonly httpPort: number;
  readonly linkPort: number;
  readonly directory: string;
  readonly config: string;
  /** What follows `carillon start`: by default its configuration file. */
  args: readonly string[];
  /** Environment variables in addition to those of this process. */
  env: Readonly<Record<string, string>> = {};
  /** The CA of its certificate, if it serves TLS. */
  readonly ca: string | undefined;
  #command: readonly string[];
  #process: Child | null = null;
  /** In a simulation. */
  readonly machine: Machine | undefined = Simulation.current?.machine();

  constructor(
    name: string,
    ports: readonly [number, number],
    directory: string,
    command: readonly string[],
    ca?: string,
  ) {
    this.name = name;
    this.ca = ca;
    [this.httpPort, this.linkPort] = ports;
    this.url = `${ca === undefined ? "http" : "https"}://127.0.0.1:${this.httpPort}`;
    this.directory = join(directory, name);
    this.config = join(directory, `${name}.toml`);
    this.args = ["--config", this.config];
    this.#command = command;
  }

  get running(): boolean {
    return this.#process !== null && this.#process.exitCode === null && this.#process.signalCode === null;
  }

  /** Whether a signal killed the process. */
  get signalled(): boolean {
    return this.#process !== null && this.#process.signalCode !== null;
  }

  get pid(): number {
    if (this.#process === null) throw new Error(`Cannot tell the pid of ${this.name}: it was never started`);
    return this.#process.pid;
  }

  /** The file with its private keys. */
  get keyFile(): string {
    return join(this.directory, "node.key");
  }

  /** The output of all incarnations of the node. */
  get output(): string {
    return existsSync(this.#outputFile) ? readFileSync(this.#outputFile, "utf8") : "";
  }

  get #outputFile(): string {
    return `${this.directory}.out`;
  }

  /**
   * Returns immediately; `ready` waits. The node stops when this process exits, however it exits.
   * `command`: another build than before.
   */
  start(command?: readonly string[]): void {
    this.#command = command ?? this.#command;
    const args = ["start", ...this.args, "--stop-with-input"];
    const environment = { ...process.env, ...this.env };
    if (Simulation.current !== null) {
      const onOutput = (_: unknown, bytes: Uint8Array): void => appendFileSync(this.#outputFile, bytes);
      this.#process = new SimulatedProgram(Simulation.current, args, {
        environment,
        machine: this.machine,
        onOutput,
      });
      return;
    }
    const output = openSync(this.#outputFile, "a");
    this.#process = Bun.spawn([...this.#command, ...args], {
      cwd: root,
      env: environment,
      stdin: "pipe",
      stdout: output,
      stderr: output,
    });
    closeSync(output);
  }

  /** Throws with the node's output if it is not ready in time. */
  async ready(timeoutMs = 60_000): Promise<void> {
    let why = "";
    await until(() => `${this.name} is ready (${why}). Its output:\n${this.output}`, async () => {
      if (!this.running) {
        throw new Error(`Cannot wait for ${this.name}: it exited. Its output:\n${this.output}`);
      }
      try {
        const response = await fetch(`${this.url}/readyz`, {
          ...this.ca && { tls: { ca: this.ca } },
          signal: AbortSignal.timeout(1_000),
        });
        why = await response.text();
        return response.ok;
      } catch {
        why = "no response";
        return false;
      }
    }, timeoutMs);
  }

  async kill(): Promise<void> {
    this.signal("SIGKILL");
    await this.#process?.exited;
  }

  signal(name: Signal): void {
    this.#process?.kill(name);
  }

  /** Resolves when the process is gone. */
  async exited(): Promise<number> {
    return await this.#process!.exited;
  }
}

export class RealCluster implements AsyncDisposable {
  readonly nodes: RealNode[];
  readonly directory: string;
  readonly #middlebox: Middlebox | null;

  private constructor(nodes: RealNode[], directory: string, middlebox: Middlebox | null) {
    this.nodes = nodes;
    this.directory = directory;
    this.#middlebox = middlebox;
  }

  static async start(options: ClusterOptions = {}): Promise<RealCluster> {
    const directory = await mkdtemp(join(options.parent ?? tmpdir(), "carillon-cluster-"));
    const count = options.nodes ?? 3;
    const ports = await freePorts(2 * count);
    const commands = options.commands ?? [options.command ?? testedBinary ?? sourceCommand];
    const nodes = Array.from(
      { length: count },
      (_, index) =>
        new RealNode(
          `n${index + 1}`,
          [ports[index]!, ports[index + count]!],
          directory,
          commands[index % commands.length]!,
          options.tls?.ca,
        ),
    );
    const middlebox = options.middlebox
      ? await Middlebox.start(new Map(nodes.map(({ name, linkPort }) => [name, linkPort])))
      : null;
    const made = new Map(nodes.map((node) => [node, newNodeKey()]));
    const unused = middlebox && await freePorts(count);
    const keys = new Map([...made].map(([node, { publicKey }]) => [node.name, publicKey]));
    for (const [at, node] of nodes.entries()) {
      await writeFile(node.config, configOf(node, nodes, options, keys, middlebox, unused?.[at]));
      if (options.tls === undefined) continue;
      const { cert, key } = await options.tls.issue({ name: node.name });
      await writeFile(`${node.directory}.crt`, cert);
      await writeFile(`${node.directory}.key`, key);
    }
    const cluster = new RealCluster(nodes, directory, middlebox);
    try {
      await options.beforeStart?.(nodes);
      // `beforeStart` may have put another file system there.
      for (const [node, { privateKey }] of made) {
        await mkdir(node.directory, { recursive: true });
        await writeFile(node.keyFile, privateKey, { mode: 0o600 });
      }
      for (const node of nodes) node.start();
      await cluster.ready();
    } catch (error) {
      await cluster[Symbol.asyncDispose]();
      throw error;
    }
    return cluster;
  }

  /** The middlebox of a cluster that was started with one. Throws if there is none. */
  get middlebox(): Middlebox {
    if (this.#middlebox === null) {
      throw new Error("Cannot inject network faults: this cluster was started without a middlebox");
    }
    return this.#middlebox;
  }

  async ready(timeoutMs?: number): Promise<void> {
    await Promise.all(this.nodes.map((node) => node.ready(timeoutMs)));
  }

  /** The node that coordinates the only group, as the others see it. */
  coordinator(): Promise<RealNode> {
    return until("a node names a running coordinator", async () => {
      for (const node of this.nodes) {
        if (!node.running) continue;
        const answer = await fetch(`${node.url}/v1/cluster`, { signal: AbortSignal.timeout(1_000) }).catch(
          () => null,
        );
        if (!answer?.ok) continue;
        const status = await answer.json() as { groups: { coordinator: string | null }[] };
        const found = this.nodes.find(({ name }) => name === status.groups[0]?.coordinator);
        if (found?.running) return found;
      }
      return null;
    });
  }

  async [Symbol.asyncDispose](): Promise<void> {
    await Promise.all(this.nodes.map((node) => node.kill()));
    await this.#middlebox?.[Symbol.asyncDispose]();
    await rm(this.directory, { recursive: true, force: true });
  }
}

function configOf(
  self: RealNode,
  nodes: readonly RealNode[],
  { durability = "sync", shape = "star", link = "auto", groups, regions, delays, middlebox: wanted }:
    ClusterOptions,
  keys: ReadonlyMap<string, string>,
  middlebox: Middlebox | null,
  /** Nothing listens there. Peers would otherwise bypass the middlebox, by the address that the node announces. */
  announcedPort: number | undefined,
): string {
  const regionOf = (node: RealNode): string | undefined => regions?.[nodes.indexOf(node)];
  const regionLine = (node: RealNode): string =>
    regions === undefined ? "" : `\nregion = "${regionOf(node)}"`;
  const isDirect = (node: RealNode): boolean =>
    typeof wanted === "object" &&
    (regionOf(node) === wanted.around) === (regionOf(self) === wanted.around);
  const linkPort = (node: RealNode): number =>
    node === self
      ? announcedPort ?? node.linkPort
      : middlebox === null || isDirect(node)
      ? node.linkPort
      : middlebox.port(self.name, node.name);
  const lines = [
    `[node]\nname = "${self.name}"\ndata = ${JSON.stringify(self.directory)}${regionLine(self)}`,
    `[listen]\nhttp = "127.0.0.1:${self.httpPort}"${
      middlebox === null ? "" : `\nlink = "127.0.0.1:${self.linkPort}"`
    }`,
    `[durability]\nack = "${durability}"`,
    `[link]\ndriver = "${link}"`,
    ...nodes.map((node) =>
      `[[nodes]]\nname = "${node.name}"\nkey = "${keys.get(node.name)}"\nlink = "127.0.0.1:${
        linkPort(node)
      }"\nhttp = "${node.url}"${regionLine(node)}`
    ),
    ...groups ?? [`[groups.main]\nshape = "${shape}"\nkeys = { from = "" }`],
  ];
  if (self.ca !== undefined) {
    const [cert, key] = ["crt", "key"].map((ending) => JSON.stringify(`${self.directory}.${ending}`));
    lines.push(`[tls]\ncert = ${cert}\nkey = ${key}`);
  }
  if (delays !== undefined) {
    lines.push(`[dev]\ndelays = { ${[...delays].map(([pair, ms]) => `"${pair}" = ${ms}`).join(", ")} }`);
  }
  return lines.join("\n") + "\n";
}
