/**
 * One group's events, from its nearest replica. A stream that breaks is resumed at another replica, after the last position
 * that it has passed.
 */
import { CarillonError } from "../../../core/errors.ts";
import type { GroupId } from "../../../core/ids.ts";
import { mark } from "../../../core/mark.ts";
import { comparePositions, formatPosition, latest, type Position, start } from "../../../core/position.ts";
import { hasGroup, metaId } from "../../../core/topology.ts";
import type { Renewal, Stall, Version } from "../../api.ts";
import type { Context } from "../../call/context.ts";
import { parseAfter } from "../../call/arguments/parse.ts";
import type { PeerStream } from "../../call/peers/operations.ts";
import type { Opening, PeerConnection } from "../../call/peers/peers.ts";
import { boundary } from "../../call/peers/positions.ts";
import { Backoff, isTemporary, policies } from "../../call/retry.ts";
import type { Feed } from "../../stream/feed.ts";
import type { CaughtUp, GroupSource, Merger } from "../../stream/merger.ts";
import { type StreamRoom, unreservedBytes } from "../../call/memory/stream_room.ts";
import type { Stalled } from "../../stream/stalls.ts";

/** What one group's stream consists of. Its reader sends positions, and gets `caught-up` once the group has passed them. */
export type GroupItem<E> =
  /** All events of one position, and their approximate size. */
  | {
    readonly kind: "events";
    readonly position: Version;
    readonly events: readonly E[];
    readonly bytes: number;
  }
  /** The first item of a stream that begins now, or with the oldest event if earlier ones are gone. */
  | { readonly kind: "begun"; readonly position: Version }
  | CaughtUp
  | Renewal
  | Stalled;

/** Where a stream begins: after a position, with the oldest event, or now. */
export type After = Version | "start" | undefined;

export interface GroupRequest {
  readonly group: GroupId;
  readonly after: After;
  /** The reader wants `stalled`. */
  readonly takesStalls?: boolean;
}

/** A list in a `Kind` of its own. It arrives as its items, unless this node serves the stream itself. */
interface Wrapped<E> {
  readonly items: readonly GroupItem<E>[];
}

export type GroupReply<E> = GroupItem<E> | GroupItem<E>[] | Wrapped<E>;

type Connection<E> = PeerConnection<GroupReply<E>, Version>;

export interface RemoteOptions<E, Args> extends Pick<Opening, "what" | "trail"> {
  readonly merger: Merger<E>;
  readonly reader: { wake(): void; fail(error: unknown): void };
  readonly after: After;
  readonly stream: PeerStream<GroupRequest & Args, GroupReply<E>, Version>;
  readonly args: NoInfer<Args>;
  /** A watch reports a position unasked when older ones are about to become too old to resume from. */
  readonly repeatsCaughtUp: boolean;
  readonly onStalled: ((stall: Stall) => void) | undefined;
  readonly room?: StreamRoom | undefined;
}

/** While the merger waits for one group, this much is read ahead from each of the others. */
const bufferedBatchesMax = 4_096;
const bufferedBytesMax = 1 << 20;
/** A reply takes no further item once it has this size. An item counts as its payload plus `itemBytes`. */
const replyBytesMax = 16 << 10;
const itemBytes = 128;

/** Whether a new stream reads the group from this node's replica. It always does for the configuration. */
export function isReadHere({ peers }: Context, group: GroupId): boolean {
  return !peers.isNeeded || group === metaId || peers.serves(group);
}

/** An open stream need not wait for the announcement in the group that takes the lost one's place. */
export function refuseGivenUp({ orderer }: Context, group: GroupId): void {
  const lost = orderer.topology.lostGroups?.find(({ id }) => id === group);
  if (lost === undefined) return;
  const why = `group ${lost.name} was given up with all its data; start again from the current state`;
  throw new CarillonError("compacted", `Cannot continue this stream: ${why}`, { facts: { lost: "give-up" } });
}

