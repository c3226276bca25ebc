/**
 * Finds the members that respond but cannot do their work, from the heartbeats and disk reports that this node receives
 * anyway (docs/design/placement.md#sick-members). Every node samples, so a change of coordinator restarts no clock.
 *
 * A member's own report would not suffice, because a frozen process knows nothing of its state.
 */
import type { GroupId, Instance, Millis, NodeId } from "../../../core/ids.ts";
import {
  allGroups,
  type GroupSpec,
  hasRole,
  metaId,
  newcomersOf,
  type Topology,
} from "../../../core/topology.ts";
import type { GroupView, MemberView, NodeView } from "../../../core/view.ts";
import { silentIn } from "../document/placement.ts";
import type { HealthView, Sickness, Symptom } from "../document/sickness.ts";

export const sampleMs: Millis = 2_000;
/** A member lags if it lacks what was decided this many samples ago. */
const lagSamples = 3;
/** A node that has just started has this long to catch up and regain its votes. */
const graceMs: Millis = 6_000;
/** Two restarts in a row are maintenance. */
const outagesMin = 3;
/** An outage is forgotten after twice its length, or after this time. */
const recoveryMsMax: Millis = 30_000;
/** A state transfer shows no progress, and its replacement would begin from nothing. So its time counts less. */
const transferFactor = 8;

export interface MemberHealthOptions {
  readonly self: NodeId;
  readonly topology: Topology;
  readonly view: () => NodeView;
  readonly fullDisks: () => readonly NodeId[];
  readonly after: (ms: Millis, callback: () => void) => () => void;
}

/** A series of outages, between which the node has not been up for long. */
interface Outages {
  readonly count: number;
  readonly ms: Millis;
  readonly recoveryMs: Millis;
  readonly lastSeenAt: Millis;
}

/** It outlasts short recoveries, as of a disk that works for a moment. */
interface Spell extends Sickness {
  /** The last sample has found the symptom. */
  readonly isAcute: boolean;
  readonly recoveryMs: Millis;
}

interface Episode extends Spell {
  /** Since it began, the member has lacked entries that are trimmed. */
  readonly needsTransfer: boolean;
  readonly samples: number;
  readonly reached: Instance;
  readonly gap: number;
}

export class MemberHealth {
  readonly #options: MemberHealthOptions;
  #full: readonly Spell[] = [];
  #outages = new Map<NodeId, Outages>();
  #episodes: readonly Episode[] = [];
  /** What each group had decided at the latest samples, oldest first. */
  #decided = new Map<GroupId, readonly Instance[]>();
  #sick: readonly Sickness[] = [];
  #isStarted = false;
  #cancel: () => void = () => {};

  constructor(options: MemberHealthOptions) {
    this.#options = options;
  }

  /** The node's view, with the members that were sick at the last sample. */
  readonly view = (): HealthView => {
    const view = this.#options.view();
    return this.#sick.length === 0 ? view : { ...view, sick: this.#sick };
  };

