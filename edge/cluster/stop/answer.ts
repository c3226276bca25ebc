/** Decides from the nodes' reports whether some of them may stop together. It is pure (docs/design/placement.md#may-it-stop). */
import type { NodeId } from "../../../core/ids.ts";
import type { StopKind } from "../../../core/reason_kinds.ts";
import type { Reason } from "../../../core/reasons.ts";
import { allGroups, type GroupSpec, hasRole, metaId } from "../../../core/topology.ts";
import { learnersOf } from "../changes/learners.ts";
import { setMetaVoters } from "../changes/membership.ts";
import { placed } from "../changes/regions/roles.ts";
import { type ClusterDocument, withGroupReplaced } from "../document/document.ts";
import { betterVoters } from "../document/placement.ts";
import { policyOf } from "../document/policy.ts";
import { canVote, namesOf } from "../document/refusals.ts";
import { symptoms } from "../document/sickness.ts";
import { survivalOf } from "../document/survival.ts";
import { quorumsOf } from "../document/voters.ts";
import type { Fitness, GroupFitness, StopAnswer } from "./report.ts";

export interface Question {
  readonly document: ClusterDocument;
  readonly stopping: readonly NodeId[];
  /** Of the nodes that have responded. */
  readonly reports: ReadonlyMap<NodeId, Fitness>;
  readonly isDiskless: boolean;
  /** Present if the question is whether Kubernetes may evict the one stopping node, which is unready. */
  readonly eviction?: {
    /** The other nodes that may be evicted at the same time. */
    readonly evictable: readonly NodeId[];
    /** Those that do not respond, but may be running beyond a partition. */
    readonly unreachable: readonly NodeId[];
  };
}

type StopReason = Reason & { readonly kind: StopKind };

/** Why a group cannot rely on a node. `text` follows the node's name. */
interface Flaw {
  readonly text: string;
  readonly severity: number;
}

const severities = { unready: 1, behind: 2, full: 3, sick: 4, absent: 5 } as const;

/** The reports are not simultaneous, so a busy group's members always differ by some entries. */
const behindEntriesMax = 10_000;
/** A planner copies a replica, then moves the vote, and then drops the old replica. */
const placementSteps = 3;

export function answerTo(question: Question): StopAnswer {
  const { document, stopping } = question;
  const reasons: StopReason[] = isOutdated(question)
    ? [{ kind: "outdated", text: "the node that was asked lacks the latest change of the cluster" }]
    : allGroups(document).flatMap((group) => new Remainder(question, group).reasons());
  if (reasons.length === 0 && question.eviction === undefined) reasons.push(...unseenDrains(question));
  return {
    answer: reasons.length === 0
      ? "yes"
      : reasons.every(({ kind }) => kind === "needed")
      ? "pause"
      : "not-yet",
    nodes: namesOf(document, stopping),
    reasons,
  };
}

export function isOutdated({ document, reports }: Pick<Question, "document" | "reports">): boolean {
  return [...reports.values()].some(({ version }) => version > document.version);
}

/** After "may stop", the eviction of a drained pod must succeed. */
function unseenDrains({ document, stopping, reports }: Question): StopReason[] {
  return document.nodes.filter(({ id, isDrained }) => {
    const { pod = "evictable" } = reports.get(id) ?? {};
    return isDrained && stopping.includes(id) && pod !== "evictable" && pod !== "starting";
  }).map(({ name }) => ({
    kind: "not-evictable",
    subject: name,
    text: `Kubernetes has yet to see that the pod ${name} may be evicted`,
  }));
}

/** What is left of one group without the stopping nodes. */
class Remainder {
  readonly #question: Question;
  readonly #group: GroupSpec;
  readonly #seen = new Map<NodeId, GroupFitness>();
  readonly #sick = new Map<NodeId, string>();
  /** The latest epoch that a node has entered, and the group with its acceptors. */
  readonly #epoch: number;
  readonly #present: GroupSpec;
  /** A member that has decided less is far behind, or needs a checkpoint. */
  readonly #decidedMin: number;

