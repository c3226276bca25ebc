/**
 * Watches of keys whose groups are on other nodes. The changes of each group come from one of its replicas, and are merged by
 * position (stream/gathering.ts). The existing entries are scanned, so that both can continue at any replica.
 */
import { CarillonError } from "../../../core/errors.ts";
import type { GroupId } from "../../../core/ids.ts";
import { formatPosition, type Position, start } from "../../../core/position.ts";
import type { Change, Version, WatchOptions, WatchRange } from "../../api.ts";
import { sleep } from "../../call/activities.ts";
import type { Context } from "../../call/context.ts";
import { parseAfter } from "../../call/parse.ts";
import type { Partition, Partitions } from "../../call/partitions.ts";
import { peerStream, type Served } from "../../call/peers/operations.ts";
import { isTransient } from "../../call/peers/peers.ts";
import { boundary, latestOf } from "../../call/peers/positions.ts";
import { followingRedirects } from "../../call/peers/redirects.ts";
import { type KeyRange, parseRange } from "../../machines/keys.ts";
import type { Stored } from "../../machines/kv/outcome.ts";
import { Feed } from "../../stream/feed.ts";
import { Gathering, type GroupItem } from "../../stream/gathering.ts";
import { KvEntry } from "../../kv/entry.ts";
import { checkOwner } from "../../kv/owner.ts";
import { positionOf, readParts } from "./reads.ts";
import { watch, watchOwned } from "../../kv/watch.ts";

type Changed = Exclude<Change, { kind: "caught-up" }>;

const pageEntries = 1_000;
const retryMs = 250;
const what = (): string => "watch these keys";

interface GroupWatch {
  readonly group: GroupId;
  readonly keys: KeyRange;
  /** The stream ends if some of these leave the group. */
  readonly owned: readonly KeyRange[];
  readonly after: Version;
}

const changesStream = peerStream(
  "changes",
  (context, { group, keys, owned, after }: GroupWatch, signal): Served<GroupItem<Changed>, Version> => {
    checkOwner(context, group, owned, what());
    const feed = watchOwned(context, group, keys, owned, { after: parseAfter(after), signal });
    return { items: byPosition(feed), receive: (position) => feed.advance(parseAfter(position)) };
  },
);

async function* byPosition(changes: AsyncIterable<Change>): AsyncGenerator<GroupItem<Changed>> {
  let [events, bytes]: [Changed[], number] = [[], 0];
  for await (const change of changes) {
    if (change.kind === "caught-up") {
      yield change;
      continue;
    }
    events.push(change);
    bytes += change.kind === "put" ? change.entry.bytes().byteLength : change.keyBytes.byteLength;
    if (change.more) continue;
    yield {
      kind: "events",
      position: change.kind === "put" ? change.entry.version : change.position,
      events,
      bytes,
    };
    [events, bytes] = [[], 0];
  }
}

/** Like `watch`, on any node. */
export function gatherWatch(
  context: Context,
  partitions: Partitions,
  range: WatchRange,
  options: WatchOptions | undefined,
): ReturnType<typeof watch> {
  const { peers, requests, limits } = context;
  if (!peers.isNeeded || requests.closed) return watch(context, partitions, range, options);
  const keys = parseRange(range, limits);
  const parts = (): Partition[] => partitions.within(keys.from, keys.to, false);
  if (parts().every(({ group }) => peers.has(group))) return watch(context, partitions, range, options);
  if (options?.after !== undefined) parseAfter(options.after);
  const watcher = new GatheredWatcher(context, keys, options?.signal);
  watcher.open(partitions, options?.after);
  return Object.assign(watcher.feed, { requestProgress: () => watcher.requestProgress() });
}

/** Like `watchGroup`, on any node. */
export function followGroup(
  context: Context,
  group: GroupId,
  keys: KeyRange,
  { after, signal }: { readonly after: Position; readonly signal: AbortSignal },
): Feed<Change> {
  const watcher = new GatheredWatcher(context, keys, signal);
  watcher.follow([group], formatPosition(after));
  return watcher.feed;
}

class GatheredWatcher {
  readonly feed: Feed<Change>;
  readonly #context: Context;
  readonly #keys: KeyRange;
  readonly #stop = new AbortController();
  #parts: readonly Partition[] = [];
  #gathering: Gathering<Changed> | null = null;
  /** The existing entries are those with a version up to this position. */
  #began: Version = "";
  /** The partitions whose existing entries remain to be read, and the entries not yet emitted, in reverse order. */
  #unread: readonly Partition[] = [];
  #page: Stored[] = [];
  #isReading = false;
  /** Whether progress has been requested since the last round began, and whether a round is running. */
  #wantsProgress = false;
  #isConfirming = false;

