/**
 * One group's part of a backup that another node gathers (gathered.ts). The stream holds the group's view until it ends, and
 * responds to the reader's requests in order.
 */
import { CarillonError } from "../../core/errors.ts";
import type { GroupId } from "../../core/ids.ts";
import { comparePositions, type Position } from "../../core/position.ts";
import type { CallOptions } from "../api.ts";
import type { Context } from "../call/context.ts";
import { type PeerStream, peerStream } from "../call/peers/operations.ts";
import { ready } from "../call/ready.ts";
import type { Stored } from "../machines/kv/outcome.ts";
import type { StoredRecord } from "../machines/log/tail_run.ts";
import type { Replica } from "../replica/replica.ts";
import { Feed } from "../stream/feed.ts";
import type { BackupOptions } from "./backup.ts";
import { activeCatalogIn } from "./catalog.ts";
import type { MovingEntries } from "./copies.ts";
import { unavailable, what } from "./errors.ts";
import type { Size } from "./keys.ts";
import type { Listed } from "./logs.ts";
import { type Undecided, undecidedIn } from "./missing.ts";
import { complete, Cut, takeAt } from "./parked.ts";
import { reach } from "./reach.ts";
import type { LogSummary, ReplicaView } from "./view.ts";

export type PartRequest =
  | { readonly kind: "take"; readonly position: Position }
  /** `copies`: indexes into `moving`. */
  | { readonly kind: "keys"; readonly copies: readonly number[] }
  | { readonly kind: "records"; readonly logs: readonly string[] };

export interface PartSummary {
  readonly size: Size;
  /** With the amounts by which `size` is smaller if the range is omitted. */
  readonly moving: readonly (MovingEntries & { readonly omitted: Size })[];
  /** Null if the serving node has no replica of the group's logs. */
  readonly logs: readonly (readonly [stored: string, summary: LogSummary])[] | null;
  /** The catalog, if this group held it at the position. */
  readonly listed: readonly Listed[] | null;
  readonly undecided: Undecided | null;
}

export type PartItem =
  /** The first item: the replica has every write that was acknowledged before the stream was opened. */
  | { readonly kind: "confirmed"; readonly position: Position }
  | { readonly kind: "taken"; readonly summary: PartSummary }
  | { readonly kind: "invalidated"; readonly why: string }
  | { readonly kind: "batch"; readonly items: readonly (Stored | StoredRecord)[] }
  /** Follows the keys, and the records of each log. */
  | { readonly kind: "end" };

interface PartArgs extends Pick<BackupOptions, "partial" | "timeoutMs"> {
  readonly group: GroupId;
}

/** Each keeps old data files on disk, and up to 16 MiB in memory. */
const partsMax = 8;
const batchBytes = 256 << 10;

const openParts = new WeakMap<Replica, number>();

export const partStream: PeerStream<PartArgs, PartItem, PartRequest> = peerStream(
  "backup",
  async (context, { group, ...given }: PartArgs, signal) => {
    const { replica } = context.replicas.kv(group);
    const replicas = [...new Set([replica, context.replicas.logs.get(group)?.replica ?? replica])];
    const count = openParts.get(replica) ?? 0;
    if (count >= partsMax) {
      const why = `a replica of group ${replica.name} is sending ${partsMax} already`;
      throw new CarillonError("overloaded", `Cannot make another backup: ${why}`, { retryable: true });
    }
    const cuts: Cut[] = [];
    const queue: PartRequest[] = [];
    openParts.set(replica, count + 1);
    const stop = (): void => {
      openParts.set(replica, openParts.get(replica)! - 1);
      for (const cut of cuts) {
        cut.end();
        cut.view.close();
      }
    };
    // As a feed, it also ends when this node closes or gives up the replica.
    const requests = new Feed({ take: () => queue.shift() ?? null, stop }, context.feeds, signal);
    const part = { context, replicas, cuts, options: { ...given, signal } };
    await reachAll(part, (replica, options) => ready(context, replica, options, what));
    return {
      items: respond(part, requests, () => !context.feeds.has(requests)),
      receive(request: PartRequest): void {
        queue.push(request);
        requests.wake();
      },
    };
  },
);

