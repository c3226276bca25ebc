/** A watch over HTTP. It resumes when its connection breaks, and reconnects to report its progress. */
import type { CarillonError } from "../../core/errors.ts";
import type { Change, Renewal, RenewalWatchOptions, Stall, Watch } from "../../services/api.ts";
import { momentText } from "../../services/call/arguments/moment.ts";
import { eventsFrom } from "./follow.ts";
import { changeOf, type Document, keyIn, numberOf, textOf } from "./items.ts";
import type { Transport } from "./transport.ts";
import { WatchDeduplicator } from "./watch_dedup.ts";

/** A watch that cannot catch up gives its connection to others after this many periods of its turn. */
const periodsMax = 6;

/** `queryOf` returns the range. It is called, and may throw, when the iteration starts. */
export function remoteWatch(
  transport: Transport,
  queryOf: () => URLSearchParams,
  { after, signal, onStalled, onReconnect, renewals }: Partial<RenewalWatchOptions>,
): Watch {
  let connection = new AbortController();
  /** The first `caught-up` of a connection covers all earlier writes, so it answers the earlier requests. */
  let isCaughtUp = false;
  let isRequested = false;

  async function* changes(): AsyncGenerator<Change | Renewal> {
    const query = queryOf();
    if (onStalled !== undefined) query.set("stalls", "1");
    if (renewals === true) query.set("renewals", "1");
    // A new connection repeats a position whose changes arrived only in part.
    const once = new WatchDeduplicator();
    // With renewals, the repetition may have later expiry times, so such changes are held back instead.
    let held: Change[] = [];
    let told = false;
    const onOpen = (): void => {
      once.begin();
      held = [];
    };
    const path = (): string | null => {
      const from = after;
      // The connection broke during the initial snapshot. A new one would repeat its entries.
      if (from === undefined && told) return null;
      if (from !== undefined) query.set("after", momentText(from));
      return `/v1/watch?${query}`;
    };
    const cancel = (): void => connection.abort();
    let isUnreachable = false;
    let hasGivenWay = false;
    const giveWay = (periods: number): void => {
      // A new turn would restart the time after which an unreachable cluster ends the watch.
      const isOverdue = periods >= periodsMax && !isUnreachable && (after !== undefined || !told);
      if (!isCaughtUp && !isOverdue) return;
      hasGivenWay = true;
      cancel();
    };
    const reconnects = (error: CarillonError): void => {
      // The next connection answers the requests for progress so far.
      isCaughtUp = isRequested = false;
      isUnreachable = error.code === "unreachable" || error.code === "timeout";
      onReconnect?.(error);
    };
    signal?.addEventListener("abort", cancel);
    try {
      for (;;) {
        connection = new AbortController();
        isCaughtUp = isRequested = false;
        if (signal?.aborted) cancel();
        try {
          const { connections } = transport;
          if (connections !== null) await connections.turn(transport.clock, connection.signal, { giveWay });
          const options = {
            path,
            onOpen,
            hasPosition: () => after !== undefined,
            // Entries that are held back are lost with the turn, and the next turn may be too short as well.
            startsAsCbor: !hasGivenWay,
            signal: connection.signal,
            onReconnect: reconnects,
            continues: hasGivenWay && told,
            catchesUp: true,
          };
          reading: for await (const events of eventsFrom(transport, options)) {
            isUnreachable = false;
            for (const { event, data } of events) {
              if (event === "renew") yield renewalOf(data);
              if (event === "stalled") onStalled?.(stallOf(data));
              if (event !== "put" && event !== "delete" && event !== "caught-up") continue;
              told = true;
              isCaughtUp ||= event === "caught-up";
              const change = changeOf(event, data);
              const isLast = !("more" in change);
              // The existing entries arrive in no order, so the first position to resume from is that of `caught-up`.
              if (isLast && (isCaughtUp || after !== undefined)) {
                transport.saw(after = change.kind === "put" ? change.entry.version : change.position);
              }
              if (renewals === true) {
                held.push(change);
                if (isLast) yield* held.splice(0);
              } else if (once.isNew(change)) yield change;
              if (isCaughtUp && isRequested) break reading;
            }
          }
        } catch (error) {
          if (signal?.aborted || !connection.signal.aborted) throw error;
        } finally {
          // This also ends its turn.
          cancel();
        }
      }
    } finally {
      signal?.removeEventListener("abort", cancel);
    }
  }

  // Only the overload of `Kv.watch` with `renewals` gets these.
  return Object.assign(transport.owned(changes() as AsyncGenerator<Change>), {
    requestProgress(): void {
      isRequested = true;
      if (isCaughtUp) connection.abort();
    },
  });
}

function renewalOf(document: Document): Renewal {
  const [version, expiresAtMs] = [textOf(document, "version"), numberOf(document, "expiresAtMs")];
  return { kind: "renew", ...keyIn(document), version, expiresAtMs };
}

function stallOf(document: Document): Stall {
  const stall = { group: textOf(document, "group"), forMs: numberOf(document, "forMs") };
  return "key" in document ? { ...stall, ...keyIn(document) } : stall;
}
