/** One Watch stream, which carries many watches: its requests, its caller's rights, and reports of progress. */
import { sleep } from "../../../../services/call/activities.ts";
import { parseRange } from "../../../../services/machines/keys.ts";
import { storedKeys } from "../../../../services/machines/kv/etcd_layout.ts";
import type { Need } from "../../../access/needs.ts";
import type { Session } from "../../../access/session.ts";
import { hasCode } from "../../../util/errors.ts";
import type { Call, Facade } from "./call.ts";
import { etcdError, toRpcError } from "./errors.ts";
import { boundsOf, type StoredRange, storedRange } from "./layout.ts";
import type * as m from "./messages.ts";
import { Delivery, type Stream, type Watcher } from "./watch_delivery.ts";
import { linearizableSnapshot, markOf } from "./watch_feed.ts";
import { covers, eventTypes, latest, type Mark } from "./watch_reader.ts";

/** The interval of progress notifications, and of the check for a quorum. */
export const progressMs = 5_000;
/** The id of a response that is for no watch, or for all. */
const noWatch = -1n;
const denied = "rpc error: code = PermissionDenied desc = etcdserver: permission denied";
/** Requests are read ahead up to this size, so that one linearizable read serves many. */
const queuedBytesMax = 256 << 10;
const requestBytes = 512;
/** Further progress requests get no response of their own while this many wait for a slow client. */
const progressRequestsMax = 1_024;

/** The store at a moment after some requests arrived. */
interface Present {
  readonly now: Mark;
  /** For each `start_revision` of the requests, what precedes it; or else the revision at which a watch can start. */
  readonly starts: ReadonlyMap<number, Mark | number>;
  /** The revision at the caller's horizon, if a request starts before it. */
  readonly horizon: number;
}

export class WatchStream {
  readonly #facade: Facade;
  readonly #session: Session;
  readonly #stream: Stream;
  readonly #delivery: Delivery;
  readonly #end = Promise.withResolvers<void>();
  /** The watchers that want progress notifications, and those that started at a future revision. */
  readonly #notified = new Set<Watcher>();
  readonly #early = new Set<Watcher>();
  #queue: m.WatchRequest[] = [];
  #queuedBytes = 0;
  #serving: Promise<void> | null = null;
  #nextId = 0n;
  /** For each progress request that waits, what its response has to cover. */
  readonly #progress: Mark[] = [];
  #reporting: Promise<void> | null = null;
  #notifying: Promise<void> | null = null;
  #hasEnded = false;
  #unwatchRights = (): void => {};

  constructor({ facade, session }: Call, stream: Stream) {
    this.#facade = facade;
    this.#session = session;
    this.#stream = stream;
    const onRemoved = (watcher: Watcher): void => {
      this.#notified.delete(watcher);
      this.#early.delete(watcher);
    };
    this.#delivery = new Delivery(facade, stream, { fail: this.#end.reject, onRemoved });
  }

  /** Continues after the client has ended its half. `needsLeader`: fails if this node cannot reach a quorum. */
  async run(needsLeader: boolean): Promise<void> {
    this.#stream.signal.addEventListener("abort", () => this.#end.resolve());
    this.#watchRights();
    this.#readRequests().catch(this.#end.reject);
    this.#periodically(needsLeader).catch(this.#end.reject);
    try {
      await this.#end.promise;
    } finally {
      this.#hasEnded = true;
      this.#unwatchRights();
      this.#delivery.close();
    }
  }