  constructor(question: Question, group: GroupSpec) {
    this.#question = question;
    this.#group = group;
    for (const [node, { groups }] of question.reports) {
      const seen = groups.find(({ id }) => id === group.id);
      if (seen !== undefined) this.#seen.set(node, seen);
      for (const { node, trouble } of seen?.sick ?? []) this.#sick.set(node, trouble);
    }
    const all = [...this.#seen.values()];
    const [latest] = all.map(({ epoch }) => epoch).sort((a, b) => b.number - a.number);
    const wanted = group.epoch?.number ?? 0;
    this.#epoch = latest?.number ?? wanted;
    this.#present = this.#epoch === wanted ? group : {
      ...group,
      ...this.#epoch === 0 && group.founders || quorumsOf(group, latest!.acceptors, {}),
    };
    this.#decidedMin = Math.max(
      ...all.map(({ decided, trimmed }) => Math.max(trimmed, decided - behindEntriesMax)),
    );
  }

  reasons(): StopReason[] {
    const { document, stopping, isDiskless, eviction } = this.#question;
    const group = this.#group;
    const about = (reason: StopReason): StopReason => ({
      ...reason,
      subject: group.name,
      text: `group ${group.name} ${reason.text}`,
    });
    const isHandingOver = this.#isUnsettled && stopping.some((node) => this.#seen.has(node));
    const members = stopping.filter((node) => hasRole(group, node) || this.#present.acceptors.includes(node));
    if (members.length === 0 && !isHandingOver || this.#isCutOff) return [];
    const need = this.#needOf(group) ?? this.#needOf(this.#present);
    const pauses = need !== null && this.#needOf(eventual(document, group)) !== null;
    const changing: StopReason = { kind: "roles-changing", text: "is moving its votes or replicas" };
    const obstacle = this.#shortage(eviction?.evictable ?? []) ??
      (isHandingOver || need !== null && !pauses ? changing : null) ??
      (eviction ? null : (pauses ? null : this.#delay()) ?? this.#drainedPeers());
    const loss = isDiskless ? ", and can lose its data, which is only in memory" : "";
    return [
      ...obstacle === null ? [] : [about(obstacle)],
      ...pauses
        ? [about({ kind: "needed", text: `has no ${need} without ${this.#names(members)}${loss}` })]
        : [],
    ];
  }

  /** Until the new acceptors have decided an entry, they may need any of the old ones. */
  get #isUnsettled(): boolean {
    const entered = [...this.#seen.values()].filter(({ epoch }) => epoch.number === this.#epoch);
    return entered.length > 0 && !entered.some(({ epoch }) => epoch.isSettled);
  }

  /** The group may be working beyond a partition, where only this pod's being unready protects its other members. */
  get #isCutOff(): boolean {
    const { stopping, eviction } = this.#question;
    const { acceptors, q2 } = this.#present;
    return eviction !== undefined && !this.#seen.get(stopping[0]!)?.hasCoordinator &&
      acceptors.filter((node) => eviction.unreachable.includes(node)).length >= q2;
  }

  /** What the group lacks even if all other nodes are well. */
  #needOf(group: GroupSpec): "quorum" | "replica" | null {
    const { document, stopping } = this.#question;
    if (
      this.#isStopping(group.acceptors) &&
      survivalOf(document, { ...group, learners: [] }, stopping).nodes < 0
    ) return "quorum";
    const isLast = (learners: readonly NodeId[]): boolean =>
      this.#isStopping(learners) && this.#replicasAmong(learners).length === 0;
    return isLast(group.learners) || isLast(learnersOf(group)) ? "replica" : null;
  }

  /** A change may take effect at any time, so the old and the new roles must both suffice. `gone`: further nodes that stop. */
  #shortage(gone: readonly NodeId[]): StopReason | null {
    const { stopping, reports, eviction } = this.#question;
    const losesNoVote = eviction !== undefined && this.#seen.get(stopping[0]!)?.voting === false;
    const reaches = (from: NodeId, to: NodeId): boolean => reports.get(from)!.reaches.includes(to);
    for (const { acceptors, q1, q2 } of [this.#present, this.#group]) {
      if (!this.#isStopping(acceptors) || losesNoVote) continue;
      const voters = acceptors.filter((node) => !stopping.includes(node));
      const able = voters.filter((node) => !gone.includes(node) && this.#counts(node, true));
      const reach = able.map((node) =>
        able.filter((peer) => reaches(node, peer) && reaches(peer, node)).length
      );
      // A group that pauses in any case must resume as soon as the nodes return.
      if (Math.max(0, ...reach) >= Math.min(Math.max(q1, q2), voters.length)) continue;
      const why = this.#blame(voters, true) || `${this.#names(voters)} are not connected to each other`;
      return { kind: "quorum-at-risk", text: `would lose its quorum: ${why}` };
    }
    for (const learners of [this.#group.learners, learnersOf(this.#group)]) {
      const replicas = this.#isStopping(learners) ? this.#replicasAmong(learners) : [];
      if (
        replicas.length > 0 && replicas.every((node) => gone.includes(node) || !this.#counts(node, false))
      ) {
        return { kind: "replica-at-risk", text: `would have no replica: ${this.#blame(replicas, false)}` };
      }
    }
    return null;
  }

  /** What ends within moments, unless the nodes stop first. */
  #delay(): StopReason | null {
    const { document, stopping } = this.#question;
    const { acceptors } = this.#present;
    if (this.#isStopping(acceptors) && !acceptors.some((node) => this.#seen.get(node)?.hasCoordinator)) {
      return { kind: "no-coordinator", text: "has no coordinator" };
    }
    const holders = [...this.#seen.values()].flatMap(({ leaseHolders = [] }) => leaseHolders);
    const holder = document.nodes.find(({ id, isDrained }) =>
      isDrained && stopping.includes(id) && holders.includes(id)
    );
    return holder === undefined
      ? null
      : { kind: "holds-lease", text: `has yet to end the read lease of ${holder.name}` };
  }

  /** A drained node may have been told that it may stop. */
  #drainedPeers(): StopReason | null {
    const { document, stopping } = this.#question;
    const drained = document.nodes.filter(({ id, isDrained }) => isDrained && !stopping.includes(id)).map((
      { id },
    ) => id);
    if (this.#shortage(drained) === null) return null;
    return {
      kind: "others-drained",
      text: `would depend on drained nodes, which may be about to stop: ${this.#names(drained)}`,
      next: `carillon nodes drain ${namesOf(document, drained).join(" ")} --undo`,
    };
  }

  /**
   * For an eviction, a node counts if it is no worse off than the one that stops. Otherwise two impaired nodes would both
   * stay ready, and the disruption budget would let a healthy one go.
   */
  #counts(node: NodeId, votes: boolean): boolean {
    const { stopping, eviction } = this.#question;
    const worstOf = (node: NodeId): number =>
      Math.max(0, ...this.#flawsOf(node, votes).map(({ severity }) => severity));
    return worstOf(node) <=
      (eviction === undefined ? 0 : Math.min(worstOf(stopping[0]!), severities.absent - 1));
  }

  #flawsOf(node: NodeId, votes: boolean): Flaw[] {
    const [report, seen] = [this.#question.reports.get(node), this.#seen.get(node)];
    if (report === undefined) return [{ text: "does not respond", severity: severities.absent }];
    const flaws: Flaw[] = [];
    const add = (text: string | null | undefined, severity: number): void => {
      // A replica on a full disk is still current.
      const ifFull = votes ? severities.full : severities.unready;
      if (text) flaws.push({ text, severity: text === symptoms["disk-full"] ? ifFull : severity });
    };
    add(report.trouble, severities.unready);
    add(this.#sick.get(node), severities.sick);
    if (seen === undefined || seen.isBehind || seen.decided < this.#decidedMin) {
      add("has yet to catch up", seen === undefined ? severities.absent : severities.behind);
    }
    const lacksVote = seen?.voting === false || (seen?.epoch.number ?? this.#epoch) < this.#epoch;
    if (votes && lacksVote && this.#present.acceptors.includes(node)) {
      add("does not vote yet", severities.absent);
    }
    return flaws;
  }

  #blame(nodes: readonly NodeId[], votes: boolean): string {
    return nodes.flatMap((node) => {
      const [flaw] = this.#flawsOf(node, votes);
      return flaw === undefined ? [] : `${this.#names([node])} ${flaw.text}`;
    }).join(", ");
  }

  /** A node that is leaving exits without asking, but not while the group's replicas change. */
  #replicasAmong(learners: readonly NodeId[]): NodeId[] {
    const { document, stopping } = this.#question;
    return document.nodes.filter((node) => canVote(node) || node.isLeaving && this.#group.next !== undefined)
      .map(({ id }) => id).filter((id) => learners.includes(id) && !stopping.includes(id));
  }

  #isStopping(nodes: readonly NodeId[]): boolean {
    return nodes.some((node) => this.#question.stopping.includes(node));
  }

  #names(nodes: readonly NodeId[]): string {
    return nodes.map((node) => this.#question.document.nodes.find(({ id }) => id === node)?.name ?? node)
      .join(", ");
  }
}

/** The roles that the group gets without an operator, once all nodes are up. */
function eventual(document: ClusterDocument, group: GroupSpec): GroupSpec {
  if (group.id === metaId) return setMetaVoters(document, betterVoters(document, []) ?? group.acceptors).meta;
  const policy = policyOf(document, group.id);
  const copied = ({ next, ...rest }: GroupSpec): GroupSpec => ({
    ...rest,
    learners: next?.learners ?? rest.learners,
  });
  let final = copied(group);
  for (let step = 0; policy !== undefined && step < placementSteps; step++) {
    final = copied(placed(withGroupReplaced(document, final), policy, [], false, group.id));
  }
  return final;
}
