/**
 * Detects divergence and lost acknowledgements. Quorums prevent both as long as every disk keeps
 * what it reported as durable, but a power failure with `async` or a damaged journal tail breaks
 * that. So members exchange consistency probes in heartbeats: the newest entry that both know to be
 * decided, and the most that the receiver has ever acknowledged.
 */
import type { LogEnd } from "../effects.ts";
import type { Entry } from "../entry.ts";
import { mark } from "../mark.ts";
import type { SnapshotMetadata, Started } from "../snapshot_metadata.ts";
import type { Ballot, Instance, Millis, NodeId } from "../ids.ts";
import type { Acknowledged, Beat, ConsistencyProbe, Named } from "../message.ts";
import { endOf } from "../position.ts";
import type { GroupSpec } from "../topology.ts";
import type { Abandoned } from "../view.ts";
import type { Group } from "./group.ts";

/**
 * Every member is probed this often, and with each heartbeat until it has received the first probe.
 */
const probeMs: Millis = 1_000;
/** Number of `start` entries in a probe. */
const startsNamed = 2;

/** A node's state, as in its heartbeats. */
interface Holding {
  readonly promised: Ballot;
  readonly logBallot: Ballot;
  readonly last: Instance;
  readonly decided: Instance;
}

export class History {
  readonly #group: Group;
  /** The decided prefix that each member reports. */
  readonly #decided = new Map<NodeId, Instance>();
  readonly #probed = new Map<NodeId, { readonly first: Millis; newest: Millis }>();
  /** Old entries read back from the journal for a probe, by recipient. */
  readonly #readBack = new Map<NodeId, { readonly instance: Instance; named: Named | null }>();
  /** Members whose decided entries differ from this node's. */
  readonly #divergent = new Set<NodeId>();
  /**
   * The highest acknowledgement that this node is known to have lost. It has already been handled.
   */
  #missing: Acknowledged = { ballot: 0, upTo: 0 };
  /** A node that is not one of the first acceptors votes. */
  #isFirstEpochOver = false;
  /** The member that last reported that it coordinates, even if it is foreign; 0 for none. */
  #coordinator: NodeId = 0;
  /**
   * The divergent acceptors form a quorum and the remaining ones do not, or all replicas are divergent. This node
   * takes no part in the group until it has installed one of their checkpoints.
   */
  isDiverged = false;
  /** Where this log parts from that of all replicas, while this node rolls back to theirs. */
  #adoptsFrom: Instance | null = null;
  /** A member shows a log that began after the end of this one, and shares no entry with it. */
  isBegunAgain = false;
  /** The decided entries that this incarnation rolled back last. */
  abandoned: Abandoned | null = null;

  constructor(group: Group) {
    this.#group = group;
  }

