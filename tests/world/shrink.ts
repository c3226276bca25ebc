/** Reduces a failing plan to the features, workloads, faults, orders and settings that it needs, by delta debugging. */
import { isDeepStrictEqual } from "node:util";
import { withNeeded } from "./features/all.ts";
import { type Plan, withFeatures } from "./plan.ts";
import type { Failure } from "./run.ts";

/** Returns the index of the first plan that still fails in the same way, or -1. It may run several at a time. */
export type Trial = (plans: readonly Plan[]) => Promise<number>;

/** Parts of a plan, and the plan with only some of them; null if these cannot run together. */
interface Dimension<Part> {
  readonly parts: readonly Part[];
  keep(parts: readonly Part[]): Plan | null;
}

const settingGroups = [
  "limits",
  "serviceLimits",
  "checkpoints",
  "network",
  "disk",
  "clock",
  "fronts",
] as const;

/** Features come first, because removing one draws the rest of the plan again. */
const dimensions: Readonly<Record<string, (plan: Plan) => Dimension<unknown>>> = {
  features,
  workloads,
  faults: (plan) => ({ parts: plan.faults, keep: (faults: Plan["faults"]) => ({ ...plan, faults }) }),
  orders: (plan) => ({ parts: plan.orders, keep: (orders: Plan["orders"]) => ({ ...plan, orders }) }),
  settings,
  // Each stands for a doubling of the clients' calls.
  "doublings of the load": (plan) => ({
    parts: [1, 2, 3],
    keep: ({ length }) => ({ ...plan, work: { ...plan.work, turns: plan.work.turns / 2 ** (3 - length) } }),
  }),
};

/** `onSmaller` gets each plan that is kept, so that an interrupted run has a result. */
export async function shrink(
  whole: Plan,
  trial: Trial,
  onSmaller: (plan: Plan, progress: string) => void = () => {},
): Promise<Plan> {
  let plan = whole;
  for (const [name, dimensionOf] of Object.entries(dimensions)) {
    const { parts: all, keep } = dimensionOf(plan);
    let parts = all;
    // Leaves out ever smaller slices, and continues with the rest whenever that still fails.
    for (
      let size = parts.length;
      size > 0;
      size = size === 1 ? 0 : Math.ceil(Math.min(size, parts.length) / 2)
    ) {
      for (let from = 0; from < parts.length;) {
        const candidates = slices(from, size, parts.length).flatMap((at) => {
          const rest = parts.toSpliced(at, size);
          const smaller = keep(rest);
          return smaller === null ? [] : [{ at, rest, smaller }];
        });
        const found = candidates[await trial(candidates.map(({ smaller }) => smaller))];
        if (found === undefined) break;
        [from, parts, plan] = [found.at, found.rest, found.smaller];
        onSmaller(plan, `${parts.length} of ${all.length} ${name}`);
      }
    }
  }
  return plan;
}

/** One oracle reports many defects. The first words, apart from names and numbers, tell most of them apart. */
export function isSameKind(one: Failure, other: Failure): boolean {
  const kindOf = ({ check, message }: Failure): string =>
    [check, ...message.split(" ").filter((word) => /^[a-z-]+$/i.test(word)).slice(0, 3)].join(" ");
  return kindOf(one) === kindOf(other);
}

/** None if the plan is not what its features draw, as after an edit. The other dimensions still remove their effects. */
function features(plan: Plan): Dimension<string> {
  const [layout, ...names] = plan.features;
  return {
    parts: isDeepStrictEqual(withFeatures(plan, plan.features), plan) ? names : [],
    keep: (kept) => withNeeded(kept).length > kept.length ? null : withFeatures(plan, [layout!, ...kept]),
  };
}

function workloads(plan: Plan): Dimension<readonly [string, number]> {
  return {
    parts: Object.entries(plan.work.clients),
    keep: (kept) => ({ ...plan, work: { ...plan.work, clients: Object.fromEntries(kept) } }),
  };
}

/** The values that differ from those of the same layout without features. */
function settings(plan: Plan): Dimension<readonly [typeof settingGroups[number], string]> {
  const plain = withFeatures(plan, plan.features.slice(0, 1));
  const valueIn = (source: Plan, group: typeof settingGroups[number], name: string): unknown =>
    Reflect.get(source[group], name);
  return {
    parts: settingGroups.flatMap((group) =>
      Object.keys(plan[group]).filter((name) =>
        !isDeepStrictEqual(valueIn(plan, group, name), valueIn(plain, group, name))
      ).map((name) => [group, name] as const)
    ),
    keep: (kept) => {
      const groups = settingGroups.map((group) => {
        const own = kept.filter(([one]) => one === group).map((
          [, name],
        ) => [name, valueIn(plan, group, name)]);
        return [group, { ...plain[group], ...Object.fromEntries(own) }];
      });
      return { ...plan, ...Object.fromEntries(groups) };
    },
  };
}

function slices(from: number, size: number, end: number): number[] {
  return Array.from({ length: Math.ceil((end - from) / size) }, (_, turn) => from + turn * size);
}
