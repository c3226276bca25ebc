/** Fetches the list of unmet goals, and words it for `status` and `doctor`. */
import { CarillonError } from "../../core/errors.ts";
import type { Admin, UnmetGoal, UnmetList } from "../admin/api.ts";
import { count, span } from "../util/units.ts";

const timeoutMs = 4_000;
/** More goals than this that differ only in their subject share a line. */
const alikeMax = 3;

/** Null if the node fails. */
export function unmetAt(admin: Pick<Admin, "unmet">): Promise<UnmetList | null> {
  return admin.unmet({ timeoutMs }).catch((error: unknown) => {
    if (error instanceof CarillonError) return null;
    throw error;
  });
}

export function goalText({ text, ageMs, outlook }: UnmetGoal): string {
  return `${text}${ageMs < 1_000 ? "" : ` (for ${span(ageMs)})`}; ${outlook}`;
}

/** For a terminal: one stopped node can be missing in hundreds of groups. */
export function folded(goals: readonly UnmetGoal[]): UnmetGoal[] {
  const alike = Map.groupBy(goals, ({ kind, node, outlook }) => `${kind} ${node} ${outlook}`);
  return [...alike.values()].flatMap((all) =>
    all.length <= alikeMax
      ? all
      : { ...all[0]!, text: `${all[0]!.text}, and ${count(all.length - 1, "similar case")}` }
  );
}
