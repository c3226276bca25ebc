/**
 * One source for all caught-up streams of the same groups, so that a filtered-out command costs the same
 * however many streams there are.
 *
 * Recent events are buffered until every stream has read them, up to a limit. A stream that falls further
 * behind is dropped, and continues with its own source. Streams join and leave by event position alone: one
 * may join if every event after its position is buffered or still to come.
 */
import { before, formatPosition, parsePosition, type Position } from "../../core/position.ts";
import type { DeliveryEvent, Version } from "../api.ts";
import type { CommandInfo } from "./commands.ts";
import type { Context } from "../call/context.ts";
import { type Notice, type Positioned, shareOf, type Sink, type Source } from "./source.ts";

/** The context of delivery and command streams. */
export interface StreamContext extends Context {
  readonly sources: Sources;
}

/** The sources of a node. */
export class Sources {
  /** The number of open sources, shared or not. */
  open = 0;
  readonly messages: Joinable<Extract<DeliveryEvent, { readonly kind: "message" }>> = new Map();
  readonly commands: Joinable<CommandInfo> = new Map();
}

/** The sources that a stream may join, by their group ids. */
export type Joinable<E extends Positioned> = Map<string, Shared<E>>;

/** A stream that reads from a shared source. */
export interface Subscriber extends Sink {
  /** It has received every event up to this position. */
  position: Version;
  /** The index of the next event to read, counted from the first that was shared. */
  next: number;
  /** The stream was too slow, and must continue after this position with another source. */
  drop(after: Position): void;
}

export class Shared<E extends Positioned> implements Sink {
  readonly source: Source<E>;
  readonly #context: StreamContext;
  readonly #joinable: Joinable<E>;
  readonly #key: string;
  /** The newest events. */
  #events: E[] = [];
  /** The index of the first buffered event. */
  #first = 0;
  #bytes = 0;
  /** Events up to this position are no longer buffered; null while that is unknown. */
  #evictedUpTo: Version | null;
  readonly #streams = new Set<Subscriber>();
  /** Dropped streams that have not asked for an event since. They are notified if the history is lost. */
  readonly #dropped = new Set<Subscriber>();
  /** Streams that have read everything and wait for more. */
  #waiting = new Set<Subscriber>();
  /** Ends every stream that has read everything. */
  #error: { readonly error: unknown } | null = null;
  #hasCaughtUp: boolean;
  /** An event is held in the source until a replica catches up. */
  #isHolding = false;

  /** `hasCaughtUp`: the source has just been opened at the current position. */
  constructor(
    context: StreamContext,
    source: Source<E>,
    { joinable, key, hasCaughtUp }: {
      readonly joinable: Joinable<E>;
      readonly key: string;
      readonly hasCaughtUp: boolean;
    },
  ) {
    this.#context = context;
    this.source = source;
    this.#joinable = joinable;
    this.#key = key;
    this.#hasCaughtUp = hasCaughtUp;
    this.#evictedUpTo = source.position === null ? null : formatPosition(source.position);
    joinable.set(key, this);
    source.follow(this);
  }

  /** Whether a stream that starts from now may start at this source's position. */
  get hasCaughtUp(): boolean {
    return this.#hasCaughtUp && this.source.isCaughtUp;
  }

  /** Records that the source has caught up at least once. */
  markCaughtUp(): void {
    this.#hasCaughtUp = true;
  }

  get evictedUpTo(): Version | null {
    // Nothing has been evicted since the source started.
    if (this.#evictedUpTo === null && this.source.position !== null) {
      this.#evictedUpTo = formatPosition(this.source.position);
    }
    return this.#evictedUpTo;
  }

  /** The stream must have every event up to `evictedUpTo`, or start from now. */
  join(stream: Subscriber): void {
    stream.next = this.#first;
    this.#streams.add(stream);
  }

  leave(stream: Subscriber): void {
    this.#dropped.delete(stream);
    this.#streams.delete(stream);
    this.#waiting.delete(stream);
    if (this.#streams.size + this.#dropped.size === 0) this.#close();
    else this.#evictRead();
  }

  take(stream: Subscriber): E | null {
    for (;;) {
      const event = this.#events[stream.next - this.#first];
      if (event === undefined) {
        if (this.#error !== null) throw this.#error.error;
        this.#waiting.add(stream);
        this.#evictRead();
        return null;
      }
      stream.next++;
      if (event.position <= stream.position) continue;
      stream.position = event.position;
      return event;
    }
  }

  get hasPendingRead(): boolean {
    for (const stream of this.#waiting) if (stream.hasPendingRead) return true;
    return false;
  }

  wake(): void {
    try {
      for (let event = this.source.take(); event !== null; event = this.source.take()) this.#add(event);
      // The held event turned out to be a duplicate. A stream may have been waiting for it to emit
      // `caught-up`.
      if (this.#isHolding && this.source.filter.isEmpty) this.#wakeAll();
      this.#isHolding = !this.source.filter.isEmpty;
    } catch (error) {
      this.fail(error);
    }
  }

  fail(error: unknown): void {
    this.#error = { error };
    this.#unlist();
    this.#wakeAll();
  }

  lose(oldest: Position): void {
    this.#unlist();
    for (const stream of [...this.#streams, ...this.#dropped]) stream.lose(oldest);
  }

  stall(notice: Notice): void {
    for (const stream of [...this.#waiting]) if (stream.hasPendingRead) stream.stall(notice);
  }

  #add(event: E): void {
    this.#events.push(event);
    this.#bytes += this.source.filter.sizeOf(event);
    // Wake before evicting, because waiting streams count as having read everything.
    this.#wakeAll();
    const bytesMax = shareOf(this.#context);
    while (
      this.#events.length > 1 &&
      (this.#events.length > this.#context.limits.summaries || this.#bytes > bytesMax)
    ) this.#dropOldest();
    this.#evictRead();
  }

  #wakeAll(): void {
    const waiting = this.#waiting;
    if (waiting.size === 0) return;
    this.#waiting = new Set();
    for (const stream of waiting) stream.wake();
  }

  #dropOldest(): void {
    const event = this.#events.shift()!;
    this.#bytes -= this.source.filter.sizeOf(event);
    this.#evictedUpTo = event.position;
    this.#first++;
    for (const stream of this.#streams) {
      if (stream.next >= this.#first) continue;
      stream.next = this.#first;
      if (stream.position >= event.position) continue;
      this.#streams.delete(stream);
      this.#dropped.add(stream);
      // Right before the event, so that nothing else need still be in the log.
      stream.drop(before(parsePosition(event.position)!));
    }
  }

  /** Once every stream waits, all of them have read everything. */
  #evictRead(): void {
    if (this.#events.length === 0 || this.#waiting.size < this.#streams.size) return;
    this.#evictedUpTo = this.#events.at(-1)!.position;
    this.#first += this.#events.length;
    this.#events = [];
    this.#bytes = 0;
  }

  #close(): void {
    this.#unlist();
    this.source.close();
  }

  #unlist(): void {
    if (this.#joinable.get(this.#key) === this) this.#joinable.delete(this.#key);
  }
}
