/**
 * Checks the premise of "Why commits are strictly serializable" in docs/design/protocol.md: when any node decides to commit a
 * command, the conflicting commands before it, and theirs in turn, are in the logs of all their groups. Clients would notice
 * a violation only if they made just the right calls in a short window.
 */
import { multicastService } from "../../services/machines/command.ts";
import { isReadLock, type Parked } from "../../services/machines/parking/parked.ts";
import type { Services } from "../../services/services.ts";
import { demand } from "../sim/oracle/violation.ts";
import type { Regions } from "./order.ts";

export class Readiness {
  readonly #regions: Regions;
  readonly #witnessOf: (group: number) => Services;
  readonly #committed = new Set<string>();
  /** Chains from a decided command to one that a log lacked. They are allowed if one of their commands is void. */
  readonly #suspects: (readonly string[])[] = [];

  constructor(regions: Regions, witnessOf: (group: number) => Services) {
    [this.#regions, this.#witnessOf] = [regions, witnessOf];
  }

  observe({ replicas }: Services): void {
    for (const { parking } of replicas) {
      const decide = parking.decide.bind(parking);
      parking.decide = (parked, commits, isVoid) => {
        if (commits && parked.service !== multicastService && !this.#committed.has(parked.name)) {
          this.#committed.add(parked.name);
          this.#trace(parked);
        }
        decide(parked, commits, isVoid);
      };
    }
  }

  check(): void {
    const chain = this.#suspects.find((names) => names.every((name) => this.#committed.has(name)));
    demand(
      chain === undefined,
      "ready",
      () => `${chain!.join(" follows ")}, and is decided before that is in all its logs`,
    );
  }

  #trace(decided: Parked): void {
    // The map grows during iteration.
    const chains = new Map([[decided, [decided.name]]]);
    const seen = new Set<Parked>();
    for (const [command, chain] of chains) {
      for (const group of isReadLock(command) ? [] : command.participants) {
        if (!this.#regions.logs.get(group)!.hasPassed(command.position.major)) this.#suspects.push(chain);
        const there = this.#witnessOf(group).replicas.find(({ home }) => home === group)!.parking.find(
          command.name,
        );
        const before = new Set(there?.waitsFor);
        for (const earlier of before) {
          if (seen.has(earlier) || isReadLock(earlier)) continue;
          seen.add(earlier);
          for (const next of earlier.waitsFor) before.add(next);
          chains.set(earlier, [...chain, earlier.name]);
        }
      }
    }
  }
}
