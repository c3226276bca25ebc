/**
 * Pages of entries and records. Large ones are encoded in pieces, so that other work can be done in between.
 */
import { cborPageItems, encodeResponse } from "../../../codec/cbor_response.ts";
import { joined } from "../../../util/text.ts";
import { envelope, type Format } from "../negotiate.ts";
import type { Reply } from "../reply.ts";
import type { RouteCall } from "../route.ts";
import type { TimeSlices } from "../streams/time_slices.ts";

/** Bytes of values that are encoded without a pause. A piece has more if a single item does. */
const pieceBytes = 64 << 10;

interface Valued {
  bytes(): Uint8Array;
}

const utf8 = new TextEncoder();

/** The options with a limit that the page's format can hold. */
export function pageOptions<T extends { readonly limit?: number }>(
  { format, limits }: RouteCall,
  options: T,
): T {
  if (format !== "cbor") return options;
  return { ...options, limit: Math.min(options.limit ?? limits.pageItems, cborPageItems) };
}

/** `{ "entries": [ … ], … }`: `name` is the field with the list, and `rest` are the other fields. */
export async function pageReply<T extends Valued>(
  slices: TimeSlices,
  format: Format,
  name: string,
  items: readonly T[],
  dataOf: (item: T) => Record<string, unknown>,
  rest: Record<string, unknown>,
  headers: Record<string, string> = {},
): Promise<Reply> {
  const pieces = [...piecesOf(items)];
  if (pieces.length <= 1) return envelope(format, 200, { [name]: items.map(dataOf), ...rest }, headers);
  // The page is first encoded with an empty list as its last field. Then the items are put in the list's
  // place.
  const { body, ...reply } = envelope(format, 200, { ...rest, [name]: [] }, headers);
  const isCbor = format === "cbor";
  const encoded = isCbor
    ? [(body as Uint8Array).subarray(0, -1), arrayHead(items.length)]
    : [utf8.encode((body as string).slice(0, -"]}\n".length))];
  for (const piece of pieces) {
    await slices.next();
    const data = piece.map(dataOf);
    if (isCbor) encoded.push(encodeResponse(data).subarray(arrayHead(data.length).length));
    else encoded.push(utf8.encode((piece === pieces[0] ? "" : ",") + JSON.stringify(data).slice(1, -1)));
    slices.end();
  }
  return { ...reply, body: joined(isCbor ? encoded : [...encoded, utf8.encode("]}\n")]) };
}

/** Items that are encoded together. */
export function* piecesOf<T extends Valued>(items: readonly T[]): Generator<readonly T[]> {
  let from = 0;
  let bytes = 0;
  for (const [index, item] of items.entries()) {
    bytes += item.bytes().byteLength;
    if (bytes < pieceBytes) continue;
    yield items.slice(from, index + 1);
    [from, bytes] = [index + 1, 0];
  }
  if (from < items.length) yield items.slice(from);
}

/** The first bytes of a CBOR array of this length, in the shortest form. */
function arrayHead(length: number): Uint8Array {
  return length < 24
    ? Uint8Array.of(0x80 | length)
    : length < 256
    ? Uint8Array.of(0x98, length)
    : Uint8Array.of(0x99, length >> 8, length);
}
