/** One group's changes for a watch, from the history of this node's replica. */
import type { GroupId, Micros } from "../../core/ids.ts";
import {
  before,
  comparePositions,
  formatPosition,
  latest,
  type Position,
  start,
} from "../../core/position.ts";
import type { Change, Renewal } from "../api.ts";
import type { Context } from "../call/context.ts";
import { type Cursor, quietSteps } from "../machines/kv/history.ts";
import type { KvMachine } from "../machines/kv/machine.ts";
import { overlaps, rangeClaim } from "../machines/parking/claims.ts";
import type { Parked } from "../machines/parking/parked.ts";
import { binaryBytes } from "../memory/bytes.ts";
import { binaryText } from "../memory/text.ts";
import type { Hosted } from "../replica/replicas.ts";
import type { Feed } from "../stream/feed.ts";
import type { GroupSource, Merger } from "../stream/merger.ts";
import { unreservedBytes } from "../call/memory/stream_room.ts";
import { KvEntry } from "./entry.ts";
import type { RenewedEntries } from "./renewed.ts";

export type KeyChange = Exclude<Change, { kind: "caught-up" }>;

export type WatchEvent = Change | Renewal;

export class LocalChanges implements GroupSource<KeyChange> {
  head: Position | null = null;
  hasCaughtUp = false;
  readonly #context: Context;
  readonly #hosted: Hosted<KvMachine>;
  readonly #cursor: Cursor;
  readonly #feed: Feed<WatchEvent>;
  readonly #renewed: RenewedEntries | null;
  readonly #unlisten: () => void;
  #passed: Position = start;
  /** The cursor's step when the last resumable position was emitted. */
  #emittedStep: number;
  /** Cancels the pending confirmation, if there is one. */
  #cancel: (() => void) | null = null;
  #isLoading = false;

  constructor(
    context: Context,
    hosted: Hosted<KvMachine>,
    cursor: Cursor,
    feed: Feed<WatchEvent>,
    renewed: RenewedEntries | null,
  ) {
    this.#context = context;
    this.#hosted = hosted;
    this.#cursor = cursor;
    this.#feed = feed;
    this.#renewed = renewed;
    this.#emittedStep = cursor.step;
    const changed = (): void => {
      this.#seek();
      feed.wake();
    };
    this.#unlisten = hosted.machine.history.listen(cursor, feed.guard(changed), renewed !== null);
    this.#seek();
  }

  get group(): GroupId {
    return this.#hosted.replica.home;
  }

  /** The next change has been evicted from the history. */
  get isLost(): boolean {
    return this.#cursor.isLost;
  }

  get hasRenewals(): boolean {
    return this.#renewed !== null && !this.#renewed.isBehind(this.passed) && this.#renewed.isPending;
  }

  get isStalled(): boolean {
    return !!this.#cursor.heldAt;
  }

  get passed(): Position {
    const { heldAt } = this.#cursor;
    return heldAt ? before(heldAt) : latest(this.#passed, this.furthest);
  }

  get furthest(): Position {
    return this.#hosted.replica.applied;
  }

  get hosted(): Hosted<KvMachine> {
    return this.#hosted;
  }

  /** Whether the last emitted position is about to become too old to resume from. */
  get isStale(): boolean {
    return this.#cursor.step - this.#emittedStep >= quietSteps;
  }

  /** The parked command that writes the next change, or one of the entries up to `entriesUpTo`. */
  awaitedWriter(entriesUpTo: Position): Parked | undefined {
    const { parking } = this.#hosted.replica;
    const { heldAt } = this.#cursor;
    const claim = rangeClaim(this.#cursor);
    const first = parking.firstWriter(claim);
    if (first !== undefined && comparePositions(first.position, entriesUpTo) <= 0) return first;
    if (!heldAt) return undefined;
    return [...parking.all].find(({ position, claims }) =>
      comparePositions(position, heldAt) === 0 && claims.some((one) => one.writes && overlaps(one, claim))
    );
  }

  markEmitted(): void {
    this.#emittedStep = this.#cursor.step;
  }

  /** Catches up with a quorum, and with `after`. Without a quorum, it waits. */
  confirm(after: Position, merger: Merger<KeyChange>): void {
    this.#waitFor(this.#hosted.replica.groups, after, () => {
      this.hasCaughtUp = true;
      merger.catchUp(this.furthest);
    });
  }

  /** A large value waits for room, and one that is only on disk is read first. The store reads ahead if the next ones follow it there. */
  isReady(): boolean {
    if (this.#isLoading || this.isLost) return false;
    const { history } = this.#hosted.machine;
    const { room } = this.#feed;
    const bytes = room === undefined ? 0 : history.sizeAt(this.#cursor);
    const loading = (bytes > unreservedBytes ? room!.reserve(bytes) : null) ?? history.load(this.#cursor);
    if (loading === null) return true;
    this.#isLoading = true;
    void loading.then(() => {
      this.#isLoading = false;
      this.#feed.wake();
    }, (error) => this.#feed.fail(error));
    return false;
  }

  take(): KeyChange {
    const changed = this.#hosted.machine.history.take(this.#cursor);
    const { key, position, content } = changed;
    this.#seek();
    if (content === null) {
      return {
        kind: "delete",
        key: binaryText(key),
        keyBytes: binaryBytes(key),
        position: formatPosition(position),
      };
    }
    const deadline = this.#renewedDeadline(key, position) ?? changed.deadline;
    const stored = { key, version: position, type: content.type, bytes: content.bytes };
    return {
      kind: "put",
      entry: new KvEntry(deadline === undefined ? stored : { ...stored, deadline }, this.#context),
    };
  }

  takeRenewal({ emitted, upcoming }: Merger<KeyChange>): Renewal | null {
    return this.#renewed?.take(emitted, upcoming, this.passed) ?? null;
  }

  /** An idle group passes the position by its clock. */
  ask(position: Position): void {
    // The history notifies its listeners when a parked command is released.
    if (this.#cancel === null && !this.#cursor.heldAt) this.#waitFor([], position);
  }

  stop(): void {
    this.#unlisten();
    this.#cancel?.();
  }

  /** Null unless the watch follows renewals, and the entry with this version is current and has a TTL. */
  #renewedDeadline(key: string, version: Position): Micros | null {
    const { machine } = this.#hosted;
    const current = this.#renewed && machine.versionOf(key);
    return current !== null && comparePositions(current, version) === 0 ? machine.deadlines.of(key) : null;
  }

  #waitFor(quorums: readonly GroupId[], position: Position, reached?: () => void): void {
    const confirmed = (): void => {
      this.#cancel = null;
      this.#passed = latest(this.#passed, position);
      reached?.();
      this.#feed.wake();
    };
    this.#cancel = this.#hosted.replica.confirm(quorums, this.#feed.guard(confirmed), position);
  }

  #seek(): void {
    const found = this.#hosted.machine.history.seek(this.#cursor);
    this.head = found === "lost" ? null : found;
  }
}
