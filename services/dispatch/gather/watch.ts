/**
 * Watches on any node. Each group's changes come from its replica on this node, or else from the nearest one. A watch that
 * does not resume from a position first gets the existing entries, which are scanned, so that both can continue at any
 * replica.
 *
 * If keys have moved since the last emitted position, the watch reads their former owners until some arrive in another
 * group, and then looks for the owners from there on.
 */
import { CarillonError } from "../../../core/errors.ts";
import { comparePositions, formatPosition, latest, type Position, start } from "../../../core/position.ts";
import type { GroupId } from "../../../core/ids.ts";
import { hasGroup, metaId } from "../../../core/topology.ts";
import type { RenewalWatchOptions, Version, Watch, WatchOptions, WatchRange } from "../../api.ts";
import type { Context } from "../../call/context.ts";
import type { Gate } from "../../call/gate.ts";
import { PauseRequest } from "../../move/steps/move_pause.ts";
import { parseAfter } from "../../call/arguments/parse.ts";
import type { Partitions } from "../../call/partitions.ts";
import { peerStream, type Served } from "../../call/peers/operations.ts";
import { boundary } from "../../call/peers/positions.ts";
import { followingRedirects, keysMoving } from "../../call/peers/redirects.ts";
import { type Trail, trailOf } from "../../call/peers/trail.ts";
import { KvEntry } from "../../kv/entry.ts";
import { owns } from "../../kv/owner.ts";
import { coveringShares, type GroupShare, type Share } from "../../kv/shares.ts";
import type { KeyChange, WatchEvent } from "../../kv/local_changes.ts";
import { Changes, isMoved, type OtherSources, watchGroup } from "../../kv/watch.ts";
import { type Horizon, Withholding } from "../../kv/withholding.ts";
import { type KeyRange, parseRange } from "../../machines/keys.ts";
import type { Stored } from "../../machines/kv/outcome.ts";
import { Feed } from "../../stream/feed.ts";
import { gated } from "../../stream/gated.ts";
import { readWithin, setRoom } from "../../call/memory/stream_room.ts";
import { StallRelay } from "../../stream/stalls.ts";
import { byPosition, ChangeList } from "./change_list.ts";
import { type FormerOwners, formerOwners } from "./former_owners.ts";
import { persistently } from "../../call/reads/persistently.ts";
import { positionOf, readParts } from "./reads.ts";
import {
  type GroupReply,
  type GroupRequest,
  isReadHere,
  refuseGivenUp,
  RemoteSource,
  repliesOf,
} from "./remote_source.ts";

/** A page of existing entries is held until the reader has taken it. One from another node costs a round trip. */
const localPage = { limit: 256, bytes: 64 << 10 };
const remotePage = { limit: 1_000, bytes: 1 << 20 };

const what = (): string => "watch these keys";

interface ContinuedOptions extends RenewalWatchOptions {
  /** With `after`: it continues a watch that has read the existing entries of this cluster, so a restore does not end it. */
  readonly beganHere: boolean;
  /** Set by the service boundary, if `after` is before it. */
  readonly horizon: Horizon;
}

/** Throws `bad-key`, `bad-position`, `bad-request`, `too-large`, `no-partition`, `joining` or `closed`. */
export function watch(
  context: Context,
  partitions: Partitions,
  gate: Gate,
  range: WatchRange,
  options: WatchOptions | undefined,
): Watch {
  if (context.requests.closed) throw new CarillonError("closed", "Cannot watch: this node is closed");
  const keys = parseRange(range, context.limits);
  const after = options?.after === undefined ? null : parseAfter(options.after);
  let watcher: Watcher | null = null;
  let wantsProgress = false;
  const feed = gated(context, gate, options?.signal, () => {
    if (range.key !== undefined) partitions.groupOf(keys.from);
    const parts = coveringShares(context, partitions, keys);
    if (parts.length === 0) {
      throw new CarillonError("no-partition", "Cannot watch these keys: no group owns any of them");
    }
    for (const { group } of parts) if (isReadHere(context, group)) context.replicas.kv(group);
    watcher = new Watcher(context, partitions, keys, parts, options);
    if (after === null) watcher.beginNow();
    else watcher.follow(after, false);
    if (wantsProgress) watcher.requestProgress();
    return watcher.feed;
  });
  const requestProgress = (): void => {
    wantsProgress = true;
    watcher?.requestProgress();
  };
  // Only the overload of `Kv.watch` with `renewals` gets these.
  return Object.assign(feed, { requestProgress }) as Watch;
}

