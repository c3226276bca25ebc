/** The erasures whose receipt a node could not store between installing a peer's checkpoint and restarting. */
import type { Millis, NodeId } from "../../../core/ids.ts";
import { formatPosition, start } from "../../../core/position.ts";
import { metaId } from "../../../core/topology.ts";
import type { Incarnation } from "../machine.ts";
import type { World } from "../world.ts";

/** For the write of the file that follows a poll. */
const writeMs: Millis = 100;

export class MissedReceipts {
  readonly #world: World;
  /** By erasure: a position of the configuration group that is not before its receipt. */
  readonly #receipts = new Map<string, string>();
  /** The position that each node has had for long enough to store it. */
  readonly #stored = new Map<NodeId, string>();
  readonly #missed = new Set<string>();

  constructor(world: World) {
    this.#world = world;
  }

  completed(erasure: string): void {
    const positions = [...this.#world.machines.values()].map(({ incarnation }) => positionOf(incarnation));
    this.#receipts.set(erasure, positions.sort().at(-1)!);
    this.#missed.delete(erasure);
  }

  started(incarnation: Incarnation): void {
    const everyMs = (this.#world.plan.checkpoints.lookMs ?? 1_000) + writeMs;
    const { id } = incarnation.machine;
    if (incarnation.node!.recovery.records === 0) this.#stored.delete(id);
    let seen = "";
    const sample = (): void => {
      if (seen > (this.#stored.get(id) ?? "")) this.#stored.set(id, seen);
      seen = positionOf(incarnation);
      incarnation.after(everyMs, sample);
    };
    sample();
    incarnation.onEnd(() => {
      if (incarnation.checkpoints!.stats().replicas.every(({ installed }) => installed === 0)) return;
      for (const [erasure, position] of this.#receipts) {
        if ((this.#stored.get(id) ?? "") < position) this.#missed.add(erasure);
      }
    });
  }

  /** The report of such a node withdraws the receipt, and then other nodes count too. */
  explains(erasure: string): boolean {
    return this.#missed.has(erasure);
  }
}

function positionOf(incarnation: Incarnation | null): string {
  return formatPosition(
    incarnation?.services?.replicas.find(({ home }) => home === metaId)?.applied ?? start,
  );
}
