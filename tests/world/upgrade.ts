/**
 * An upgrade from command level 3, 4 or 5. The simulator runs one release, so it models the held upgrade: every first disk has the
 * hold, and the nodes use only the commands, peer calls and stored fields of that level until an operator finishes it.
 */
import type { Millis } from "../../core/ids.ts";
import { shardingFlags } from "../../edge/cluster/regions/sharding.ts";
import { clusterIdLevel } from "../../edge/network/link/cluster_gate.ts";
import { holdMarker } from "../../edge/node/disk/markers.ts";
import { currentLevel, oldestPeerLevel } from "../../services/call/levels/command_levels.ts";
import { demand } from "../sim/oracle/violation.ts";
import type { Snapshot } from "./check/shards.ts";
import { insist } from "./orders.ts";
import type { World } from "./world.ts";

export class Upgrade {
  readonly #world: World;
  /** Null if the plan has no upgrade. */
  readonly #finishAt: Millis | null;
  readonly #level: number;
  #isHeld: boolean;
  #isOver: boolean;

  constructor(world: World) {
    const { machines, members, plan } = this.#world = world;
    this.#finishAt = plan.upgradedAt ?? null;
    this.#level = plan.heldLevel ?? oldestPeerLevel;
    this.#isHeld = this.#finishAt !== null;
    this.#isOver = !this.#isHeld;
    for (const { id, disk } of this.#isHeld ? machines.values() : []) {
      if (!members.isAbsent(id)) disk.touch(holdMarker.file(this.#level));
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

  /** Whether the features of this level are available. */
  allows(level: number): boolean {
    return level <= this.#level || this.isOver;
  }

  /** Stricter than `allows`: a new cluster also has an older level until all its nodes have met. */
  hasReached(level: number): boolean {
    return this.allows(level) &&
      [...this.#world.machines.values()].some(({ incarnation }) =>
        (incarnation?.services?.commandLevel() ?? 0) >= level
      );
  }

  begin(): void {
    const { loop } = this.#world;
    if (this.#finishAt !== null) this.#finish(this.#finishAt).catch((error) => loop.fail(error));
  }

  /** A node of 0.2.0 would ignore these fields, or drop them when it rewrites the configuration. */
  adopted({ version, regions = [], nodes }: Snapshot): void {
    if (!this.#isHeld || this.#level > 3) return;
    const fields = [
      ...regions.flatMap((policy) => shardingFlags(policy)),
      ...nodes.flatMap(({ zone, host }) => zone ?? host ?? []),
    ];
    demand(fields.length === 0, "upgrade", () => `version ${version} has ${fields} during the hold`);
  }

  async #finish(afterMs: Millis): Promise<void> {
    const { loop, machines, coverage } = this.#world;
    await loop.sleep(afterMs);
    for (const { id, incarnation } of machines.values()) {
      const level = incarnation?.services?.commandLevel() ?? 0;
      demand(
        this.#level >= clusterIdLevel || incarnation?.node?.cluster.id === undefined,
        "upgrade",
        () => `n${id} has a cluster id during the hold`,
      );
      demand(level <= this.#level, "upgrade", () => `n${id} has level ${level} during the hold`);
    }
    this.#isHeld = false;
    await insist(this.#world, "finish the upgrade", async (control) => {
      await control.finishUpgrade([]);
      return [];
    });
    coverage.add(`upgrades: finished ${this.#world.isHealed ? "after" : "during"} the faults`);
  }
}
