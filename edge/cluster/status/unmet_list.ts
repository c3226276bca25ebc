/** Merges what several nodes know into the cluster's one list of unmet goals (docs/design/placement.md#unmet-goals). */
import type { UnmetGoal, UnmetList } from "../document/config_view.ts";
import { isPendingKind } from "./pending.ts";
import { type Aged, identityOf } from "./unmet_reports.ts";

export interface NodeGoals {
  /** From the configuration and the node's view. */
  readonly derived: readonly Aged[];
  /** What only this node knows. */
  readonly reported: readonly Aged[];
  /** The number of reported goals that were left out. */
  readonly omitted?: number;
}

/** For each kind, so that a thousand moves cannot hide one blocked repair. */
const listedMax = 100;

/** A peer may have another configuration or view, so its derived goals only tell ages, which a restart here has reset. */
export function mergedGoals(own: NodeGoals, peers: readonly NodeGoals[]): Omit<UnmetList, "unasked"> {
  const all = [own, ...peers];
  const copies = Map.groupBy(all.flatMap(({ derived, reported }) => [...derived, ...reported]), identityOf);
  const goals = distinctGoals({ derived: own.derived, reported: all.flatMap(({ reported }) => reported) })
    .map((goal) => ({
      ...goal,
      ageMs: Math.max(...copies.get(identityOf(goal))!.map(({ ageMs }) => ageMs)),
    }));
  const listed = mostUrgent(goals);
  return {
    unmet: listed.map(published),
    omitted: all.reduce((sum, { omitted = 0 }) => sum + omitted, goals.length - listed.length),
  };
}

/** A report on a member replaces what was derived about it. */
export function distinctGoals({ derived, reported }: NodeGoals): Aged[] {
  const memberOf = ({ subject, node }: Aged): string => JSON.stringify([subject, node]);
  const explained = new Set(reported.filter(({ node }) => node !== undefined).map(memberOf));
  const goals = [...derived.filter((goal) => !explained.has(memberOf(goal))), ...reported];
  return [...new Map(goals.map((goal) => [identityOf(goal), goal])).values()];
}

/** For the response to a peer. */
export function bounded({ derived, reported }: NodeGoals): NodeGoals {
  const listed = mostUrgent(reported);
  return { derived: mostUrgent(derived), reported: listed, omitted: reported.length - listed.length };
}

export function published({ key: _, needsOperator = false, ageMs, ...reason }: Aged): UnmetGoal {
  return { ...reason, ageMs: Math.round(ageMs), needsOperator, isPending: isPendingKind(reason.kind) };
}

function mostUrgent(goals: readonly Aged[]): Aged[] {
  const sorted = goals.toSorted((a, b) =>
    Number(b.needsOperator ?? false) - Number(a.needsOperator ?? false) || b.ageMs - a.ageMs
  );
  const kept = new Set(
    [...Map.groupBy(sorted, ({ kind }) => kind).values()].flatMap((same) => same.slice(0, listedMax)),
  );
  return sorted.filter((goal) => kept.has(goal));
}