export class RemoteSource<E, Args> implements GroupSource<E> {
  readonly group: GroupId;
  head: Position | null = null;
  passed: Position = start;
  furthest: Position = start;
  hasCaughtUp = false;
  isStalled = false;
  /** Where a stream that was given no position has begun; null until that is known. */
  begun: Position | null = null;
  readonly #context: Context;
  readonly #options: RemoteOptions<E, Args>;
  readonly #stop = new AbortController();
  readonly #queue: { readonly position: Position; readonly events: readonly E[]; readonly bytes: number }[] =
    [];
  #bytes = 0;
  /** Each follows the events up to a position. */
  readonly #renewals: { readonly renewal: Renewal; readonly after: Position }[] = [];
  /** The number of events that have been taken from the first batch. */
  #taken = 0;
  /** Where the next connection begins. */
  #after: After;
  /** Null until the current connection has caught up. */
  #connection: Connection<E> | null = null;
  /** The position that the connection has been asked to pass, and has not yet. */
  #asked: Version | null = null;
  /** Resumes reading from the connection. */
  #resume = (): void => {};

  constructor(context: Context, group: GroupId, options: RemoteOptions<E, Args>) {
    this.group = group;
    this.#context = context;
    this.#options = options;
    this.#after = options.after;
    if (options.after !== undefined && options.after !== "start") this.passed = parseAfter(options.after);
    this.#follow().catch((error: unknown) => options.reader.fail(error));
  }

  get isConnected(): boolean {
    return this.#connection !== null;
  }

