/** Reads the events of etcd's keys in order, through outages, for any number of watchers. */
import type { Change, Version, Watch } from "../../../../services/api.ts";
import { sleep } from "../../../../services/call/activities.ts";
import { binaryBytes, binaryString } from "../../../../services/memory/bytes.ts";
import { setRoom, type StreamRoom } from "../../../../services/call/memory/stream_room.ts";
import { hasCode } from "../../../util/errors.ts";
import { SharedEvent } from "../../shared_event.ts";
import type { Encodable } from "../protobuf.ts";
import { whenAvailable } from "../waiting.ts";
import type { Facade } from "./call.ts";
import { boundsOf, isCreation, keysPrefix, type StoredRange } from "./layout.ts";
import type * as m from "./messages.ts";
import { followedKeys, justBefore, type Revisions } from "./revisions.ts";

/** A position, and the revision that the store had there. */
export interface Mark {
  readonly position: Version;
  readonly revision: number;
}

export function latest(a: Mark, b: Mark): Mark {
  return a.position > b.position ? a : b;
}

/** Whether a reader at `reached` has had every event up to `mark`. */
export function covers(reached: Mark, mark: Mark): boolean {
  return reached.position >= mark.position || reached.revision === mark.revision;
}

/** The events of one revision. Without any, it only reports progress. */
export interface Batch extends Mark {
  readonly events: readonly Event[];
}

export const eventTypes = { put: 0, deletion: 1 } as const;
/** What an event costs in memory, besides its keys and values. */
const eventBytes = 256;

export class Event extends SharedEvent {
  /** The stored key, as a binary string. */
  readonly key: string;
  readonly type: number;
  readonly kv: Encodable<m.KeyValue>;
  readonly prev_kv: m.KeyValue | undefined;
  readonly bytes: number;
  /** This event with `prev_kv`; null until that has been read. If it has been compacted, the revision to resume at. */
  withPrevious: Event | number | null = null;

  constructor(key: string, type: number, kv: Encodable<m.KeyValue>, previous?: m.KeyValue) {
    super();
    this.key = key;
    this.type = type;
    this.kv = kv;
    this.prev_kv = previous;
    this.bytes = eventBytes + key.length + (kv.value?.length ?? 0) +
      (previous === undefined ? 0 : key.length + previous.value.length);
  }
}

/** How far a reader is ahead of its watchers: the node's feed, and a stream that catches up. */
const feedBytes = 1 << 20;
const catchUpBytes = 64 << 10;
/** Previous values that are read at a time. At a node without the replica, each takes a round trip. */
const concurrentReadsMax = 64;
const tokenRetryMs = 50;
/** Changes that no watcher wants are passed over this many at a time. */
const changesPerTick = 1_024;

/** What the watchers want, by stored key. */
export interface Interest {
  wants(key: string): boolean;
  wantsPrevious(key: string): boolean;
}

export class EventReader {
  /** For a reader of all keys: the latest change that it has looked at. It has left out those that were not wanted then. */
  seen: Mark;
  readonly #facade: Facade;
  readonly #keys: StoredRange | null;
  readonly #interest: Interest;
  readonly #stop = new AbortController();
  readonly #ready: Batch[] = [];
  #readyBytes = 0;
  /** All events up to this position are ready, or have been taken. */
  #after: Version;
  #changes: Watch | null = null;
  #failure: { readonly error: unknown } | null = null;
  #wakeTaker = (): void => {};
  #wakeReader = (): void => {};

