/**
 * Fetches entries that this node has missed. Heartbeats show the other members' progress, and a
 * member that stays behind fetches from one of them in chunks. Also serves such fetches, from
 * memory or from the journal.
 */
import { type Entry, entryBytes } from "../entry.ts";
import type { Instance, Millis, NodeId } from "../ids.ts";
import type { Beat, Entries, Fetch } from "../message.ts";
import type { Group } from "./group.ts";

/**
 * A member without progress for this long needs a checkpoint, even if a peer may still have the
 * entries.
 */
const noProgressMs = 5_000;

export class CatchUp {
  readonly #group: Group;
  /** The fetch that has not been answered yet. */
  #asked: { readonly node: NodeId; readonly from: Instance; readonly at: Millis } | null = null;
  /** Since when the log has ended at the same instance while others had more, and that instance. */
  #behindSince: Millis = Infinity;
  #behindAt: Instance = 0;

  constructor(group: Group) {
    this.#group = group;
  }

  /**
   * When the fetch times out. Uses the current round-trip time: none may have been measured when it
   * was sent.
   */
  get wakeAt(): Millis {
    if (!this.#asked) return Infinity;
    const { limits, peers } = this.#group.context;
    return this.#asked.at + limits.resendMs + 2 * peers.rttMs(this.#asked.node);
  }

  wake(): void {
    if (this.#group.context.now >= this.wakeAt) this.#asked = null;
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
    this.#ask(node, this.#group.acceptor.firstMissing(this.#group.beatOf(node)?.logBallot ?? 0));
  }

  #ask(node: NodeId, from: Instance): void {
    const { context, id } = this.#group;
    this.#asked = { node, from, at: context.now };
    context.out.send([node], { kind: "fetch", group: id, from, bytesMax: context.limits.fetchBytes });
  }

  onFetch(from: NodeId, message: Fetch): void {
    const { log, context, id } = this.#group;
    if (message.from > log.last || message.from <= log.trimmed) return this.#answer(from, []);
    const bytesMax = Math.min(message.bytesMax, context.limits.fetchBytes);
    if (message.from >= log.first) {
      const entries: Entry[] = [];
      let bytes = 0;
      for (let instance = message.from; instance <= log.last; instance++) {
        const entry = log.get(instance)!;
        bytes += entryBytes(entry);
        if (entries.length > 0 && bytes > bytesMax) break;
        entries.push(entry);
      }
      return this.#answer(from, entries);
    }
    // Entries that have left memory are decided, so the journal's result stays valid however late it arrives.
    context.reads.ask(id, message.from, log.first - 1, bytesMax, (entries) => {
      if (entries.length === 0) this.#group.trimmer.giveUp(message.from);
      this.#answer(from, entries);
    });
  }

  #answer(to: NodeId, entries: readonly Entry[]): void {
    const { log, context, acceptor, id } = this.#group;
    context.out.send([to], {
      kind: "entries",
      group: id,
      promised: acceptor.promised,
      ballot: log.ballot,
      base: log.base,
      start: log.start,
      last: log.last,
      decided: log.decided,
      entries,
    });
  }

  onEntries(from: NodeId, message: Entries): void {
    const { acceptor, log, context, election } = this.#group;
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
    // Asks for the next chunk without waiting for a heartbeat.
    if (asked && next > asked.from && next <= message.last) this.#ask(from, next);
    // A change of the configuration should not speed up the heartbeats of every region.
    if (!this.#group.shape.isFollower) context.activeUntil = context.now + context.limits.activeMs;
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
      if (fresh) this.#learnDecided(message);
    } else if (fresh && !this.#group.isFull && log.fits(known, fresh)) {
      acceptor.learn(message.promised, known, fresh);
    }
  }
}
