/** /v1/watch: the changes of keys as a stream. Waiting for one change of one key uses the same watch. */
import { CarillonError } from "../../../../core/errors.ts";
import type { Change, Kv, Renewal, Watch, WatchRange } from "../../../../services/api.ts";
import { binaryString } from "../../../../services/memory/bytes.ts";
import { kvOperations } from "../../../../services/operations/kv.ts";
import { Feed } from "../../../../services/stream/feed.ts";
import { type Stalled, StallRelay } from "../../../../services/stream/stalls.ts";
import { changeData, keyData } from "../../../formats/documents.ts";
import { every, type Timers } from "../../../util/timer.ts";
import * as parameter from "../api/parameters.ts";
import { lastEventId, streamItem } from "../negotiate.ts";
import { checkedMoment } from "../params.ts";
import type { Reply } from "../reply.ts";
import { route, type RouteCall, type Routes } from "../route.ts";
import { traced } from "../sessions.ts";
import { isEventSource } from "../streams/event_source.ts";
import type { Followed, Source } from "../streams/shared_readers.ts";
import { resumedAfter, sourceName, streamFor, streamReply, wholeBytesMax } from "../streams/streams.ts";

/** Each report of progress needs a quorum. */
const progressMsMin = 100;
/**
 * The id of an EventSource until it has all existing entries. It is a position before any command, so a node of an earlier
 * release either replays every change or reports `compacted`.
 */
const loadingId = "00000000000000000001";

export const watchRoutes: Routes = {
  "GET /v1/watch": route({
    id: "watchEntries",
    summary: "Watch a key, a prefix or a range",
    runs: kvOperations.watch,
    details:
      "Streams each change exactly once, in position order. Without `after`, the existing entries come " +
      "first, unordered, then `caught-up`, then the changes. `limit` never ends the stream within a " +
      "position.\n\n" +
      "`caught-up` means that all changes up to its position were sent. The first one covers every " +
      "write completed before the request. It recurs while other keys change.\n\n" +
      "To resume at any node, send the last event's position (a put's `version`) as `after`. Never " +
      "resume from an entry before the first `caught-up`, or from a change with `more`: you would miss " +
      "others. In an event stream, these have no `id`. Neither has `renew`, which does not count " +
      "towards `limit`.\n\n" +
      "Without the right `history`, values that were gone before the token existed are left out, and the " +
      "next change of such a key has `skipped`. If `after` is a time, the watch fails with `compacted` instead.\n\n" +
      "A watch waits while one of its keys is blocked, or one of its groups is lost. `stalled` names " +
      "the `group` that does not respond, and possibly a blocked `key`.\n\n" +
      "`compacted` means that `after`, or a slow client, is behind the retained history, also that of a " +
      "group from which the keys have moved. Restart without `after`; keys that no longer appear were " +
      "deleted.",
    query: {
      ...parameter.key,
      ...parameter.range,
      after: parameter.plain(
        "Begin after this position, or a time such as `10m ago`.",
        "00000000000000010000",
      ),
      limit: parameter.limitOf("changes"),
      progress: parameter.duration(
        "Send `caught-up` at this interval, covering every write completed by then. At least 100 ms.",
        "5s",
        progressMsMin,
        "10m",
      ),
      stalls: parameter.flag("Send `stalled` every second while the watch waits for an unavailable group."),
      renewals: parameter.flag("Send `renew` when the TTL of an entry is extended."),
    },
    headers: parameter.lastEventId(),
    answers: {
      200: {
        description: "Changes in the order of their positions.",
        body: { ndjson: "Change", sse: "Change", "cbor-seq": "Change" },
      },
    },
    errors: ["bad-key", "too-large", "no-partition", "disk-full"],
    curl: "curl -N 'localhost:4100/v1/watch?prefix=user/&limit=1'",
    serve: watch,
  }),
};

interface WatchQuery {
  readonly limit?: number;
  readonly progress?: number;
  readonly stalls?: true;
  readonly renewals?: true;
}

type WatchEvent = Change | Renewal;

/** Endless, unless `limit` specifies the number of changes. */
function watch(call: RouteCall<WatchRange & WatchQuery>): Promise<Reply> {
  const { server, request, format } = call;
  const { limit: _limit, progress: _progress, stalls: _stalls, renewals: _renewals, ...range } = call.given;
  const resumed = resumedAfter(call, checkedMoment);
  const after = resumed === loadingId ? undefined : resumed;
  let live: Followed<string | undefined> | undefined;
  call.authorize(range);
  // A browser reconnects without telling its page, which would keep the entries that have been deleted meanwhile.
  if (lastEventId(request, format) === loadingId) {
    throw new CarillonError(
      "compacted",
      "Cannot continue this watch: it broke before all existing entries were sent; discard those that have arrived, " +
        "because it begins again",
    );
  }
  return streamReply({
    ...streamFor(server, request),
    format,
    initialId: () => after === undefined && isEventSource(request) ? loadingId : null,
    resume() {
      const last = live?.at ?? after;
      return last === undefined ? undefined : { after: last };
    },
    open: (signal, outlet) =>
      live = server.sharedReaders.follow<WatchEvent | Stalled, string | undefined>(
        signal,
        outlet,
        (signal, at) => new WatchSource(call, range, signal, at ?? after, after === undefined),
      ),
  });
}