interface Part {
  readonly context: Context;
  /** The replica of the keys, and that of the logs if it is another. */
  readonly replicas: readonly Replica[];
  readonly cuts: Cut[];
  readonly options: BackupOptions;
}

async function* respond(
  part: Part,
  requests: AsyncIterable<PartRequest>,
  hasEnded: () => boolean,
): AsyncGenerator<PartItem> {
  const { replicas, cuts } = part;
  yield {
    kind: "confirmed",
    position: replicas.map(({ applied }) => applied).sort(comparePositions).at(-1)!,
  };
  for await (const request of requests) {
    if (request.kind === "take") {
      yield await take(part, request.position, hasEnded);
      continue;
    }
    const { keys } = viewWith(cuts, "keys")!;
    const sources = request.kind === "keys"
      ? [() => keys!.entries(request.copies.map((index) => keys!.moving[index]!))]
      : request.logs.map((name) => () => viewWith(cuts, "logs")!.records(name));
    for (const source of sources) {
      for await (const item of inBatches(source())) {
        // The view is closed, so nothing more may be read from it.
        if (hasEnded()) return;
        yield item;
      }
    }
  }
}

async function take(part: Part, position: Position, hasEnded: () => boolean): Promise<PartItem> {
  const { context, replicas, cuts, options } = part;
  if (replicas.some(({ applied }) => comparePositions(applied, position) > 0)) {
    return { kind: "invalidated", why: `group ${replicas[0]!.name} had passed the position of the backup` };
  }
  let listed: readonly Listed[] | null = null;
  await reachAll(part, async (replica, options) => {
    await takeAt(context, replica, position, options, () => {
      if (hasEnded()) return;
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
  const moving = keys.moving.map((range) => {
    const { entries, bytes } = keys.size([range]);
    return { ...range, omitted: { entries: size.entries - entries, bytes: size.bytes - bytes } };
  });
  const logs = viewWith(cuts, "logs")?.logs ?? null;
  const undecided = undecidedIn(context.orderer.topology, cuts);
  return {
    kind: "taken",
    summary: { size, moving, logs: logs && Array.from(logs, summarize), listed, undecided },
  };
}

function summarize(
  [name, { log, queue, retention, bytes, holding }]: readonly [string, LogSummary],
): [string, LogSummary] {
  return [name, {
    log: log && { first: log.first, next: log.next, isDeleted: log.isDeleted },
    queue,
    retention,
    bytes,
    holding,
  }];
}

function viewWith(cuts: readonly Cut[], content: "keys" | "logs"): ReplicaView | undefined {
  return cuts.find(({ view }) => view[content] !== null)?.view;
}

/** Calls `wait` for all replicas in this tick. Throws `no-quorum` or `timeout`. */
async function reachAll(
  { context, replicas, options }: Part,
  wait: (replica: Replica, options: CallOptions) => Promise<void>,
): Promise<void> {
  const absences = await Promise.all(
    replicas.map((replica) => reach(context, replica, options, (own) => wait(replica, own))),
  );
  const found = absences.filter((absence) => absence !== null);
  if (found.length > 0) throw unavailable(found, false);
}

async function* inBatches(
  source: AsyncIterable<readonly (Stored | StoredRecord)[]>,
): AsyncGenerator<PartItem> {
  let [items, bytes]: [(Stored | StoredRecord)[], number] = [[], 0];
  for await (const some of source) {
    for (const item of some) {
      items.push(item);
      // Also bounds the number of empty values.
      bytes += item.bytes.byteLength + ("key" in item ? item.key.length : 0) + 64;
      if (bytes < batchBytes) continue;
      yield { kind: "batch", items };
      [items, bytes] = [[], 0];
    }
  }
  if (items.length > 0) yield { kind: "batch", items };
  yield { kind: "end" };
}
