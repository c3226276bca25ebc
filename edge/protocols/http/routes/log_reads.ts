/** Reads of a log: one record, a page, a stream up to the tail, or a stream that follows the tail. */
import type { GenerationOptions, LogPage, LogReadOptions, LogRecord } from "../../../../services/api.ts";
import type { ResumedTailOptions } from "../../../../services/dispatch/gather/tail.ts";
import { pastTail } from "../../../../services/log/offsets.ts";
import { readWithin, roomOf, valueBytesOf } from "../../../../services/call/memory/stream_room.ts";
import { Feed } from "../../../../services/stream/feed.ts";
import { recordData } from "../../../formats/documents.ts";
import { badRequest } from "../../../formats/problems.ts";
import { joined } from "../../../util/text.ts";
import { lastEventId, streamItem, streamItems } from "../negotiate.ts";
import { type Mutable, partOf, wholeNumber } from "../params.ts";
import type { Reply } from "../reply.ts";
import type { RouteCall } from "../route.ts";
import { isEventSource } from "../streams/event_source.ts";
import { followedBy } from "../streams/pieces.ts";
import type { Followed, Source } from "../streams/shared_readers.ts";
import { firstPage, follows, sourceName, streamFor, streamReply, wholeBytesMax } from "../streams/streams.ts";
import { readCondition } from "./conditions.ts";
import { pageOptions, pageReply } from "./pages.ts";
import { valueHeaders } from "./value_headers.ts";

/** Records that a stream reads at a time. */
const streamPageRecords = 500;
/**
 * Bytes that a stream reads at a time. This much is encoded
 * without a pause, and waits in memory for a slow client.
 */
const streamPageBytes = 64 << 10;

/** The next offset of a stream, and a position that covers the record before it. */
interface LogPlace {
  readonly from: number;
  readonly position: string;
}

const utf8 = new TextEncoder();

export async function readLog(call: RouteCall<LogReadOptions & { readonly follow?: true }>): Promise<Reply> {
  const { server, limits, request, format, streams, given: { follow: _, ...given } } = call;
  const isEndless = follows(call);
  const seen = lastEventId(request, format);
  const { after, ...resumed } = seen === null ? {} : resumePoint(seen);
  const options: Mutable<LogReadOptions> = { ...call.options, ...given, ...resumed };
  if (after !== undefined) {
    // This fails if records were lost that the client may have seen. The stream keeps the consistency of its request.
    const { clamp = false } = options;
    await call.log.read({ ...call.remaining(), ...resumed, clamp, limit: 1, consistency: "session", after });
  }
  if (options.waitMs !== undefined) {
    if (streams) {
      throw badRequest('Cannot use "wait" with a stream: use "follow" to wait for further records', {
        parameter: "wait",
      });
    }
    options.signal = call.linger();
    // The wait is added to the timeout.
    options.timeoutMs = options.waitMs + (options.timeoutMs ?? limits.timeoutMs);
  }
  if (streams && options.rawTimes) {
    throw badRequest('Cannot use "raw-times" with a stream: read pages instead', { parameter: "raw-times" });
  }
  if (streams) return streamLog(call, options, isEndless, seen);
  const { records, next, tail, generation, position } = await call.log.read(pageOptions(call, options));
  const dataOf = (record: LogRecord): Record<string, unknown> => recordData(format, record);
  const headers = { "carillon-generation": String(generation), "carillon-tail": String(tail) };
  return pageReply(
    server.slices,
    format,
    "records",
    records,
    dataOf,
    { next, tail, generation, position },
    headers,
  );
}

/** The value of one record as the body, without its offset and position. */
export async function readRecord(call: RouteCall<GenerationOptions>): Promise<Reply> {
  const { server, request, log } = call;
  const offset = wholeNumber(partOf(request.url, 4), "offset", 0, Number.MAX_SAFE_INTEGER);
  const page = await log.read({ ...call.options, ...call.given, from: offset, limit: 1 });
  const record = page.records[0];
  if (record === undefined) {
    throw pastTail(log.name, `read log "${log.name}" at`, offset, page.tail, { position: page.position });
  }
  const headers = valueHeaders(record.type);
  headers["etag"] = `"${record.position}"`;
  // A cache may keep a record, but must revalidate it each time: the log may have been deleted and created again. If the
  // node has tokens, only a private cache may keep it.
  headers["cache-control"] = server.access.requiresToken ? "private, no-cache" : "public, no-cache";
  headers["carillon-record-position"] = record.position;
  headers["carillon-generation"] = String(page.generation);
  if (record.appendedAtMs !== undefined) {
    headers["carillon-appended-at"] = new Date(record.appendedAtMs).toISOString();
  }
  if (readCondition(request.headers, record.position) === 304) {
    delete headers["content-type"];
    return { status: 304, headers, position: page.position };
  }
  return { status: 200, headers, body: record.bytes(), position: page.position };
}

/**
 * The id that a stream begins with when it begins at offset 0. The id of a record is its offset, and no
 * record comes before the first.
 */
const idBeforeAll = "start";

/** Where to continue after an id: `OFFSET`, which fits any generation, `OFFSET@GENERATION`, or that with `@POSITION`. */
function resumePoint(id: string): Pick<LogReadOptions, "from" | "generation" | "after"> {
  const [, offset, generation, after] = /^(start|\d{1,15})(?:@(\d{1,15})(?:@([0-9a-f]{20}))?)?$/.exec(id) ??
    [];
  if (offset === undefined) {
    throw badRequest(
      `Cannot use Last-Event-ID ${JSON.stringify(id.slice(0, 64))}: it has to be the offset of a record`,
    );
  }
  const from = offset === idBeforeAll ? 0 : Number(offset) + 1;
  return generation === undefined
    ? { from }
    : { from, generation: Number(generation), ...after && { after } };
}

