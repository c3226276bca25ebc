/** A watch over HTTP. It resumes when its connection breaks, and reconnects to report its progress. */
import { CarillonError } from "../../core/errors.ts";
import type { Change, Stall, Watch, WatchOptions } from "../../services/api.ts";
import { momentText } from "../../services/call/moment.ts";
import { follow } from "./follow.ts";
import { changeOf, type Document, keyIn, numberOf, parseDocument, textOf } from "./items.ts";
import type { Transport } from "./transport.ts";
import { WatchDeduplicator } from "./watch_dedup.ts";

/** `queryOf` returns the range. It is called, and may throw, when the iteration starts. */
export function remoteWatch(
  transport: Transport,
  queryOf: () => URLSearchParams,
  { after, signal, onStalled }: WatchOptions,
): Watch {
  let connection = new AbortController();
  /** The first `caught-up` of a connection covers all earlier writes, so it answers the earlier requests. */
  let isCaughtUp = false;
  let isRequested = false;

  async function* changes(): AsyncGenerator<Change> {
    const query = queryOf();
    if (onStalled !== undefined) query.set("stalls", "1");
    // A new connection repeats a position whose changes arrived only in part.
    const once = new WatchDeduplicator();
    let told = false;
    const path = (last: string | null): string | null => {
      once.begin();
      const from = last ?? after;
      // The connection broke during the initial snapshot. A new one would repeat its entries.
      if (from === undefined && told) return null;
      if (from !== undefined) query.set("after", momentText(from));
      return `/v1/watch?${query}`;
    };
    const cancel = (): void => connection.abort();
    signal?.addEventListener("abort", cancel);
    try {
      for (;;) {
        connection = new AbortController();
        isCaughtUp = isRequested = false;
        if (signal?.aborted) cancel();
        try {
          for await (const { event, id, data } of follow(transport, { path, signal: connection.signal })) {
            if (event === "stalled") onStalled?.(stallOf(parseDocument(data)));
            if (event !== "put" && event !== "delete" && event !== "caught-up") continue;
            told = true;
            if (id !== "") after = id;
            isCaughtUp ||= event === "caught-up";
            const change = changeOf(event, parseDocument(data));
            if (once.isNew(change)) yield change;
            if (isCaughtUp && isRequested) break;
          }
        } catch (error) {
          // Nodes of 0.1.2 refuse the parameter.
          if (
            error instanceof CarillonError && error.facts["parameter"] === "stalls" && query.has("stalls")
          ) query.delete("stalls");
          else if (signal?.aborted || !connection.signal.aborted) throw error;
        }
      }
    } finally {
      signal?.removeEventListener("abort", cancel);
    }
  }

  return Object.assign(transport.owned(changes()), {
    requestProgress(): void {
      isRequested = true;
      if (isCaughtUp) connection.abort();
    },
  });
}

function stallOf(document: Document): Stall {
  const stall = { group: textOf(document, "group"), forMs: numberOf(document, "forMs") };
  return "key" in document ? { ...stall, ...keyIn(document) } : stall;
}