  get divergent(): readonly NodeId[] {
    return [...this.#divergent];
  }

  /** It names no more starts than a probe, so that probes find every contradiction that it shows. */
  get decidedEnd(): LogEnd {
    const { id, log, learner: { learned } } = this.#group;
    const { ballot = 0, stamp = 0 } = log.summary(learned) ?? {};
    return { group: id, snapshotMetadata: this.#fenced(learned, { ballot, stamp }) };
  }

  /**
   * Whether to ignore this member in the group, because the histories differ or it is a duplicate
   * node.
   */
  isForeign(node: NodeId): boolean {
    const { forced, context: { peers, now } } = this.#group;
    return this.isDiverged || this.#divergent.has(node) || forced.contested.has(node) ||
      peers.isDuplicate(node, now);
  }

  /** Whether the member sends beats of this group, whatever its history. */
  hears(node: NodeId): boolean {
    return this.#decided.has(node);
  }

  onBeat(
    from: NodeId,
    { decided, voting, coordinates }: Pick<Beat, "decided" | "voting" | "coordinates">,
  ): void {
    const { epochs, spec } = this.#group;
    this.#decided.set(from, decided);
    if (coordinates !== 0) this.#coordinator = from;
    else if (this.#coordinator === from) this.#coordinator = 0;
    this.#isFirstEpochOver ||= voting && epochs.number === 0 && !spec.acceptors.includes(from);
  }

  onNewIncarnation(of: NodeId): void {
    this.#decided.delete(of);
    this.#probed.delete(of);
    this.#divergent.delete(of);
    this.#group.forced.forget(of);
  }

  /** The probe for the next heartbeat to a member; null for none. */
  probeFor(to: NodeId): ConsistencyProbe | null {
    const { context: { now, peers }, learner, id } = this.#group;
    const decided = this.#decided.get(to);
    if (decided === undefined) return null;
    const probed = this.#probed.get(to);
    const isDuplicate = peers.isDuplicate(to, now);
    if (
      probed && now < probed.newest + probeMs && peers.sawUsAt(to) >= probed.first && !isDuplicate
    ) {
      return null;
    }
    if (probed) probed.newest = now;
    else this.#probed.set(to, { first: now, newest: now });
    const named = this.isDiverged ? null : this.#name(Math.min(learner.learned, decided), to);
    return { group: id, isDuplicate, named, acknowledged: learner.acknowledgedBy(to) };
  }

  onProbe(from: NodeId, { named, acknowledged }: ConsistencyProbe): void {
    // Only another member's checkpoint can repair this node.
    if (this.isDiverged) return this.#group.context.out.behind(this.#group.id);
    this.#checkAcknowledged(acknowledged);
    // A member that has rolled back reports an empty decided prefix, and no longer differs.
    if (this.#decided.get(from) === 0) this.#divergent.delete(from);
    if (named !== null) {
      this.isBegunAgain ||= this.#beganLater(named);
      this.#compare(named, (isSame) => isSame ? this.#divergent.delete(from) : this.#differs(from, named));
    }
    // Once the sender has trimmed its log, probes prove nothing more. The cluster may have removed acceptors since.
    if (this.#divergent.has(from) && this.#deciders() !== this.#group.spec) this.#differs(from);
  }

  /** A probe shows the beginning of a log only during its first two ballots. */
  #beganLater({ instance, ballot, stamp, started: [first] }: Named): boolean {
    const { log, learner, frontier: { started: [own] } } = this.#group;
    if (first?.instance !== 1 || instance > learner.learned || stamp <= log.topStamp) return false;
    return ballot === first.ballot || own?.instance === 1 && own.ballot !== first.ballot;
  }

  /**
   * Checks whether a peer knows of a vote or promise that this node's disk has lost. If so, there
   * may be more that no peer knows of.
   */
  #checkAcknowledged(acknowledged: Acknowledged): void {
    const { isAcceptor, voting, acceptor, log } = this.#group;
    const isNews = acknowledged.ballot > this.#missing.ballot ||
      acknowledged.ballot === this.#missing.ballot && acknowledged.upTo > this.#missing.upTo;
    const held = { promised: acceptor.promised, logBallot: log.ballot, last: log.last, decided: log.decided };
    if (!isAcceptor || !voting || !isNews || !exceeds(acknowledged, held)) return;
    MARK: mark?.("rejoin: a peer knows of a lost vote");
    this.#missing = acknowledged;
    this.#group.loseEnd();
  }

  /**
   * The highest ballot in which this node has lost a vote or a promise. It must not vote in that ballot
   * again, nor in a lower one.
   */
  get missingBallot(): Ballot {
    return this.#missing.ballot;
  }

  #differs(from: NodeId, named?: Named): void {
    const { rejoins, forced, replicas } = this.#group;
    const spec = this.#deciders();
    this.#divergent.add(from);
    this.#group.discardStateOf(from);
    const others =
      spec.acceptors.filter((node) =>
        this.#divergent.has(node) && !rejoins.isOutdated(node) && !forced.contested.has(node)
      ).length;
    // The divergent acceptors must form a quorum, and the remaining ones must not.
    const isOutvoted = others >= Math.max(spec.q2, spec.acceptors.length - spec.q2 + 1);
    const parting = named !== undefined && !this.isDiverged && replicas.areAllDivergent(from)
      ? this.#partingFrom(named)
      : null;
    if (parting !== null && this.#hasNoCommandFrom(parting)) {
      MARK: mark?.("recovery: no replica has the history of the acceptors");
      this.#adoptsFrom = parting;
      this.yieldTo(from);
    } else if (isOutvoted && (spec !== this.#group.spec || replicas.followQuorum)) this.yieldTo(from);
  }

  /** The first `start` that only one of the histories has; null if they may part before those that the probe names. */
  #partingFrom({ instance, started }: Pick<Named, "instance" | "started">): Instance | null {
    const [oldest] = started;
    const both = [...started, ...this.#group.frontier.started];
    const isShared = (start: Started): boolean => both.filter((one) => isSameStart(one, start)).length > 1;
    if (oldest === undefined || oldest.instance > 1 && !isShared(oldest)) return null;
    const unshared = both.filter((start) =>
      start.instance >= oldest.instance && start.instance <= instance && !isShared(start)
    );
    return unshared.length === 0 ? null : Math.min(...unshared.map((start) => start.instance));
  }

  /**
   * Whether nothing is lost without these entries. An undecided command counts, since a restart forgets decisions, and so does
   * an unknown entry that has left memory. A rollback must not undo an epoch either: the old acceptors drop their logs.
   */
  #hasNoCommandFrom(first: Instance): boolean {
    const { log, frontier } = this.#group;
    for (let instance = first; instance <= log.last; instance++) {
      const kind = log.get(instance)?.kind;
      if (kind === "batch" || kind === "epoch") return false;
      if (kind === undefined && !frontier.started.some((start) => start.instance === instance)) return false;
    }
    return true;
  }

  /** This node has diverged from all replicas, so any of their checkpoints will do. They may write no newer one for long. */
  get isAdopting(): boolean {
    return this.#adoptsFrom !== null;
  }

  /** This member's history takes precedence, so this node rolls back. */
  yieldTo(node: NodeId): void {
    if (this.isDiverged) return;
    const { context, id } = this.#group;
    this.#divergent.add(node);
    MARK: mark?.("recovery: a log has diverged from the quorum");
    this.isDiverged = true;
    this.#group.markDiverged();
    context.out.diverged(id);
    context.out.behind(id);
  }

  /**
   * The acceptors whose log takes precedence. If the cluster has removed a quorum of those that
   * this node knows, it has continued with others, in an epoch that a diverged log will never
   * reach. The same holds after a forced epoch, and if the first acceptors lost their disks and began
   * the group again. tests/model shows the run that each case prevents.
   */
  #deciders(): Pick<GroupSpec, "acceptors" | "q2"> {
    const { spec, epochs: { wanted, number }, context: { topology } } = this.#group;
    const survivor = this.divergent.find((node) => this.#group.forced.prevails(node));
    MARK: mark?.("recovery: a forced epoch prevails over the old quorum", survivor !== undefined);
    if (survivor !== undefined) return { acceptors: [survivor], q2: 1 };
    if (wanted === null) return spec;
    // The old directories of a quorum have returned after a recovery, so the recovered log takes precedence.
    const { rejoins, context: { self } } = this.#group;
    const current = spec.acceptors.filter((node) => node !== self && !rejoins.isOutdated(node));
    if (rejoins.isSuperseded && current.length < Math.max(spec.q1, spec.q2)) {
      const recovered = this.divergent.find((node) => !rejoins.isOutdated(node));
      if (recovered !== undefined) return { acceptors: [recovered], q2: 1 };
    }
    const isMember = (node: NodeId): boolean => topology.nodes.some(({ id }) => id === node);
    const isReplaced = number < (spec.forcedEpoch ?? 0);
    if (!isReplaced && spec.acceptors.filter(isMember).length >= Math.max(spec.q1, spec.q2)) {
      return number === 0 && this.#isFirstEpochOver ? wanted : spec;
    }
    // After a recovery, one survivor votes alone until the wanted acceptors have its log. This node may be one of them.
    return isMember(this.#coordinator) && this.#divergent.has(this.#coordinator)
      ? { acceptors: [this.#coordinator], q2: 1 }
      : wanted;
  }

  /**
   * Records the rollback when this node resumes from a peer's checkpoint. What only this node had
   * decided is lost.
   */
  giveUp(theirs: SnapshotMetadata): void {
    MARK: mark?.("recovery: a diverged log is rolled back");
    const { log, id, context } = this.#group;
    const first = this.#adoptsFrom ?? this.#earliestLost(theirs);
    const before = log.summary(first - 1) ?? log.indexedSummary(first);
    const end = log.summary(log.decided)!;
    const { order } = context.topology;
    this.abandoned = {
      number: (this.abandoned?.number ?? 0) + 1,
      behind: endOf(order, id, before),
      upTo: endOf(order, id, end),
      entries: log.decided - first + 1,
      commands: end.slots - before.slots,
    };
    this.isDiverged = this.isBegunAgain = false;
    this.#adoptsFrom = null;
    this.#divergent.clear();
    this.#probed.clear();
    this.#readBack.clear();
  }

  /** The first entry that may differ. Both sides remember only their newest starts, so it may be the first of all. */
  #earliestLost({ instance, started }: SnapshotMetadata): Instance {
    const { log, frontier: { started: own } } = this.#group;
    const upTo = Math.min(instance, log.decided);
    const theirs = started.filter((start) =>
      start.instance >= (own[0]?.instance ?? 0) && start.instance <= upTo
    );
    if (!own.some((start) => theirs[0] !== undefined && isSameStart(start, theirs[0]))) return 1;
    // If all starts are the same, a quorum has lost the last ballot and begun it again.
    return this.#partingFrom({ instance: upTo, started: theirs }) ?? theirs.at(-1)!.instance;
  }

  /**
   * Identifies a decided entry. Returns null if there is none, or while the entry is being read
   * back.
   */
  #name(instance: Instance, forNode: NodeId): Named | null {
    if (instance === 0) return null;
    const summary = this.#group.log.summary(instance);
    if (summary) return this.#fenced(instance, summary);
    // Of the trimmed part, only the `start` entries are still known.
    if (instance <= this.#group.log.trimmed) return this.#fenced(instance, { ballot: 0, stamp: 0 });
    const known = this.#readBack.get(forNode);
    if (known?.instance === instance) return known.named;
    const asked: { readonly instance: Instance; named: Named | null } = { instance, named: null };
    this.#readBack.set(forNode, asked);
    this.#read(
      instance,
      (entry) => asked.named = this.#fenced(instance, { ballot: entry.ballot, stamp: topOf(entry) }),
    );
    return null;
  }

  #fenced(instance: Instance, { ballot, stamp }: Pick<Named, "ballot" | "stamp">): Named {
    const started = this.#group.frontier.started.filter((start) => start.instance <= instance).slice(
      -startsNamed,
    );
    return { instance, ballot, stamp, started };
  }

  #compare(named: Named, then: (isSame: boolean) => void): void {
    const { log, learner } = this.#group;
    // The sender knows the entry from an earlier incarnation of this node, or it is still in
    // flight.
    if (named.instance > learner.learned) return;
    const isSame = this.sharesHistory(named);
    if (isSame !== undefined) return then(isSame);
    if (named.ballot === 0 || named.instance <= log.trimmed) return;
    this.#read(
      named.instance,
      (entry) => then(entry.ballot === named.ballot && topOf(entry) === named.stamp),
    );
  }