class Watcher {
  readonly feed: Feed<WatchEvent>;
  readonly #context: Context;
  readonly #partitions: Partitions;
  readonly #keys: KeyRange;
  readonly #trail: Trail;
  readonly #onStalled: WatchOptions["onStalled"];
  readonly #renewals: boolean;
  readonly #beganHere: boolean;
  readonly #stop = new AbortController();
  /** In force until the watch has caught up with today's owners. */
  readonly #pause: PauseRequest;
  #parts: readonly GroupShare[];
  /** Null while the watch looks for its position, or for the owners of its keys. */
  #changes: Changes | null = null;
  /** The existing entries are those with a version up to this position. */
  #began: Position = start;
  /** The key from which existing entries remain to be read, and the entries not yet emitted, in reverse order. */
  #unread: string | null = null;
  #page: Stored[] = [];
  #isReading = false;
  /** Whether progress has been requested since the last round began, and whether a round is running. */
  #wantsProgress = false;
  #isConfirming = false;

  constructor(
    context: Context,
    partitions: Partitions,
    keys: KeyRange,
    parts: readonly GroupShare[],
    options: Partial<ContinuedOptions> | undefined,
  ) {
    this.#context = context;
    this.#partitions = partitions;
    this.#keys = keys;
    this.#parts = parts;
    this.#trail = trailOf(options);
    this.#onStalled = options?.onStalled;
    this.#renewals = options?.renewals === true;
    this.#beganHere = options?.after === undefined || options.beganHere === true;
    const ofUsers = parts[0]!.group === metaId ? [] : [keys];
    this.#pause = new PauseRequest(context, ofUsers, () => this.feed.hasPendingRead);
    this.#pause.begin();
    const stop = (): void => {
      this.#pause.end();
      this.#stop.abort();
      this.#changes?.stop();
    };
    const take = (): WatchEvent | null => this.#take();
    const withholding = options?.horizon && new Withholding(options.horizon, take, this);
    const source = { take: withholding ? () => withholding.take() : take, stop };
    this.feed = new Feed(source, context.feeds, options?.signal);
  }

