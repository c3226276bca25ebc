/**
 * Sends the watchers of one stream their events. A watcher is in step while the node's feed serves it. It is behind if it
 * starts in the past, or if the stream was full when the feed had an event for it. The stream reads the history for those,
 * as fast as its client reads, until they have had the last event that the feed skipped.
 */
import { roomOf, type StreamRoom, unreservedBytes } from "../../../../services/call/memory/stream_room.ts";
import { hasCode } from "../../../util/errors.ts";
import type { Encodable } from "../protobuf.ts";
import type { Duplex, Facade } from "./call.ts";
import type * as m from "./messages.ts";
import { type Fed, type Follower, linearizableSnapshot, WatchFeed } from "./watch_feed.ts";
import { WatcherIndex } from "./watch_index.ts";
import { type Batch, covers, type Event, EventReader, latest, type Mark } from "./watch_reader.ts";

export type Stream = Duplex<m.WatchRequest, Encodable<m.WatchResponse>>;

export interface Watcher extends Fed {
  readonly id: bigint;
  /** The first revision that the client wants. */
  readonly start: number;
  /** The types of events that it does not want. */
  readonly filters: readonly number[] | null;
  readonly takesFragments: boolean;
  /** Releases its admission. */
  readonly leave: () => void;
  /** All events up to here have been sent. While it is in step, so have those up to the feed's mark. */
  reached: Mark;
  /** The last events that the feed has not sent to it; null while it is in step. */
  missed: Mark | null;
  /** It has been sent no event since the last period of progress notifications began. */
  isQuiet: boolean;
}

const fragmentBytes = 1.5 * 2 ** 20;
/** A stream is full when this much waits in it. The lower bound applies while all streams together hold too much. */
const unsentBytesMax = 1 << 20;
const unsentBytesMin = 16 << 10;
/** What a message costs in memory, besides its events. */
const messageBytes = 128;

export class Delivery implements Follower<Watcher> {
  readonly feed: WatchFeed;
  readonly watchers = new Map<bigint, Watcher>();
  readonly fail: (error: unknown) => void;
  readonly #facade: Facade;
  readonly #stream: Stream;
  readonly #onRemoved: (watcher: Watcher) => void;
  readonly #room: StreamRoom | undefined;
  #unsentBytes = 0;
  /** The part of that which is not in large events, which streams share. */
  #smallBytes = 0;
  /** The messages that will be written together. */
  #unsent = { written: Promise.resolve(), bytes: 0, smallBytes: 0, releases: [] as (() => void)[] };
  /** The watchers that are behind, and wait for the next round of catching up. */
  #waiting = new Set<Watcher>();
  /** The latest `missed` of any watcher. */
  #missed: Mark | null = null;
  /** The latest `reached` of any watcher, which may be ahead of the feed. */
  #furthest: Mark | null = null;
  #catchingUp: Promise<void> | null = null;
  #reader: EventReader | null = null;

  constructor(
    facade: Facade,
    stream: Stream,
    { fail, onRemoved }: { fail(error: unknown): void; onRemoved(watcher: Watcher): void },
  ) {
    this.feed = WatchFeed.of(facade);
    this.fail = fail;
    this.#facade = facade;
    this.#stream = stream;
    this.#onRemoved = onRemoved;
    this.#room = roomOf(stream.signal);
  }

  get isFull(): boolean {
    return this.#unsentBytes > (this.#room?.isShort ? unsentBytesMin : unsentBytesMax);
  }

  /** Resolves once everything so far has been written. */
  get written(): Promise<void> {
    return this.#unsent.written;
  }

  send(revision: number, response: Encodable<m.WatchResponse>): void {
    this.#send({ header: this.#facade.header(revision), ...response }, messageBytes);
  }

  add(watcher: Watcher, now: Mark): void {
    this.watchers.set(watcher.id, watcher);
    this.feed.add(watcher, now);
    this.#advance(watcher, watcher.reached);
    const seen = this.feed.seen!;
    if (!covers(watcher.reached, seen)) this.#leaveBehind(watcher, seen);
  }

