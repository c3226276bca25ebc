/**
 * Tails, watches and deliveries that have reached the same place share one reader, which reads and encodes each event once
 * (docs/design/services.md#streams-that-share-a-reader). Every stream begins with a reader of its own, and gets a new one if it
 * falls behind.
 *
 * A new source for the streams that share would need a quorum, and would repeat the history check. Authorization, revocation and
 * heartbeats stay with each stream. A stream is authorized for its whole source, so rights filter nothing.
 *
 * There are no generators or async loops here, because V8 keeps their last item alive, which no room would count.
 */
import { mark } from "../../../../core/mark.ts";
import { roomOf, setRoom, type StreamRoom } from "../../../../services/call/memory/stream_room.ts";
import type { ReaderRoom, Readers } from "../../../access/readers.ts";
import { joined } from "../../../util/text.ts";
import { type Outlet, wholeBytesMax } from "./streams.ts";
import type { TimeSlices } from "./time_slices.ts";

/** The events of a stream, and their encoding. `At` is a place from which another source can continue. */
export interface Source<E, At> {
  /** Everything but the place that affects the bytes or the errors. Null if it must not be shared. */
  readonly name: string | null;
  next(): Promise<IteratorResult<E>>;
  /** The next event, if it is ready. */
  poll(last: E): E | null;
  /** Advances the fields below. Null for an event that is not sent. */
  encode(event: E): Uint8Array | null;
  readonly at: At;
  /** Events after `at` have been encoded, which another source would repeat. */
  readonly isPastAt: boolean;
  /** Sources with the same name and place have the same events from here on. A later place is greater. Null if it has none now. */
  readonly place: string | null;
  readonly isDone: boolean;
  stop(): void;
}

/** `at`: undefined for a stream's first source. The signal identifies the source's room. */
export type Open<E, At> = (signal: AbortSignal, at: At | undefined) => Source<E, At>;

export interface Followed<At> extends AsyncIterableIterator<Uint8Array> {
  /** Where to continue after the pieces that it has handed over; undefined before the first. */
  readonly at: At | undefined;
}

interface Piece<At> {
  readonly bytes: Uint8Array;
  readonly at: At;
  readonly isPastAt: boolean;
}

type Result = IteratorResult<Uint8Array>;

const done: Result = { done: true, value: undefined };
/** The runtime writes to the sockets after the slice, so the clock does not show this. It allows 250 streams in a tick. */
const writeMs = 0.016;
const membersPerStep = 50;

/** The table of a node's readers. */
export class SharedReaders {
  readonly budget: Readers;
  readonly slices: TimeSlices;
  /** For each name, the reader that is furthest ahead. */
  readonly leaders: Map<string, Reader<unknown, unknown>> = new Map();

  constructor(budget: Readers, slices: TimeSlices) {
    this.budget = budget;
    this.slices = slices;
  }

  /** The pieces of a stream, until its signal aborts. Throws what `open` throws. */
  follow<E, At>(signal: AbortSignal, outlet: Outlet, open: Open<E, At>): Followed<At> {
    return new Member(this, signal, outlet, open);
  }
}

/** One source, and the streams that get its pieces. It reads while any of them waits. */
class Reader<E, At> {
  readonly #table: SharedReaders;
  readonly #source: Source<E, At>;
  readonly #members = new Set<Member<E, At>>();
  readonly #stop = new AbortController();
  readonly #room: SourceRoom;
  /** From the request for an event until all members have its piece. */
  #isBusy = false;

