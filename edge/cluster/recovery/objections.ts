/** The evidence that forbids a recovery: one node cannot tell a loss from a partition, but other nodes' reports can. */
import type { CarillonError } from "../../../core/errors.ts";
import { mark } from "../../../core/mark.ts";
import type { ErrorKind } from "../../../core/reason_kinds.ts";
import { errorFrom, type Reason } from "../../../core/reasons.ts";
import type { GroupConfig } from "../document/config_view.ts";
import {
  coordinatorAt,
  type Evidence,
  groupsOf,
  lacksQuorum,
  lossIn,
  type NodeReport,
  ofOneCluster,
} from "./evidence.ts";
import { uncopiedGroups } from "./recovery.ts";

export interface Objection extends Reason {
  readonly kind: ErrorKind;
  /** The nodes that are not lost. */
  readonly nodes: readonly string[];
  readonly advice: string;
}

/** Null if nothing shows that the cluster must not continue without the `lost` nodes. */
export function objectionTo(lost: readonly string[], evidence: Evidence): Objection | null {
  const { silent, forced = [] } = evidence.missing;
  const reports = ofOneCluster(evidence.reports);
  const leaving = silent.filter((name) => lost.includes(name));
  const cutOff = reports.filter(({ node }) => leaving.includes(node));
  const atStake = groupsAtStake(lost, evidence);
  // The forced groups have two histories until their old acceptors are removed.
  const onlyFinishes = forced.length > 0 && atStake.length === 0;
  if (onlyFinishes) return notConnected(cutOff);
  return notConnected(cutOff) ??
    stillConnected(leaving, reports, silent) ??
    workingQuorum(atStake, cutOff) ??
    disputed(evidence);
}

export function refusalFor({ kind, subject, text, advice }: Objection): CarillonError {
  MARK: mark?.("recovery: a report shows that a node is not lost");
  const remark = `. Nothing was changed. ${advice}`;
  return errorFrom("bad-request", {
    kind,
    subject,
    action: "recover yet",
    text,
    remark,
    next: "carillon doctor",
  });
}

/** The groups that would be newly forced or given up, or that cannot spare the lost nodes' votes. */
function groupsAtStake(lost: readonly string[], evidence: Evidence): readonly GroupConfig[] {
  const { config, missing: { emptied, forced = [] } } = evidence;
  const uncopied = uncopiedGroups(config, lost, emptied).map(({ id }) => id);
  return groupsOf(config).filter((group) =>
    lossIn(evidence, group) !== undefined || uncopied.includes(group.id) ||
    lacksQuorum(group, lost) && !forced.includes(group.name)
  );
}

/** Once it has connected, a recovery keeps it as a member. */
function notConnected(cutOff: readonly NodeReport[]): Objection | null {
  const node = cutOff.find(({ isEmpty }) => isEmpty)?.node;
  return node === undefined ? null : {
    kind: "not-connected",
    subject: node,
    nodes: [node],
    text: `${node} is up with an empty disk, but has not connected to the cluster`,
    advice: `If that lasts, check that its file lists all nodes that "carillon config export" prints here. ` +
      "Stop that node only if it must be removed",
  };
}

/** Either end of a link may be the one that has reported. */
function stillConnected(
  leaving: readonly string[],
  reports: readonly NodeReport[],
  silent: readonly string[],
): Objection | null {
  const survivors = reports[0]?.reaches.filter((name) => !silent.includes(name)) ?? [];
  const reached = new Map(reports.map(({ node, reaches }) => [node, reaches]));
  for (const node of leaving) {
    const peer = survivors.find((one) =>
      reached.get(one)?.includes(node) || reached.get(node)?.includes(one)
    );
    if (peer === undefined) continue;
    return {
      kind: "still-connected",
      subject: node,
      nodes: [node],
      text: `${node} is running and connected to ${peer}, so it is not lost`,
      advice: "Repair the network, or stop that node if it must be removed",
    };
  }
  return null;
}

/** Connected acceptors count during an election too. */
function workingQuorum(groups: readonly GroupConfig[], cutOff: readonly NodeReport[]): Objection | null {
  for (const group of groups) {
    const side = cutOff.find((report) => {
      const coordinator = coordinatorAt(report, group);
      if (coordinator === undefined) return false;
      const away = group.acceptors.filter((name) => !report.reaches.includes(name));
      return coordinator !== null && report.reaches.includes(coordinator) || !lacksQuorum(group, away);
    });
    if (side === undefined) continue;
    return {
      kind: "has-quorum",
      subject: group.name,
      nodes: side.reaches,
      text: `${side.node} is running, and group ${group.name} has a quorum there, so it is not lost`,
      advice: "Repair the network, or stop the nodes on that side if their writes must be given up",
    };
  }
  return null;
}

/** A group's members may miss a node that has just returned, or that only they cannot reach. */
function disputed({ config, missing: { losses, silent, emptied } }: Evidence): Objection | null {
  const lost = [...silent, ...emptied?.nodes ?? []];
  const node = config.nodes.find(({ name, state }) =>
    state !== "invited" && !lost.includes(name) && losses.some(({ missing }) => missing.includes(name))
  )?.name;
  return node === undefined ? null : {
    kind: "disputed",
    subject: node,
    nodes: [node],
    text: `${node} is reachable, but other nodes report it as missing`,
    advice: "Repeat the command in a few seconds, or repair the network between them",
  };
}
