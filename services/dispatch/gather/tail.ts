/**
 * Streams the records of a log, wherever it is or moves. A replica on this node is read directly. Any other is read with
 * long polls, so the stream holds nothing there, and continues at another replica after a failure.
 */
import type { Log, LogPage, LogRecord, TailOptions, Version } from "../../api.ts";
import type { Context } from "../../call/context.ts";
import { parseFrom } from "../../log/offsets.ts";
import { LocalTail, tailPage, type TailReader } from "../../log/tail.ts";
import { Feed } from "../../stream/feed.ts";
import { valueBytesOf } from "../../call/memory/stream_room.ts";
import { persistently } from "../../call/reads/persistently.ts";

const longPoll = { consistency: "session", waitMs: 30_000, bytes: 256 << 10 } as const;

export interface ResumedTailOptions extends TailOptions {
  /** For a reader that has read up to `from`: a position that covers its last record. It then needs no quorum. */
  readonly resumesAfter?: Version;
}

export function tail(
  context: Context,
  log: Pick<Log, "name" | "read">,
  { from = "tail-0", generation: wanted, signal: given, resumesAfter }: ResumedTailOptions = {},
): Feed<LogRecord> {
  parseFrom(from);
  const stop = new AbortController();
  const { signal } = stop;
  let local: LocalTail | null = null;
  /**
   * Where the next page begins. `position` makes a replica wait that lags behind the one that served the last, and refuse
   * if a recovery has lost that page.
   */
  let [next, generation, position]: [number, number, Version] = [0, 0, ""];
  let page: readonly LogRecord[] = [];
  let taken = 0;
  let isReading = false;

  /** A page for which there is no room is read again once there is. */
  const turn = (records: readonly LogRecord[]): void => {
    const wait = feed.room?.reserve(valueBytesOf(records));
    if (wait) return waitFor(wait.then(() => null));
    page = records;
    taken = 0;
    next += records.length;
  };
  const waitFor = (reading: Promise<readonly LogRecord[] | null>): void => {
    isReading = true;
    reading.then((records) => {
      isReading = false;
      if (records !== null) turn(records);
      feed.wake();
    }, (error: unknown) => feed.fail(error));
  };
  const accept = (read: LogPage): readonly LogRecord[] => {
    [next, generation, position] = [read.next - read.records.length, read.generation!, read.position];
    return read.records;
  };
  const reader: TailReader = {
    readsHere: (groups) => groups.every((group) => context.peers.serves(group)),
    // The read is deferred until `apply` returns.
    changed: () => {
      if (feed.hasPendingRead) Promise.resolve().then(() => feed.wake());
    },
  };
  const readNext = (): void => {
    const tick = feed.room?.nextTick;
    if (tick) return waitFor(tick.then(() => null));
    local ??= LocalTail.open(context, log.name, { generation, after: position }, reader);
    const records = local?.read(next) ?? null;
    if (records !== null) return records instanceof Promise ? waitFor(records) : turn(records);
    if (local !== null && local.position > position) position = local.position;
    const after = position;
    local?.stop();
    local = null;
    const poll = (): Promise<LogPage> => log.read({ ...longPoll, from: next, generation, after, signal });
    waitFor(persistently(context, signal, poll).then(accept));
  };
  const feed: Feed<LogRecord> = new Feed(
    {
      take() {
        if (taken === page.length && !isReading) readNext();
        const record = page[taken] ?? null;
        // The stream's room counts the record from here on.
        if (record !== null && ++taken === page.length) [page, taken] = [[], 0];
        return record;
      },
      stop() {
        stop.abort();
        local?.stop();
      },
    },
    context.feeds,
    given,
  );
  // A tail needs a quorum to begin, and then waits through outages.
  const first = { ...tailPage, from, generation: wanted, signal };
  const resume = (): Promise<LogPage> => log.read({ ...first, consistency: "session", after: resumesAfter! });
  waitFor(
    (resumesAfter === undefined ? log.read(first) : persistently(context, signal, resume)).then(accept),
  );
  return feed;
}