  constructor(table: SharedReaders, member: Member<E, At>, open: (signal: AbortSignal) => Source<E, At>) {
    this.#table = table;
    setRoom(this.#stop.signal, this.#room = new SourceRoom(member.room));
    this.#source = open(this.#stop.signal);
    this.#members.add(member);
  }

  read(): void {
    if (this.#isBusy || this.#isClosed) return;
    this.#isBusy = true;
    this.#source.next().then(this.#onResult, this.#fail);
  }

  remove(member: Member<E, At>): void {
    if (this.#members.delete(member) && this.#members.size === 0) this.#close();
  }

  get #isClosed(): boolean {
    return this.#members.size === 0;
  }

  get #leader(): Reader<E, At> | undefined {
    const { name } = this.#source;
    return name === null ? undefined : this.#table.leaders.get(name) as Reader<E, At> | undefined;
  }

  readonly #onResult = (result: IteratorResult<E>): void => {
    if (this.#isClosed) return;
    if (result.done) return this.#end(null);
    const turn = this.#table.slices.next();
    if (turn === null) this.#advance(result.value);
    else void turn.then(() => this.#advance(result.value));
  };

  readonly #fail = (error: unknown): void => this.#end({ error });

  #advance(first: E): void {
    if (this.#isClosed) return this.#table.slices.end();
    try {
      const pieces = this.#gather(first);
      const members = [...this.#members];
      for (const member of members) member.assign(pieces);
      const releases = this.#room.isOwn
        ? pieces.map(({ bytes }) => this.#room.hold(bytes, bytes.length))
        : [];
      if (this.#source.isDone) this.#end(null);
      else this.#meetLeader();
      this.#distribute(members, releases);
    } catch (error) {
      this.#fail(error);
    }
  }

  /** All events that are ready, because a piece costs more than a small event does. A large one keeps its own piece. */
  #gather(first: E): Piece<At>[] {
    const source = this.#source;
    const leader = this.#leader;
    // Two busy readers might otherwise never be at the same place.
    const goal = leader === undefined || leader === this ? null : leader.#source.place;
    const bytesMax = Math.min(this.#table.budget.share, wholeBytesMax / 2);
    const items: Uint8Array[] = [];
    let { at, isPastAt } = source;
    // Members can leave only at a place to resume from, so the first such place ends the piece.
    const wasPastAt = isPastAt;
    let large: Piece<At> | null = null;
    for (let event: E | null = first, bytes = 0; event !== null; event = source.poll(event)) {
      const item = source.encode(event);
      if (item !== null && item.length > wholeBytesMax) {
        large = { bytes: item, at: source.at, isPastAt: source.isPastAt };
        break;
      }
      if (item !== null) items.push(item);
      ({ at, isPastAt } = source);
      bytes += item?.length ?? 0;
      if (bytes >= bytesMax || source.isDone || wasPastAt && !isPastAt) break;
      if (goal !== null && source.place === goal) break;
    }
    const pieces = items.length === 0 ? [] : [{ bytes: joined(items), at, isPastAt }];
    return large === null ? pieces : [...pieces, large];
  }

  /** Merges with the leader if both are at the same place, or becomes the leader if it is ahead. */
  #meetLeader(): void {
    const leader = this.#leader;
    if (leader === this || this.#isClosed) return;
    const { name, place } = this.#source;
    if (name === null || place === null) return;
    const other = leader === undefined ? null : leader.#source.place;
    if (other !== null && place < other) return;
    const stays = place === other && leader!.#members.size >= this.#members.size ? leader! : this;
    if (place === other) stays.#absorb(stays === this ? leader! : this);
    this.#table.leaders.set(name, stays as Reader<unknown, unknown>);
  }

  #absorb(other: Reader<E, At>): void {
    MARK: mark?.("streams: two readers merge");
    this.#room.separate(this.#table.budget);
    for (const member of other.#members) {
      member.reader = this;
      this.#members.add(member);
    }
    other.#close();
    this.#readIfAwaited();
  }

  /** It continues after a merge, since the other reader may be waiting for an event. */
  #distribute(members: Member<E, At>[], releases: readonly (() => void)[]): void {
    const { slices } = this.#table;
    while (members.length > 0) {
      const count = Math.min(members.length, membersPerStep);
      for (let index = 0; index < count; index++) members.pop()!.flush();
      slices.charge(count * writeMs);
      const turn = members.length === 0 || slices.hasTime ? null : slices.next();
      if (turn !== null) return void turn.then(() => this.#distribute(members, releases));
    }
    for (const release of releases) release();
    slices.end();
    this.#isBusy = false;
    this.#readIfAwaited();
  }

  #readIfAwaited(): void {
    for (const member of this.#members) if (member.isWaiting) return this.read();
  }

  /** All members are at the source's place, so a source of their own would end in the same way. */
  #end(failure: { readonly error: unknown } | null): void {
    for (const member of this.#members) member.finish(failure);
    this.#close();
  }

  #close(): void {
    if (this.#stop.signal.aborted) return;
    if (this.#leader === this) this.#table.leaders.delete(this.#source.name!);
    this.#members.clear();
    this.#source.stop();
    this.#stop.abort();
    this.#room.close();
  }
}

/** One stream's end of a reader. */
class Member<E, At> implements Followed<At> {
  at: At | undefined;
  /** Null once it has fallen behind or ended. */
  reader: Reader<E, At> | null = null;
  readonly room: ReaderRoom;
  readonly #table: SharedReaders;
  readonly #outlet: Outlet;
  readonly #open: Open<E, At>;
  /** What the reader has read, until it is this member's turn. */
  #due: readonly Piece<At>[] | null = null;
  /** The pieces that have come while its queue was full. */
  readonly #backlog: { readonly piece: Piece<At>; readonly release: () => void }[] = [];
  #backlogBytes = 0;
  /** Of the last piece that it has accepted. */
  #isPastAt = false;
  #waiting: { resolve(result: Result): void; reject(error: unknown): void } | null = null;
  #hasEnded = false;
  #failure: { readonly error: unknown } | null = null;

  constructor(table: SharedReaders, signal: AbortSignal, outlet: Outlet, open: Open<E, At>) {
    this.#table = table;
    this.#outlet = outlet;
    this.#open = open;
    this.room = roomOf(signal) as ReaderRoom;
    this.reader = this.#newReader();
    signal.addEventListener("abort", () => void this.return(), { once: true });
    if (signal.aborted) void this.return();
  }

  get isWaiting(): boolean {
    return this.#waiting !== null;
  }

  next(): Promise<Result> {
    return new Promise((resolve, reject) => {
      this.#waiting = { resolve, reject };
      const held = this.#backlog.shift();
      if (held !== undefined) {
        this.#backlogBytes -= held.piece.bytes.length;
        held.release();
        return this.#resolve(held.piece);
      }
      if (this.#hasEnded) return this.#settle();
      // The reader takes a turn of its own when it has an event.
      this.#table.slices.end();
      (this.reader ??= this.#newReader()).read();
    });
  }

  return(): Promise<Result> {
    this.#due = null;
    for (const { release } of this.#backlog.splice(0)) release();
    this.reader?.remove(this);
    this.finish(null);
    return Promise.resolve(done);
  }

  [Symbol.asyncIterator](): this {
    return this;
  }

  // ── Called by `Reader` ───────────────────────────────────────────────────────────────────────────────────

  assign(pieces: readonly Piece<At>[]): void {
    // The reader that it had before a merge may not have got to it yet.
    this.flush();
    if (this.reader !== null) this.#due = pieces;
  }

  flush(): void {
    const pieces = this.#due;
    this.#due = null;
    if (pieces === null || pieces.length === 0) return;
    const hasRoom = this.isWaiting || this.#backlogBytes < this.#table.budget.share && !this.room.isShort;
    if (hasRoom || this.#isPastAt) return pieces.forEach(this.#accept, this);
    MARK: mark?.("streams: a member falls behind");
    this.reader?.remove(this);
    this.reader = null;
  }

  finish(failure: { readonly error: unknown } | null): void {
    // The end must not overtake a piece.
    this.#due?.forEach(this.#accept, this);
    [this.#due, this.reader, this.#hasEnded, this.#failure] = [null, null, true, failure];
    this.#settle();
  }

  #newReader(): Reader<E, At> {
    return new Reader(this.#table, this, (signal) => this.#open(signal, this.at));
  }

  #accept(piece: Piece<At>): void {
    const { bytes } = piece;
    this.#isPastAt = piece.isPastAt;
    if (!this.isWaiting) {
      MARK: mark?.("streams: a piece waits for a full queue");
      this.#backlogBytes += bytes.length;
      this.#backlog.push({ piece, release: this.room.hold(bytes, bytes.length) });
    } else if (this.#outlet.push(bytes)) this.at = piece.at;
    else this.#resolve(piece);
  }

  /** The reader of a response may transfer a piece. A large one is copied as it is sent. */
  #resolve({ bytes, at }: Piece<At>): void {
    const { resolve } = this.#waiting!;
    [this.#waiting, this.at] = [null, at];
    resolve({ done: false, value: bytes.length > wholeBytesMax ? bytes : new Uint8Array(bytes) });
  }

  #settle(): void {
    const [waiting, failure] = [this.#waiting, this.#failure];
    this.#waiting = null;
    if (failure === null) waiting?.resolve(done);
    else waiting?.reject(failure.error);
  }
}

/** A source uses the room of its stream until it is shared, because that stream may then stall or end before the others. */
class SourceRoom implements StreamRoom {
  isOwn = false;
  #room: ReaderRoom;
  #isClosed = false;

  constructor(room: ReaderRoom) {
    this.#room = room;
  }

  get isShort(): boolean {
    return this.#room.isShort;
  }

  get nextTick(): Promise<void> | null {
    return this.#room.nextTick;
  }

  reserve(bytes: number): Promise<void> | null {
    return this.#isClosed ? null : this.#room.reserve(bytes);
  }

  fits(item: object, bytes: number): boolean {
    return this.#room.fits(item, bytes);
  }

  hold(item: object, bytes: number): () => void {
    return this.#room.hold(item, bytes);
  }

  count(queued: number, spent?: number): void {
    this.#room.count(queued, spent);
  }

  separate(budget: Readers): void {
    if (this.isOwn) return;
    const lent = this.#room;
    [this.#room, this.isOwn] = [budget.open(lent.growth), true];
    lent.cancel();
  }

  close(): void {
    this.#isClosed = true;
    if (this.isOwn) this.#room.close();
    else this.#room.cancel();
  }
}