  /** A revoked token ends the stream. A right that is withdrawn ends only the watches that need it. */
  #watchRights(): void {
    const { watchers } = this.#delivery;
    this.#unwatchRights = this.#session.onRevoked((reason) => {
      const refused = reason.code === "forbidden"
        ? [...watchers.values()].filter((one) => !this.#mayRead(one))
        : [];
      if (refused.length === 0) return this.#end.reject(reason);
      for (const watcher of refused) this.#delivery.cancel(watcher, { cancel_reason: denied });
      this.#watchRights();
    }, () => Array.from(watchers.values(), needOf));
  }

  #mayRead(keys: StoredRange): boolean {
    try {
      this.#session.recheck(() => [needOf(keys)]);
      return true;
    } catch {
      return false;
    }
  }

  async #readRequests(): Promise<void> {
    for (let request; (request = await this.#stream.next()) !== null;) {
      this.#queue.push(request);
      const { key = [], range_end = [], filters = [] } = request.create_request ?? {};
      this.#queuedBytes += requestBytes + key.length + range_end.length + 8 * filters.length;
      this.#serving ??= this.#serve().catch(this.#end.reject);
      if (this.#queuedBytes > queuedBytesMax) await this.#serving;
    }
  }

  async #serve(): Promise<void> {
    do {
      // A client that does not read gets no further responses.
      await this.#delivery.written;
      const requests = this.#queue;
      [this.#queue, this.#queuedBytes] = [[], 0];
      const present = requests.some((one) => one.create_request || one.progress_request)
        ? await this.#stream.patiently(() => this.#readPresent(requests))
        : null;
      if (this.#hasEnded) return;
      for (const { create_request, progress_request, cancel_request } of requests) {
        const cancelled = cancel_request && this.#delivery.watchers.get(cancel_request.watch_id);
        if (create_request) this.#create(create_request, present!);
        else if (progress_request) this.#requestProgress(present!.now);
        else if (cancelled) this.#delivery.cancel(cancelled, {});
      }
    } while (this.#queue.length > 0);
    this.#serving = null;
  }

  async #readPresent(requests: readonly m.WatchRequest[]): Promise<Present> {
    const snapshot = linearizableSnapshot(this.#facade);
    const compacted = await snapshot.compacted(), now = await markOf(snapshot);
    const before = async (start: number): Promise<Mark | number> => {
      if (start === 0) return now;
      if (start < compacted && compacted > 0) return compacted;
      const position = start < 0 ? null : await snapshot.positionOf(start - 1);
      if (position === now.position) return now;
      return position === null ? now.revision : { position, revision: Math.max(1, start - 1) };
    };
    const wanted = new Set(requests.flatMap((one) => one.create_request?.start_revision ?? []));
    const starts = await Promise.all(
      Array.from(wanted, async (start) => [start, await before(start)] as const),
    );
    // Events are read with the node's own rights.
    const startsBefore = (position: string): boolean =>
      starts.some(([, mark]) => typeof mark !== "number" && mark !== now && mark.position < position);
    const bound = this.#session.horizon([needOf(storedKeys)]) ?? "";
    const limit = startsBefore(bound) ? await this.#session.settle(bound) : "";
    const horizon = !startsBefore(limit)
      ? 0
      : limit < now.position
      ? await this.#facade.revisions.atOrAfter(limit)
      : now.revision;
    return { now, starts: new Map(starts), horizon };
  }

  #create(request: m.WatchCreateRequest, { now, starts, horizon }: Present): void {
    const delivery = this.#delivery, { watchers } = delivery;
    const refuse = (cancel_reason: string): void =>
      delivery.send(now.revision, { watch_id: noWatch, created: true, canceled: true, cancel_reason });
    const keys = storedRange(request.key.length > 0 ? request : { ...request, key: Uint8Array.of(0) });
    if (keys.from === keys.to) return refuse("mvcc: watcher range is empty");
    if (request.watch_id !== 0n && watchers.has(request.watch_id)) {
      return refuse("mvcc: duplicate watch ID provided on the WatchStream");
    }
    let leave: () => void;
    try {
      leave = this.#admit(keys);
    } catch (error) {
      if (hasCode(error, "forbidden")) return refuse(denied);
      // Other watches of the stream are not affected.
      if (hasCode(error, "overloaded") || hasCode(error, "too-large")) return refuse(error.message);
      throw error;
    }
    while (watchers.has(this.#nextId)) this.#nextId++;
    const id = request.watch_id || this.#nextId++, start = request.start_revision;
    // A watch from now on may start wherever the feed is.
    let reached = start === 0 ? latest(now, delivery.feed.seen ?? now) : starts.get(start)!;
    const isBeyond = typeof reached !== "number" && reached.revision < horizon;
    if (isBeyond && this.#session.horizon([needOf(keys)]) !== null) reached = horizon + 1;
    // Some clients resume after this revision, so it must not be ahead of the events.
    const revision = typeof reached === "number"
      ? Math.max(1, Math.min(now.revision, start - 1))
      : reached.revision;
    delivery.send(revision, { watch_id: id, created: true });
    if (typeof reached === "number") {
      leave();
      return delivery.send(revision, { watch_id: id, canceled: true, compact_revision: reached });
    }
    const watcher: Watcher = {
      from: keys.from,
      to: keys.to,
      stream: delivery,
      id,
      start,
      wantsPrevious: request.prev_kv,
      filters: request.filters.length === 0
        ? null
        : Object.values(eventTypes).filter((type) => request.filters.includes(type)),
      takesFragments: request.fragment,
      leave,
      reached,
      missed: null,
      isQuiet: true,
    };
    if (request.progress_notify) this.#notified.add(watcher);
    if (start - 1 > now.revision) this.#early.add(watcher);
    delivery.add(watcher, now);
  }

  /** Returns the function that releases the watch's admission. */
  #admit(keys: StoredRange): () => void {
    const needs = [needOf(keys)], session = this.#session.fresh();
    // The caller's grants may have been narrowed since the stream began.
    this.#session.recheck(() => needs);
    session.charge();
    session.authorize(needs);
    // Only validates the length of the keys.
    parseRange(boundsOf(keys), this.#facade.options.access.limits);
    return this.#session.admitWatch();
  }

  /** Kubernetes serves linearizable lists from its cache on the promise that every watch has reached the revision. */
  #requestProgress(now: Mark): void {
    if (this.#progress.length < progressRequestsMax) this.#progress.push(now);
    this.#reporting ??= this.#reportProgress().catch(this.#end.reject);
  }

  async #reportProgress(): Promise<void> {
    while (this.#progress.length > 0) {
      const requests = this.#progress.splice(0);
      await this.#delivery.whenAligned(requests.at(-1)!, (revision) => {
        for (const watcher of this.#early) {
          // As in etcd, there is no response while a watch waits for a future revision. It would resume too early.
          if (watcher.start - 1 > revision) return;
          this.#early.delete(watcher);
        }
        for (const _ of requests) this.#delivery.send(revision, { watch_id: noWatch });
      });
    }
    this.#reporting = null;
  }

  async #periodically(needsLeader: boolean): Promise<void> {
    const { signal } = this.#stream;
    while (await sleep(this.#facade.clock.after, progressMs, signal), !signal.aborted) {
      // Throws if the keys have been split over groups.
      const snapshot = linearizableSnapshot(this.#facade);
      if (needsLeader) {
        await snapshot.header().catch((error: unknown) => {
          if (!hasCode(error, "overloaded")) throw etcdError("noLeader", toRpcError(error).reason);
        });
      }
      if (this.#notified.size > 0) this.#notifying ??= this.#notify().catch(this.#end.reject);
    }
  }

  /** Tells each watcher that has had no event for a period how far it is. */
  async #notify(): Promise<void> {
    const delivery = this.#delivery;
    await delivery.feed.reach(await this.#stream.patiently(() => markOf(linearizableSnapshot(this.#facade))));
    const fed = delivery.feed.reached!;
    for (const watcher of this.#notified) {
      const isDue = watcher.isQuiet && watcher.missed === null && covers(fed, watcher.reached) &&
        fed.revision >= watcher.start - 1;
      if (isDue && !delivery.isFull) delivery.send(fed.revision, { watch_id: watcher.id });
      watcher.isQuiet = true;
    }
    this.#notifying = null;
  }
}

function needOf({ from, to }: StoredRange): Need {
  return { resource: "keys", right: "read", from, to };
}
