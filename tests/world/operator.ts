/** An operator's machine, which runs the product's commands against the simulated cluster. */
import { CarillonError } from "../../core/errors.ts";
import type { Millis, NodeId } from "../../core/ids.ts";
import type { Topology } from "../../core/topology.ts";
import { inputOf } from "../../edge/cli/backup/locations.ts";
import { restoreFrom } from "../../edge/cli/backup/restore.ts";
import { exportConfig } from "../../edge/cli/cluster/export.ts";
import { recover } from "../../edge/cli/cluster/recover.ts";
import { Call, type Command, exits } from "../../edge/cli/command.ts";
import { Output } from "../../edge/cli/io/output.ts";
import { ownSystem, type System } from "../../edge/cli/system.ts";
import { repairCommand } from "../../edge/cluster/check/report.ts";
import { withMeta } from "../../edge/cluster/document/document.ts";
import { parseCluster } from "../../edge/cluster/regions/input.ts";
import { readGlobal, readGroups, readNodes, readRegions } from "../../edge/config/tables.ts";
import { parseToml } from "../../edge/config/toml.ts";
import type { ClusterAgent } from "../../edge/node/cluster_agent.ts";
import type { LocalNode } from "../../edge/node/node.ts";
import type { Prng } from "../sim/prng.ts";
import { because, type Expected, type Facts } from "./check/facts.ts";
import { Orders } from "./check/orders.ts";
import { urlOf } from "./fronts.ts";
import { outsideClock } from "./runtime.ts";
import { type BackupFile, chunksOf } from "./work/saved.ts";
import type { World } from "./world.ts";

export type Flags = Readonly<Record<string, string | boolean>>;

/** The nodes that `carillon recover` proposes to lose, and the regions or groups to give up. */
export interface Proposal {
  readonly lose: readonly string[];
  readonly giveUp: readonly string[];
}

const isObjection = because(
  "not-connected",
  "still-connected",
  "has-quorum",
  "disputed",
  "stopped-responding",
);
const isMisjudged = because(
  "unnamed-node",
  "reachable",
  "nothing-lost",
  "damaged",
  "no-coordinator",
  "no-copy",
  "has-copy",
);

/** The operator tries to recover without waiting until the nodes can tell who is lost. */
export const earlyRecovery: Expected = [
  ({ code, outcome, details }) => code === "timeout" && outcome === "none" && "awaited" in details,
  // Only the refusal of a group with two histories names no command.
  (facts) => isObjection(facts) && facts.outcome === "none" && facts.next !== undefined,
  (facts) => isMisjudged(facts) && facts.code === "bad-request",
];

export function needsRepair({ next, details }: Facts): boolean {
  return String(details["command"] ?? next).startsWith(repairCommand);
}

/** What the repetition of a successful recovery finds. A reachable node comes with a command only if it may be recovered. */
export function hasNothingLeft({ kind, outcome, next }: Facts): boolean {
  return kind === "nothing-lost" || kind === "reachable" && outcome === "none" && next !== undefined;
}

/** A node refuses the last step of a recovery, which an earlier request may have applied. */
export function isRefusedRepetition({ code, outcome, details }: Facts): boolean {
  return code === "bad-request" && outcome === "unknown" && details["after"] === "finish";
}

/** Further nodes have lost their data, which they may have reported only during the recovery. */
export function findsMoreLosses(facts: Facts): boolean {
  return facts.details["isEmptied"] === true ||
    facts.code === "no-quorum" && because("no-copy", "unnamed-node")(facts);
}

/** Reads the command that an error proposes. */
export function proposalIn({ next = "" }: Facts): Proposal {
  const words = next.split(" ");
  const values = (flag: string): string[] =>
    words.includes(flag) ? words[words.indexOf(flag) + 1]!.split(",") : [];
  return { lose: values("--lose"), giveUp: values("--give-up") };
}

export const pollMs: Millis = 100;

