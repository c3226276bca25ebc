/** Reads request bodies up to a limit, and their content types. */
import { connectionOf } from "#runtime";
import { CarillonError } from "../../../core/errors.ts";
import { checkedType } from "../../formats/content_type.ts";
import { mediaType } from "../../formats/media_type.ts";
import { type JsonObject, objectOf } from "../../formats/json_object.ts";
import { quote } from "../../formats/problems.ts";
import { batchParsers, type NewRecord } from "../../formats/records.ts";
import { brokenBody, checkWhole } from "../../requests/whole_body.ts";
import { joined } from "../../util/text.ts";
import type { HttpLimits } from "./limits.ts";
import { admittedOf, sessionOf } from "./sessions.ts";

const empty: Uint8Array = new Uint8Array(0);
/** A body of a few packets is not watched for progress. */
const unwatchedBytesMax = 4 << 10;
/** More are joined, since a chunk of one byte takes far more memory than admission control counts. */
const chunksMax = 256;

function tooLarge(bytes: string, limit: number): CarillonError {
  return new CarillonError("too-large", `Cannot accept a body of ${bytes} bytes: at most ${limit}`, {
    facts: { limit },
  });
}

/**
 * The whole body. Throws `too-large` with the limit; if the length is announced, without reading anything.
 */
export async function readBody(request: Request, limit: number): Promise<Uint8Array> {
  const announced = request.headers.get("content-length");
  if (announced !== null) {
    const length = Number(announced);
    if (!(length <= limit)) throw tooLarge(announced, limit);
    const admitted = length > unwatchedBytesMax ? admittedOf(request) : undefined;
    // Reading it in one piece is the cheapest way on every runtime, but shows no progress.
    const bytes = admitted?.hasDeadline === false && request.body !== null
      ? await arriving(request, gather(request, limit, () => admitted.hold(0)))
      : new Uint8Array(await arriving(request, request.arrayBuffer()));
    // Node and Deno end the body of a reset HTTP/2 stream as if it were complete. A program's own `Request` may just have a stale length.
    if (bytes.byteLength < length && (connectionOf(request) !== null || request.signal.aborted)) {
      throw brokenBody(undefined);
    }
    const checked = checkWhole(request, bytes);
    if (checked !== undefined) await checked;
    if (bytes.byteLength > limit) throw tooLarge(String(bytes.byteLength), limit);
    return bytes;
  }
  if (request.body === null) return empty;
  const { signal } = request;
  const admitted = admittedOf(request);
  const bytes = await arriving(request, gather(request, limit, (bytes) => admitted?.hold(bytes)));
  // Bun before 1.5 mistakes trailer fields for a malformed next request, and responds with 400. The client takes that
  // for the response to its request, so the request must not be executed.
  const clock = sessionOf(request)?.clock;
  if (clock !== undefined) await new Promise<void>((resolve) => clock.soon(resolve));
  if (signal.aborted) {
    throw new CarillonError(
      "cancelled",
      "Cannot execute this request: its client has closed the connection",
    );
  }
  const checked = checkWhole(request, bytes);
  if (checked !== undefined) await checked;
  return bytes;
}

/**
 * The announced length of the body, but at most `limit`, because no route reads more than that. 0 if unknown.
 */
export function announcedBytes(request: Request, limit: number): number {
  const length = Number(request.headers.get("content-length") ?? 0);
  return length > 0 ? Math.min(length, limit) : 0;
}

/** Waits for the body, but for an admitted request only until it stalls or its deadline passes. */
function arriving<T>(request: Request, read: Promise<T>): Promise<T> {
  return admittedOf(request)?.body(read, brokenBody) ??
    read.catch((cause) => Promise.reject(brokenBody(cause)));
}

async function gather(
  request: Request,
  limit: number,
  onChunk: (bytes: number) => void,
): Promise<Uint8Array> {
  const reader = request.body!.getReader();
  const chunks: Uint8Array[] = [];
  let [length, joinedChunks] = [0, 0];
  for (;;) {
    const { done, value } = await reader.read();
    if (done) break;
    length += value.byteLength;
    try {
      if (length > limit) throw tooLarge(`${length} or more`, limit);
      onChunk(value.byteLength);
    } catch (error) {
      // Not awaited, because a client that keeps sending would delay the response.
      reader.cancel().catch(() => {});
      throw error;
    }
    if (chunks.push(value) > joinedChunks + chunksMax) chunks.push(joined(chunks.splice(joinedChunks++)));
  }
  // A root caller's admitted request is not checked again, but an upload must not prolong a removed token.
  if (admittedOf(request)?.isOverdue) sessionOf(request)!.recheck();
  return joined(chunks);
}

/** The body's content type. "" if there is none, or if it is the default of `curl -d`. */
export function contentType(request: Request): string {
  const type = request.headers.get("content-type");
  if (type === null || mediaType(type) === "application/x-www-form-urlencoded") return "";
  return checkedType(type);
}

/** The body's media type, which must be one of these. `untyped`: the one that a body without a type has. */
export function bodyType<const Type extends string>(
  request: Request,
  types: readonly Type[],
  untyped?: Type,
): Type {
  const type = contentType(request);
  const media = (mediaType(type) || untyped) as Type;
  if (types.includes(media)) return media;
  throw new CarillonError(
    "unsupported-type",
    `Cannot read a body of type ${quote(type)}: this route reads ${types.join(" and ")}`,
  );
}

/** For the routes that read JSON by default. */
export function isCborBody(request: Request): boolean {
  return bodyType(request, ["application/json", "application/cbor"], "application/json") ===
    "application/cbor";
}

/** Enough for any name or number. */
const smallBytesMax = 64 << 10;

/** The object in a small body. An empty body counts as an object without fields. */
export async function readObject(
  request: Request,
  known: readonly string[],
  bytesMax: number = smallBytesMax,
): Promise<JsonObject> {
  const type = mediaType(contentType(request));
  if (type !== "" && type !== "application/json" && !type.endsWith("+json")) {
    throw new CarillonError(
      "unsupported-type",
      `Cannot read a body of type ${quote(type)}: this route reads application/json`,
    );
  }
  const body = await readBody(request, bytesMax);
  return objectOf(body.byteLength === 0 ? emptyObject : body, known);
}

const emptyObject: Uint8Array = new TextEncoder().encode("{}");

/**
 * The records of an append. `single`: the body is one record, not a batch. `isDated`: records may have `appendedAtMs`.
 * Throws `too-large`, or `bad-request` with the line or byte.
 */
export async function readRecords(
  request: Request,
  limits: HttpLimits,
  isDated: boolean = false,
): Promise<{ readonly records: readonly NewRecord[]; readonly single: boolean }> {
  const type = contentType(request);
  const parse = batchParsers.get(mediaType(type));
  return parse === undefined
    ? { records: [{ bytes: await readBody(request, limits.valueBytesMax), type }], single: true }
    : { records: parse(await readBody(request, limits.batchBodyBytesMax), limits, isDated), single: false };
}