  constructor(context: Context, keys: KeyRange, signal: AbortSignal | undefined) {
    this.#context = context;
    this.#keys = keys;
    this.feed = new Feed({ take: () => this.#take(), stop: () => this.#stop.abort() }, context.feeds, signal);
  }

  open(partitions: Partitions, after: Version | undefined): void {
    this.#open(partitions, after).catch((error: unknown) => this.feed.fail(error));
  }

  follow(groups: readonly GroupId[], after: Version): void {
    const [context, keys] = [this.#context, this.#keys];
    if (this.#stop.signal.aborted) return;
    const gathering = this.#gathering = new Gathering<Changed>(context, this.feed, {
      groups,
      open: (group, after, signal) => {
        const owned = this.#parts.filter((part) => part.group === group);
        return context.peers.open(changesStream, [group], { group, keys, owned, after: after! }, {
          what,
          signal,
        });
      },
      combine: (changes) =>
        changes.map(({ more: _, ...change }, index) =>
          index + 1 < changes.length ? { ...change, more: true } : change
        ),
      isWatch: true,
    });
    this.#stop.signal.addEventListener("abort", () => gathering.stop());
    gathering.start(after);
  }

  requestProgress(): void {
    this.#wantsProgress = true;
    if (this.#gathering !== null) this.#confirm().catch((error: unknown) => this.feed.fail(error));
  }

  async #open(partitions: Partitions, after: Version | undefined): Promise<void> {
    const context = this.#context;
    const { signal } = this.#stop;
    const current = (): Partition[] => partitions.within(this.#keys.from, this.#keys.to, false);
    this.#parts = current();
    if (after === undefined) {
      const position = await followingRedirects(
        context,
        what,
        { signal },
        () => positionOf(context, this.#parts = current(), { signal }, what),
      );
      this.#began = boundary(context, formatPosition(position));
      this.#unread = this.#parts;
    }
    if (signal.aborted) return;
    const remapped = (): void => {
      if (!this.#parts.every((part) => partitions.belongsTo(part, part.group))) this.feed.fail(this.#moved());
    };
    context.remaps.add(remapped);
    signal.addEventListener("abort", () => context.remaps.delete(remapped));
    this.follow([...new Set(this.#parts.map(({ group }) => group))], after ?? this.#began);
    remapped();
    this.feed.wake();
    await this.#confirm();
  }

  #take(): Change | null {
    const stored = this.#page.pop();
    if (stored !== undefined) return { kind: "put", entry: new KvEntry(stored, this.#context) };
    if (this.#unread.length === 0) return this.#gathering?.take() as Change | null ?? null;
    if (!this.#isReading) this.#readPage().catch((error: unknown) => this.feed.fail(error));
    return null;
  }

  async #readPage(): Promise<void> {
    this.#isReading = true;
    const scan = { ...this.#keys, limit: pageEntries, reverse: false, keysOnly: false };
    const options = { consistency: "session", after: this.#began, signal: this.#stop.signal } as const;
    const { entries, cursor, position } = await this.#patiently(() =>
      readParts(this.#context, scan, this.#unread, options)
    );
    // Entries that were written later are emitted as changes, so the watch is caught up only after those.
    this.#page = entries.filter(({ version }) => formatPosition(version) <= this.#began).reverse();
    this.#gathering!.catchUp(formatPosition(position));
    const next = cursor === null ? null : `${entries.at(-1)!.key}\0`;
    this.#unread = next === null ? [] : this.#unread
      .filter(({ to }) => to === null || to > next)
      .map((part) => part.from < next ? { ...part, from: next } : part);
    this.#isReading = false;
    this.feed.wake();
  }

  async #confirm(): Promise<void> {
    if (this.#isConfirming) return;
    this.#isConfirming = true;
    while (this.#wantsProgress) {
      this.#wantsProgress = false;
      const options = { signal: this.#stop.signal };
      this.#gathering!.catchUp(
        formatPosition(await this.#patiently(() => positionOf(this.#context, this.#parts, options, what))),
      );
      this.feed.wake();
    }
    this.#isConfirming = false;
  }

  /** A watch that has begun waits through outages. */
  async #patiently<T>(read: () => Promise<T>): Promise<T> {
    const { after, requests } = this.#context;
    for (;;) {
      try {
        return await read();
      } catch (error) {
        if (!isTransient(error) || requests.closed || this.#stop.signal.aborted) throw error;
        await sleep(after, retryMs, this.#stop.signal);
      }
    }
  }

  /** The error with which a local watch ends when its keys move. */
  #moved(): CarillonError {
    const oldest = latestOf([this.#gathering?.furthest ?? "", formatPosition(start)]);
    return new CarillonError(
      "compacted",
      `Cannot continue this watch: changes up to ${oldest} have been compacted`,
      {
        facts: { oldest },
      },
    );
  }
}