  /** `keys`: null for all. They are read with the node's own rights, and within `room`. */
  constructor(facade: Facade, keys: StoredRange | null, interest: Interest, after: Mark, room?: StreamRoom) {
    setRoom(this.#stop.signal, room);
    this.seen = after;
    this.#facade = facade;
    this.#keys = keys;
    this.#interest = interest;
    this.#after = after.position;
    this.#patiently(() => this.#read()).catch((error: unknown) => {
      this.#failure = { error };
      this.#wakeTaker();
    });
  }

  /** The next batches, at least one. Throws `compacted`, and anything once it has been stopped. */
  async take(): Promise<Batch[]> {
    while (this.#ready.length === 0) {
      if (this.#failure !== null) throw this.#failure.error;
      await new Promise<void>((resolve) => this.#wakeTaker = resolve);
    }
    // The events of one tick are then sent together, and a long history does not block the node.
    await nextTick(this.#facade);
    const unread: (readonly [Event, Batch])[] = [];
    let count = 0;
    while (count < this.#ready.length && unread.length < concurrentReadsMax) {
      const batch = this.#ready[count++]!;
      for (const event of batch.events) {
        this.#readyBytes -= event.bytes;
        if (event.withPrevious === null && this.#interest.wantsPrevious(event.key)) {
          unread.push([event, batch]);
        }
      }
    }
    const batches = this.#ready.splice(0, count);
    this.#wakeReader();
    for (let at = 0; at < unread.length; at += concurrentReadsMax) {
      const some = unread.slice(at, at + concurrentReadsMax);
      await Promise.all(some.map((one) => this.#patiently(() => this.#readPrevious(...one))));
    }
    this.#stop.signal.throwIfAborted();
    return batches;
  }

  /** A batch will follow that covers every write that has completed. */
  requestProgress(): void {
    this.#changes?.requestProgress();
  }

  stop(): void {
    this.#stop.abort();
    this.#wakeReader();
  }

  async #patiently(attempt: () => Promise<void>): Promise<void> {
    const { signal } = this.#stop, { clock } = this.#facade;
    for (;;) {
      try {
        return await whenAvailable(this.#facade.options.access, signal, attempt);
      } catch (error) {
        // The node's own token has been replaced.
        if (!hasCode(error, "unauthenticated") || signal.aborted) throw error;
        await sleep(clock.after, tokenRetryMs, signal);
      }
    }
  }

  async #read(): Promise<never> {
    const { signal } = this.#stop, { revisions } = this.#facade;
    const follow = this.#keys === null ? await revisions.follow(this.#after) : null;
    const bytesMax = this.#keys === null ? feedBytes : catchUpBytes;
    const range = boundsOf(this.#keys ?? followedKeys);
    const changes = this.#changes = this.#facade.own.service.kv.watch(range, { after: this.#after, signal });
    let together: Change[] = [], count = 0;
    for await (const change of changes) {
      if (++count % changesPerTick === 0) await nextTick(this.#facade);
      const followed = follow?.(change);
      const position = change.kind === "put" ? change.entry.version : change.position;
      if (followed !== undefined) this.seen = latest(this.seen, { position, revision: followed });
      if (change.kind !== "caught-up") {
        const { keyBytes } = change.kind === "put" ? change.entry : change;
        if (this.#interest.wants(binaryString(keyBytes))) together.push(change);
        // The revision of a deletion may take a read.
        if (change.more || together.length === 0 && followed === undefined) continue;
      }
      const revision = followed ?? await revisions.ofChange(change);
      this.#after = position;
      const events = eventsOf(together, revision, revisions);
      together = [];
      // Only the latest report of progress matters.
      if (this.#ready.at(-1)?.events.length === 0) this.#ready.pop();
      this.#ready.push({ position, revision, events });
      for (const { bytes } of events) this.#readyBytes += bytes;
      this.#wakeTaker();
      while (this.#readyBytes > bytesMax && !signal.aborted) {
        await new Promise<void>((resolve) => this.#wakeReader = resolve);
      }
    }
    throw new Error("Cannot follow etcd's keys: their watch has ended without an error");
  }

  async #readPrevious(event: Event, { position, revision }: Mark): Promise<void> {
    const { own, revisions } = this.#facade;
    try {
      const entry = await own.service.kv.get(binaryBytes(event.key), { at: justBefore(position) });
      event.withPrevious = entry === null
        ? event
        : new Event(event.key, event.type, event.kv, revisions.keyValueOf(entry));
    } catch (error) {
      if (!hasCode(error, "compacted")) throw error;
      event.withPrevious = Math.max(await revisions.resumeAt(error) ?? 0, revision + 1);
    }
  }
}

export function nextTick({ clock }: Facade): Promise<void> {
  return new Promise((resolve) => clock.soon(resolve));
}

function eventsOf(changes: readonly Change[], revision: number, revisions: Revisions): Event[] {
  const events: Event[] = [];
  for (const change of changes) {
    if (change.kind === "caught-up") continue;
    const { keyBytes } = change.kind === "put" ? change.entry : change;
    const stored = binaryString(keyBytes), key = keyBytes.subarray(keysPrefix.length);
    const event = change.kind === "put"
      ? new Event(stored, eventTypes.put, revisions.keyValueOf(change.entry, key))
      : new Event(stored, eventTypes.deletion, { key, mod_revision: revision });
    if (change.kind === "put" && isCreation(change.entry)) event.withPrevious = event;
    events.push(event);
  }
  return events;
}
