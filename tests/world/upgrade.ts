/**
 * An upgrade from command level 6. The simulator runs one release, so it models the held upgrade: every first disk has the
 * hold, until an operator finishes it.
 */
import type { Millis } from "../../core/ids.ts";
import { holdMarker } from "../../edge/node/disk/markers.ts";
import { baseLevel, currentLevel } from "../../services/call/levels/command_levels.ts";
import { demand } from "../sim/oracle/violation.ts";
import { insist } from "./orders.ts";
import type { World } from "./world.ts";

export class Upgrade {
  readonly #world: World;
  /** Null if the plan has no upgrade. */
  readonly #finishAt: Millis | null;
  #isOver: boolean;

  constructor(world: World) {
    const { machines, members, plan } = this.#world = world;
    this.#finishAt = plan.upgradedAt ?? null;
    this.#isOver = this.#finishAt === null;
    for (const { id, disk } of this.#isOver ? [] : machines.values()) {
      if (!members.isAbsent(id)) disk.touch(holdMarker.file(baseLevel));
    }
  }

  /** Whether all nodes have had the current level. */
  get isOver(): boolean {
    const { machines } = this.#world;
    return this.#isOver ||= this.#world.reachable().every((node) =>
      this.#world.members.isAbsent(node) ||
      machines.get(node)!.incarnation?.services?.commandLevel() === currentLevel
    );
  }

  begin(): void {
    const { loop } = this.#world;
    if (this.#finishAt !== null) this.#finish(this.#finishAt).catch((error) => loop.fail(error));
  }

  async #finish(afterMs: Millis): Promise<void> {
    const { loop, machines, coverage } = this.#world;
    await loop.sleep(afterMs);
    for (const { id, incarnation } of machines.values()) {
      const level = incarnation?.services?.commandLevel() ?? 0;
      demand(level <= baseLevel, "upgrade", () => `n${id} has level ${level} during the hold`);
    }
    await insist(this.#world, "finish the upgrade", async (control) => {
      await control.finishUpgrade([]);
      return [];
    });
    coverage.add(`upgrades: finished ${this.#world.isHealed ? "after" : "during"} the faults`);
  }
}
