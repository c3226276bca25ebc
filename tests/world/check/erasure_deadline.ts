/**
 * How long erasures may take at the end of a run. A hold does not shrink with the simulated time of an erasure, so the
 * time of a node that it delays counts from its release. The same goes for the 20 s in which a node that has dropped history
 * compacts one file at a time.
 */
import type { Millis } from "../../../core/ids.ts";
import { holdMs } from "../../../edge/storage/checkpoints/provider.ts";
import { demand } from "../../sim/oracle/violation.ts";
import type { World } from "../world.ts";

/** What should have been erased, or reported as erased. */
export interface Remainder {
  /** The name of the node that has it, if it concerns one. */
  readonly node?: string | undefined;
  readonly text: string;
}

const erasedWithinMs: Millis = 12_000;

export class ErasureDeadline {
  readonly #beganAt: Millis;
  #heldAt: Millis;
  /** Since when each node has had a remainder and no hold. A call may fail briefly while another node is awaited. */
  #owedSince = new Map<Remainder["node"], Millis>();

  constructor(now: Millis) {
    this.#beganAt = this.#heldAt = now;
  }

  /** Call this at every poll. `delayed`: as `Holds.delayed`, and the nodes that reclaim space. */
  check(now: Millis, remainders: readonly Remainder[], delayed: readonly Remainder["node"][]): void {
    if (remainders.some(({ node }) => delayed.includes(node))) {
      this.#heldAt = Math.min(now, this.#beganAt + holdMs);
    }
    this.#owedSince = new Map(
      remainders.map(({ node }) => [node, delayed.includes(node) ? now : this.#owedSince.get(node) ?? now]),
    );
    for (const { node, text } of remainders) {
      demand(
        now < Math.min(this.#heldAt, this.#owedSince.get(node)!) + erasedWithinMs,
        "erasure",
        () => text,
      );
    }
  }
}

/** The names of the nodes that reclaim space. A simulated disk reports no free space, so only a refused write is a reason. */
export function reclaiming(world: World): string[] {
  return world.topology.nodes.filter(({ id }) =>
    world.reachable().includes(id) && world.machines.get(id)!.disk.refusals > 0 &&
    world.operator.at(id).components.history.isReclaiming
  ).map(({ name }) => name);
}
