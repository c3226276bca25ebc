/**
 * Streams the records of a log from an offset. Nothing is buffered for a slow reader: it reads from the
 * machine at its own pace, and gets `trimmed` if the log is trimmed past its offset. It follows a log that moves.
 */
import type { LogRecord, TailOptions } from "../api.ts";
import { sleep } from "../call/activities.ts";
import { isTransient } from "../call/peers/peers.ts";
import { isRedirect } from "../call/peers/redirects.ts";
import { Feed } from "../stream/feed.ts";
import { deleted, findToRead, type Found } from "./find.ts";
import type { Logs } from "./logs.ts";
import { resolveOffset, trimmed } from "./offsets.ts";
import { dated, OneRecord } from "./record.ts";
import type { StoredRecord } from "../machines/log/tail_run.ts";
import { generationOf, type OffsetSpec } from "../machines/log/command.ts";

/** The size of a page, which is held until the reader has taken it. */
const recordsPerRead = 64;
const bytesPerRead = 64 << 10;
const retryMs = 250;

/** `remote` continues the stream if the log moves to a group that this node lacks. */
export function tailFeed(
  logs: Logs,
  name: string,
  from: OffsetSpec,
  { signal, generation }: TailOptions,
  remote: (options: TailOptions) => AsyncIterable<LogRecord>,
): Feed<LogRecord> {
  const { context } = logs;
  let log: Found | null = null;
  let unwatch = () => {};
  const stop = new AbortController();
  const what = (): string => `tail log "${name}"`;
  let rest: AsyncIterator<LogRecord> | null = null;
  let received: LogRecord | null = null;
  let next = 0;
  let page: StoredRecord[] = [];
  let taken = 0;
  /** Records are being read from the disk. */
  let waiting = false;
  const turn = (records: StoredRecord[]): void => {
    page = records;
    taken = 0;
    next += records.length;
  };

  const feed = new Feed<LogRecord>(
    {
      take() {
        if (rest !== null) return takeRemote(rest);
        if (log === null) return null;
        if (taken === page.length) {
          if (log.machine.isDeleted(log.name)) throw deleted(name);
          if (log.machine.isElsewhere(log.name)) {
            if (!waiting) follow(generationOf(log.name)).catch((error: unknown) => feed.fail(error));
            return null;
          }
          const { first } = log.machine.extent(log.name);
          if (next < first) throw trimmed(name, next, first);
          const read = waiting ? null : log.machine.read(log.name, next, recordsPerRead, bytesPerRead);
          if (read instanceof Promise) {
            waiting = true;
            read.then((records) => {
              waiting = false;
              turn(records);
              feed.wake();
            }).catch((error: unknown) => feed.fail(error));
          }
          if (read === null || read instanceof Promise) return null;
          turn(read);
          if (page.length === 0) return null;
        }
        return new OneRecord(dated(page[taken++]!, context.times()), context.cbor);
      },
      stop() {
        stop.abort();
        unwatch();
      },
    },
    context.feeds,
    signal,
  );

  const attach = (found: Found): void => {
    if (stop.signal.aborted) return;
    log = found;
    // This is called inside `apply`, so the read is deferred until that returns.
    unwatch = found.machine.watch(found.name, () => {
      if (feed.hasPendingRead) Promise.resolve().then(() => feed.wake());
    });
    feed.wake();
  };
  const begin = async (): Promise<void> => {
    const found = await findToRead(
      context,
      name,
      signal === undefined ? { generation } : { signal, generation },
      what,
    );
    next = resolveOffset(name, found.machine.extent(found.name), from, false);
    attach(found);
  };
  /** Like any tail, it waits through outages. */
  const follow = async (generation: number): Promise<void> => {
    log = null;
    unwatch();
    const { signal } = stop;
    while (!signal.aborted) {
      try {
        return attach(await findToRead(context, name, { consistency: "local", generation, signal }, what));
      } catch (error) {
        if (isRedirect(error)) {
          if (!context.peers.isNeeded) throw error;
          rest = remote({ from: next, generation, signal })[Symbol.asyncIterator]();
          return feed.wake();
        }
        if (!isTransient(error) || context.requests.closed) throw error;
        await sleep(context.after, retryMs, signal);
      }
    }
  };
  const takeRemote = (records: AsyncIterator<LogRecord>): LogRecord | null => {
    const record = received;
    received = null;
    if (record !== null || waiting) return record;
    waiting = true;
    records.next().then(({ value }) => {
      [waiting, received] = [false, value];
      feed.wake();
    }, (error: unknown) => feed.fail(error));
    return null;
  };
  begin().catch((error: unknown) => feed.fail(error));
  return feed;
}