  take(): E {
    const { events, bytes } = this.#queue[0]!;
    const event = events[this.#taken++]!;
    if (this.#taken < events.length) return event;
    this.#queue.shift();
    this.#taken = 0;
    this.#bytes -= bytes;
    this.head = this.#queue[0]?.position ?? null;
    if (this.head === null) this.#resume();
    return event;
  }

  /** It fetches more only when it returns null, so that the other groups' events get their turn. */
  takeRenewal(): Renewal | null {
    const [first] = this.#renewals;
    if (first !== undefined && (this.head === null || comparePositions(this.head, first.after) > 0)) {
      return this.#renewals.shift()!.renewal;
    }
    this.readAhead();
    return null;
  }

  ask(position: Position): void {
    if (this.#connection === null || this.#asked !== null) return;
    this.#asked = boundary(this.#context, formatPosition(position));
    this.#connection.send(this.#asked);
  }

  readAhead(): void {
    if (this.#hasRoom) this.#resume();
  }

  stop(): void {
    this.#stop.abort();
    this.#resume();
  }

  get #hasRoom(): boolean {
    if (this.#renewals.length > 0) return false;
    return this.head === null ||
      this.#options.merger.isBlocked && this.#queue.length < bufferedBatchesMax &&
        this.#bytes < bufferedBytesMax;
  }

  async #follow(): Promise<void> {
    const { platform, requests, orderer, peers } = this.#context;
    const { stream, args, what, trail, reader, onStalled } = this.#options;
    const { signal } = this.#stop;
    const backoff = new Backoff(platform, policies.replica);
    while (!signal.aborted) {
      let room: Promise<void> | null = null;
      const attempt = new AbortController();
      const abort = (): void => attempt.abort();
      signal.addEventListener("abort", abort);
      try {
        const takesStalls = onStalled !== undefined;
        const request = { ...args, group: this.group, after: this.#after, takesStalls };
        const opening = { what, trail, signal: attempt.signal, avoidsLag: true };
        const connection = await peers.open(stream, [this.group], request, opening);
        for await (const reply of connection) {
          if (signal.aborted) return;
          MARK: mark?.("watch: returns from a peer to the own replica", "items" in reply, this.group);
          const items = Array.isArray(reply) ? reply : "items" in reply ? reply.items : [reply];
          // The replica sends it again once there is room.
          if ((room = this.#reserve(items)) !== null) break;
          for (const item of items) this.#accept(connection, item);
          if (this.isConnected) backoff.reset();
          reader.wake();
          while (!this.#hasRoom && !signal.aborted) {
            await new Promise<void>((resolve) => this.#resume = resolve);
          }
        }
      } catch (error) {
        if (signal.aborted) return;
        // Only a replica can tell where "now" is. After that, the stream waits for the group.
        if (!isTemporary(error, policies.replica) || this.#after === undefined) throw error;
        if (requests.closed) {
          throw new CarillonError("closed", "Cannot continue this stream: this node is closing");
        }
      } finally {
        signal.removeEventListener("abort", abort);
        abort();
      }
      refuseGivenUp(this.#context, this.group);
      if (!hasGroup(orderer.topology, this.group)) {
        throw new CarillonError(
          "not-found",
          "Cannot continue this stream: one of its groups has been removed",
        );
      }
      [this.#connection, this.#asked, this.isStalled] = [null, null, false];
      reader.wake();
      await (room ?? backoff.pause(undefined, signal));
    }
  }

  #reserve(items: readonly GroupItem<E>[]): Promise<void> | null {
    const { room } = this.#options;
    if (room === undefined || this.#after === undefined) return null;
    let bytes = 0;
    for (const item of items) if (item.kind === "events") bytes += item.bytes;
    return bytes > unreservedBytes ? room.reserve(this.#bytes + bytes) : null;
  }

  #accept(connection: Connection<E>, item: GroupItem<E>): void {
    const { merger, after, repeatsCaughtUp, onStalled } = this.#options;
    this.isStalled = item.kind === "stalled";
    if (item.kind === "stalled") {
      const { kind: _, ...stall } = item;
      return onStalled?.(stall);
    }
    if (item.kind === "renew") return void this.#renewals.push({ renewal: item, after: this.passed });
    const position = parseAfter(item.position);
    const isNew = comparePositions(position, this.passed) > 0;
    if (after === "start") this.begun ??= start;
    if (item.kind === "events") {
      this.#queue.push({ position, events: item.events, bytes: item.bytes });
      this.#bytes += item.bytes;
      this.head ??= position;
      this.furthest = position;
    } else if (item.kind === "caught-up") {
      // A position that the group merely repeats may be a boundary, which would evade the client's history check.
      const isReport = this.hasCaughtUp
        ? repeatsCaughtUp && isNew && item.position !== this.#asked
        : item.position !== after;
      if (isReport) merger.catchUp(this.furthest = latest(this.furthest, position));
      [this.#connection, this.hasCaughtUp] = [connection, true];
      if (this.#asked !== null && item.position >= this.#asked) this.#asked = null;
    } else this.begun = position;
    if (isNew || this.#after === undefined) [this.passed, this.#after] = [position, item.position];
  }
}

/**
 * The serving side. A reply costs far more than an event, so it has all events that are ready. `itemOf` returns null for an
 * event that is not sent, or not yet.
 */
export async function* repliesOf<T, E>(
  feed: Feed<T>,
  itemOf: (event: T) => GroupItem<E> | null,
  listOf: (items: GroupItem<E>[]) => GroupReply<E> = (items) => items,
): AsyncGenerator<GroupReply<E>> {
  for await (const first of feed) {
    const items: GroupItem<E>[] = [];
    let bytes = 0;
    for (let event: T | null = first; event !== null;) {
      const item = itemOf(event);
      if (item !== null) items.push(item);
      if (item?.kind === "events") bytes += item.bytes + itemBytes;
      if (item?.kind === "renew") bytes += item.keyBytes.byteLength + itemBytes;
      event = bytes < replyBytesMax ? feed.poll() : null;
    }
    if (items.length === 0) continue;
    // The events, and their encoding. This resumes when the reply has been sent.
    const release = bytes > unreservedBytes ? feed.room?.hold(items, 2 * bytes) : undefined;
    yield listOf(items);
    release?.();
  }
}
