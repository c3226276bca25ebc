/**
 * Decides between a forced epoch and the history that it has replaced (R13). Until a recovery has removed the lost acceptors,
 * they can return and form their old quorum, whose log will never contain that epoch. It prevails unless they have taken commands
 * since. Then both sides may have acknowledged writes, and the operator chooses. tests/model checks these rules.
 */
import type { BegunEpoch } from "../epoch.ts";
import { type Ballot, ballotNode, ballotRound, type NodeId, type Stamp } from "../ids.ts";
import { mark } from "../mark.ts";
import type { Beat, Heartbeat, RejoinCount } from "../message.ts";
import type { Group } from "./group.ts";

/** These stand in place of a node in a rejoin count. */
const markers = {
  /** The number of the epoch that the sender has forced. */
  forced: 65_536,
  /** The ballot and the timestamp of that epoch's entry, while the recovery is unfinished. */
  ballot: 65_537,
  stamp: 65_538,
  /** The sender's history has a coordinator, and commands since the receiver forced this epoch. */
  contested: 65_539,
  /** The sender's history has a coordinator, and the operator has abandoned the forced epochs up to this one. */
  abandoned: 65_540,
} as const;

/** `Epochs.force` takes a round this far above the survivor's promise for the epoch's entry. */
const forcedRounds = 2;

interface Announcement {
  readonly number: number;
  readonly ballot: Ballot | undefined;
  readonly stamp: Stamp | undefined;
}

/**
 * Call before the heartbeat's beats. A node that contests a recovery does so in all groups. An idle one, such as the
 * configuration group, would otherwise follow the survivor, and lose its only acceptor when that stops.
 */
export function weighRecovery(groups: readonly Group[], from: NodeId, heartbeat: Heartbeat): void {
  if (!heartbeat.rejoins?.some(({ node }) => node === markers.forced)) return;
  for (const { forced } of groups) forced.onHeartbeat(from, heartbeat);
  const isContested = groups.some(({ forced }) => forced.objectsTo(from));
  for (const { forced } of groups) forced.contest(from, isContested);
}

export class Forced {
  readonly #group: Group;
  /** The epoch that each member has last announced. */
  readonly #announced = new Map<NodeId, Announcement>();
  /** The survivors that this node does not follow, with their epochs. */
  readonly contested = new Map<NodeId, number>();

  constructor(group: Group) {
    this.#group = group;
  }

