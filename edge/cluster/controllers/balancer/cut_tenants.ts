/** Finds the tenants whose keys are in several shards, chooses those to join, and explains the others. */
import { differenceOf, overlapsAny } from "../../../../core/key_ranges.ts";
import type { GroupSpec } from "../../../../core/topology.ts";
import type { ClusterDocument } from "../../document/document.ts";
import type { RegionPolicy } from "../../document/policy.ts";
import { prefixRange } from "../../document/prefixes.ts";
import { quote, quoted } from "../../document/refusals.ts";
import type { UnmetReason } from "../../document/unmet.ts";
import type { Rules } from "../../regions/balance/pieces.ts";
import type { Load, PlannedMove, Shard } from "../../regions/balance/planner.ts";
import { planJoins, tenantPressures } from "../../regions/balance/tenants.ts";
import { placedIn } from "../../regions/placed.ts";
import { mayCut, unitOf } from "../../regions/together.ts";
import type { Verdict } from "./obstacles.ts";

/** The region as one document has it. */
export interface Region {
  readonly document: ClusterDocument;
  readonly policy: RegionPolicy;
  readonly groups: readonly GroupSpec[];
}

export interface Usage {
  readonly shards: readonly Shard[];
  readonly windows: readonly Load[];
  readonly busyAbove: number;
}

/** A region may have a range for each of 100 000 tenants. */
const rangesPerStep = 1_000;
const reportedMax = 100;

export class CutTenants {
  #examined: Region | null = null;
  #prefixes: readonly string[] = [];
  #tooLarge: readonly string[] = [];
  /** The placed prefixes that stay cut. Joining them whenever their load pauses would move keys for ever. */
  readonly #heavy = new Set<string>();

  /** Examines only the ranges that are new, unless the rules have changed. */
  async find(region: Region, pause: () => Promise<void>): Promise<void> {
    const { document, policy, groups } = region;
    const placed = placedIn(document, policy);
    const termsOf = (one: Region): string =>
      JSON.stringify([one.policy.together, one.document.placedPrefixes]);
    const known = this.#examined !== null && termsOf(this.#examined) === termsOf(region)
      ? this.#examined.groups
      : [];
    const bounds = groups
      .flatMap(({ id, keys }) => differenceOf(known.find((one) => one.id === id)?.keys ?? [], keys).added)
      .concat(this.#prefixes.map((from) => ({ from, to: null })));
    const cut = new Set<string>();
    for (const [at, { from, to }] of bounds.entries()) {
      if (at % rangesPerStep === rangesPerStep - 1) await pause();
      for (const key of to === null ? [from] : [from, to]) {
        const unit = unitOf(policy, key);
        // Locks and etcd's keys are no tenants.
        const tenants = [...placed(key), ...unit === unitOf({}, key) ? [] : [unit!]];
        for (const prefix of tenants) if (holdersOf(groups, prefix).length > 1) cut.add(prefix);
      }
    }
    this.#examined = region;
    this.#prefixes = [...cut].sort();
  }

  /** The rules for a fill or a relief. */
  rules({ document, policy }: Region, { shards, windows, busyAbove }: Usage): Rules {
    const placed = placedIn(document, policy);
    const pressures = tenantPressures(placed, shards, windows);
    const overloads = (prefix: string): boolean => (pressures.get(prefix)?.sustained ?? 0) > busyAbove;
    return { ...policy, placed: (key) => placed(key).filter((prefix) => !overloads(prefix)) };
  }

  mayJoin({ policy }: Region): boolean {
    return this.#wanted(policy).some((prefix) => isMovable(policy, prefix));
  }

  /** `isCalm`: whether these shards are known to have little load now, which counts until there is a window. */
  plan(
    region: Region,
    usage: Usage,
    isCalm: (holders: readonly GroupSpec[]) => boolean,
  ): readonly PlannedMove[] {
    const { document, policy, groups } = region;
    const { shards, windows, busyAbove } = usage;
    for (const [prefix, { peak }] of tenantPressures(placedIn(document, policy), shards, windows)) {
      if (peak > busyAbove / 2 && this.#prefixes.includes(prefix)) this.#heavy.add(prefix);
    }
    const due = this.#wanted(policy).filter((prefix) =>
      isMovable(policy, prefix) &&
      (isTogether(policy, prefix) || windows.length > 0 || isCalm(holdersOf(groups, prefix)))
    );
    const { moves, tooLarge } = planJoins(due.slice(0, reportedMax), shards);
    this.#tooLarge = tooLarge;
    return moves;
  }

  /** `obstacle`: why the balancer starts nothing now. */
  unmet({ policy, groups }: Region, obstacle: Verdict | null): UnmetReason[] {
    return this.#wanted(policy).slice(0, reportedMax).map((prefix) => {
      const holders = holdersOf(groups, prefix).map(({ name }) => name);
      return {
        kind: "tenant-cut",
        subject: policy.name,
        key: prefix,
        text: `the tenant ${quote(prefix)} is cut: its keys are in the shards ${holders.join(" and ")}`,
        ...this.#outlook(policy, prefix, holders.at(-1)!, obstacle),
      };
    });
  }

  #outlook(
    policy: RegionPolicy,
    prefix: string,
    shard: string,
    obstacle: Verdict | null,
  ): Pick<UnmetReason, "outlook" | "needsOperator" | "next"> {
    if (policy.balance === false || !isMovable(policy, prefix)) {
      return {
        outlook: `it stays so, because ${
          policy.balance === false
            ? "balancing is off"
            : "some of its keys are pinned, or stay together with others"
        }`,
        needsOperator: true,
        next: `carillon keys move ${quoted(shard)} --prefix=${quoted(prefix)}`,
      };
    }
    if (this.#tooLarge.includes(prefix)) {
      return {
        outlook: "it is joined once a shard has room for all of it; add nodes, memory or disk space",
        needsOperator: true,
      };
    }
    if (obstacle === null || obstacle.state === "moving") {
      return {
        outlook: `the balancer joins it${
          isTogether(policy, prefix) ? "" : ", unless its load needs several shards"
        }`,
      };
    }
    return { outlook: obstacle.description[0]!.toLowerCase() + obstacle.description.slice(1) };
  }

  /** An operator who pins a part of a placed prefix, or balances by hand, has chosen the cut. */
  #wanted(policy: RegionPolicy): string[] {
    return this.#prefixes.filter((prefix) =>
      isTogether(policy, prefix) ||
      !this.#heavy.has(prefix) && policy.balance !== false && isMovable(policy, prefix)
    );
  }
}

function holdersOf(groups: readonly GroupSpec[], prefix: string): GroupSpec[] {
  const range = prefixRange(prefix);
  return groups.filter(({ keys }) => overlapsAny(keys, range));
}

function isTogether(policy: RegionPolicy, prefix: string): boolean {
  return unitOf(policy, prefix) === prefix;
}

function isMovable(policy: RegionPolicy, prefix: string): boolean {
  const range = prefixRange(prefix);
  return !overlapsAny(policy.pinned ?? [], range) && mayCut(policy, prefix) &&
    (range.to === null || mayCut(policy, range.to));
}
