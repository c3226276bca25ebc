/**
 * A subscription to the merge of some groups, with a `Filter` that turns its commands into events. It belongs
 * to one stream, or is shared (see `shared.ts`). It requests only as many commands as it can buffer.
 */
import type { Delivery } from "../../core/effects.ts";
import type { GroupId } from "../../core/ids.ts";
import { before, commandPosition, comparePositions, type Position } from "../../core/position.ts";
import { groupName } from "../../core/topology.ts";
import type { DeliveryEvent, Version } from "../api.ts";
import type { Subscription } from "../replica/orderer.ts";
import type { StreamContext } from "./shared.ts";

/** Where a stream begins: after a position, with the oldest command (null), or now. */
export type StartPoint = Position | null | "now";

/** An event about the stream itself, rather than about a command. */
export type Notice = Exclude<DeliveryEvent, { readonly kind: "message" }>;

/** An event produced by a command, at the command's position. */
export interface Positioned {
  readonly position: Version;
}

/** Turns commands into events, and buffers them until they are taken. */
export interface Filter<E extends Positioned> {
  /** Whether no event is buffered. */
  readonly isEmpty: boolean;
  /**
   * How many more commands to request; a negative number withdraws demand. `asked`: the outstanding demand.
   * If that is 0 and nothing is buffered, this must return at least 1, or the stream would stall forever.
   */
  room(asked: number): number;
  /** Views of payloads inside the delivery are valid only during the call. */
  pass(delivery: Delivery): void;
  /**
   * Returns the next event, or null. In that case `wake` is called once there is one, unless a delivery
   * brings it.
   */
  take(wake: () => void): E | null;
  /** Bytes of payload that an event keeps in memory. */
  sizeOf(event: E): number;
  /** The first of the buffered events, and the bytes of all. Absent if they are small. */
  buffered?(): { readonly first: E; readonly bytes: number } | null;
  /** The position to resume from for a reader that has all events up to `position`. Default: the same one. */
  resumeFrom?(position: Position): Position;
  /** The unavailable group for which the next event waits, if any. */
  readonly blockedBy?: GroupId | undefined;
  stop?(): void;
}

/** The consumer of a source's events. */
export interface Sink {
  /** Whether a reader is waiting for an event. */
  readonly hasPendingRead: boolean;
  /** There may be an event to take. */
  wake(): void;
  /** The next commands have been trimmed; a new merge could start after `oldest`. No more events follow. */
  lose(oldest: Position): void;
  /** The merge is waiting for a group while a reader is waiting for an event. */
  stall(notice: Notice): void;
  /** The filter has failed. No more events follow. */
  fail(error: unknown): void;
}

/**
 * The demand of a shared source. It is at the end of the log, so few commands can arrive at once, and it must
 * not fall behind when all of them are filtered out.
 */
const followedCommands = 2_048;

/** Up to this many sources of a node may each buffer the full `streamBytes`. Any more share that total. */
const fullShares = 4;

/** The payload bytes that one source may buffer. */
export function shareOf({ limits: { streamBytes, valueBytesMax }, sources }: StreamContext): number {
  return Math.max(valueBytesMax, Math.min(streamBytes, streamBytes * fullShares / sources.open));
}

export class Source<E extends Positioned> {
  readonly filter: Filter<E>;
  readonly #context: StreamContext;
  readonly #subscription: Subscription;
  #sink: Sink;
  /** The number of commands requested but not yet delivered. */
  #asked: number;
  /** Every relevant command up to this position has been delivered; null while that is unknown. */
  #position: Position | null;
  readonly #onPlaced: ((position: Position) => void)[] = [];
  #follows = false;
  #cancelWatch = () => {};
  /** How long the filter has been blocked, at least. */
  #heldMs = 0;
  #closed = false;

