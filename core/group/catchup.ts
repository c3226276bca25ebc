/**
 * Fetches entries that this node has missed. Heartbeats show the other members' progress, and a
 * member that stays behind fetches from one of them in chunks. Each fetch acknowledges the chunks
 * before it, and on a long path lets feeds.ts send several more.
 */
import type { Entry } from "../entry.ts";
import type { Instance, Millis, NodeId } from "../ids.ts";
import type { Beat, Entries, Fetch } from "../message.ts";
import { feedBytesMax, Feeds } from "./feeds.ts";
import type { Group } from "./group.ts";
import { mark } from "../mark.ts";

/**
 * A member without progress for this long needs a checkpoint, even if a peer may still have the
 * entries.
 */
const noProgressMs = 5_000;
/** One more chunk may be in flight for each such part of the round trip. With chunks of 1 MiB, that fills a gigabit. */
const chunkMs = 8;
const backOffMax = 4;

interface Asked {
  readonly node: NodeId;
  readonly from: Instance;
  readonly at: Millis;
  /** How many chunks may be in flight. */
  readonly chunks: number;
}

export class CatchUp {
  readonly #group: Group;
  readonly #feeds: Feeds;
  /** The fetch that has not been answered yet. */
  #asked: Asked | null = null;
  /** Multiplies the timeout. Otherwise repeated fetches would fill a slow path with copies of one chunk. */
  #backOff = 1;
  /** Since when the log has ended at the same instance while others had more, and that instance. */
  #behindSince: Millis = Infinity;
  #behindAt: Instance = 0;

  constructor(group: Group) {
    this.#group = group;
    this.#feeds = new Feeds(group);
  }

  /**
   * When the fetch times out. Uses the current round-trip time: none may have been measured when it
   * was sent.
   */
  get wakeAt(): Millis {
    return this.#asked ? this.#asked.at + this.#backOff * this.#timeoutMs(this.#asked.node) : Infinity;
  }

