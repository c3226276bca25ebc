/**
 * One group's share of a backup, for a reader on this node or another (dispatch/gather/backup.ts). The stream holds the group's view until it ends, and
 * responds to the reader's requests in order.
 */
import { CarillonError } from "../../core/errors.ts";
import type { GroupId } from "../../core/ids.ts";
import { comparePositions, latest, type Position, start } from "../../core/position.ts";
import type { CallOptions } from "../api.ts";
import type { Context } from "../call/context.ts";
import { type PeerStream, peerStream } from "../call/peers/operations.ts";
import { ready } from "../call/ready.ts";
import { optional } from "../machines/kv/entries.ts";
import type { Stored } from "../machines/kv/outcome.ts";
import type { StoredRecord } from "../machines/log/tail_run.ts";
import type { Replica } from "../replica/replica.ts";
import { Feed } from "../stream/feed.ts";
import type { BackupOptions } from "./backup.ts";
import { activeCatalogIn } from "./catalog.ts";
import type { MovingEntries } from "./copies.ts";
import { unavailable, what } from "./errors.ts";
import { OwnedKeys } from "../kv/owned_keys.ts";
import type { Size } from "./keys.ts";
import type { Listed, ListedLogs } from "./logs.ts";
import { type Undecided, undecidedIn } from "./missing.ts";
import { complete, Cut, takeAt } from "./parked.ts";
import { type Absence, reach } from "./reach.ts";
import type { ReplicaView } from "./view.ts";
import { pause } from "../call/ordering/move_steps.ts";
import { logsPerStep } from "../call/pacing/stepwise.ts";
import type { NamedSummary } from "./log_lists.ts";
import { floorKey } from "../machines/log/floor.ts";

export type SourceRequest =
  /** Without `isPaged`, 0.5.0 sends the whole summary at once. */
  | { readonly kind: "take"; readonly position: Position; readonly isPaged: true }
  /** For the remaining pages of the summary. */
  | { readonly kind: "logs" }
  /** `copies`: indexes into `moving`, followed by `unassigned`. */
  | { readonly kind: "keys"; readonly copies: readonly number[] }
  | { readonly kind: "records"; readonly logs: readonly string[] };

export interface ViewSummary {
  readonly size: Size;
  /** With the amounts by which `size` is smaller if the range is omitted. */
  readonly moving: readonly (MovingEntries & { readonly omitted: Size })[];
  /** Absent if there are none. */
  readonly unassigned?: ViewSummary["moving"];
  /** Null if the serving node has no replica of the group's logs. */
  readonly logs: readonly NamedSummary[] | null;
  /** The catalog, if this group held it at the position. */
  readonly listed: readonly Listed[] | null;
  readonly undecided: Undecided | null;
  /** A log below this generation has been deleted, unless it is in `logs`. */
  readonly floor: number;
  /** `logs` and `listed` are only the first page. */
  readonly hasMore?: true;
}

export interface LogsPage {
  readonly logs: NamedSummary[];
  readonly listed: Listed[];
  readonly hasMore: boolean;
}

/** `absentLogs`: the group's keys are available, but its logs wait for a spanning group. */
export type SourceItem =
  /** The first item. Unless `scheduled` is set, the replica has every write that was acknowledged before the stream was opened. */
  | { readonly kind: "confirmed"; readonly position: Position; readonly absentLogs?: Absence | undefined }
  | { readonly kind: "taken"; readonly summary: ViewSummary; readonly absentLogs?: Absence | undefined }
  | { readonly kind: "logs" } & LogsPage
  | { readonly kind: "invalidated"; readonly why: string }
  | { readonly kind: "batch"; readonly items: readonly (Stored | StoredRecord)[] }
  /** Follows the keys, and the records of each log. */
  | { readonly kind: "end" };

interface SourceArgs extends Pick<BackupOptions, "partial" | "scheduled" | "timeoutMs"> {
  readonly group: GroupId;
  /** The reader is on this node, which limits its own backups. */
  readonly isLocal?: boolean;
  /** Of the group's ranges in the reader's topology; see kv/shares.ts. */
  readonly digest?: number;
}

/** For other nodes. Each keeps old data files on disk, and up to 16 MiB in memory. */
const sourcesMax = 8;
const batchBytes = 256 << 10;
const bytesPerStep = 1 << 20;
const stepMs = 10;
/** Each holds one batch, which may end with a record of the largest size. */
const logsAhead = 8;

const openSources = new WeakMap<Replica, number>();

