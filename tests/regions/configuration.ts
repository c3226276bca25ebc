/**
 * The configuration group of a seed, which records the upgrade and is the arbiter. The first witness coordinates it, so the loss of a
 * region only stalls it for an election. Most seeds finish their upgrade before the clients begin, some later, and some never.
 */
import { CarillonError } from "../../core/errors.ts";
import type { Millis } from "../../core/ids.ts";
import { metaId, type Topology } from "../../core/topology.ts";
import { withMeta } from "../../edge/cluster/document/document.ts";
import { currentLevel } from "../../services/call/levels/command_levels.ts";
import type { Hold } from "../../services/call/levels/upgraded.ts";
import type { Services } from "../../services/services.ts";
import type { Prng } from "../sim/prng.ts";
import type { Regions } from "./order.ts";

/** `absent`: groups prepare, and have no arbiter. `held`: votes alone decide. */
export type Kind = "upgraded" | "upgrading" | "held" | "absent";

const electionMs: Millis = 700;
const pollMs: Millis = 50;

export function drawKind(prng: Prng): Kind {
  return prng.pick<Kind>([...Array(6).fill("upgraded"), "upgrading", "upgrading", "held", "absent"]);
}

export function withConfiguration(topology: Topology, kind: Kind, witness: number): Topology {
  if (kind === "absent") return topology;
  const whole = withMeta(topology);
  return { ...whole, meta: { ...whole.meta!, acceptors: [witness], q1: 1, q2: 1 } };
}

export class Configuration {
  readonly kind: Kind;
  readonly hold: Hold = { isSet: true, save: () => Promise.resolve() };
  readonly #regions: Regions;
  readonly #nodes: () => readonly Services[];
  #hasFailed = false;

  constructor(kind: Kind, regions: Regions, nodes: () => readonly Services[]) {
    [this.kind, this.#regions, this.#nodes] = [kind, regions, nodes];
  }

  /** Whether the arbiter can end any command of the run so far. */
  get arbitratesAll(): boolean {
    return this.kind === "upgraded" && !this.#hasFailed;
  }

  /** The same for new commands, once the cluster is quiet. */
  get arbitrates(): boolean {
    return this.kind === "upgraded" || this.kind === "upgrading";
  }

  /** It is up, the upgrade has gone as far as it will, and no replica of the arbiter has a record. */
  get isQuiet(): boolean {
    if (this.kind === "absent") return true;
    return this.#regions.logs.get(metaId)!.downSince === null && (this.kind === "held" || this.#isFinished) &&
      this.#nodes().every(({ context }) => context.replicas.arbiter!.machine.isBlank);
  }

  /** At a witness. Lost notes and outages make it fail. */
  async finishUpgrade({ context: { upgraded } }: Services): Promise<void> {
    while (!this.#isFinished) {
      await upgraded.finish([], {}).catch((error) => {
        if (!(error instanceof CarillonError)) throw error;
      });
      await this.#regions.loop.sleep(pollMs);
    }
  }

  /** Its coordinator was in a region that has just been lost. */
  elect(): void {
    this.#stall(electionMs);
  }

  loseQuorum(ms: Millis): void {
    this.#hasFailed = true;
    this.#stall(ms);
  }

  get #isFinished(): boolean {
    return this.#nodes().every((node) => node.commandLevel() === currentLevel);
  }

  #stall(ms: Millis): void {
    const { logs, loop: { queue } } = this.#regions;
    const log = logs.get(metaId);
    if (log?.downSince !== null) return;
    log.downSince = queue.now;
    queue.after(ms, () => log.comeBack());
  }
}