  cancel(
    watcher: Watcher,
    why: Pick<Encodable<m.WatchResponse>, "compact_revision" | "cancel_reason">,
  ): void {
    this.send(this.#reachedBy(watcher).revision, { watch_id: watcher.id, canceled: true, ...why });
    this.#remove(watcher);
  }

  close(): void {
    for (const watcher of this.watchers.values()) this.#remove(watcher);
    this.#reader?.stop();
  }

  offer(watcher: Watcher, batch: Batch, events: readonly Event[]): void {
    if (batch.position <= watcher.reached.position) return;
    if (watcher.missed === null && !this.isFull && this.#fit(events)) this.#deliver(watcher, batch, events);
    else this.skip(watcher, { position: batch.position, revision: batch.revision });
  }

  /** Its client may have seen writes that a recovery has lost, or wait for one of their revisions. */
  jump(watcher: Watcher, revision: number): void {
    const isOlder = this.#isOpen(watcher) && watcher.reached.revision < revision;
    if (isOlder) this.cancel(watcher, { compact_revision: revision + 1 });
  }

  skip(watcher: Watcher, to: Mark): void {
    watcher.reached = this.#reachedBy(watcher);
    this.#leaveBehind(watcher, to);
  }

  /**
   * Calls back, with a revision from `now` on, at a moment when every watcher has been sent its events up to that revision,
   * and no later one.
   */
  async whenAligned(now: Mark, callback: (revision: number) => void): Promise<void> {
    for (;;) {
      const wanted = latest(now, this.#furthest ?? now);
      if (this.watchers.size === 0) return callback(wanted.revision);
      const fed = this.feed.reached!;
      if (this.#catchingUp === null && covers(fed, wanted)) return callback(fed.revision);
      await (this.#catchingUp ?? this.feed.reach(wanted));
    }
  }

  #reachedBy({ reached, missed }: Watcher): Mark {
    return missed === null ? latest(reached, this.feed.reached!) : reached;
  }

  /** Whether the node has room to keep these for this stream. If not, it reads them from the history in its turn. */
  #fit(events: readonly Event[]): boolean {
    for (const event of events) {
      if (event.bytes > unreservedBytes && this.#room?.fits(event, heldBytesOf(event)) === false) {
        return false;
      }
    }
    return true;
  }

  #isOpen(watcher: Watcher): boolean {
    return this.watchers.get(watcher.id) === watcher;
  }

  #remove(watcher: Watcher): void {
    this.watchers.delete(watcher.id);
    this.#waiting.delete(watcher);
    this.feed.remove(watcher);
    watcher.leave();
    this.#onRemoved(watcher);
  }

  #advance(watcher: Watcher, mark: Mark): void {
    watcher.reached = latest(watcher.reached, mark);
    this.#furthest = latest(this.#furthest ?? mark, mark);
  }

