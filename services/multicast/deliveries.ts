/**
 * Streams the messages of some groups in merged order. A stream reads everything ordered in those groups and
 * in the groups that span them, and emits the messages addressed to them. Where the journal has been trimmed, it
 * reads the messages that the replicas retain.
 */
import type { Delivery } from "../../core/effects.ts";
import type { GroupId } from "../../core/ids.ts";
import { hasCommitVotes, multiGroupBatch } from "../../core/multi_group.ts";
import { comparePositions, formatPosition, latest, type Position } from "../../core/position.ts";
import { errorFrom } from "../../core/reasons.ts";
import { groupById, groupName } from "../../core/topology.ts";
import type { Delivered, DeliveryEvent } from "../api.ts";
import { Reader } from "../memory/bytes.ts";
import type { Content } from "../memory/content.ts";
import {
  type MergedFeed,
  type MergedOptions,
  type Merging,
  openMerged,
  startPointOf,
  type Trimmed,
} from "../stream/merged.ts";
import { eachDelivered, headerBytes, keyedBit, multicastService, readKey } from "../machines/command.ts";
import { type Filter, refill, shareOf } from "../stream/source.ts";
import { type Cbor, Reading } from "../call/arguments/values.ts";
import { type Message as Sent, parseMessage } from "../machines/multicast/command.ts";
import { messageOfTxn } from "../machines/txn_message.ts";
import { unreservedBytes } from "../call/memory/stream_room.ts";
import type { StreamContext } from "../stream/shared.ts";
import { Recall } from "./recall.ts";
import { ReplicaWait } from "./replica_wait.ts";

export type Message = Extract<DeliveryEvent, { readonly kind: "message" }>;

/** The messages in the logs of `groups` that are sent to one of `addressed`. `onLag`: see `Merging`. */
export function openMessages(
  context: StreamContext,
  groups: readonly GroupId[],
  addressed: readonly GroupId[],
  options: MergedOptions | undefined,
  onLag: NonNullable<Merging<Message>["onLag"]>,
): MergedFeed<Message> {
  // Only a spanning group has messages for other groups than itself.
  const dependsOnGroupsAlone = groups === addressed ||
    groups.every((id) => groupById(context.orderer.topology, id).spans.length === 0);
  const after = startPointOf(options?.after);
  return openMerged(context, {
    groups,
    after,
    filter: (skip, trimmed) => new Messages(context, new Set(addressed), skip, trimmed),
    recalls: true,
    ...after === null && { oldest: groups.map((group) => unknownUpTo(context, group)).reduce(latest) },
    onLag,
    joinable: dependsOnGroupsAlone ? context.sources.messages : null,
  }, options);
}

/** Up to this position, the group's replica cannot tell which messages of the journal are duplicates. */
function unknownUpTo({ replicas }: StreamContext, group: GroupId): Position {
  const { repeats: { forgotten }, retained: { evictedUpTo } } = replicas.messages(group).machine;
  return comparePositions(forgotten, evictedUpTo) < 0 ? forgotten : evictedUpTo;
}

/**
 * The total demand of a node's unshared streams while they have no message buffered, even if that exceeds
 * their buffer space. Most commands are small puts that are filtered out, and a stream that always reserved
 * space for large messages would never keep up.
 */
const sharedDemand = 512;
/** The minimum demand per stream, which must exceed what is ordered during one request. */
const minDemand = 16;

interface Origin {
  /**
   * The group whose log delivered it. The message's position may name another one, which this node may not
   * replicate.
   */
  readonly group: GroupId;
  readonly position: Position;
}

interface Queued {
  readonly event: Arrived;
  /** The origin of a message that may be a duplicate or aborted; null for all others. */
  readonly keyed: Origin | null;
}

class Messages implements Filter<Arrived> {
  readonly #context: StreamContext;
  /** Messages to these groups are emitted: the requested groups, and all that span them. */
  readonly #addressed: ReadonlySet<GroupId>;
  readonly #queue: Queued[] = [];
  readonly #reader = new Reader();
  /** Bytes of the messages in `#queue`. */
  #bytes = 0;
  readonly #wait = new ReplicaWait();
  /** The messages that precede the first delivery; null once all have been taken. */
  #recall: Recall | null;
  readonly #skip: Trimmed["skip"];

  constructor(
    context: StreamContext,
    addressed: ReadonlySet<GroupId>,
    skip: Trimmed["skip"],
    trimmed: Trimmed | undefined,
  ) {
    this.#skip = skip;
    this.#context = context;
    this.#addressed = addressed;
    this.#recall = trimmed === undefined ? null : new Recall(context, trimmed, this.#wait);
  }

  stop(): void {
    this.#wait.cancel();
  }

