/**
 * The common part of /v1/deliveries and /v1/order: a resumable stream of the events of some groups, in merged order.
 */
import type { DeliveryEvent } from "../../../../services/api.ts";
import { Arrived } from "../../../../services/multicast/deliveries.ts";
import type { CommandEvent } from "../../../../services/stream/commands.ts";
import { Feed } from "../../../../services/stream/feed.ts";
import type { MergedOptions } from "../../../../services/stream/merged.ts";
import { type Format, streamItem } from "../negotiate.ts";
import { checkedPosition } from "../params.ts";
import type { Reply } from "../reply.ts";
import type { RouteCall } from "../route.ts";
import { traced } from "../sessions.ts";
import type { Followed, Source } from "./shared_readers.ts";
import { resumedAfter, sourceName, streamFor, streamReply, wholeBytesMax } from "./streams.ts";

type Ordered = DeliveryEvent | CommandEvent;

interface Events<E extends Ordered> {
  /** What the events depend on, if streams may share them. */
  readonly name?: readonly string[];
  readonly open: (options: MergedOptions) => AsyncIterable<E>;
  readonly encode: (format: Format, event: E) => Record<string, unknown>;
  /** Whether the event counts towards `limit`. */
  readonly counts: (event: E) => boolean;
}

/** Endless, unless `limit` specifies the number of events. */
export function orderedStream<E extends Ordered>(
  call: RouteCall<{ readonly limit?: number }>,
  { name, open, encode, counts }: Events<E>,
): Promise<Reply> {
  const { server, request, format, given: { limit = Infinity } } = call;
  const advice = '; to begin with the oldest, use "start"';
  const after = resumedAfter(call, (id, name) => id === "start" || checkedPosition(id, name, advice));
  let last = after;
  let begun: string | undefined;
  let onOpened = (): void => {};
  // Where "now" is may have to be asked of other nodes, and a client resumes from there.
  const opened = new Promise<void>((resolve) => onOpened = resolve);
  const onBegin = (position: string): void => {
    begun = position;
    if (after !== "start") last = position;
    onOpened();
  };
  const itemOf = (event: E, id: string | null): Uint8Array => {
    const item = (): Uint8Array => streamItem(format, encode(format, event), event.kind, id);
    return event instanceof Arrived && event.byteLength > wholeBytesMax
      ? server.largeItems.get(`message ${id} ${event.groups}`, format, item)
      : item();
  };
  const sourceOf = (signal: AbortSignal, resumed: string | undefined): Source<E, string | undefined> => {
    const from = resumed ?? after;
    const events = open(traced(request, from === undefined ? { signal, onBegin } : { after: from, signal }));
    const iterator = events[Symbol.asyncIterator]();
    const isShared = name !== undefined && limit === Infinity && events instanceof Feed;
    let [at, left, hasCaughtUp] = [resumed, limit, false];
    return {
      name: isShared ? sourceName(call, "deliveries", name) : null,
      next: () => iterator.next(),
      stop: () => void iterator.return?.().catch(() => {}),
      poll: () => events instanceof Feed ? events.poll() : null,
      encode(event) {
        hasCaughtUp ||= event.kind === "caught-up";
        // Only a stream that had caught up can have fallen behind, and it reports that once.
        if (event.kind === "caught-up" && resumed !== undefined) return null;
        const id = idOf(event);
        at = id ?? at;
        if (counts(event)) left--;
        return itemOf(event, id);
      },
      get at() {
        return at;
      },
      isPastAt: false,
      // Before that, it depends on where a stream began whether it may cross a loss of history.
      get place() {
        return hasCaughtUp ? at! : null;
      },
      get isDone() {
        return left <= 0;
      },
    };
  };
  let live: Followed<string | undefined> | undefined;
  return streamReply({
    ...streamFor(server, request),
    format,
    ...after === undefined && { opened },
    get position() {
      return begun;
    },
    // The oldest event may be gone by the time the client resumes.
    initialId: () => after === "start" ? after : begun ?? null,
    resume() {
      const position = live?.at ?? last;
      return position === undefined ? undefined : { after: position };
    },
    open: (signal, outlet) =>
      live = server.sharedReaders.follow<E, string | undefined>(signal, outlet, sourceOf),
  });
}

/** `stalled` has no position. A client continues after the event before it. */
function idOf(event: Ordered): string | null {
  return event.kind === "stalled" ? null : event.position;
}