export class Operator {
  /** What it waits for, and what it was last told. */
  stage: string = "the start";
  /** Orders that a node has yet to answer. One that is catching up may carry them out seconds after healing. */
  readonly unanswered = new Set<
    { readonly what: string; readonly at: Millis; readonly member: ClusterAgent | undefined }
  >();
  readonly orders: Orders;
  readonly #world: World;
  readonly #prng: Prng;

  constructor(world: World, prng: Prng) {
    this.#world = world;
    this.#prng = prng;
    this.orders = new Orders(world);
  }

  /** Repeats `act` while it fails or returns false. */
  async until<T>(stage: string, act: () => Promise<T | false> | T | false, expects?: Expected): Promise<T> {
    for (this.stage = stage;; await this.#world.loop.sleep(pollMs)) {
      const attempt = { who: `an operator (${stage})`, calledAt: this.#world.loop.queue.now, expects };
      try {
        const result = await act();
        if (result !== false) return result;
      } catch (error) {
        const { message } = this.#world.errors.caught(attempt, error);
        this.stage = `${stage}: ${message}`;
        this.#world.say(() => `an operator is told: ${message}`);
      }
    }
  }

  at(node: NodeId): LocalNode {
    const { incarnation } = this.#world.machines.get(node)!;
    if (incarnation?.up) return incarnation.local!;
    throw new CarillonError("unreachable", `Cannot reach n${node}: it is down`);
  }

  /** What `carillon recover --json` proposes. */
  async advice(node: NodeId): Promise<Proposal> {
    const printed = await this.#run(node, "recover", { json: true }, recover, exits.precondition);
    return JSON.parse(printed).proposal ?? { lose: [], giveUp: [] };
  }

  recover(node: NodeId, flags: Flags): Promise<string> {
    return this.#run(node, "recover", flags, recover);
  }

  restore(node: NodeId, file: BackupFile, flags: Flags = {}): Promise<string> {
    const source = { name: "the backup", open: () => chunksOf(file) };
    return this.#run(node, "backup restore", flags, (call) => restoreFrom(call, inputOf([source])));
  }

  /** What a node makes of the output of `carillon config export`. */
  async exportedFile(node: NodeId): Promise<Topology> {
    const text = await this.#run(node, "config export", {}, exportConfig);
    const { nodes, regions, groups, global } = parseToml({ path: "carillon.toml", text });
    const { cluster } = this.#world.plan.topology;
    return withMeta(
      parseCluster({
        cluster,
        nodes: readNodes(nodes),
        regions: readRegions(regions),
        ...groups !== undefined && { groups: readGroups(groups) },
        ...global !== undefined && { global: readGlobal(global) },
      }),
    );
  }

  /** Resolves to the standard output. */
  async #run(
    node: NodeId,
    name: string,
    flags: Flags,
    run: Command["run"],
    expected: number = exits.fine,
  ): Promise<string> {
    const { loop, fronts } = this.#world;
    let [printed, stdout] = ["", ""];
    const system: System = {
      ...ownSystem,
      runtime: {
        ...ownSystem.runtime,
        clock: outsideClock(loop),
        entropy: () => this.#prng.next(),
        request: fronts.pass(),
      },
      write(stream, text): Promise<void> {
        printed += text;
        if (stream === "stdout") stdout += text;
        return Promise.resolve();
      },
      isTerminal: () => false,
      onSignals: () => () => {},
    };
    const environment = { CARILLON_URL: urlOf(node, "http"), CARILLON_TOKEN: fronts.rootToken };
    const call = new Call({
      command: { words: name.split(" "), summary: "", examples: [], run },
      operands: [],
      flags: new Map(Object.entries(flags)),
      output: new Output(flags["json"] ? "json" : "text", "never", environment, system),
      environment,
      system,
    });
    this.#world.say(() => `an operator runs ${name} ${JSON.stringify(flags)} at n${node}`);
    const code = await run(call);
    this.#world.say(() => `${name} exits with ${code}: ${printed.trimEnd()}`);
    if (code === expected) return stdout;
    throw new CarillonError("internal", `Cannot run ${name}: it exits with ${code}: ${printed}`);
  }
}
