/** All layouts and features, and how a seed chooses among them. */
import type { Prng } from "../../sim/prng.ts";
import { excused, isExcuse } from "../../search/excusing.ts";
import { changes } from "./changes.ts";
import { confined } from "./confined.ts";
import { deadNode } from "./dead_node.ts";
import { editedFiles } from "./edited_files.ts";
import { conditions, faults } from "./faults.ts";
import type { Feature, Layout } from "./feature.ts";
import { layouts } from "./layouts.ts";
import { placements } from "./placements.ts";
import { recoveries } from "./recoveries.ts";
import { fronts, settings } from "./settings.ts";
import { shards } from "./shards.ts";
import { shuttles } from "./shuttles.ts";
import { workloads } from "./workloads.ts";

/** Names of layouts and features. */
export interface Wishes {
  /** These and what they need, beside whatever else is drawn. */
  readonly with?: readonly string[];
  /** These and what they need, and nothing else. */
  readonly only?: readonly string[];
  readonly without?: readonly string[];
}

export interface Choice {
  readonly layout: Layout;
  readonly features: readonly Feature[];
}

/** A seed multiplies the chances of a section by one of its factors, so that some seeds have few of it, and some many. */
const sections: readonly (readonly [readonly Feature[], factors: readonly number[]])[] = [
  [workloads, [0.4, 1, 1.3]],
  [[...fronts, ...settings], [1]],
  [changes, [0, 1, 1, 1, 1.5]],
  [shards, [1]],
  [recoveries, [1]],
  [[...conditions, ...faults, ...deadNode], [0, 0.5, 0.5, 1, 1, 1, 1, 1, 1, 2]],
  [[confined, shuttles, placements, editedFiles], [1]],
];
const favouredChance = 0.4;

/** In the order in which they are applied. */
export const features: readonly Feature[] = sections.flatMap(([some]) => some);
export const featureNames: readonly string[] = [...layouts, ...features].map(({ name }) => name);

const byName = new Map(features.map((feature) => [feature.name, feature]));

/** Whether some layout can run the wanted features. */
export function canChoose(wishes: Wishes): boolean {
  const { allowed, forced } = wantedBy(wishes);
  return allowed.some((layout) => obstacle(layout, forced, wishes.without ?? []) === null);
}

export function choose(prng: Prng, wishes: Wishes): Choice {
  const { only, without = [] } = wishes;
  const chosen = new Set(wantedBy(wishes).forced);
  const layout = chooseLayout(prng.split("layout"), wishes);
  const factors = new Map(sections.flatMap(([some, factors]) => {
    const factor = only === undefined ? prng.pick(factors) : 0;
    return some.map((feature) => [feature, factor] as const);
  }));
  const add = (feature: Feature): void => {
    const added = withNeeds(feature).filter((one) => !chosen.has(one));
    if (obstacle(layout, [...chosen, ...added], without) !== null) return;
    for (const one of added) chosen.add(one);
    added.forEach(favour);
  };
  const favour = ({ favours = [] }: Feature): void => {
    for (const one of favours.map(named)) if (factors.get(one)! > 0 && prng.chance(favouredChance)) add(one);
  };
  [...chosen].forEach(favour);
  // One that is certain belongs to its layout.
  if (only === undefined) features.filter(({ chance }) => chance === 1).forEach(add);
  // The rare ones come first, or the common ones that exclude them would leave them no seeds.
  for (const feature of prng.shuffle(features).sort((a, b) => a.chance - b.chance)) {
    if (prng.chance(feature.chance * factors.get(feature)!)) add(feature);
  }
  for (const feature of workloads) if (!workloads.some((one) => chosen.has(one))) add(feature);
  return { layout, features: features.filter((feature) => chosen.has(feature)) };
}

/** The layout comes first, as in a plan. */
export function choiceOf([layout, ...names]: readonly string[]): Choice {
  return { layout: layouts.find(({ name }) => name === layout)!, features: names.map(named) };
}

/** These features, and those that they need. */
export function withNeeded(names: readonly string[]): Feature[] {
  return [...new Set(names.map(named).flatMap(withNeeds))];
}

function wantedBy(
  wishes: Wishes,
): { readonly allowed: readonly Layout[]; readonly forced: readonly Feature[] } {
  const wanted = [...wishes.only ?? [], ...wishes.with ?? []];
  return {
    allowed: wanted.some(isLayout) ? layouts.filter(({ name }) => wanted.includes(name)) : layouts,
    forced: wanted.filter((name) => !isLayout(name)).map(named).flatMap(withNeeds),
  };
}

function chooseLayout(prng: Prng, wishes: Wishes): Layout {
  const { only, without = [] } = wishes;
  const { allowed, forced } = wantedBy(wishes);
  const fitting = allowed.filter((layout) => obstacle(layout, forced, without) === null);
  if (fitting.length === 0) throw new Error(`Cannot draw a plan: ${obstacle(allowed[0]!, forced, without)}`);
  if (only !== undefined && allowed === layouts) return fitting[0]!;
  return prng.pick(fitting.flatMap((layout) => Array<Layout>(layout.weight).fill(layout)));
}

/** Why these cannot run together; null if they can. */
function obstacle(layout: Layout, some: readonly Feature[], without: readonly string[]): string | null {
  const names = [layout, ...some].map(({ name }) => name);
  const unwanted = names.find((name) => without.includes(name));
  if (unwanted !== undefined) return `${unwanted} is both needed and left out`;
  for (const { name, excludes = {} } of some) {
    for (const [reason, others] of Object.entries(excludes)) {
      const other = others.find((one) => names.includes(one));
      if (other === undefined) continue;
      if (!isExcuse(reason)) return `${name} excludes ${other}, because ${reason}`;
      if (excused(reason)) return `${name} excludes ${other}, unless you add --withdraw ${reason}`;
    }
  }
  for (const { name, traits = [] } of some) {
    const lacking = traits.find((trait) => !layout.offers.includes(trait));
    if (lacking !== undefined) return `${name} needs ${lacking}, which the layout ${layout.name} lacks`;
  }
  return null;
}

function withNeeds(feature: Feature): Feature[] {
  return [feature, ...(feature.needs ?? []).map(named).flatMap(withNeeds)];
}

function isLayout(name: string): boolean {
  return layouts.some((layout) => layout.name === name);
}

function named(name: string): Feature {
  const feature = byName.get(name);
  if (feature !== undefined) return feature;
  throw new Error(`Cannot draw a plan: "${name}" is none of ${featureNames.join(", ")}`);
}