  #timeoutMs(node: NodeId): Millis {
    const { limits, peers } = this.#group.context;
    return limits.resendMs + 2 * peers.rttMs(node);
  }

  wake(): void {
    if (this.#group.context.now < this.wakeAt) return;
    this.#asked = null;
    this.#backOff = Math.min(backOffMax, 2 * this.#backOff);
  }

  /** Fetches from the sender of the beat if it is ahead of this node, and stays so. */
  compare(from: NodeId, beat: Beat): void {
    const { log, context, acceptor } = this.#group;
    if (this.#group.isFull) return;
    const ahead = beat.logBallot === log.ballot
      ? beat.last > log.last || (beat.decided > log.decided && beat.promised !== beat.logBallot)
      : beat.decided > log.decided || (beat.logBallot > log.ballot && beat.logBallot >= acceptor.promised);
    if (!ahead) {
      if (beat.coordinates !== 0) this.#behindSince = Infinity;
      return;
    }
    if (this.#behindSince === Infinity || log.last !== this.#behindAt) {
      this.#behindSince = context.now;
      this.#behindAt = log.last;
    }
    // The sender has trimmed the next entry. If no other member has it either, a checkpoint is
    // required.
    if (beat.trimmed > log.decided) {
      if (this.isUnobtainable(log.decided + 1, this.#behindSince)) context.out.behind(this.#group.id);
      return;
    }
    // The timeout can be long: a partition inflates the round-trip time, and a dead peer's is never corrected.
    if (this.#asked && context.now > context.peers.overdueAt(this.#asked.node)) this.#asked = null;
    // A peer that does not receive our messages would not get the request.
    if (this.#asked || context.peers.deaf(from, context.now)) return;
    // The entries may be in flight, so wait briefly unless the gap is wide.
    const wide = beat.decided > log.decided + context.limits.windowEntries;
    const graceMs = 2 * context.limits.heartbeatMs + context.peers.rttMs(from);
    if (wide || context.now >= this.#behindSince + graceMs) this.fetchFrom(from);
  }

  /** Whether a replica that has waited for this entry since `since` needs a checkpoint instead. */
  isUnobtainable(instance: Instance, since: Millis): boolean {
    return !this.#isAvailable(instance) || this.#group.context.now > since + noProgressMs;
  }

  /** Whether a member that can be reached still has this entry, and knows that it is decided. */
  #isAvailable(instance: Instance): boolean {
    return this.#someMember((beat) => beat.trimmed < instance && beat.decided >= instance);
  }

  /**
   * Whether the last beat of some member satisfies the condition. Considers only members connected
   * in both directions.
   */
  #someMember(condition: (beat: Beat) => boolean): boolean {
    const { spec, context: { peers, now } } = this.#group;
    return spec.members.some((node) => {
      const beat = this.#group.beatOf(node);
      return beat !== null && condition(beat) && !peers.suspected(node, now) && !peers.deaf(node, now);
    });
  }

  /**
   * Whether this node has trimmed entries that the other one lacks. They are in the checkpoints of
   * a majority, and the other node must install one before it can coordinate.
   */
  needsCheckpoint(node: NodeId): boolean {
    return (this.#group.beatOf(node)?.decided ?? Infinity) < this.#group.log.trimmed;
  }

  /**
   * Whether this node lacks entries that no member still has. Non-voting members are not considered
   * ahead, because they wait for a coordinator regardless of their logs.
   */
  get isStranded(): boolean {
    const { log } = this.#group;
    return this.#someMember((beat) => beat.voting && beat.decided > log.decided) &&
      !this.#isAvailable(log.decided + 1);
  }

  /**
   * Whether a member that can be reached knows entries after `above` to be decided, and still has
   * all that this node lacks.
   */
  isDecidedElsewhere(above: Instance): boolean {
    const { log } = this.#group;
    return this.#someMember((beat) => beat.decided > above && beat.trimmed <= log.decided);
  }

  fetchFrom(node: NodeId): void {
    if (this.#asked || node === this.#group.context.self) return;
    this.#ask(node, this.#group.acceptor.firstMissing(this.#group.beatOf(node)?.logBallot ?? 0), 1);
  }

  #ask(node: NodeId, from: Instance, chunks: number): void {
    const { context, id } = this.#group;
    this.#asked = { node, from, at: context.now, chunks };
    context.out.send([node], {
      kind: "fetch",
      group: id,
      from,
      bytesMax: chunks * context.limits.fetchBytes,
    });
  }

  onFetch(from: NodeId, message: Fetch): void {
    this.#feeds.onFetch(from, message);
  }

  onEntries(from: NodeId, message: Entries): void {
    const { acceptor, log, election } = this.#group;
    const asked = this.#asked?.node === from ? this.#asked : null;
    if (asked) this.#asked = null;
    if (
      message.ballot >= acceptor.promised && !acceptor.continues(message.ballot, message.base, message.start)
    ) return;
    this.#learnDecided(message);
    if (message.ballot !== 0 && message.ballot >= acceptor.promised && message.ballot >= log.ballot) {
      for (const entry of message.entries) {
        if (entry.instance <= log.decided) continue;
        // This cannot be the ballot that this node is about to begin: no node has its log before
        // this one leads.
        acceptor.accept(message.ballot, message.base, message.start, entry);
      }
      acceptor.follow(message.ballot, message.base, message.start);
    }
    if (message.ballot !== 0 && message.ballot === log.ballot && message.decided > log.decided) {
      acceptor.conclude(message.promised);
      this.#group.advance(message.decided);
    }
    election.onEntries(from, message);
    const next = acceptor.firstMissing(message.ballot);
    if (asked) this.#proceed(asked, message, next);
    // A change of the configuration should not speed up the heartbeats of every region.
    if (!this.#group.shape.isFollower) this.#group.activate();
  }

  /** Asks for more without waiting for a heartbeat. `next`: the first entry that is still missing. */
  #proceed(asked: Asked, { entries, last }: Entries, next: Instance): void {
    const { context: { now, limits, peers }, election } = this.#group;
    // After a timeout, the late response may overlap the wanted one. If both led to a fetch, every chunk would arrive twice.
    const isRepeated = !election.isCandidate &&
      (entries.at(asked.chunks === 1 ? 0 : -1)?.instance ?? Infinity) < asked.from;
    if (next > last) this.#backOff = 1;
    else if (isRepeated) this.#asked = { ...asked, at: now };
    else if (next > asked.from) {
      if (now - asked.at < this.#timeoutMs(asked.node)) this.#backOff = Math.max(1, this.#backOff / 2);
      const useful = Math.min(
        1 + peers.rttMs(asked.node) / chunkMs,
        feedBytesMax(limits) / limits.fetchBytes,
      );
      // A candidate's own fetches would restart the feed, and repeat the whole window each time.
      const chunks = election.isCandidate ? 1 : Math.max(1, Math.min(asked.chunks + 1, Math.floor(useful)));
      this.#ask(asked.node, next, chunks);
    }
  }

  /** Learns the decided entries of a message, whatever ballot they come from. */
  #learnDecided(message: Entries): void {
    const { log, acceptor } = this.#group;
    let known = log.decided;
    let fresh: Entry[] | null = null;
    for (const entry of message.entries) {
      if (entry.instance > message.decided) break;
      if (entry.instance <= log.decided) continue;
      if (entry.instance !== known + (fresh?.length ?? 0) + 1) return;
      if (!fresh && log.get(entry.instance)?.ballot === entry.ballot) known = entry.instance;
      else (fresh ??= []).push(entry);
    }
    if (known > log.decided) {
      acceptor.conclude(message.promised);
      // This may have installed a buffered ballot and decided more, so check the remaining entries
      // again.
      this.#group.advance(known);
      MARK: mark?.("catch-up: a decision installs a buffered ballot", fresh !== null && log.decided > known);
      if (fresh) this.#learnDecided(message);
    } else if (fresh && this.#group.hasRoom && log.fits(known, fresh)) {
      acceptor.learn(message.promised, known, fresh);
      // A coordinator has all decided entries, unless its quorum's disks had lost some. They have replaced its ballot's log.
      this.#group.stepAside();
    }
  }
}