  constructor(
    context: StreamContext,
    filter: Filter<E>,
    from: { readonly groups: readonly GroupId[]; readonly after: StartPoint },
    sink: Sink,
  ) {
    this.filter = filter;
    this.#context = context;
    this.#sink = sink;
    this.#position = from.after === "now" ? null : from.after;
    context.sources.open++;
    this.#asked = filter.room(0);
    this.#subscription = context.orderer.subscribe({
      ...from,
      demand: this.#asked,
      onDelivery: this.#guard((delivery) => this.#pass(delivery)),
      onLost: this.#guard((oldest) => this.#sink.lose(oldest)),
    });
    // Determines the position of "now" immediately.
    if (from.after === "now") this.confirm([], () => {});
    this.#more();
    this.#watch(context.limits.stalledMs);
  }

  get position(): Position | null {
    return this.#position;
  }

  /** Whether every available command has been delivered, or will be in this tick. */
  get isCaughtUp(): boolean {
    return this.#asked > 0;
  }

  /** Calls back once the position is known, and before any later command is delivered. */
  whenPlaced(placed: (position: Position) => void): void {
    if (this.#position === null) this.#onPlaced.push(placed);
    else placed(this.#position);
  }

  take(): E | null {
    const event = this.filter.take(() => this.#sink.wake());
    this.#more();
    return event;
  }

  /** Hands the source over to `sink`, which takes every event as soon as it arrives. */
  follow(sink: Sink): void {
    this.#sink = sink;
    this.#follows = true;
    this.#more();
  }

  /** As `Orderer.confirm`. */
  confirm(
    groups: readonly GroupId[],
    confirmed: (position: Position) => void,
    atLeast?: Position,
  ): () => void {
    const reached = this.#guard((delivered: Position) => {
      this.#reach(delivered);
      if (atLeast !== undefined) this.#reach(atLeast);
      confirmed(delivered);
    });
    return this.#context.orderer.confirm(this.#subscription, groups, reached, atLeast);
  }

  close(): void {
    if (this.#closed) return;
    this.#closed = true;
    this.#context.sources.open--;
    this.#cancelWatch();
    this.filter.stop?.();
    this.#subscription.close();
  }

  /**
   * Wraps callbacks of the core's tick and of timers. A source only reads, so a failure ends its streams, not
   * the node.
   */
  #guard<Args extends unknown[]>(callback: (...args: Args) => void): (...args: Args) => void {
    return (...args) => {
      if (this.#closed) return;
      try {
        callback(...args);
      } catch (error) {
        // Any later event would follow a gap.
        this.close();
        this.#sink.fail(error);
      }
    };
  }

  #reach(position: Position): void {
    if (this.#position === null || comparePositions(position, this.#position) > 0) this.#position = position;
    for (const placed of this.#onPlaced.splice(0)) placed(position);
  }

  #pass(delivery: Delivery): void {
    const { group, entry, from, to } = delivery;
    const { order } = this.#context.orderer.topology;
    // The core confirms "now" only after the deliveries of its tick.
    if (this.#position === null) this.#reach(before(commandPosition(order, group, entry, from)));
    if (this.#closed) return;
    this.#asked -= to - from;
    this.#position = commandPosition(order, group, entry, to - 1);
    this.filter.pass(delivery);
    this.#sink.wake();
    this.#more();
  }

  #more(): void {
    if (this.#closed) return;
    const commands = this.#wanted();
    if (commands === 0) return;
    this.#asked += commands;
    this.#subscription.more(commands);
  }

  /** How many more commands to request. A negative number withdraws demand. */
  #wanted(): number {
    const asked = this.#asked;
    if (this.#follows) {
      // Buffered events are waiting for a replica, and later ones would have to wait behind them.
      return this.filter.room(0) <= 0 ? 0 : refill(asked, followedCommands);
    }
    return this.filter.room(asked);
  }

  /** Reports the group that the merge or the filter is waiting for, after `stalledMs` and then at that interval. */
  #watch(inMs: number): void {
    const { orderer, after, limits } = this.#context;
    if (this.#closed) return;
    this.#cancelWatch = after(
      inMs,
      this.#guard(() => {
        const group = this.filter.blockedBy;
        this.#heldMs = group === undefined ? 0 : Math.max(this.#heldMs + inMs, limits.stalledMs);
        const blocked = group === undefined
          ? orderer.blocked(this.#subscription)
          : { group, forMs: this.#heldMs };
        if (blocked === null || !this.#sink.hasPendingRead) return this.#watch(limits.stalledMs);
        // A tiny remainder would be rounded to a zero delay.
        if (blocked.forMs < limits.stalledMs) {
          return this.#watch(Math.max(limits.stalledMs - blocked.forMs, 1));
        }
        this.#sink.stall({
          kind: "stalled",
          group: groupName(orderer.topology, blocked.group),
          forMs: Math.round(blocked.forMs),
        });
        this.#watch(limits.stalledMs);
      }),
    );
  }
}

/** Requests commands in large batches, because each request is a step of the core. */
export function refill(asked: number, most: number): number {
  return asked * 2 > most ? 0 : most - asked;
}
