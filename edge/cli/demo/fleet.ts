/** Runs the demo's nodes as processes of this program. It can kill, freeze and repair them. */
import { CarillonError } from "../../../core/errors.ts";
import { keyText } from "../../network/link/keys/key.ts";
import { makeKeyFile } from "../../network/link/keys/key_file.ts";
import {
  type Child,
  joinPath,
  readTextIfThere,
  removeTree,
  spawnSelf,
  writeText,
} from "../../runtime/system.ts";
import type { NodeState } from "../../console/api/demo.ts";
import { notePids } from "./keeper.ts";
import { configText, type DemoLayout, type DemoNode } from "./layout.ts";
import { directly, runtime } from "#runtime";

interface Member {
  readonly node: DemoNode;
  readonly configFile: string;
  readonly logFile: string;
  child: Child | null;
  state: NodeState;
}

export interface FleetOptions {
  /** For configurations, logs and data. */
  readonly directory: string;
  readonly durability: string;
}

const pollMs = 20;

export class Fleet {
  readonly #layout: DemoLayout;
  readonly #options: FleetOptions;
  readonly #members: readonly Member[];
  #started: Promise<void> = Promise.resolve();
  #stopping = false;

  constructor(layout: DemoLayout, options: FleetOptions) {
    this.#layout = layout;
    this.#options = options;
    this.#members = layout.nodes.map((node) => ({
      node,
      configFile: joinPath(options.directory, `${node.name}.toml`),
      logFile: joinPath(options.directory, `${node.name}.log`),
      child: null,
      state: "starting",
    }));
  }

  /** Writes the configurations and starts every node; they are not ready yet. */
  start(): Promise<void> {
    return this.#started = this.#start();
  }

  async #start(): Promise<void> {
    const keys = new Map<string, string>();
    for (const { node } of this.#members) {
      const { keys: [pair] } = await makeKeyFile(joinPath(this.#dataOf(node), "node.key"), runtime);
      keys.set(node.name, keyText(pair!.publicKey));
    }
    for (const member of this.#members) {
      const options = { ...this.#options, data: this.#dataOf(member.node), keys };
      await writeText(member.configFile, configText(this.#layout, member.node, options), 0o600);
      this.#launch(member);
    }
    await this.#notePids();
  }

  /**
   * Resolves when every starting node passes /readyz. Throws CarillonError `timeout` if that takes too long, and
   * `unreachable`, with the end of the log, if a node has exited.
   */
  async ready(withinMs: number): Promise<void> {
    const until = performance.now() + withinMs;
    const starting = this.#members.filter(({ state }) => state === "starting");
    await Promise.all(starting.map((member) => this.#ready(member, until)));
  }

  states(): readonly (DemoNode & { readonly state: NodeState; readonly pid: number })[] {
    return this.#members.map(({ node, state, child }) => ({ ...node, state, pid: child?.pid ?? 0 }));
  }

  running(): readonly DemoNode[] {
    return this.states().filter(({ state }) => state === "running");
  }

  /** Kills the node with SIGKILL. Its files are kept. */
  async kill(name: string): Promise<void> {
    const member = this.#members.find(({ node }) => node.name === name)!;
    member.state = "killed";
    member.child?.signal("SIGKILL");
    await member.child?.exited;
  }

  /** Freezes all nodes of a region with SIGSTOP. To the other nodes, the region looks cut off. */
  cutOff(region: string): void {
    for (const member of this.#members) {
      if (member.node.region !== region || member.state === "killed") continue;
      member.state = "frozen";
      member.child?.signal("SIGSTOP");
    }
  }

  /**
   * Resumes frozen nodes and restarts killed ones from their data on disk. In-memory nodes have lost their promises,
   * which could stall their groups indefinitely, so in that case all nodes restart empty.
   */
  async repair(): Promise<void> {
    if (this.#options.durability === "memory" && this.#members.some(({ state }) => state === "killed")) {
      await Promise.all(this.#members.map(({ node }) => this.kill(node.name)));
    }
    for (const member of this.#members) {
      if (member.state === "frozen") member.child?.signal("SIGCONT");
      if (member.state === "killed") this.#launch(member);
      if (member.state !== "running") member.state = "starting";
    }
    await this.#notePids();
  }

  /** Kills all nodes. Their data is no longer needed, so there is no graceful shutdown. */
  async stop(): Promise<void> {
    this.#stopping = true;
    // `start` may still be writing files, which would be left behind.
    await this.#started.catch(() => {});
    await Promise.all(this.#members.map(({ child }) => {
      child?.signal("SIGKILL");
      return child?.exited;
    }));
  }

  /** Deletes everything that the nodes wrote, except their logs. Call it after `stop`. */
  async deleteData(): Promise<void> {
    for (const { node, configFile } of this.#members) {
      await removeTree(this.#dataOf(node));
      await removeTree(configFile);
    }
  }

  #dataOf({ name }: DemoNode): string {
    return joinPath(this.#options.directory, name);
  }

  #launch(member: Member): void {
    if (this.#stopping) return;
    // The node stops when its standard input closes, which happens even if this process is killed.
    const child = spawnSelf(["start", "--config", member.configFile, "--stop-with-input"], member.logFile);
    member.child = child;
    void child.exited.then(async () => {
      if (this.#stopping || member.child !== child) return;
      member.state = "killed";
      await this.#notePids();
    });
  }

  async #notePids(): Promise<void> {
    if (this.#stopping) return;
    const living = this.#members.filter(({ state, child }) => state !== "killed" && child !== null);
    await notePids(this.#options.directory, living.map(({ child }) => child!.pid));
  }

  async #ready(member: Member, until: number): Promise<void> {
    let reason = "it is not listening yet";
    while (performance.now() < until) {
      if (member.state !== "starting") throw await this.#endOf(member);
      const init = { ...directly(), signal: AbortSignal.timeout(1_000) };
      const response = await fetch(`http://127.0.0.1:${member.node.httpPort}/readyz`, init).catch(() => null);
      if (response?.ok) {
        member.state = "running";
        return;
      }
      if (response !== null) {
        reason = (await response.json().catch(() => ({})) as { detail?: string }).detail ?? reason;
      }
      await new Promise((resolve) => setTimeout(resolve, pollMs));
    }
    throw new CarillonError(
      "timeout",
      `Cannot wait any longer for node ${member.node.name}: ${reason} (log: ${member.logFile})`,
    );
  }

  /** Returns the error for a node that has exited, with the last lines of its log. */
  async #endOf({ node, logFile, child }: Member): Promise<CarillonError> {
    const log = (await readTextIfThere(logFile) ?? "").trimEnd().split("\n").slice(-5).join("\n  ");
    return new CarillonError(
      "unreachable",
      `Cannot start node ${node.name}: it exited with code ${await child
        ?.exited}; the end of its log:\n  ${log}`,
    );
  }
}
