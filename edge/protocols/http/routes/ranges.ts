/** The handlers for a range of keys: scans, deletions, reverts and purges. */
import type {
  Entry,
  KeyBounds,
  Page,
  RevertOptions,
  ScanOptions,
  WatchRange,
} from "../../../../services/api.ts";
import { readWithin, roomOf, valueBytesOf } from "../../../../services/call/memory/stream_room.ts";
import { nextPage } from "../../../../services/kv/list.ts";
import { entryData, revertedData } from "../../../formats/documents.ts";
import { badRequest } from "../../../formats/problems.ts";
import { mediaTypeOf, streamItems } from "../negotiate.ts";
import type { Mutable } from "../params.ts";
import type { Reply } from "../reply.ts";
import type { RouteCall } from "../route.ts";
import { firstPage, streamFor, streamReply } from "../streams/streams.ts";
import { writeCondition } from "./conditions.ts";
import { pageOptions, pageReply, piecesOf } from "./pages.ts";

/** Parameters that only a scan or the deletion of a range can use. */
const rangeParameters = [
  "prefix",
  "prefix64",
  "start",
  "start64",
  "end",
  "end64",
  "limit",
  "cursor",
  "reverse",
  "keys-only",
  "live",
  "everything",
];
/** Entries that a stream reads at a time. */
const streamPageEntries = 500;

/** With `?key64=`, these routes are for one entry. */
export function withoutRange<Call extends RouteCall>(call: Call): Call {
  const parameter = rangeParameters.find((name) => call.query.has(name));
  if (parameter === undefined) return call;
  throw badRequest(`Cannot use "${parameter}" with "key64": that is one entry, not a range`, { parameter });
}

export async function scan(call: RouteCall<ScanOptions>): Promise<Reply> {
  const { server, format, service: { kv } } = call;
  const options = { ...call.options, ...call.given };
  if (call.streams) return streamScan(call, options);
  const { entries, cursor, position } = await kv.scan(pageOptions(call, options));
  const dataOf = (entry: Entry): Record<string, unknown> =>
    entryData(format, entry, options.keysOnly ?? false);
  return pageReply(server.slices, format, "entries", entries, dataOf, { cursor, position });
}

/** The first page is read before the response begins, so that its errors still get a status. */
async function streamScan(call: RouteCall, options: Mutable<ScanOptions>): Promise<Reply> {
  const { server, request, format, service: { kv } } = call;
  const limit = options.limit ?? Infinity;
  const keysOnly = options.keysOnly ?? false;
  options.limit = Math.min(limit, streamPageEntries);
  const bytesOf = ({ entries }: Page): number => valueBytesOf(entries);
  const [first, room] = await firstPage(call, () => kv.scan(options), bytesOf);
  const encoded = (piece: readonly Entry[]): Uint8Array =>
    streamItems(format, piece.map((entry) => entryData(format, entry, keysOnly)));
  const [piece = [], ...others] = piecesOf(first.entries);
  if (others.length === 0 && (first.cursor === null || first.entries.length >= limit)) {
    // The result is complete and small, so a stream would cost more than the entries.
    room?.close();
    const headers = { "content-type": mediaTypeOf(format) };
    return { status: 200, headers, body: encoded(piece), position: first.position };
  }
  // The stream must not keep its first page.
  const pages = [first];
  return streamReply({
    ...streamFor(server, request),
    format,
    position: first.position,
    room,
    open: async function* (signal) {
      for (let left = limit;;) {
        const { cursor, entries: { length } } = pages[0]!;
        const pieces = [...piecesOf(pages.pop()!.entries)];
        while (pieces.length > 0) yield encoded(pieces.shift()!);
        left -= length;
        if (cursor === null || left <= 0) return;
        const next = { ...nextPage(options, cursor), limit: Math.min(left, streamPageEntries), signal };
        pages.push(await readWithin(roomOf(signal), () => kv.scan(next), bytesOf));
      }
    },
  });
}

export async function revert(
  call: RouteCall<WatchRange & RevertOptions & { readonly everything?: true; readonly to: string }>,
): Promise<Reply> {
  const { to, dryRun = false, paged = false, cursor, insist, ...range } = call.given;
  const options = { ...call.options, insist, dryRun, paged, ...cursor !== undefined && { cursor } };
  return call.answer(revertedData(await call.service.kv.revert(range, to, options)));
}

export async function purge(
  call: RouteCall<WatchRange & { readonly insist?: true; readonly everything?: true }>,
): Promise<Reply> {
  const { insist, ...range } = call.given;
  return call.answer({ ...await call.service.kv.purge(range, { ...call.options, insist }) });
}

export async function deleteRange(
  call: RouteCall<
    KeyBounds & { readonly everything?: true; readonly paged?: boolean; readonly insist?: true }
  >,
): Promise<Reply> {
  if (writeCondition(call.request.headers).kind !== "always") {
    throw badRequest("Cannot delete a range under a condition: If-Match is for one entry");
  }
  const { everything, paged = false, insist, ...range } = call.given;
  if (everything && Object.keys(range).length > 0) {
    throw badRequest('Cannot delete "everything" and a range together: specify only one', {
      parameter: "everything",
    });
  }
  const options = { ...call.options, paged, insist };
  return call.answer({ ...await call.service.kv.deleteRange(everything ? { everything } : range, options) });
}
