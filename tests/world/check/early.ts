/**
 * Runs the checks that need no final reads while the run is in progress, so that it ends soon after its first wrong response,
 * and its report shows the nodes as they were then. They stop at the first loss, whose reach is known only later.
 */
import type { Millis } from "../../../core/ids.ts";
import { uncounted } from "../../search/excusing.ts";
import type { World } from "../world.ts";
import { checkNoFailedMoves } from "./cluster.ts";

const everyMs: Millis = 500;
/** Each check reads the whole history. With pauses of this share of it, their total cost stays linear. */
const growth = 0.15;

export class EarlyChecks {
  readonly #world: World;
  #dueAt: Millis = everyMs;

  constructor(world: World) {
    this.#world = world;
  }

  /** Call this between events. */
  poll(): void {
    const { loop: { queue: { now } }, losses } = this.#world;
    if (now < this.#dueAt || losses.any) return;
    this.#dueAt = now + Math.max(everyMs, growth * now);
    this.#check();
  }

  /** A loss excuses nothing that has happened before it. */
  beforeLoss(): void {
    const { coverage, work } = this.#world;
    for (const _ of work.checkedEarly) coverage.add("checked despite a loss: workloads up to it");
    this.#check();
  }

  #check(): void {
    const world = this.#world;
    try {
      uncounted(() => {
        world.work.checkSoFar();
        world.residency.check();
        world.shardChanges.check();
        checkNoFailedMoves(world);
      });
    } catch (error) {
      world.loop.fail(error);
    }
  }
}