  beginNow(): void {
    const begun = this.#begin().catch(this.#fail);
    if (!this.#isOfOneGroup || this.#isLocal) return;
    // The stream is opened once the position is known, and then replaces this.
    const trail = this.#trail;
    const opening: Promise<unknown> = begun.then(() => trail.opening === opening ? null : trail.opening);
    trail.opening = opening;
  }

  follow(position: Position, isCurrent: boolean, former: FormerOwners | null = null): void {
    const [context, keys, reader] = [this.#context, this.#keys, this.feed];
    const owned: ReadonlyMap<GroupId, readonly Share[]> = former === null
      ? Map.groupBy(this.#parts, ({ group }) => group)
      : new Map(former.groups.map((group) => [group, []]));
    const after = isCurrent ? this.#beganForReplicas : formatPosition(position);
    const onStalled = this.#onStalled && reader.guard(this.#onStalled);
    const readsEntries = this.#beganHere;
    const options = {
      onStalled,
      after,
      what,
      trail: owned.size === 1 ? this.#trail : undefined,
      repeatsCaughtUp: true,
      room: reader.room,
    };
    const open: OtherSources["open"] = (group, merger, passed) => {
      if (isReadHere(context, group)) return null;
      const args = { keys, owned: owned.get(group)!, readsEntries, renewals: this.#renewals };
      const from = passed && { after: boundary(context, formatPosition(passed)) };
      const fail = (error: unknown): void =>
        isMoved(error) || !hasGroup(context.orderer.topology, group)
          ? changes.interrupt()
          : reader.fail(error);
      const source = { reader: { wake: () => reader.wake(), fail }, merger, stream: changesStream, args };
      return new RemoteSource(context, group, { ...options, ...from, ...source });
    };
    const changes = this.#changes = new Changes(context, {
      keys,
      owned,
      after: position,
      until: former?.until,
      onEnd: (emitted) => void this.#followMove(emitted).catch(this.#fail),
      isCurrent,
      sources: { open, avoids: (group) => context.peers.lags(group) },
      onStalled,
      readsEntries,
      renewals: this.#renewals,
    });
    changes.open(reader);
  }

  requestProgress(): void {
    this.#wantsProgress = true;
    if (this.#changes !== null) this.#confirm().catch(this.#fail);
  }

  readonly #fail = (error: unknown): void => this.feed.fail(error);

  get #isLocal(): boolean {
    return this.#parts.every(({ group }) => isReadHere(this.#context, group));
  }

  get #isOfOneGroup(): boolean {
    return this.#parts.every(({ group }) => group === this.#parts[0]!.group);
  }

  /** One group's position needs no history check in another. */
  get #beganForReplicas(): Version {
    const began = formatPosition(this.#began);
    return this.#isOfOneGroup ? began : boundary(this.#context, began);
  }

  async #begin(): Promise<void> {
    const context = this.#context;
    const { signal } = this.#stop;
    const confirm = (): Promise<Position> => {
      this.#parts = this.#currentParts();
      // A node that would refuse the stream has to do so before the existing entries are read.
      return positionOf(context, this.#parts, { signal }, what, this.#isOfOneGroup ? this.#trail : undefined);
    };
    const confirmed = await persistently(
      context,
      signal,
      () => followingRedirects(context, what, { signal }, confirm),
      // The existing entries are a linearizable read, which fails without a quorum. A node's own watches wait for it.
      ({ code }) => code === "timeout" || this.#parts[0]!.group === metaId,
    );
    // A busy group's history may no longer reach back to the position that it has confirmed.
    this.#began = this.#parts.filter(({ group }) => isReadHere(context, group))
      .map(({ group }) => context.replicas.kv(group).replica.applied).reduce(latest, confirmed);
    this.#unread = this.#keys.from;
    this.follow(this.#began, true);
    this.feed.wake();
    this.#confirm().catch(this.#fail);
  }

  /** Continues after a position at which the keys had other owners, or may have had. */
  async #followMove(position: Position): Promise<void> {
    const context = this.#context;
    const { signal } = this.#stop;
    this.#changes!.stop();
    this.#changes = null;
    this.#pause.begin();
    this.#pause.ask();
    for (const { group } of this.#parts) refuseGivenUp(context, group);
    const find = (): Promise<FormerOwners | null> => {
      this.#parts = this.#currentParts();
      return formerOwners(context, this.#parts, position, { signal }, this.#renewals);
    };
    const former = await persistently(
      context,
      signal,
      () => followingRedirects(context, what, { signal }, find),
    );
    // Today's owners begin with a `caught-up` that a quorum has confirmed, which also answers requests for progress.
    this.follow(position, false, former);
    this.feed.wake();
  }

  #currentParts(): readonly GroupShare[] {
    return coveringShares(this.#context, this.#partitions, this.#keys);
  }

  #take(): WatchEvent | null {
    if (this.#page.length > 0) return { kind: "put", entry: new KvEntry(this.#page.pop()!, this.#context) };
    if (this.#unread === null) {
      const event = this.#changes?.take() ?? null;
      if (event?.kind === "caught-up") this.#pause.end();
      return event;
    }
    if (!this.#isReading) this.#readPage().catch(this.#fail);
    return null;
  }

  async #readPage(): Promise<void> {
    this.#isReading = true;
    const { signal } = this.#stop;
    const scan = {
      from: this.#unread!,
      to: this.#keys.to,
      ...this.#isLocal ? localPage : remotePage,
      reverse: false,
      keysOnly: false,
    };
    const options = { consistency: "session", after: this.#beganForReplicas, signal } as const;
    const read = (): ReturnType<typeof readParts> =>
      persistently(this.#context, signal, () => readParts(this.#context, this.#partitions, scan, options));
    const existing = (entries: readonly Stored[]): Stored[] =>
      entries.filter(({ version }) => comparePositions(version, this.#began) <= 0);
    const { entries, cursor, position } = await readWithin(
      this.feed.room,
      read,
      ({ entries }) => existing(entries).reduce((sum, { bytes }) => sum + bytes.byteLength, 0),
    );
    this.#page = existing(entries).reverse();
    this.#unread = cursor === null ? null : `${entries.at(-1)!.key}\0`;
    this.#isReading = false;
    // Entries that were written later are emitted as changes, so the watch is caught up only after those.
    this.#changes!.catchUp(position);
  }

  async #confirm(): Promise<void> {
    if (this.#isConfirming) return;
    this.#isConfirming = true;
    const { signal } = this.#stop;
    while (this.#wantsProgress) {
      this.#wantsProgress = false;
      const confirm = (): Promise<Position> =>
        positionOf(this.#context, this.#currentParts(), { signal }, what);
      const position = await persistently(this.#context, signal, confirm);
      this.#changes?.catchUp(position);
    }
    this.#isConfirming = false;
  }
}

interface GroupWatch {
  readonly keys: KeyRange;
  /** The stream ends if some of these leave the group. */
  readonly owned: readonly Share[];
  readonly readsEntries?: boolean;
  readonly renewals?: boolean;
}

const changesStream = peerStream(
  "changes",
  (context, request: GroupRequest & GroupWatch, signal): Served<GroupReply<KeyChange>, Version> => {
    const { group, keys, owned, after, takesStalls, readsEntries, renewals } = request;
    if (!owns(context, group, owned)) throw keysMoving(what());
    const stalls = takesStalls ? new StallRelay() : undefined;
    setRoom(signal, context.keySpace.streamRoom?.(signal));
    const feed = watchGroup<WatchEvent>(context, group, keys, {
      after: parseAfter(after!),
      signal,
      owned,
      onStalled: stalls?.onStalled,
      readsEntries,
      renewals,
    });
    const items = repliesOf(feed, byPosition(), (items) => new ChangeList(items));
    return {
      items: stalls?.between(items) ?? items,
      receive: (position) => feed.catchUp(parseAfter(position)),
    };
  },
);