  #read(instance: Instance, then: (entry: Entry) => void): void {
    const { context, id } = this.#group;
    context.reads.ask(id, instance, instance, 1, ([entry]) => {
      if (entry?.instance === instance && !this.isDiverged) then(entry);
    });
  }

  /**
   * Whether a log decided up to this entry matches ours as far as both extend; undefined if
   * unknown. Where two histories diverge, one has a `start` that the other lacks, but the same
   * entries may follow in both.
   */
  sharesHistory({ instance, ballot, stamp, started }: Named): boolean | undefined {
    const { log, learner, frontier } = this.#group;
    const upTo = Math.min(instance, learner.learned);
    const theirs = started.filter((start) => start.instance <= upTo);
    const ours = frontier.started.filter((start) => start.instance <= upTo);
    const shared = Math.min(theirs.length, ours.length);
    for (let back = 1; back <= shared; back++) {
      if (!isSameStart(theirs.at(-back)!, ours.at(-back)!)) return false;
    }
    // Nodes that have lost a ballot may begin it again at the same instance, so only entries prove
    // that two logs match.
    if (instance > learner.learned || ballot === 0) return undefined;
    const summary = log.summary(instance);
    return summary && summary.ballot === ballot && summary.stamp === stamp;
  }
}

/** Whether a node has lost state, given what it once acknowledged and what it holds now. */
function exceeds({ ballot, upTo }: Acknowledged, { promised, logBallot, last, decided }: Holding): boolean {
  return ballot > promised || ballot === promised && upTo > (logBallot === ballot ? last : decided);
}

function isSameStart(a: Started, b: Started): boolean {
  return a.ballot === b.ballot && a.instance === b.instance;
}

function topOf({ stamp, count }: Entry): number {
  return stamp + count - 1;
}