  /** While a message is buffered, demand is limited as if every command had the maximum size. */
  room(asked: number): number {
    const { streamCommands, valueBytesMax } = this.#context.limits;
    const large = Math.floor((shareOf(this.#context) - this.#bytes) / valueBytesMax);
    const room = Math.min(streamCommands - this.#queue.length, large) - asked;
    if (!this.isEmpty) return room;
    return Math.max(
      room,
      refill(asked, Math.max(minDemand, Math.floor(sharedDemand / this.#context.sources.open))),
    );
  }

  get isEmpty(): boolean {
    return this.#queue.length === 0 && this.#recall === null;
  }

  get blockedBy(): GroupId | undefined {
    return this.#wait.blockedBy ?? this.#recall?.awaited;
  }

  sizeOf({ byteLength }: Arrived): number {
    return byteLength;
  }

  buffered(): { readonly first: Arrived; readonly bytes: number } | null {
    if (this.#bytes <= unreservedBytes || this.#recall !== null) return null;
    return { first: this.#queue[0]!.event, bytes: this.#bytes };
  }

  take(wake: () => void): Arrived | null {
    while (this.#recall !== null) {
      const recalled = this.#recall.take(wake);
      if (this.#recall.isDone) this.#recall = null;
      else if (recalled === null) return null;
      const event = recalled && this.#eventOf(recalled.position, recalled.message);
      if (event !== null) return event;
    }
    for (let queued = this.#queue[0]; queued !== undefined; queued = this.#queue[0]) {
      const repeated = queued.keyed !== null && this.#isDuplicate(queued.keyed, wake);
      if (repeated === null) return null;
      this.#queue.shift();
      this.#bytes -= queued.event.byteLength;
      if (!repeated) return queued.event;
    }
    return null;
  }

  /**
   * Whether the message at this position is a duplicate or aborted. Null until this node's replica of the
   * group knows. Throws `compacted` if it no longer knows, unless the stream may begin again later.
   */
  #isDuplicate({ group, position }: Origin, wake: () => void): boolean | null {
    const { replicas } = this.#context;
    const { replica, machine: { repeats, retained } } = replicas.messages(group);
    if (comparePositions(replica.applied, position) < 0) {
      this.#wait.forPosition(replica, position, wake);
      return null;
    }
    if (this.#wait.forDecision(replica, position, wake)) return null;
    if (comparePositions(position, repeats.forgotten) > 0) return repeats.has(position);
    if (comparePositions(position, retained.evictedUpTo) > 0) return !retained.has(position);
    const upTo = unknownUpTo(this.#context, group);
    if (this.#skip(upTo)) return null;
    const oldest = formatPosition(upTo);
    const text = `it is unknown which messages up to ${oldest} are duplicates`;
    throw errorFrom("compacted", { kind: "messages-evicted", action: "continue these deliveries", text }, {
      facts: { oldest },
    });
  }

  /** Buffers the messages addressed to the subscriber, and discards all other commands. */
  pass(delivery: Delivery): void {
    const { topology } = this.#context.orderer;
    const multiGroup = multiGroupBatch(delivery.entry);
    const hasParticipants = multiGroup !== null && hasCommitVotes(multiGroup);
    // The merge delivers one group's part of a transaction, and the message may be only in another's.
    const elsewhere = delivery.siblings && new Map<number, { group: GroupId; body: Uint8Array }>();
    for (const { group, entry } of delivery.siblings ?? []) {
      eachDelivered({ ...delivery, entry }, topology.order, ({ major }, bytes, at, end) => {
        const body = messageOfTxn(bytes, at, end);
        if (body !== null) elsewhere!.set(major, { group, body });
      });
    }
    eachDelivered(delivery, topology.order, (position, bytes, at, end) => {
      const own = messageOfTxn(bytes, at, end);
      const ofTxn = own === null ? elsewhere?.get(position.major) : { group: delivery.group, body: own };
      if (ofTxn !== undefined) return this.#buffer(position, this.#reader.reset(ofTxn.body), ofTxn.group);
      const keyed = bytes[at] === multicastService + keyedBit;
      if (end - at < headerBytes || !keyed && bytes[at] !== multicastService) return;
      const reader = this.#reader.reset(bytes, at + headerBytes, end);
      if (keyed && readKey(reader) === null) return;
      this.#buffer(position, reader, keyed || hasParticipants ? delivery.group : null);
    });
  }

  /** `group`: the one whose replica tells whether the message takes effect; null if it certainly does. */
  #buffer(position: Position, reader: Reader, group: GroupId | null): void {
    const event = this.#eventOf(position, parseMessage(reader));
    if (event === null) return;
    this.#queue.push({ event, keyed: group === null ? null : { group, position } });
    this.#bytes += event.byteLength;
  }

  /** Null unless the message is addressed to the subscriber. */
  #eventOf(position: Position, message: Sent | null): Arrived | null {
    if (message === null || !message.groups.some((id) => this.#addressed.has(id))) return null;
    const { orderer: { topology }, cbor } = this.#context;
    return new Arrived(position, message.groups.map((id) => groupName(topology, id)), message, cbor);
  }
}

export class Arrived extends Reading implements Delivered {
  readonly kind = "message";
  readonly position: string;
  readonly groups: readonly string[];

  constructor(position: Position, groups: readonly string[], content: Content, cbor: Cbor) {
    super(content, cbor);
    this.position = formatPosition(position);
    this.groups = groups;
  }

  get byteLength(): number {
    return super.bytes().byteLength;
  }

  /** Returns a copy, because subscribers share the message and each may modify its bytes. */
  override bytes(): Uint8Array {
    return super.bytes().slice();
  }
}