export const backupStream: PeerStream<SourceArgs, SourceItem, SourceRequest> = peerStream(
  "backup",
  async (context, { group, isLocal = false, digest, ...given }: SourceArgs, signal) => {
    const { replica } = context.replicas.kv(group);
    const count = openSources.get(replica) ?? 0;
    const weight = isLocal ? 0 : 1;
    if (count + weight > sourcesMax) {
      const why = `a replica of group ${replica.name} is sending ${sourcesMax} already`;
      throw new CarillonError("overloaded", `Cannot make another backup: ${why}`, { retryable: true });
    }
    const ended = new AbortController();
    const source: Source = {
      context,
      replicas: replicasOf(context, group),
      cuts: [],
      owned: digest === undefined ? null : OwnedKeys.of(context, group, { from: "", to: null, digest }),
      omissible: [],
      options: { ...given, signal: ended.signal },
    };
    const queue: Pending[] = [];
    openSources.set(replica, count + weight);
    const stop = (): void => {
      ended.abort();
      openSources.set(replica, openSources.get(replica)! - weight);
      for (const cut of source.cuts) {
        cut.end();
        cut.view.close();
      }
    };
    // As a feed, it also ends when this node closes or gives up the replica.
    const requests = new Feed({ take: () => queue.shift() ?? null, stop }, context.feeds, signal);
    const consistency = given.scheduled === undefined ? "linearizable" : "local";
    await reachAll(source, (replica, options) => ready(context, replica, { ...options, consistency }, what))
      .catch((error) => {
        // The feed has the better reason if it has ended already.
        requests.fail(error);
        return requests.next();
      });
    return {
      items: respond(source, requests),
      receive(request: SourceRequest): void {
        // A reader on this node leaves no lead, so the replicas must get the position in this tick.
        queue.push(
          request.kind === "take"
            ? {
              kind: "take",
              taken: take(source, request.position).catch((error) => requests.fail(error)),
            }
            : request,
        );
        requests.wake();
      },
    };
  },
);

/** The furthest position that this node has applied to the keys and logs of the group. */
export function appliedIn(context: Context, group: GroupId): Position {
  return replicasOf(context, group).map(({ applied }) => applied).reduce(latest, start);
}

/** The replica of the keys, and that of the logs if it is another. */
function replicasOf({ replicas }: Context, group: GroupId): Replica[] {
  return [...new Set([replicas.kvs, replicas.logs].flatMap((hosts) => hosts.get(group)?.replica ?? []))];
}

interface Source {
  readonly context: Context;
  readonly replicas: Replica[];
  readonly cuts: Cut[];
  /** Their signal aborts when the stream ends. */
  readonly options: BackupOptions & { readonly signal: AbortSignal };
  absentLogs?: Absence;
  /** The keys that the reader takes for the group's; null if that is unknown. */
  readonly owned: OwnedKeys | null;
  /** The ranges of the summary. */
  omissible: readonly MovingEntries[];
  /** The pages of the summary that have not been sent. */
  pages?: Iterable<LogsPage>;
}

type Pending =
  | { readonly kind: "take"; readonly taken: Promise<SourceItem | void> }
  | Exclude<SourceRequest, { kind: "take" }>;

async function* respond(source: Source, requests: AsyncIterable<Pending>): AsyncGenerator<SourceItem> {
  const { replicas, cuts, options, absentLogs } = source;
  yield { kind: "confirmed", position: replicas.map(({ applied }) => applied).reduce(latest), absentLogs };
  let [sentBytes, pausedAt] = [0, source.context.mono()];
  for await (const request of requests) {
    if (request.kind === "take") {
      // A failure has ended the feed, which throws it.
      const taken = await request.taken;
      if (taken !== undefined) yield taken;
      continue;
    }
    if (request.kind === "logs") {
      for (const page of source.pages ?? []) {
        yield { kind: "logs", ...page };
        await pause(source.context);
      }
      continue;
    }
    const { keys } = viewWith(cuts, "keys")!;
    const sections = request.kind === "keys"
      ? [inBatches(keys!.entries(request.copies.map((index) => source.omissible[index]!)))]
      : readAhead(request.logs, (name) => inBatches(viewWith(cuts, "logs")!.records(name)));
    for (const section of sections) {
      for await (const item of section) {
        // Files in memory are read without a wait, and a reader on this node may not wait either.
        if (item.kind === "batch") { for (const one of item.items) sentBytes += weightOf(one); }
        if (sentBytes >= bytesPerStep && source.context.mono() - pausedAt >= stepMs) {
          await pause(source.context);
          [sentBytes, pausedAt] = [0, source.context.mono()];
        }
        // The view is closed, so nothing more may be read from it.
        if (options.signal.aborted) return;
        yield item;
      }
    }
  }
}

