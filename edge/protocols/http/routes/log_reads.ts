/** GET /v1/logs/{log}/records: a page, a stream up to the tail, or a stream that follows the tail. */
import type { Log, LogPage, LogReadOptions, LogRecord } from "../../../../services/api.ts";
import { recordData } from "../../formats/documents.ts";
import { badRequest } from "../../formats/problems.ts";
import { joined } from "../../../text.ts";
import type { RouteCall, ServerContext } from "../context.ts";
import { accepted, type Format, lastEventId, streamItem } from "../negotiate.ts";
import {
  duration,
  flagParameter,
  fromParameter,
  type Mutable,
  numberParameter,
  readOptions,
} from "../params.ts";
import type { Reply } from "../reply.ts";
import { admittedOf, waitSignal } from "../sessions.ts";
import { isEventSource } from "../streams/event_source.ts";
import { streamFor, streamReply } from "../streams/streams.ts";
import { generationHeader, generationIn } from "./generation.ts";
import { cborPageItems, pageReply } from "./pages.ts";

/** Records that a stream reads at a time. */
const streamPageRecords = 500;
/**
 * Bytes that a stream reads at a time. This much is encoded
 * without a pause, and waits in memory for a slow client.
 */
const streamPageBytes = 64 << 10;

const utf8 = new TextEncoder();

export async function readLog(
  { server, limits, request, query, service }: RouteCall,
  name: string,
): Promise<Reply> {
  const format = accepted(request.headers.get("accept"), ["json", "cbor", "ndjson", "cbor-seq", "sse"]);
  const streams = format === "sse" || format === "ndjson" || format === "cbor-seq";
  const follows = format === "sse" || flagParameter(query, "follow");
  if (follows && !streams) {
    throw badRequest(
      'Cannot use "follow" with a page: ask for application/x-ndjson, application/cbor-seq or text/event-stream',
      { parameter: "follow" },
    );
  }
  const options: Mutable<LogReadOptions> = {
    ...readOptions(request, query, limits),
    ...generationIn(request, query),
  };
  const seen = lastEventId(request, format);
  const from = seen === null ? fromParameter(query) : undefined;
  if (from !== undefined) options.from = from;
  if (seen !== null) Object.assign(options, resumePoint(seen));
  // Clients other than browsers may do arithmetic on the last id, as earlier releases of the library do.
  const echoesIds = format === "sse" && (isEventSource(request) || seen?.includes("@") === true);
  const limit = numberParameter(query, "limit", 1, streams ? Number.MAX_SAFE_INTEGER : limits.pageItemsMax);
  const bytes = numberParameter(query, "bytes", 1, limits.pageBytesMax);
  if (bytes !== undefined) options.bytes = bytes;
  if (flagParameter(query, "clamp")) options.clamp = true;
  const wait = query.get("wait");
  if (wait !== undefined && streams) {
    throw badRequest('Cannot use "wait" with a stream: use "follow" to wait for further records', {
      parameter: "wait",
    });
  }
  if (wait !== undefined) {
    options.waitMs = duration(wait, "wait", 0, limits.waitMsMax);
    options.signal = waitSignal(request);
    // The wait is added to the timeout.
    options.timeoutMs = options.waitMs + (options.timeoutMs ?? limits.timeoutMs);
  }
  const log = service.log(name);
  if (wait !== undefined) admittedOf(request)?.linger();
  if (streams) {
    return streamLog(log, server, request, { format, follows, echoesIds, options, limit: limit ?? Infinity });
  }
  if (limit !== undefined || format === "cbor") {
    options.limit = format === "cbor" ? Math.min(limit ?? limits.pageItems, cborPageItems) : limit!;
  }
  const { records, next, tail, generation, position } = await log.read(options);
  const dataOf = (record: LogRecord): Record<string, unknown> => recordData(format, record);
  return await pageReply(server.slices, format, "records", records, dataOf, {
    next,
    tail,
    generation,
    position,
  }, {
    [generationHeader]: String(generation),
    "carillon-tail": String(tail),
  });
}

