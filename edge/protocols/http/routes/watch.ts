/** /v1/watch: the changes of keys as a stream. Waiting for one change of one key uses the same watch. */
import { CarillonError } from "../../../../core/errors.ts";
import type { Change, Kv, Renewal, Watch, WatchRange } from "../../../../services/api.ts";
import { binaryString } from "../../../../services/memory/bytes.ts";
import { kvOperations } from "../../../../services/operations/kv.ts";
import { Feed } from "../../../../services/stream/feed.ts";
import { type Stalled, StallRelay } from "../../../../services/stream/stalls.ts";
import { changeData, keyData } from "../../../formats/documents.ts";
import { joined } from "../../../util/text.ts";
import { every, type Timers } from "../../../util/timer.ts";
import * as parameter from "../api/parameters.ts";
import { lastEventId, streamItem } from "../negotiate.ts";
import { checkedMoment } from "../params.ts";
import type { Reply } from "../reply.ts";
import { route, type RouteCall, type Routes } from "../route.ts";
import { traced } from "../sessions.ts";
import { isEventSource } from "../streams/event_source.ts";
import { encodedPieces } from "../streams/pieces.ts";
import { resumedAfter, streamFor, streamReply, wholeBytesMax } from "../streams/streams.ts";

/** Each report of progress needs a quorum. */
const progressMsMin = 100;
/** The smallest queue of a stream (readers.ts), so a slow client holds little more than that. */
const pieceBytesMax = 4 << 10;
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
    details: "Without `after`, every existing entry comes first, then `caught-up`, then every change. " +
      "To resume, send the position of the last event as `after`.",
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
  const { server, request, format, service: { kv } } = call;
  const { limit = Infinity, progress: progressMs = null, stalls: reportsStalls, renewals, ...range } =
    call.given;
  const stalls = reportsStalls && new StallRelay();
  const resumed = resumedAfter(call, checkedMoment);
  const after = resumed === loadingId ? undefined : resumed;
  // The initial entries arrive in no order. A client that resumed after one of them would miss others, so it gets no
  // position to resume from until it has caught up.
  let isResumable = after !== undefined;
  let last = after;
  let left = limit;
  let isDone = false;
  const encode = (change: WatchEvent): Uint8Array => {
    if (change.kind === "renew") return streamItem(format, changeData(format, change), change.kind, null);
    if (change.kind === "caught-up") isResumable = true;
    else left--;
    // A client that resumed after the first of several changes at one position would miss the others.
    const isLast = change.kind === "caught-up" || change.more === undefined;
    const id = isResumable && isLast ? positionOf(change) : null;
    last = id ?? last;
    isDone = left <= 0 && isLast;
    const item = (): Uint8Array => streamItem(format, changeData(format, change), change.kind, id);
    if (change.kind === "put" && isLast && change.entry.bytes().byteLength > wholeBytesMax) {
      const { version, expiresAtMs, keyBytes } = change.entry;
      return server.changes.large(
        `key ${id} ${version} ${expiresAtMs} ${binaryString(keyBytes)}`,
        format,
        item,
      );
    }
    // An item with an id has the key's last change at that position, whichever range is watched. Renewals change its expiry time.
    if (server.changes.users < 2 || renewals || id === null || change.kind === "caught-up") return item();
    const { keyBytes } = change.kind === "put" ? change.entry : change;
    return server.changes.get(`${id} ${binaryString(keyBytes)}`, format, item);
  };
  // A piece costs more than a small change does, so it has all changes that are ready.
  const pieceOf = (first: WatchEvent, changes: Watch<WatchEvent>): Uint8Array => {
    const items = [encode(first)];
    let bytes = items[0]!.byteLength;
    while (changes instanceof Feed && !isDone && bytes < pieceBytesMax) {
      const change: WatchEvent | null = changes.poll();
      if (change === null) break;
      items.push(encode(change));
      bytes += items.at(-1)!.byteLength;
    }
    return items.length === 1 ? items[0]! : joined(items);
  };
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
    resume: () => last === undefined ? undefined : { after: last },
    open(signal) {
      const options = {
        signal,
        ...after !== undefined && { after },
        ...stalls && { onStalled: stalls.onStalled },
        ...renewals && { renewals },
      };
      const changes: Watch<WatchEvent> = kv.watch(range, traced(request, options));
      const stop = progressMs === null
        ? null
        : every(server.access.clock, progressMs, () => changes.requestProgress());
      server.changes.users++;
      return encodedPieces<WatchEvent | Stalled>(
        stalls?.between(changes) ?? changes,
        (event) =>
          event.kind === "stalled"
            ? streamItem(format, stalledData(event), event.kind, null)
            : pieceOf(event, changes),
        () => isDone,
        () => {
          stop?.();
          server.changes.users--;
        },
      );
    },
  });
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
