/**
 * The memory that all streams of a node hold for their clients (docs/design/store.md#what-streams-hold). A large item is
 * reserved before it is read. When room is short, stalled clients are dropped, the longest stalled first. A client that reads
 * is never dropped: streams wait for room instead, in turn. The exception is `limitServerBuffers`.
 */
import { type StreamRoom, unreservedBytes } from "../../services/call/memory/stream_room.ts";
import { every, type Timers } from "../util/timer.ts";

/** The client of one stream. */
export interface Reader {
  /** Since when it has read nothing although data was waiting; Infinity while it reads. */
  readonly stalledSince: number;
  /** Called regularly, before `stalledSince` is read. */
  poll?(now: number): void;
  /** Ends the stream immediately, and frees what it holds. */
  drop(): void;
}

/** Above this many bytes for all clients together, stalled ones are dropped. */
export const queuedBytesMax: number = 64 << 20;
/** Each stream queues an equal share of half of that, but at most this. */
const shareMax = 64 << 10;
const pollMs = 250;
/** A large event fills the queues of all its watchers at once. Those that read within this time may exceed the limit. */
const readingMs = 2_000;
/** Above this multiple of the limit, streams wait for room. Its last part is kept for items of up to `shareMax`. */
const burstFactor = 4;
/** A stream that has not used its reservation for this long, as when it waits for a lost group, counts as stalled. */
const unusedMs = 10_000;
/** About this much of a reservation is encoded at a time. */
const encodedBytesMax = 1 << 20;

export class Readers {
  /** All that the rooms count. */
  bytes = 0;
  /** The most that the HTTP server may be keeping for all streams, apart from that. */
  handedBytes = 0;
  /** The same for one stream, however much it has been handed. */
  readonly serverBufferBytes: number;
  readonly clock: Timers;
  readonly #limitBytes: number;
  readonly #rooms = new Set<ReaderRoom>();
  /** Oldest first. */
  readonly #waiting = new Set<ReaderRoom>();
  /** How many streams hold each item. */
  readonly #holders = new Map<object, number>();
  /** The large items that have been read in this tick, and the end of that tick. */
  #readBytes = 0;
  #tick: Promise<void> | null = null;
  #stopPolling: (() => void) | null = null;
  #polledAt = 0;
  /** When the event loop was last blocked. No client could read meanwhile. */
  #blockedAt = -Infinity;

  constructor(clock: Timers, limitBytes: number = queuedBytesMax, serverBufferBytes: number = 0) {
    this.serverBufferBytes = serverBufferBytes;
    this.clock = clock;
    this.#limitBytes = limitBytes;
  }