  /** Call this also when nodes have joined: a node without peers does not sample. */
  start(): void {
    if (this.#isStarted || this.#options.topology.nodes.length === 1) return;
    this.#isStarted = true;
    const later = (): void => {
      this.#cancel = this.#options.after(sampleMs, () => {
        this.sample();
        later();
      });
    };
    later();
  }

  close(): void {
    this.#isStarted = true;
    this.#cancel();
  }

  sample(): void {
    const { topology } = this.#options;
    const view = this.#options.view();
    const silent = silentIn(view);
    const specs = new Map(allGroups(topology).map((group) => [group.id, group]));
    this.#timeFullDisks();
    this.#countOutages(view, silent);
    this.#episodes = view.groups.flatMap((seen) => this.#examine(specs.get(seen.group)!, seen, silent));
    this.#decided = new Map(view.groups.map(({ group, decided }) => [
      group,
      [...this.#decided.get(group) ?? [], decided].slice(-lagSamples),
    ]));
    this.#sick = [
      ...this.#full.filter(({ isAcute }) => isAcute),
      ...[...this.#outages].filter(([, { count }]) => count >= outagesMin)
        .map(([node, { ms }]): Sickness => ({ node, symptom: "intermittent", ms })),
      ...this.#episodes.filter(({ isAcute, samples }) => isAcute && samples * sampleMs > graceMs),
    ];
  }

  #timeFullDisks(): void {
    const nodes = this.#options.fullDisks();
    this.#full = [
      ...this.#full.filter(({ node }) => !nodes.includes(node)).flatMap(recovering),
      ...nodes.map((node): Spell => ({
        node,
        symptom: "disk-full",
        ...prolonged(this.#full.find((one) => one.node === node), sampleMs),
      })),
    ];
  }

  #countOutages({ peers }: NodeView, silent: readonly NodeId[]): void {
    this.#outages = new Map(peers.flatMap(({ node, lastSeenAt }): [NodeId, Outages][] => {
      const before = this.#outages.get(node);
      const { count = 0, ms = -sampleMs, recoveryMs = 0 } = before ?? {};
      if (!silent.includes(node) || lastSeenAt === -Infinity) {
        if (recoveryMs <= sampleMs) return [];
        return [[node, { ...before!, ms: ms + sampleMs, recoveryMs: recoveryMs - sampleMs }]];
      }
      return [[node, {
        // The node may have been up only between two samples.
        count: before?.lastSeenAt === lastSeenAt ? count : count + 1,
        ms: ms + sampleMs,
        recoveryMs: Math.min(recoveryMs + 2 * sampleMs, recoveryMsMax),
        lastSeenAt,
      }]];
    }));
  }

  #examine(group: GroupSpec, seen: GroupView, silent: readonly NodeId[]): Episode[] {
    const earlier = this.#episodes.filter((episode) => episode.group === group.id);
    // Without a coordinator, no member can show that it works.
    if (seen.coordinator === 0) return [];
    // Members stop telling a node that has left the group how far they are.
    if (!hasRole(group, this.#options.self)) return [];
    const history = this.#decided.get(group.id) ?? [];
    const due = history.length < lagSamples ? 0 : history[0]!;
    // A copy shows no progress until it is complete.
    const judged = [...group.acceptors, ...group.id === metaId ? [] : group.learners]
      .filter((node) => !newcomersOf(group).includes(node));
    return (seen.members ?? []).filter(({ node }) => judged.includes(node)).flatMap((member) => {
      const { node } = member;
      const before = earlier.find((episode) => episode.node === node);
      if (silent.includes(node)) return before ?? [];
      // A disk that hangs shows only in the votes. A voter of an idle group may have had nothing to vote for.
      const hasVotes = member.voting && (member.voted > 0 || seen.decided > due);
      const reached = hasVotes ? Math.min(member.voted, member.decided) : member.decided;
      const isMoving = before !== undefined && reached > before.reached;
      const symptom = symptomOf(member, seen, reached >= due ? null : isMoving ? "slow" : "stalled");
      const gap = seen.decided - reached;
      if (symptom === null) return before === undefined ? [] : recovering({ ...before, reached, gap });
      const isCatchingUp = symptom === "slow" && gap < before!.gap;
      const needsTransfer = member.decided < seen.trimmed && (!before?.isAcute || before.needsTransfer);
      const spell = prolonged(
        before,
        isCatchingUp ? 0 : needsTransfer ? sampleMs / transferFactor : sampleMs,
      );
      const samples = (before?.samples ?? 0) + 1;
      return { ...spell, node, group: group.id, symptom, samples, needsTransfer, reached, gap };
    });
  }
}

/** A lag shows only after some samples, so each that finds a symptom outweighs as many that do not. */
function prolonged(before: Spell | undefined, byMs: Millis): Pick<Spell, "ms" | "isAcute" | "recoveryMs"> {
  const recoveryMs = Math.min((before?.recoveryMs ?? 0) + lagSamples * sampleMs, recoveryMsMax);
  return { ms: before === undefined ? 0 : before.ms + byMs, isAcute: true, recoveryMs };
}

function recovering<Kind extends Spell>(spell: Kind): Kind[] {
  const [ms, recoveryMs] = [spell.ms + sampleMs, spell.recoveryMs - sampleMs];
  return recoveryMs > 0 ? [{ ...spell, ms, recoveryMs, isAcute: false }] : [];
}

function symptomOf(
  { node, voting, isDeaf }: MemberView,
  seen: GroupView,
  lag: Symptom | null,
): Symptom | null {
  return isDeaf ? "deaf" : lag ?? (!voting && seen.acceptors.includes(node) ? "not-voting" : null);
}