  /** The current epoch, if it was forced. No `start` entry begins the ballot of such an epoch's entry. */
  get #epoch(): BegunEpoch | undefined {
    const { epochs, frontier, spec } = this.#group;
    const epoch = epochs.at(Infinity);
    if (epoch?.acceptors.length !== 1) return undefined;
    const start = frontier.started.findLast(({ instance }) => instance < epoch.instance);
    const isForced = start === undefined
      ? epoch.number === spec.forcedEpoch || epoch.number > (spec.epoch?.number ?? 0)
      : start.ballot !== epoch.ballot;
    return isForced ? epoch : undefined;
  }

  /** This node decides alone in an epoch that it has forced, so any other coordinator belongs to the old history. */
  get isOwn(): boolean {
    const group = this.#group;
    return group.spec.acceptors.length === 1 && group.isAcceptor && group.voting && this.#epoch !== undefined;
  }

  /** Whether the beat shows the old history. This node would wait for its entries before it begins a ballot. */
  excludes({ coordinates, decided }: Beat): boolean {
    return (coordinates !== 0 || decided > this.#group.log.last) && this.isOwn;
  }

  /** Accompanies each heartbeat, so that a member learns of all forced groups together. */
  get announcement(): readonly RejoinCount[] {
    if (!this.isOwn) return [];
    const epoch = this.#epoch!;
    const forced = this.#count("forced", epoch.number);
    if (this.#isFinished(epoch)) return [forced];
    return [forced, this.#count("ballot", epoch.ballot), this.#count("stamp", epoch.stamp)];
  }

  /** Any change of the configuration records a forced epoch, but only the removal of an old acceptor is the operator's choice. */
  #isFinished({ number, instance }: BegunEpoch): boolean {
    const { spec, epochs, context: { topology: { nodes } } } = this.#group;
    const before = epochs.at(instance - 1)?.acceptors ?? epochs.founders;
    return number === spec.forcedEpoch && before.some((node) => nodes.every(({ id }) => id !== node));
  }

  onHeartbeat(from: NodeId, heartbeat: Heartbeat): void {
    const number = this.#read("forced", heartbeat);
    if (number === undefined || !this.#group.spec.members.includes(from)) return;
    const [ballot, stamp] = [this.#read("ballot", heartbeat), this.#read("stamp", heartbeat)];
    this.#announced.set(from, { number, ballot, stamp });
  }

  /** Whether this group gives a reason not to follow the survivor. */
  objectsTo(node: NodeId): boolean {
    const rival = this.#rival(node);
    return rival !== undefined && (this.#isAbandoned(rival) || this.#hasWrittenSince(node, rival));
  }

  contest(node: NodeId, isContested: boolean): void {
    const rival = isContested ? this.#rival(node) : undefined;
    if (rival === undefined) this.contested.delete(node);
    else this.contested.set(node, rival.number);
  }

  /** The member's forced epoch, if this log is the history that it would replace. */
  #rival(node: NodeId): Announcement | undefined {
    const { epochs, history } = this.#group;
    const announced = this.#announced.get(node);
    if (announced === undefined || history.isDiverged || this.#epoch !== undefined) return undefined;
    return epochs.hasBegunIn(announced.ballot ?? 0) || this.#hasPassed(announced.number)
      ? undefined
      : announced;
  }

  #isAbandoned({ number }: Announcement): boolean {
    return number <= (this.#group.spec.abandonedEpoch ?? 0);
  }

  /**
   * Whether the last command may be later than the force. Acceptors that return elect a coordinator, so its ballot shows that
   * even if clocks are wrong. An undecided command counts, since a restart forgets decisions, and so does any entry that has left
   * memory.
   */
  #hasWrittenSince(survivor: NodeId, { ballot, stamp }: Announcement): boolean {
    if (ballot === undefined || stamp === undefined) return false;
    const { log } = this.#group;
    const last = log.suffix.findLast(({ kind }) => kind === "batch") ??
      log.summary(log.last - log.suffix.length)!;
    if (ballotNode(last.ballot) === survivor) return false;
    return last.stamp > stamp || ballotRound(last.ballot) > ballotRound(ballot) - forcedRounds;
  }

  /** Accompanies each probe. Without a coordinator this history is no alternative, so the survivor may continue. */
  objectionFor(to: NodeId): readonly RejoinCount[] {
    const { spec: { abandonedEpoch }, lease: { holder }, history } = this.#group;
    if (!this.contested.has(to) && !history.divergent.includes(to)) return [];
    if (holder === 0 || history.isForeign(holder) || this.#epoch !== undefined) return [];
    return [
      ...abandonedEpoch === undefined ? [] : [this.#count("abandoned", abandonedEpoch)],
      ...this.objectsTo(to) ? [this.#count("contested", this.#announced.get(to)!.number)] : [],
    ];
  }

  /** Call before the heartbeat's probe of this group. */
  onProbe(from: NodeId, heartbeat: Heartbeat): void {
    const { id, spec, history, context } = this.#group;
    if (this.#read("forced", heartbeat) === undefined) this.forget(from);
    const own = this.#epoch?.number;
    if (own === undefined || !spec.members.includes(from)) return;
    if (own <= (this.#read("abandoned", heartbeat) ?? 0)) return history.yieldTo(from);
    if (!this.isOwn || own !== this.#read("contested", heartbeat)) return;
    MARK: mark?.("recovery: the old quorum contests a forced epoch");
    context.out.contest({ group: id, by: from });
  }

  forget(node: NodeId): void {
    this.#announced.delete(node);
    this.contested.delete(node);
  }

  /** Whether a divergent member's log takes precedence. Of two recoveries, the later epoch wins, and then the lower id. */
  prevails(node: NodeId): boolean {
    const { spec, rejoins } = this.#group;
    const number = this.#announced.get(node)?.number;
    if (number === undefined || number < (spec.forcedEpoch ?? 0) || rejoins.isOutdated(node)) return false;
    if (this.contested.has(node) || this.#hasPassed(number)) return false;
    const own = this.#epoch;
    return own === undefined || number > own.number || number === own.number && node < own.acceptors[0]!;
  }

  /** This log has finished that recovery, so a node that announces it is a second survivor. */
  #hasPassed(number: number): boolean {
    const { spec, epochs } = this.#group;
    return number === spec.forcedEpoch && epochs.number > number && !epochs.lacks(number);
  }

  #count(marker: keyof typeof markers, count: number): RejoinCount {
    return { group: this.#group.id, node: markers[marker], count };
  }

  #read(marker: keyof typeof markers, { rejoins }: Heartbeat): number | undefined {
    return rejoins?.find(({ group, node }) => group === this.#group.id && node === markers[marker])?.count;
  }
}