async function take(source: Source, position: Position): Promise<SourceItem> {
  const { context, replicas, cuts, options } = source;
  if (replicas.some(({ applied }) => comparePositions(applied, position) > 0)) {
    return { kind: "invalidated", why: `group ${replicas[0]!.name} had passed the position of the backup` };
  }
  let listed = null as ListedLogs | null;
  await reachAll(source, async (replica, options) => {
    await takeAt(context, replica, position, options, () => {
      cuts.push(new Cut(context, replica));
      listed ??= activeCatalogIn(context, replica);
    });
  });
  const why = cuts.length < replicas.length
    ? "a replica was restored from another node during the backup"
    : await complete(context, cuts, options);
  if (why !== null) return { kind: "invalidated", why };
  const keys = viewWith(cuts, "keys")!.keys!;
  const size = keys.size([]);
  const measured = (range: MovingEntries): ViewSummary["moving"][number] => {
    const { entries, bytes } = keys.size([range]);
    return { ...range, omitted: { entries: size.entries - entries, bytes: size.bytes - bytes } };
  };
  // A group keeps a range for each tenant that has left. The reader needs none that is empty, and that it knows of.
  const isKnown = (range: MovingEntries): boolean =>
    !range.isComing && range.entries === 0 && source.owned?.trim(range, false) === null;
  const moving = keys.moving.filter((range) => !isKnown(range)).map(measured);
  source.omissible = [...moving, ...keys.unassigned];
  const unassigned = keys.unassigned.length > 0 && { unassigned: keys.unassigned.map(measured) };
  const logs = viewWith(cuts, "logs") ?? null;
  const pages = source.pages = pagesOf(logs, listed, logsPerStep);
  const page = pages.next().value!;
  const first = {
    floor: logs?.logs?.logs.floor.get(floorKey) ?? 0,
    logs: logs && page.logs,
    listed: listed && page.listed,
    ...page.hasMore && { hasMore: true as const },
  };
  const undecided = undecidedIn(context.orderer.topology, cuts);
  return {
    kind: "taken",
    summary: { size, moving, ...unassigned, ...first, undecided },
    absentLogs: source.absentLogs,
  };
}

/** Yields at least one page. A consumer counts as a log, and so do ten of its records. */
function* pagesOf(
  view: ReplicaView | null,
  catalog: ListedLogs | null,
  logsMax: number,
): Generator<LogsPage, void> {
  const [logs, listed]: [NamedSummary[], Listed[]] = [[], []];
  let weight = 0;
  const page = (hasMore: boolean): LogsPage => {
    weight = 0;
    return { logs: logs.splice(0), listed: listed.splice(0), hasMore };
  };
  for (const log of view?.summaries() ?? []) {
    const { consumers, delays = [] } = log[1].queue;
    logs.push(log);
    weight += consumers.reduce(
      (sum, { unfinished }) => sum + 1 + unfinished.length / 10,
      1 + delays.length / 10,
    );
    if (weight >= logsMax) yield page(true);
  }
  for (const name of catalog?.names() ?? []) {
    listed.push(...catalog!.within(name, name));
    if (++weight >= logsMax) yield page(true);
  }
  yield page(false);
}

function viewWith(cuts: readonly Cut[], content: "keys" | "logs"): ReplicaView | undefined {
  return cuts.find(({ view }) => view[content] !== null)?.view;
}

/** Calls `wait` for all replicas in this tick. Throws `no-quorum` or `timeout`. */
async function reachAll(
  source: Source,
  wait: (replica: Replica, options: CallOptions) => Promise<void>,
): Promise<void> {
  const { context, replicas, options } = source;
  const absences = await Promise.all(
    replicas.map((replica) => reach(context, replica, options, (own) => wait(replica, own))),
  );
  const found = absences.filter((absence) => absence !== null);
  if (found.length === 0) return;
  if (absences[0] !== null) throw unavailable(found, false);
  replicas.pop();
  source.absentLogs = { groups: found[0]!.groups, isDown: found[0]!.isDown };
}

/** Begins several logs together. Each needs a read from the disk, and a small one would mostly wait for that. */
function* readAhead(
  names: readonly string[],
  itemsOf: (name: string) => AsyncIterator<SourceItem>,
): Generator<AsyncIterable<SourceItem>, void> {
  for (let at = 0; at < names.length; at += logsAhead) {
    yield* names.slice(at, at + logsAhead).map((name) => {
      const items = itemsOf(name);
      const begun = [optional(items.next())];
      return { [Symbol.asyncIterator]: () => ({ next: () => begun.pop() ?? items.next() }) };
    });
  }
}

async function* inBatches(
  source: AsyncIterable<readonly (Stored | StoredRecord)[]>,
): AsyncGenerator<SourceItem> {
  let [items, bytes]: [(Stored | StoredRecord)[], number] = [[], 0];
  for await (const some of source) {
    for (const item of some) {
      items.push(item);
      bytes += weightOf(item);
      if (bytes < batchBytes) continue;
      yield { kind: "batch", items };
      [items, bytes] = [[], 0];
    }
  }
  if (items.length > 0) yield { kind: "batch", items };
  yield { kind: "end" };
}

/** Also bounds the number of empty values. */
function weightOf(item: Stored | StoredRecord): number {
  return item.bytes.byteLength + ("key" in item ? item.key.length : 0) + 64;
}