/**
 * The first page is read before the response begins, so that an invalid offset still gets a status. `isEndless`: the stream
 * continues after the tail. `seen`: the client's `Last-Event-ID`.
 */
async function streamLog(
  call: RouteCall,
  options: Mutable<LogReadOptions>,
  isEndless: boolean,
  seen: string | null,
): Promise<Reply> {
  const { server, request, format, log } = call;
  // Browsers send the last id back as it is, so each event can be followed by an id with the generation. Other clients
  // may do arithmetic on it.
  const echoesIds = format === "sse" && (isEventSource(request) || seen?.includes("@") === true);
  const hasPositions = echoesIds && (isEventSource(request) || /@.*@/.test(seen!));
  const limit = options.limit ?? Infinity;
  const hasOffset = typeof options.from === "number";
  if (options.from === undefined && isEndless) options.from = "tail-0";
  options.limit = Math.min(limit, streamPageRecords);
  options.bytes ??= streamPageBytes;
  const bytesOf = ({ records }: LogPage): number => valueBytesOf(records);
  const [first, room] = await firstPage(call, () => log.read(options), bytesOf);
  const { next, tail, position: after } = first;
  const generation = first.generation!;
  const begin = first.records[0]?.offset ?? next;
  // Without an offset in the URL, the same request would begin somewhere else the next time.
  const before = begin === 0 ? idBeforeAll : String(begin - 1);
  const echoedId = (offset: string | number, position: string): string =>
    `${offset}@${generation}${hasPositions ? `@${position > after ? position : after}` : ""}`;
  const initialId = echoesIds ? echoedId(before, after) : hasOffset ? null : before;
  let resumeFrom = begin;
  let left = limit;
  let from = next;
  let page: LogPage | null = first;
  let live: Followed<LogPlace> | undefined;
  return streamReply({
    ...streamFor(server, request),
    format,
    resume: () => ({ from: live?.at?.from ?? resumeFrom, generation }),
    headers: {
      "carillon-tail": String(tail),
      "carillon-next": String(begin),
      "carillon-generation": String(generation),
    },
    position: after,
    initialId: () => initialId,
    room,
    open: (signal, outlet) =>
      followedBy(
        stored(signal),
        () => left <= 0 || !isEndless ? null : live = server.sharedReaders.follow(signal, outlet, tailSource),
      ),
  });

  function tailSource(
    signal: AbortSignal,
    at: LogPlace = { from, position: after },
  ): Source<LogRecord, LogPlace> {
    const resumesAfter = at.position > after ? at.position : after;
    const resumed: ResumedTailOptions = { from: at.from, generation, signal, resumesAfter };
    const records = log.tail(resumed);
    const iterator = records[Symbol.asyncIterator]();
    const isShared = limit === Infinity && records instanceof Feed;
    return {
      name: isShared ? sourceName(call, "tail", log.name, generation, echoesIds, hasPositions) : null,
      next: () => iterator.next(),
      stop: () => void iterator.return?.().catch(() => {}),
      poll: () => records instanceof Feed ? records.poll() : null,
      encode(record) {
        left--;
        at = { from: record.offset + 1, position: record.position };
        return pieceOf([record]);
      },
      get at() {
        return at;
      },
      isPastAt: false,
      // After a rollback, an offset alone may name another record. Up to `after`, the echoed ids are this stream's own.
      get place() {
        return at.position > after ? at.position + String(at.from).padStart(16, "0") : null;
      },
      get isDone() {
        return left <= 0;
      },
    };
  }

  async function* stored(signal: AbortSignal): AsyncGenerator<Uint8Array> {
    while (page !== null) {
      const piece = encoded(page.records);
      // While a client is slow, only the encoded piece stays in memory.
      page = null;
      if (piece.byteLength > 0) yield piece;
      if (left <= 0 || from >= tail) break;
      // A replica that has reached the first page's position has everything up to the tail, so no quorum is needed.
      const rest = Math.min(tail - from, streamPageRecords);
      const read = (): Promise<LogPage> =>
        log.read({
          from,
          limit: rest,
          bytes: options.bytes!,
          consistency: "session",
          after,
          generation,
          signal,
        });
      page = await readWithin(roomOf(signal), read, bytesOf);
      from = page.next;
    }
  }

  /** All records in one piece, because a piece costs more than a small record does. */
  function encoded(records: readonly LogRecord[]): Uint8Array {
    const shown = records.slice(0, left);
    left -= shown.length;
    resumeFrom = (shown.at(-1)?.offset ?? resumeFrom - 1) + 1;
    return pieceOf(shown);
  }

  function pieceOf(shown: readonly LogRecord[]): Uint8Array {
    const [record] = shown;
    if (shown.length !== 1 || record!.bytes().byteLength <= wholeBytesMax) return itemsOf(shown);
    const { offset, position, appendedAtMs } = record!;
    const id = echoesIds && echoedId(offset, position);
    const name = `record ${id} ${offset} ${position} ${appendedAtMs} ${generation} ${log.name}`;
    return server.largeItems.get(name, format, () => itemsOf(shown));
  }

  function itemsOf(shown: readonly LogRecord[]): Uint8Array {
    if (format !== "sse") return streamItems(format, shown.map((record) => recordData(format, record)));
    return joined(shown.flatMap((record) => {
      const item = streamItem(format, recordData(format, record), "record", String(record.offset));
      // An id without data dispatches no event, so the page still sees the offset as the record's `lastEventId`.
      return echoesIds ? [item, utf8.encode(`id: ${echoedId(record.offset, record.position)}\n\n`)] : [item];
    }));
  }
}
