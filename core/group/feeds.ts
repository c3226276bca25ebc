/**
 * Serves fetches, from memory or from the journal. A fetch for at most one chunk gets one response. A fetch for more
 * opens a sliding window: it acknowledges everything before `from`, and lets `bytesMax` be in flight from there.
 */
import { type Entry, entryBytes } from "../entry.ts";
import type { Instance, NodeId } from "../ids.ts";
import type { Limits } from "../limits.ts";
import type { Fetch } from "../message.ts";
import type { Group } from "./group.ts";

/** What is being sent to one peer. */
interface Feed {
  /** The peer's latest fetch. */
  asked: Fetch;
  /** The first entry that has not been sent. */
  next: Instance;
  /** The chunks in flight, oldest first. */
  chunks: { readonly last: Instance; readonly bytes: number }[];
  isReading: boolean;
}

/** Twice what the group can decide in a round trip, so that a replica gains on any load. */
export function feedBytesMax({ windowBytes }: Limits): number {
  return 2 * windowBytes;
}

export class Feeds {
  readonly #group: Group;
  readonly #feeds = new Map<NodeId, Feed>();

  constructor(group: Group) {
    this.#group = group;
  }

  onFetch(peer: NodeId, asked: Fetch): void {
    const { log, context } = this.#group;
    const { from } = asked;
    let feed = this.#feeds.get(peer);
    // After a timeout the peer asks for one chunk. What was in flight may then be lost.
    if (feed === undefined || asked.bytesMax <= context.limits.fetchBytes) {
      feed = { asked, next: from, chunks: [], isReading: false };
      this.#feeds.set(peer, feed);
    } else if (from <= feed.asked.from) {
      // The link has duplicated or delayed this fetch.
      return;
    }
    feed.asked = asked;
    feed.next = Math.max(feed.next, from);
    feed.chunks = feed.chunks.filter(({ last }) => last >= from);
    if (from > log.last || from <= log.trimmed) this.#send(peer, []);
    else this.#fill(peer, feed);
  }

  #fill(peer: NodeId, feed: Feed): void {
    const { log, context: { limits, reads }, id, trimmer } = this.#group;
    const bytesMax = Math.min(feed.asked.bytesMax, limits.fetchBytes);
    const sendChunk = (entries: readonly Entry[]): void => {
      const last = entries.at(-1)!.instance;
      feed.chunks.push({ last, bytes: entries.reduce((sum, entry) => sum + entryBytes(entry), 0) });
      feed.next = Math.max(feed.next, last + 1);
      this.#send(peer, entries);
    };
    while (!feed.isReading && feed.next > log.trimmed && feed.next <= log.last && this.#hasRoom(feed)) {
      const from = feed.next;
      if (from >= log.first) {
        sendChunk(this.#inMemory(from, bytesMax));
        continue;
      }
      feed.isReading = true;
      // Entries that have left memory are decided, so the journal's result stays valid however late it arrives.
      reads.ask(id, from, log.first - 1, bytesMax, (entries) => {
        feed.isReading = false;
        if (entries.length === 0) {
          trimmer.giveUp(from);
          return this.#send(peer, entries);
        }
        sendChunk(entries);
        if (this.#feeds.get(peer) === feed) this.#fill(peer, feed);
      });
    }
  }

  #hasRoom({ asked, chunks }: Feed): boolean {
    const { limits } = this.#group.context;
    const sent = chunks.reduce((sum, { bytes }) => sum + bytes, 0);
    return chunks.length === 0 ||
      asked.bytesMax > limits.fetchBytes &&
        sent + limits.fetchBytes <= Math.min(asked.bytesMax, feedBytesMax(limits));
  }

  #inMemory(from: Instance, bytesMax: number): Entry[] {
    const { log } = this.#group;
    const entries: Entry[] = [];
    let bytes = 0;
    for (let instance = from; instance <= log.last; instance++) {
      const entry = log.get(instance)!;
      bytes += entryBytes(entry);
      if (entries.length > 0 && bytes > bytesMax) break;
      entries.push(entry);
    }
    return entries;
  }

  #send(to: NodeId, entries: readonly Entry[]): void {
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
}