class WatchSource implements Source<WatchEvent | Stalled, string | undefined> {
  readonly name: string | null;
  /**
   * The initial entries arrive in no order. A client that resumed after one of them would miss others, so there is no
   * position to resume from until it has caught up.
   */
  at: string | undefined;
  isPastAt = false;
  isDone = false;
  readonly #call: RouteCall<WatchQuery>;
  readonly #feed: Feed<WatchEvent> | null;
  readonly #events: AsyncIterator<WatchEvent | Stalled>;
  readonly #stopProgress: (() => void) | null;
  /** An event has been asked for, and not yet encoded. */
  #isAsked = false;
  #left: number;
  #hasCaughtUp = false;

  constructor(
    call: RouteCall<WatchQuery>,
    range: WatchRange,
    signal: AbortSignal,
    after: string | undefined,
    beganHere: boolean,
  ) {
    const { limit = Infinity, progress, stalls: reportsStalls, renewals } = call.given;
    const stalls = reportsStalls && new StallRelay();
    const options = {
      signal,
      ...after !== undefined && { after, beganHere },
      ...stalls && { onStalled: stalls.onStalled },
      ...renewals && { renewals },
    };
    const changes: Watch<WatchEvent> = call.service.kv.watch(range, traced(call.request, options));
    this.#events = (stalls?.between(changes) ?? changes)[Symbol.asyncIterator]();
    this.#stopProgress = progress === undefined
      ? null
      : every(call.server.access.clock, progress, () => changes.requestProgress());
    this.at = after;
    this.#call = call;
    this.#feed = changes instanceof Feed ? changes : null;
    this.#left = limit;
    // A restore ends only the watches whose clients have resumed.
    this.name = limit === Infinity && progress === undefined && this.#feed !== null
      ? sourceName(call, "watch", range, reportsStalls, renewals, beganHere)
      : null;
  }

  get place(): string | null {
    // Renewals have no order, so the same position does not tell which of them have been sent.
    if (this.#call.given.renewals && !this.#isDrained) return null;
    return this.#hasCaughtUp && !this.isPastAt ? this.at! : null;
  }

  next(): Promise<IteratorResult<WatchEvent | Stalled>> {
    this.#isAsked = true;
    return this.#events.next();
  }

  poll(last: WatchEvent | Stalled): WatchEvent | null {
    // The relay has asked for the next event already.
    return last.kind === "stalled" ? null : this.#feed?.poll() ?? null;
  }

  encode(change: WatchEvent | Stalled): Uint8Array {
    const { server, format } = this.#call;
    if (change.kind === "stalled") return streamItem(format, stalledData(change), change.kind, null);
    this.#isAsked = false;
    if (change.kind === "renew") return streamItem(format, changeData(format, change), change.kind, null);
    if (change.kind === "caught-up") this.#hasCaughtUp = true;
    else this.#left--;
    // A client that resumed after the first of several changes at one position would miss the others.
    const isLast = change.kind === "caught-up" || change.more === undefined;
    const id = isLast && (this.at !== undefined || this.#hasCaughtUp) ? positionOf(change) : null;
    this.at = id ?? this.at;
    this.isPastAt = id === null;
    this.isDone = this.#left <= 0 && isLast;
    const item = (): Uint8Array => streamItem(format, changeData(format, change), change.kind, id);
    if (change.kind !== "put" || !isLast || change.skipped) return item();
    if (change.entry.bytes().byteLength <= wholeBytesMax) return item();
    const { version, expiresAtMs, keyBytes } = change.entry;
    return server.largeItems.get(
      `key ${id} ${version} ${expiresAtMs} ${binaryString(keyBytes)}`,
      format,
      item,
    );
  }

  stop(): void {
    this.#stopProgress?.();
    this.#events.return?.().catch(() => {});
  }

  get #isDrained(): boolean {
    return this.#feed !== null && this.#feed.isDrained() && (!this.#isAsked || this.#feed.hasPendingRead);
  }
}

function stalledData({ key, keyBytes, ...stalled }: Stalled): Record<string, unknown> {
  return key === undefined ? stalled : keyData({ key, keyBytes: keyBytes! }, stalled);
}

function positionOf(change: Change): string {
  return change.kind === "put" ? change.entry.version : change.position;
}

/**
 * Returns true when the key changes after the position `after`; false if it does not within `ms`, or the client
 * disconnects.
 */
export async function changed(
  clock: Timers,
  kv: Kv,
  key: NonNullable<WatchRange["key"]>,
  after: string,
  ms: number,
  leaving: AbortSignal,
): Promise<boolean> {
  const ending = new AbortController();
  const end = (): void => ending.abort();
  const cancelTimer = clock.after(ms, end);
  leaving.addEventListener("abort", end, { once: true });
  if (leaving.aborted) end();
  try {
    for await (const { kind } of kv.watch({ key }, { after, signal: ending.signal })) {
      if (kind !== "caught-up") return true;
    }
  } catch (error) {
    if (ending.signal.aborted) return false;
    // The history does not go back that far, so the key may have changed. The caller reads it again.
    if (!(error instanceof CarillonError) || error.code !== "compacted") throw error;
  } finally {
    cancelTimer();
    leaving.removeEventListener("abort", end);
  }
  return true;
}