  /** How many bytes a stream may queue, or read without waiting for room. */
  get share(): number {
    const equal = Math.floor(this.#limitBytes / 2 / (this.#rooms.size + 1));
    return Math.max(unreservedBytes, Math.min(shareMax, equal));
  }

  get isShort(): boolean {
    return this.bytes > this.#limitBytes;
  }

  /** The caller has to close the room. `growth`: the most that encoding adds for each byte that the stream has read. */
  open(growth = 0): ReaderRoom {
    if (this.#rooms.size === 0) this.#polledAt = this.clock.mono();
    const room = new ReaderRoom(this, growth);
    this.#rooms.add(room);
    this.#stopPolling ??= every(this.clock, pollMs, () => this.#poll());
    return room;
  }

  isHeld(item: object): boolean {
    return this.#holders.has(item);
  }

  /**
   * For when memory is short: drops streams until the server can be keeping at most `bytesMax` for the rest. Its buffers fill
   * before a stall shows, so clients that read may be dropped too. The oldest unfinished items go last, so that some get through.
   */
  limitServerBuffers(bytesMax: number): void {
    if (this.handedBytes <= bytesMax) return;
    const now = this.clock.mono();
    const stalled = ({ stalledSince }: ReaderRoom): number => Number(now - stalledSince >= readingMs);
    const holders = [...this.#rooms].filter(({ handedBytes }) => handedBytes > 0).sort((a, b) =>
      stalled(b) - stalled(a) || b.handedBytes - a.handedBytes || b.heldSince - a.heldSince || 0
    );
    for (const { reader } of holders) {
      if (this.handedBytes <= bytesMax) return;
      reader?.drop();
    }
  }

  // ── Called by `ReaderRoom` ───────────────────────────────────────────────────────────────────────────────

  /** `hasTurn`: it need not stay behind the streams that wait. */
  admits(bytes: number, margin: number, hasTurn: boolean): boolean {
    if (bytes <= this.share) return true;
    if (bytes <= shareMax && this.bytes + bytes <= burstFactor * this.#limitBytes) return true;
    if (this.nextTick !== null) return false;
    // An item that is larger than the whole room goes when little else is held.
    return (hasTurn || this.#waiting.size === 0) &&
      (!this.isShort || this.bytes + bytes + margin <= (burstFactor - 1) * this.#limitBytes);
  }

  /** Null unless streams have read enough for this tick. Each copies its item, and the memory guard can collect only between ticks. */
  get nextTick(): Promise<void> | null {
    return this.#readBytes > this.#limitBytes ? this.#tick : null;
  }

  countRead(bytes: number): void {
    if (bytes <= shareMax) return;
    this.#readBytes += bytes;
    this.#tick ??= new Promise((resolve) =>
      this.clock.after(0, () => {
        [this.#readBytes, this.#tick] = [0, null];
        this.#grant();
        resolve();
      })
    );
  }

  add(bytes: number): void {
    this.bytes += bytes;
    if (bytes < 0 && this.#waiting.size > 0) this.#grant();
  }

  #grant(): void {
    for (const room of this.#waiting) {
      if (!this.admits(room.wanted, room.marginOf(room.wanted), true)) return;
      this.#waiting.delete(room);
      this.countRead(room.wanted);
      room.grant();
    }
  }

  /** Returns the change of the bytes held. */
  countHolder(item: object, bytes: number, change: 1 | -1): number {
    const before = this.#holders.get(item) ?? 0;
    if (before + change === 0) this.#holders.delete(item);
    else this.#holders.set(item, before + change);
    return before === 0 || before + change === 0 ? change * bytes : 0;
  }

  setWaiting(room: ReaderRoom, waits: boolean): void {
    if (waits) this.#waiting.add(room);
    else this.#waiting.delete(room);
  }

  remove(room: ReaderRoom): void {
    this.#rooms.delete(room);
    if (this.#rooms.size > 0) return;
    this.#stopPolling?.();
    this.#stopPolling = null;
  }

  #poll(): void {
    const now = this.clock.mono();
    if (now - this.#polledAt > readingMs / 2) this.#blockedAt = now;
    this.#polledAt = now;
    for (const { reader } of this.#rooms) reader?.poll?.(now);
    if (this.isShort && now - this.#blockedAt >= readingMs) this.#dropStalled(now);
    // The first in the queue may have left.
    this.#grant();
  }

  #dropStalled(now: number): void {
    const stalled = [...this.#rooms].filter(({ stalledSince }) => now - stalledSince >= readingMs)
      .sort((a, b) => a.stalledSince - b.stalledSince);
    for (const room of stalled) {
      if (!this.isShort) return;
      if (room.reader === null) room.reserve(0);
      else room.reader.drop();
    }
  }
}

export class ReaderRoom implements StreamRoom {
  /** Null until the stream has a client that could stall. */
  reader: Reader | null = null;
  /** What it waits for. */
  wanted = 0;
  /** False if the stream does not pass through the runtime's HTTP server. */
  isServed = true;
  /** Its part of `Readers.handedBytes`. */
  handedBytes = 0;
  readonly growth: number;
  readonly #readers: Readers;
  #reserved = 0;
  /** Counted on top of a new reservation, until the first piece shows what its encoding takes. */
  #margin = 0;
  #reservedAt = 0;
  #heldAt = 0;
  #queued = 0;
  #releases: Set<() => void> | null = null;
  #wait: { readonly promise: Promise<void>; readonly resolve: () => void } | null = null;
  #isClosed = false;

  constructor(readers: Readers, growth: number) {
    this.#readers = readers;
    this.growth = growth;
  }

  get isShort(): boolean {
    return this.#readers.isShort;
  }

  get nextTick(): Promise<void> | null {
    return this.#readers.nextTick;
  }

  /** When it began to hold the last of its items; Infinity without any. */
  get heldSince(): number {
    return this.#releases?.size ? this.#heldAt : Infinity;
  }

  get stalledSince(): number {
    // The rest of a reservation has to wait while a slow client reads the item before it.
    const isUnused = this.#reserved > 0 && this.heldSince === Infinity;
    const unusedSince = isUnused ? this.#reservedAt + unusedMs - readingMs : Infinity;
    return Math.min(this.reader?.stalledSince ?? Infinity, unusedSince);
  }

  reserve(bytes: number): Promise<void> | null {
    const reserved = this.#reserved;
    const isSmall = bytes <= unreservedBytes;
    if (isSmall || bytes <= reserved || this.#isClosed) return this.#setReserved(isSmall ? 0 : bytes), null;
    const isAdmitted = this.#wait === null &&
      this.#readers.admits(bytes - reserved, this.marginOf(bytes) - this.#margin, reserved > 0);
    // A page that is refused has been read too.
    this.#readers.countRead(bytes);
    if (isAdmitted) return this.#setReserved(bytes), null;
    this.wanted = Math.max(this.wanted, bytes);
    if (this.#wait === null) {
      let resolve!: () => void;
      this.#wait = { promise: new Promise((given) => resolve = given), resolve };
      this.#readers.setWaiting(this, true);
    }
    const { promise } = this.#wait;
    // Streams that waited with a reservation could wait for each other.
    this.#setReserved(0);
    return promise;
  }

  fits(item: object, bytes: number): boolean {
    return this.#readers.isHeld(item) || this.#readers.admits(bytes, 0, false);
  }

  hold(item: object, bytes: number): () => void {
    if (this.#isClosed) return () => {};
    const readers = this.#readers;
    const releases = this.#releases ??= new Set();
    let held: object | null = item;
    const release = (): void => {
      if (!releases.delete(release)) return;
      const change = readers.countHolder(held!, bytes, -1);
      held = null;
      this.#reservedAt = readers.clock.mono();
      readers.add(change);
    };
    releases.add(release);
    this.#heldAt = readers.clock.mono();
    readers.add(readers.countHolder(item, bytes, 1));
    this.count(this.#queued, bytes);
    return release;
  }

  count(queued: number, spent = 0): void {
    if (this.#isClosed) return;
    const change = queued - this.#queued;
    this.#queued = queued;
    this.#readers.add(change);
    const handed = Math.min(spent, this.#readers.serverBufferBytes - this.handedBytes);
    if (handed > 0 && this.isServed && this.reader !== null) {
      this.handedBytes += handed;
      this.#readers.handedBytes += handed;
    }
    if (spent > 0 && this.#reserved > 0) this.#setReserved(Math.max(0, this.#reserved - spent), 0);
  }

  marginOf(bytes: number): number {
    return this.growth * Math.min(bytes, encodedBytesMax);
  }

  /** It has its turn. */
  grant(): void {
    const [wait, bytes] = [this.#wait!, this.wanted];
    [this.#wait, this.wanted] = [null, 0];
    this.#setReserved(Math.max(bytes, this.#reserved));
    wait.resolve();
  }

  /** Gives up its reservation and its turn. A source that waits asks again. */
  cancel(): void {
    this.#readers.setWaiting(this, false);
    this.#wait?.resolve();
    [this.#wait, this.wanted] = [null, 0];
    this.#setReserved(0);
  }

  /** Stops counting the items that it holds. */
  releaseAll(): void {
    for (const release of this.#releases ?? []) release();
  }

  close(): void {
    if (this.#isClosed) return;
    this.#isClosed = true;
    this.#readers.setWaiting(this, false);
    this.#readers.remove(this);
    this.#readers.handedBytes -= this.handedBytes;
    this.#wait?.resolve();
    this.releaseAll();
    this.#readers.add(-this.#reserved - this.#margin - this.#queued);
  }

  #setReserved(bytes: number, margin: number = this.marginOf(bytes)): void {
    if (this.#isClosed || bytes === 0 && this.#reserved === 0) return;
    const change = bytes + margin - this.#reserved - this.#margin;
    [this.#reserved, this.#margin, this.#reservedAt] = [bytes, margin, this.#readers.clock.mono()];
    this.#readers.add(change);
  }
}

/**
 * The room of a stream that another node reads, until the signal aborts. A reply that stalls then no longer counts here: the
 * channel has a limit of its own for those, and aborts them (network/forwarding/responder.ts).
 */
export function peerRoom(readers: Readers, signal: AbortSignal): StreamRoom {
  const room = readers.open(1);
  room.isServed = false;
  room.reader = {
    get stalledSince(): number {
      return room.heldSince;
    },
    drop(): void {
      room.releaseAll();
      room.reserve(0);
    },
  };
  signal.addEventListener("abort", () => room.close(), { once: true });
  if (signal.aborted) room.close();
  return room;
}