  #leaveBehind(watcher: Watcher, missed: Mark): void {
    if (watcher.missed === null) this.#waiting.add(watcher);
    watcher.missed = latest(watcher.missed ?? missed, missed);
    this.#missed = latest(this.#missed ?? missed, missed);
    this.#catchingUp ??= this.#catchUp().catch(this.fail);
  }

  async #catchUp(): Promise<void> {
    // Other watchers are about to fall behind too, and the history is not read for a client that does not read.
    await this.written;
    while (this.#waiting.size > 0) {
      const round = [...this.#waiting];
      this.#waiting = new Set();
      await this.#readFor(round);
      for (const watcher of round) {
        if (this.#isOpen(watcher) && watcher.missed !== null) this.#waiting.add(watcher);
      }
    }
    this.#catchingUp = null;
  }

  /** One read of the history serves them all, so it covers all their ranges, and starts with the one furthest behind. */
  async #readFor(round: readonly Watcher[]): Promise<void> {
    const index = new WatcherIndex<Watcher>(), target = this.#missed!;
    let { from, to, reached } = round[0]!;
    for (const watcher of round) {
      index.add(watcher);
      if (watcher.from < from) from = watcher.from;
      if (watcher.to > to) to = watcher.to;
      if (watcher.reached.position < reached.position) reached = watcher.reached;
    }
    const reader = this.#reader = new EventReader(this.#facade, { from, to }, index, reached, this.#room);
    try {
      for (;;) {
        while (this.isFull) await this.written;
        for (const batch of await reader.take()) {
          reached = { position: batch.position, revision: batch.revision };
          for (const [watchers, events] of index.match(batch.events)) {
            for (const watcher of watchers) {
              while (this.isFull) await this.written;
              if (!this.#isOpen(watcher) || batch.position <= watcher.reached.position) continue;
              this.#deliver(watcher, batch, events);
              this.#advance(watcher, reached);
            }
          }
        }
        if (covers(reached, this.#waiting.size > 0 ? target : this.#missed!)) break;
        // The event that was missed last may be for none of these watchers.
        reader.requestProgress();
      }
    } catch (error) {
      if (!hasCode(error, "compacted")) throw error;
      const resumeAt = await this.#stream.patiently(async () =>
        await this.#facade.revisions.resumeAt(error) ??
          (await linearizableSnapshot(this.#facade).header()).revision
      );
      // Those that are further on try again.
      const { oldest } = error.facts;
      for (const watcher of round) {
        this.#advance(watcher, reached);
        const { position } = watcher.reached;
        const isLost = position === reached.position || typeof oldest === "string" && position < oldest;
        if (isLost && this.#isOpen(watcher)) this.cancel(watcher, { compact_revision: resumeAt });
      }
      return;
    } finally {
      reader.stop();
      // It may have read an event that no watcher wants.
      this.#room?.reserve(0);
    }
    for (const watcher of round) {
      this.#advance(watcher, reached);
      if (covers(watcher.reached, watcher.missed!)) watcher.missed = null;
    }
  }

  /** Sends all messages of the revision before it returns, so that nothing gets between them. */
  #deliver(watcher: Watcher, { revision }: Batch, events: readonly Event[]): void {
    const { id: watch_id, filters } = watcher;
    if (filters !== null) events = events.filter(({ type }) => !filters.includes(type));
    if (events.length === 0 || revision < watcher.start) return;
    if (watcher.wantsPrevious) {
      const all = events.map(({ withPrevious }) => withPrevious);
      const compact_revision = all.find((one) => typeof one === "number");
      // Kubernetes cannot do without the previous value.
      if (compact_revision !== undefined) return this.cancel(watcher, { compact_revision });
      events = all as Event[];
    }
    watcher.isQuiet = false;
    const header = this.#facade.header(revision);
    let from = 0, bytes = 0;
    for (let at = 0; at < events.length; bytes += events[at++]!.bytes) {
      if (!watcher.takesFragments || at === from || bytes + events[at]!.bytes <= fragmentBytes) continue;
      const fragment = events.slice(from, at);
      this.#send({ header, watch_id, fragment: true, events: fragment }, bytes, fragment);
      [from, bytes] = [at, 0];
    }
    if (from > 0) events = events.slice(from);
    this.#send({ header, watch_id, events }, bytes, events);
  }

  #send(response: Encodable<m.WatchResponse>, bytes: number, events: readonly Event[] = []): void {
    const written = this.#stream.send(response);
    if (written !== this.#unsent.written) {
      const unsent = this.#unsent = { written, bytes: 0, smallBytes: 0, releases: [] as (() => void)[] };
      written.catch(this.fail);
      const release = (): void => {
        this.#unsentBytes -= unsent.bytes;
        this.#room?.count(this.#smallBytes -= unsent.smallBytes);
        for (const release of unsent.releases.splice(0)) release();
      };
      written.then(release, release);
    }
    this.#unsent.bytes += bytes;
    this.#unsentBytes += bytes;
    if (this.#room === undefined) return;
    for (const event of events) {
      if (event.bytes <= unreservedBytes) continue;
      this.#unsent.releases.push(this.#room.hold(event, heldBytesOf(event)));
      bytes -= event.bytes;
    }
    this.#unsent.smallBytes += bytes;
    this.#room.count(this.#smallBytes += bytes);
  }
}

/** An event keeps its encoding. */
function heldBytesOf({ bytes }: Event): number {
  return 2 * bytes;
}
