/**
 * Streams the records of a log that any node may have. It reads page by page with long polls, so it holds nothing at the
 * replica, and continues at another one after a failure or a move.
 */
import type { Log, LogPage, LogReadOptions, LogRecord, TailOptions } from "../../api.ts";
import { sleep } from "../../call/activities.ts";
import type { Context } from "../../call/context.ts";
import { isTransient } from "../../call/peers/peers.ts";
import { boundary } from "../../call/peers/positions.ts";
import { parseFrom } from "../../log/offsets.ts";
import { Feed } from "../../stream/feed.ts";

const waitMs = 30_000;
const retryMs = 250;
const pageBytes = 256 << 10;

export function routedTail(
  context: Context,
  log: Pick<Log, "read">,
  { from = "tail-0", generation, signal }: TailOptions,
): Feed<LogRecord> {
  parseFrom(from);
  const stop = new AbortController();
  let page: LogPage | null = null;
  let taken = 0;
  let isReading = false;

  const read = async (options: LogReadOptions): Promise<void> => {
    isReading = true;
    while (!stop.signal.aborted) {
      try {
        page = await log.read({ ...options, bytes: pageBytes, signal: stop.signal });
        [taken, isReading] = [0, false];
        return feed.wake();
      } catch (error) {
        // Like a local tail, it needs a quorum to begin, and then waits through outages.
        if (page === null || !isTransient(error) || context.requests.closed) return feed.fail(error);
        await sleep(context.after, retryMs, stop.signal);
      }
    }
  };
  const feed: Feed<LogRecord> = new Feed(
    {
      take() {
        if (page === null || isReading) return null;
        if (taken < page.records.length) return page.records[taken++]!;
        // Another replica may lag behind the one that served the last page.
        const after = boundary(context, page.position);
        void read({ from: page.next, generation: page.generation, consistency: "session", after, waitMs });
        return null;
      },
      stop: () => stop.abort(),
    },
    context.feeds,
    signal,
  );
  void read({ from, generation });
  return feed;
}
