/** What a seed draws: one layout, and any set of features that can run together on it. */
import type { Millis } from "../../../core/ids.ts";
import type { Topology } from "../../../core/topology.ts";
import type { Prng } from "../../sim/prng.ts";
import type { Plan } from "../plan.ts";

/** What a feature may need of the layout. */
export type Trait =
  /** At least three nodes. */
  | "peers"
  /** The merge `ts`. With `rr`, there are no TTLs, queues, moves, leases or multi-group transactions. */
  | "timestamps"
  /** No spanning group. The logs of a spanned group join no transaction and cannot move, and its learners are fixed. */
  | "independent groups"
  /** Three regions, whose policies place their groups. */
  | "region policies"
  /** Each region's group votes at home, unless it needs other regions for its redundancy. */
  | "local groups"
  /** The first region has enough nodes for two shards. */
  | "hosts"
  /** The same, if three of them are invited later. */
  | "room to grow"
  /** The operator chooses acceptors and learners. */
  | "manual roles"
  /** Every group can replace what one node loses. */
  | "redundancy"
  /** No node is lost by the layout's own design. */
  | "lasting nodes";

export interface Layout {
  readonly name: string;
  readonly weight: number;
  readonly offers: readonly Trait[];
  /** The result must have the traits that are `needed`, and may lack the others. Its `safetyMs` is a minimum. */
  draw(prng: Prng, needed: ReadonlySet<Trait>): Pick<Plan, "topology"> & Partial<Plan>;
}

export interface Feature {
  readonly name: string;
  readonly chance: number;
  readonly traits?: readonly Trait[];
  /** Features without which it would do nothing. */
  readonly needs?: readonly string[];
  /** Features that make it more telling. Each gets a second chance. */
  readonly favours?: readonly string[];
  /** By the reason, the features that it cannot run with. One of the two declares it. Unless the two
   * clash in the simulator itself, the reason is the name of an excuse. */
  readonly excludes?: Readonly<Record<string, readonly string[]>>;
  /** The least time of faults in which it can show its effect. */
  readonly leastMs?: Millis;
  /** Returns the fields that it changes. `plan.features` is complete, and those before it in all.ts have been applied. */
  apply(plan: Plan, prng: Prng): Partial<Plan>;
}

export function has({ features }: Plan, ...names: readonly string[]): boolean {
  return names.some((name) => features.includes(name));
}

/** Moments that are spread over the time of the faults, about `everyMs` apart; at least one. */
export function moments({ safetyMs }: Plan, prng: Prng, everyMs: Millis): Millis[] {
  const count = Math.ceil(safetyMs / everyMs);
  return Array.from({ length: count }, (_, turn) => prng.range(turn, turn + 1) * safetyMs / count);
}

/** The names of the groups that can have keys and logs. */
export function homesOf({ groups }: Topology): string[] {
  return groups.filter(({ spans }) => spans.length === 0).map(({ name }) => name);
}
