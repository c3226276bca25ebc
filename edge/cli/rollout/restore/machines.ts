/** The old and the new machines of the nodes that a restore rebuilds. */
import { CarillonError } from "../../../../core/errors.ts";
import { errorFrom } from "../../../../core/reasons.ts";
import { type DeployNode, hostOf } from "../../deploy/platform.ts";
import type { Directory } from "../directory.ts";
import { allOf } from "../lock.ts";
import type { Rollout } from "../rollout.ts";
import { isDown, isUnreachable, type Survey } from "../survey.ts";
import { namesOf } from "../up.ts";

/** How long a node that runs gets to respond. An interrupted restore may just have started it. */
const startMs = 20_000;

export class Machines {
  /** By name, the nodes that get another host. */
  readonly moved: ReadonlyMap<string, DeployNode>;
  readonly #platform: string;
  readonly #read: () => Promise<Directory>;

  constructor(platform: string, moved: readonly DeployNode[], read: () => Promise<Directory>) {
    this.moved = new Map(moved.map((node) => [node.name, node]));
    this.#platform = platform;
    this.#read = read;
  }

  /** The node where it is going to run. */
  target(node: DeployNode): DeployNode {
    return this.moved.get(node.name) ?? node;
  }

  /** Surveys all nodes, and takes the lock. */
  async look(rollout: Rollout): Promise<Survey> {
    const end = rollout.clock.mono() + Math.min(startMs, rollout.limitMs / 2);
    // Kubernetes starts a lost pod again by itself.
    const starting = this.#platform === "kubernetes" ? ["silent", "stopped"] : ["silent"];
    let found!: Survey;
    await rollout.until("the running nodes respond", async () => {
      found = await rollout.lookAlone();
      const silent = rollout.records.nodes.filter(({ name }) =>
        starting.includes(found.seen.get(name)!.kind)
      );
      return silent.length === 0 || rollout.clock.mono() >= end
        ? null
        : `no response from ${namesOf(silent)}`;
    });
    return found;
  }

  /** Throws unless each of the nodes has a machine to run on. No survey covers a new host, so none may run there. */
  async check({ driver }: Rollout, nodes: readonly DeployNode[]): Promise<void> {
    const results = await Promise.allSettled(nodes.map((node) => driver.stateOf(this.target(node))));
    const taken = nodes.find(({ name }, index) =>
      this.moved.has(name) && results[index]!.status === "fulfilled" && results[index]!.value === "running"
    );
    if (taken !== undefined) {
      throw errorFrom("check-failed", {
        action: "restore",
        text: `${taken.name} is already running on ${hostOf(this.target(taken))}`,
        remark: ". Nothing was changed. If a colleague has restored it, use that copy of the directory. " +
          "Otherwise stop it there",
      });
    }
    const failure: unknown = results.find((one) => one.status === "rejected")?.reason;
    if (failure === undefined) return;
    if (!(failure instanceof CarillonError) || !["systemd", "docker"].includes(this.#platform)) throw failure;
    const missing = nodes.filter((_, index) => results[index]!.status === "rejected");
    throw errorFrom("unreachable", {
      action: "restore",
      text: `there is no machine for ${namesOf(missing)} (${failure.message})`,
      remark: ". Nothing was changed. Provide new ones under the same host names, " +
        `or add ${[...new Set(missing.map(({ name, host = name }) => `--host ${host}=HOST`))].join(" ")}`,
    });
  }

  /** Those of the nodes that do not respond, but whose old or new machine may have their data. */
  async holding({ driver }: Rollout, { seen }: Survey, nodes: readonly DeployNode[]): Promise<DeployNode[]> {
    const held = await allOf(nodes.map(async (node) => {
      const sighting = seen.get(node.name)!;
      if (this.moved.has(node.name) && await driver.mayHaveData(this.target(node))) return true;
      if (sighting.kind === "responds" || isUnreachable(sighting) && this.moved.has(node.name)) return false;
      return await driver.mayHaveData(node);
    }));
    return nodes.filter((_, index) => held[index]);
  }

  /** The lines of a plan. */
  async describe({ driver }: Rollout, { seen }: Survey, nodes: readonly DeployNode[]): Promise<string[]> {
    // A volume outlasts its container.
    const isUsed = await allOf(
      nodes.map(async (node) =>
        seen.get(node.name)!.kind === "absent"
          ? await driver.mayHaveData(node)
          : !isUnreachable(seen.get(node.name))
      ),
    );
    const used = nodes.filter((_, index) => isUsed[index]);
    const stop = used.every(({ name }) => isDown(seen.get(name))) ? "" : "stop the nodes and ";
    const fate = driver.keepsRetiredData ? "set aside the data" : "DELETE the volumes";
    const lines = used.length > 0 ? [`${stop}${fate} of ${namesOf(used)}`] : [];
    for (const node of nodes.filter(({ name }) => this.moved.has(name))) {
      const target = this.target(node);
      lines.push(`move ${node.name} to ${hostOf(target)}`);
      if (await driver.mayHaveData(target)) lines.push(`${fate} of ${node.name} on ${hostOf(target)}`);
      if (!isUnreachable(seen.get(node.name))) continue;
      lines.push(
        `warning: ${
          hostOf(node)
        } cannot be reached, and may still be serving; if it returns, wipe it before clients can reach its old data`,
      );
    }
    return lines;
  }

  /** Takes the nodes off their old machines, as far as those can be reached, and off their new ones. */
  async empty(rollout: Rollout, { seen }: Survey, nodes: readonly DeployNode[]): Promise<void> {
    if (nodes.length === 0) return;
    rollout.say(`emptying the machines of ${namesOf(nodes)}`);
    await allOf(nodes.map(async (node) => {
      if (this.moved.has(node.name) && !isUnreachable(seen.get(node.name))) await rollout.driver.retire(node);
      await rollout.driver.retire(this.target(node));
    }));
  }

  /** Writes the new addresses into the directory. */
  async move(): Promise<void> {
    for (const moved of this.moved.values()) {
      const directory = await this.#read();
      const node = directory.nodes.find(({ name }) => name === moved.name)!;
      await (await directory.moving(node, hostOf(moved))).apply();
    }
  }
}
