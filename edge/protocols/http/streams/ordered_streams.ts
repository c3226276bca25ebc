/**
 * The common part of /v1/deliveries and /v1/order: a resumable stream of the events of some groups, in merged order.
 */
import type { DeliveryEvent } from "../../../../services/api.ts";
import { Arrived } from "../../../../services/multicast/deliveries.ts";
import type { CommandEvent } from "../../../../services/stream/commands.ts";
import type { MergedOptions } from "../../../../services/stream/merged.ts";
import { type Format, streamItem } from "../negotiate.ts";
import { checkedPosition } from "../params.ts";
import type { Reply } from "../reply.ts";
import type { RouteCall } from "../route.ts";
import { traced } from "../sessions.ts";
import { encodedPieces } from "./pieces.ts";
import { resumedAfter, streamFor, streamReply, wholeBytesMax } from "./streams.ts";

type Ordered = DeliveryEvent | CommandEvent;

interface Source<E extends Ordered> {
  readonly open: (options: MergedOptions) => AsyncIterable<E>;
  readonly encode: (format: Format, event: E) => Record<string, unknown>;
  /** Whether the event counts towards `limit`. */
  readonly counts: (event: E) => boolean;
}

/** Endless, unless `limit` specifies the number of events. */
export function orderedStream<E extends Ordered>(
  call: RouteCall<{ readonly limit?: number }>,
  { open, encode, counts }: Source<E>,
): Promise<Reply> {
  const { server, request, format, given: { limit = Infinity } } = call;
  const after = resumedAfter(call, (id, name) => id === "start" || checkedPosition(id, name));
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
      ? server.changes.large(`message ${id} ${event.groups}`, format, item)
      : item();
  };
  return streamReply({
    ...streamFor(server, request),
    format,
    ...after === undefined && { opened },
    get position() {
      return begun;
    },
    // The oldest event may be gone by the time the client resumes.
    initialId: () => after === "start" ? after : begun ?? null,
    resume: () => last === undefined ? undefined : { after: last },
    open(signal) {
      let left = limit;
      const events = open(traced(request, after === undefined ? { signal, onBegin } : { after, signal }));
      return encodedPieces(events, (event) => {
        const id = idOf(event);
        last = id ?? last;
        if (counts(event)) left--;
        return itemOf(event, id);
      }, () => left <= 0);
    },
  });
}

/** `stalled` has no position. A client continues after the event before it. */
function idOf(event: Ordered): string | null {
  return event.kind === "stalled" ? null : event.position;
}
