/** Findings from the cluster's list of unmet goals. Only failing writes and a stalled partition are errors: other outages have their own findings. */
import type { ClusterConfig, UnmetGoal, UnmetList } from "../../admin/api.ts";
import { heldUpgrade } from "../../cluster/status/goals.ts";
import { blockedMoves } from "../../cluster/status/move_status.ts";
import { published } from "../../cluster/status/unmet_list.ts";
import { span } from "../../util/units.ts";
import { folded, goalText } from "../unmet.ts";
import { type Finding, fine, type Report, warning, wrong } from "./findings.ts";

/** A change in progress is normal for this long. */
const slowChangeMs = 3_600_000;

const topics: Readonly<Record<string, string>> = {
  "repair-blocked": "repair",
  "votes-concentrated": "votes",
  "tenant-cut": "tenants",
  "move-blocked": "keys",
  "move-failing": "keys",
  "keys-hidden": "keys",
  "unknown-peer": "cluster",
  "upgrade-held": "upgrade",
  "erasure-overdue": "erasure",
  "jobs-overdue": "queues",
  "job-stuck": "queues",
  "dead-letters": "queues",
  "partition-stalled": "state machine",
  "partition-diverged": "state machine",
  "snapshots-failing": "state machine",
};

/** For entries without a command. */
const remedies: Readonly<Record<string, string>> = {
  "repair-blocked": "bring that node back; if another is needed: carillon nodes invite --help",
};

export function unmetFindings({ unmet, omitted, unasked }: UnmetList, isBrief: boolean): Finding[] {
  const findings = [
    ...(isBrief ? folded(unmet) : unmet).map(findingOf),
    ...omitted === 0 ? [] : [warning("goals", `${omitted} more of these kinds are unmet`, null)],
  ];
  // A node that could not be asked may know of some.
  return findings.length > 0 || unasked.length > 0 ? findings : [fine("goals", "none is unmet")];
}

/** What can be told of the list if the node does not serve it. */
export function inferredList(cluster: ClusterConfig | null, reports: readonly Report[]): UnmetList {
  const level = reports.find(({ heldLevel }) => heldLevel !== undefined)?.heldLevel;
  const goals = [...level === undefined ? [] : [heldUpgrade(level)], ...blockedMoves(cluster ?? {})];
  return {
    unmet: goals.map((goal) => published({ ...goal, ageMs: 0 })),
    omitted: 0,
    unasked: reports.map(({ name }) => name),
  };
}

function findingOf(goal: UnmetGoal): Finding {
  const { kind, node, isPending, needsOperator, ageMs, next = remedies[kind] ?? null } = goal;
  const what = isPending ? "change" : topics[kind] ?? (node === undefined ? "goals" : `node ${node}`);
  if (kind === "writes-failing") {
    const { text, outlook } = goal;
    return wrong(
      "writes",
      `${text} (for ${span(ageMs)})`,
      next === null ? outlook : `${outlook}; see: ${next}`,
    );
  }
  if (kind === "partition-stalled" && needsOperator && next !== null) {
    return wrong(what, goalText(goal), next);
  }
  const isNormal = isPending && !needsOperator && ageMs < slowChangeMs;
  return isNormal ? fine(what, goalText(goal)) : warning(what, goalText(goal), next);
}
