/** Starts and stops the nodes of one site of an archive. */
import { expect } from "bun:test";
import { mkdirSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import { type CarillonWithAdmin, open } from "../../../mod.ts";
import type { Extensions, Jobs, Purging, Queues } from "../../../services/api.ts";
import { currentLevel } from "../../../services/call/levels/command_levels.ts";
import { type RunOptions, runProgram, Started } from "../../harness/program.ts";
import { elapse, until } from "../../harness/until.ts";
import { call, etcdPortOffset, get, patient, rootToken } from "./http.ts";

export type Client = Queues & Jobs & CarillonWithAdmin & Extensions & Purging;

export interface Site {
  /** Its folder in the archive. */
  readonly name: string;
  readonly nodes: readonly string[];
  /** The HTTP port of the first node. The others follow. */
  readonly port: number;
  /** The command that starts a node, without its data directory and its ports. Default: `start --node.name NODE`. */
  readonly command?: ((node: string) => string) | undefined;
  /** The folder of a node's data. Default: its name. */
  readonly data?: string;
  /** Round-robin merge has no timestamps, so its nodes cannot serve etcd's clients. */
  readonly isRoundRobin?: boolean;
}

const stateCheckMs = 5_000;

export class Cluster implements AsyncDisposable {
  readonly home: string;
  readonly urls: readonly string[];
  /** Of the first node. */
  readonly url: string;
  /** Flags for the next start of every node. */
  flags = "";
  readonly #folder: string;
  readonly #site: Site;
  readonly #program: RunOptions;
  readonly #nodes: Started[] = [];

  /** Default `executable`: the source, in the current simulation. */
  constructor(folder: string, site: Site, executable?: string) {
    this.#program = executable === undefined ? {} : { command: [executable] };
    this.#folder = folder;
    this.#site = site;
    this.home = join(folder, site.name);
    mkdirSync(this.home, { recursive: true });
    this.urls = site.nodes.map((_, index) => `http://127.0.0.1:${site.port + index}`);
    this.url = this.urls[0]!;
  }

  /** The directories were moved here after their nodes had stopped. */
  async adopt(): Promise<void> {
    for (const node of this.#site.nodes) {
      const directory = `@/${this.#site.name}/${this.#site.data ?? node}`;
      await this.run(`journal verify ${directory}`);
      await this.run(`journal adopt ${directory} --moved`);
    }
  }

  /** Writes the keys and the file of a new cluster, with a region for each node. `rest` ends the file. */
  async bootstrap(
    rest = this.#site.nodes.map((node) => `[regions.${node.slice(0, 3)}]\n`).join(""),
  ): Promise<void> {
    let file = "";
    for (const [index, node] of this.#site.nodes.entries()) {
      const [region, port] = [node.slice(0, 3), this.#site.port + index];
      file += await this.run(
        `init --node.name ${node} --node.region ${region} --node.data @/${this.#site.name}/${node} ` +
          `--listen.link 127.0.0.1:${port + 3} --listen.http 127.0.0.1:${port}`,
      );
    }
    writeFileSync(join(this.home, "carillon.toml"), `${file}\n${rest}`);
  }

  /** Starts the nodes that are not running. */
  async start(): Promise<void> {
    const { nodes, port, data, isRoundRobin, command = (node) => `start --node.name ${node}` } = this.#site;
    for (const [index, node] of nodes.entries()) {
      const { exitCode, signalCode } = this.#nodes[index]?.child ?? {};
      if (exitCode === null && signalCode === null) continue;
      const flags =
        `--node.data ${data ?? node} --node.stateCheck ${stateCheckMs}ms --listen.token ${rootToken} ` +
        `--listen.http 127.0.0.1:${port + index}` +
        (isRoundRobin ? "" : ` --listen.etcd 127.0.0.1:${port + index + etcdPortOffset}`);
      const args = `${command(node)} ${flags} ${this.flags}`.trim().split(" ");
      this.#nodes[index] = new Started(args, { ...this.#program, cwd: this.home });
    }
    for (const [index, { child, printed }] of this.#nodes.entries()) {
      await until(() => `${nodes[index]} is ready. Its log:\n${printed.stderr}`, () => {
        if (child.exitCode !== null) throw new Error(`Cannot start ${nodes[index]}: ${printed.stderr}`);
        return fetch(`${this.urls[index]}/readyz`).then(({ ok }) => ok, () => false);
      }, patient.timeoutMs);
      // A node that cannot read a checkpoint may recover from its journal or a peer, which would hide that.
      expect(printed.stderr).not.toMatch(/is damaged|Cannot (use|read) checkpoint/);
    }
  }

  /** Without a checkpoint. Default: all nodes. */
  async kill(name?: string): Promise<void> {
    const nodes = this.#nodes.filter((_, index) => name === undefined || this.#site.nodes[index] === name);
    for (const node of nodes) node[Symbol.dispose]();
    await Promise.all(nodes.map(({ ended }) => ended));
  }

  async stop(): Promise<void> {
    for (const { child } of this.#nodes) child.kill("SIGTERM");
    for (const { ended, printed } of this.#nodes) expect(await ended, printed.stderr).toBe(0);
  }

  /** Runs a command that must succeed, and returns its output. `@` stands for the archive's folder. */
  async run(line: string): Promise<string> {
    const words = line.split(" ").map((word) => word.replace(/^@/, () => this.#folder));
    const env = { CARILLON_URL: this.url, CARILLON_TOKEN: rootToken };
    const { code, stdout, stderr } = await runProgram(words, { ...this.#program, env });
    expect(code, `${line}: ${stderr}`).toBe(0);
    return stdout;
  }

  /** A hold at a release before 0.5.0 does not apply. */
  async expectUpgraded(): Promise<void> {
    await until(
      "the level is current",
      async () => (await get(this.url, "/v1/cluster")).commandLevel === currentLevel,
    );
  }

  async connect(): Promise<Client> {
    return await open(this.url, { token: rootToken }) as Client;
  }

  async metrics(url: string = this.url): Promise<string> {
    return (await call(url, "GET /metrics")).text;
  }

  /** The replicas compare digests of their whole state, which covers what no request can read. */
  async expectAgreement(): Promise<void> {
    if (this.urls.length > 1) await elapse(2 * stateCheckMs, "a state that has changed is compared again");
    let metrics = "";
    await until(
      () => `the replicas are compared:\n${metrics.match(/^carillon_state_checks.*/gm)?.join("\n")}`,
      async () => {
        metrics = (await Promise.all(this.urls.map((url) => this.metrics(url)))).join("\n");
        const counts = Map.groupBy(
          metrics.matchAll(/^carillon_state_checks_total(\S+) (\d+)/gm),
          ([, group]) => group,
        );
        return counts.size > 0 &&
          counts.values().every((replicas) =>
            replicas.length === 1 ||
            replicas.filter(([, , count]) => count !== "0").length > replicas.length / 2
          );
      },
      patient.timeoutMs,
    );
    for (const url of this.urls) {
      const faults = /^carillon_(state_mismatches_total|state_differs|blocked_commands)\S* [1-9].*/gm;
      expect((await this.metrics(url)).match(faults), url).toBeNull();
    }
  }

  [Symbol.asyncDispose](): Promise<void> {
    return this.kill();
  }
}