/**
 * The id that a stream begins with when it begins at offset 0. The id of a record is its offset, and no
 * record comes before the first.
 */
const idBeforeAll = "start";

/** Where to continue after an id: `OFFSET`, which fits any generation, or `OFFSET@GENERATION`. */
function resumePoint(id: string): { readonly from: number; readonly generation?: number } {
  const [, offset, generation] = /^(start|\d{1,15})(?:@(\d{1,15}))?$/.exec(id) ?? [];
  if (offset === undefined) {
    throw badRequest(
      `Cannot use Last-Event-ID ${JSON.stringify(id.slice(0, 64))}: it has to be the offset of a record`,
    );
  }
  const from = offset === idBeforeAll ? 0 : Number(offset) + 1;
  return generation === undefined ? { from } : { from, generation: Number(generation) };
}

interface StreamRequest {
  readonly format: Format;
  /** Whether the stream continues after the tail. */
  readonly follows: boolean;
  /** The client sends the last id back as it is, so each event can be followed by an id with the generation. */
  readonly echoesIds: boolean;
  readonly options: Mutable<LogReadOptions>;
  readonly limit: number;
}

/** The first page is read before the response begins, so that an invalid offset still gets a status. */
async function streamLog(
  log: Log,
  server: ServerContext,
  request: Request,
  { format, follows, echoesIds, options, limit }: StreamRequest,
): Promise<Reply> {
  const hasOffset = typeof options.from === "number";
  if (options.from === undefined && follows) options.from = "tail-0";
  options.limit = Math.min(limit, streamPageRecords);
  options.bytes ??= streamPageBytes;
  const first = await log.read(options);
  const { next, tail, position: after } = first;
  const generation = first.generation!;
  const begin = first.records[0]?.offset ?? next;
  // Without an offset in the URL, the same request would begin somewhere else the next time.
  const before = begin === 0 ? idBeforeAll : String(begin - 1);
  const initialId = echoesIds ? `${before}@${generation}` : hasOffset ? null : before;
  let resumeFrom = begin;
  let left = limit;
  let page: LogPage | null = first;
  return streamReply({
    ...streamFor(server, request),
    format,
    resume: () => ({ from: resumeFrom, generation }),
    headers: {
      "carillon-tail": String(tail),
      "carillon-next": String(begin),
      [generationHeader]: String(generation),
    },
    position: after,
    initialId: () => initialId,
    open: async function* (signal) {
      let from = next;
      while (page !== null) {
        const piece = encoded(page.records);
        // While a client is slow, only the encoded piece stays in memory.
        page = null;
        if (piece.byteLength > 0) yield piece;
        if (left <= 0 || from >= tail) break;
        // A replica that has reached the first page's position has everything up to the tail, so no quorum is needed.
        const rest = Math.min(tail - from, streamPageRecords);
        page = await log.read({
          from,
          limit: rest,
          bytes: options.bytes!,
          consistency: "session",
          after,
          generation,
          signal,
        });
        from = page.next;
      }
      if (left <= 0 || !follows) return;
      for await (const record of log.tail({ from, generation, signal })) {
        yield encoded([record]);
        if (left <= 0) return;
      }
    },
  });

  /** All records in one piece, because a piece costs more than a small record does. */
  function encoded(records: readonly LogRecord[]): Uint8Array {
    const shown = records.slice(0, left);
    left -= shown.length;
    resumeFrom = (shown.at(-1)?.offset ?? resumeFrom - 1) + 1;
    return joined(shown.flatMap((record) => {
      const item = streamItem(format, recordData(format, record), "record", String(record.offset));
      // An id without data dispatches no event, so the page still sees the offset as the record's `lastEventId`.
      return echoesIds ? [item, utf8.encode(`id: ${record.offset}@${generation}\n\n`)] : [item];
    }));
  }
}
