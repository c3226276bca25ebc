/**
 * The frames that multiplex requests and responses over a channel (docs/design/wire-format.md, "Forwarded requests").
 *
 *   frame: length u32 · kind u8 · request id u32 · payload
 */
import type { Stamp } from "../../../core/ids.ts";
import { writeU32 } from "../../../services/memory/bytes.ts";
import { DecodeError } from "../../codec/bytes.ts";
import { frameHeaderBytes } from "../link/frames.ts";

export const kinds = {
  // From the caller.
  request: 1,
  cancel: 2,
  credit: 3,
  finished: 4,
  // From the serving node.
  response: 5,
  head: 6,
  data: 7,
  end: 8,
  abort: 9,
  refuse: 10,
  closing: 11,
  // From the caller: a request for the services instead of the HTTP API. Its response is `data` frames and `end`.
  call: 12,
  // From both: the sender's latest timestamp. Its id is 0.
  stamp: 13,
} as const;

export type HeaderFields = Readonly<Record<string, string>>;
export type RequestHead = readonly [method: string, path: string, headers: HeaderFields];
export type ResponseHead = readonly [status: number, headers: HeaderFields];

/** The maximum body in a `response` or `data` frame. Larger ones would delay other requests. */
export const dataBytesMax: number = 64 << 10;

export const streamWindowBytes: number = 64 << 10;
export const bodyWindowBytes: number = 1 << 20;

/** How many body bytes the serving node may send before it gets credit. Most bodies of known length need none. */
export function initialWindow(headers: HeaderFields): number {
  return headers["content-length"] === undefined ? streamWindowBytes : bodyWindowBytes;
}

export interface Frame {
  readonly kind: number;
  readonly id: number;
  readonly payload: Uint8Array;
}

const prefixBytes = 5;
const payloadAt = frameHeaderBytes + prefixBytes;
const encoder = new TextEncoder();
const decoder = new TextDecoder();
const empty: Uint8Array = new Uint8Array(0);

export function frame(kind: number, id: number, payload: Uint8Array = empty): Uint8Array {
  const bytes = allocate(kind, id, payload.byteLength);
  bytes.set(payload, payloadAt);
  return bytes;
}

export function creditFrame(id: number, credit: number): Uint8Array {
  const bytes = allocate(kinds.credit, id, 4);
  writeU32(bytes, payloadAt, credit);
  return bytes;
}

/** payload: timestamp u64 */
export function stampFrame(stamp: Stamp): Uint8Array {
  const bytes = allocate(kinds.stamp, 0, 8);
  writeU32(bytes, payloadAt, stamp);
  writeU32(bytes, payloadAt + 4, stamp / 2 ** 32);
  return bytes;
}

/** payload: initial credit u32 · request */
export function callFrame(id: number, credit: number, request: Uint8Array): Uint8Array {
  const bytes = allocate(kinds.call, id, 4 + request.byteLength);
  writeU32(bytes, payloadAt, credit);
  bytes.set(request, payloadAt + 4);
  return bytes;
}

export function isForResponder(kind: number): boolean {
  return kind >= kinds.request && kind <= kinds.finished || kind === kinds.call;
}

/** payload: length of the head u32 · head as JSON · body */
export function headFrame(
  kind: number,
  id: number,
  head: RequestHead | ResponseHead,
  body: Uint8Array | string = empty,
): Uint8Array {
  const json = encoder.encode(JSON.stringify(head));
  const content = typeof body === "string" ? encoder.encode(body) : body;
  const bytes = allocate(kind, id, 4 + json.byteLength + content.byteLength);
  writeU32(bytes, payloadAt, json.byteLength);
  bytes.set(json, payloadAt + 4);
  bytes.set(content, payloadAt + 4 + json.byteLength);
  return bytes;
}

/** Takes a frame without its length. Throws DecodeError, like all readers here. */
export function readFrame(bytes: Uint8Array): Frame {
  return { kind: bytes[0]!, id: readU32(bytes, 1), payload: bytes.subarray(prefixBytes) };
}

export function readU32(bytes: Uint8Array, at: number): number {
  if (bytes.byteLength < at + 4) throw new DecodeError("a frame is too short");
  return (bytes[at]! | bytes[at + 1]! << 8 | bytes[at + 2]! << 16 | bytes[at + 3]! << 24) >>> 0;
}

export function readStamp(payload: Uint8Array): Stamp {
  const stamp = readU32(payload, 0) + readU32(payload, 4) * 2 ** 32;
  if (!Number.isSafeInteger(stamp)) throw new DecodeError("a timestamp is too large");
  return stamp;
}

export function readRequest(payload: Uint8Array): { readonly head: RequestHead; readonly body: Uint8Array } {
  const { head: [method, path, headers], body } = readHead(payload);
  if (typeof method !== "string" || typeof path !== "string" || path[0] !== "/" || !isObject(headers)) {
    throw new DecodeError("the head of a request is malformed");
  }
  return { head: [method, path, headers], body };
}

export function readResponse(
  payload: Uint8Array,
): { readonly head: ResponseHead; readonly body: Uint8Array } {
  const { head: [status, headers], body } = readHead(payload);
  if (typeof status !== "number" || !isObject(headers)) {
    throw new DecodeError("the head of a response is malformed");
  }
  return { head: [status, headers], body };
}

function readHead(payload: Uint8Array): { readonly head: readonly unknown[]; readonly body: Uint8Array } {
  const end = 4 + readU32(payload, 0);
  let head: unknown;
  try {
    if (end <= payload.byteLength) head = JSON.parse(decoder.decode(payload.subarray(4, end)));
  } catch {
    // Reported below.
  }
  if (!Array.isArray(head)) throw new DecodeError("a head is not a JSON array");
  return { head, body: payload.subarray(end) };
}

/** The constructors of `Request` and `Response` validate the fields. */
function isObject(value: unknown): value is HeaderFields {
  return typeof value === "object" && value !== null;
}

function allocate(kind: number, id: number, payloadBytes: number): Uint8Array {
  const bytes = new Uint8Array(payloadAt + payloadBytes);
  writeU32(bytes, 0, prefixBytes + payloadBytes);
  bytes[frameHeaderBytes] = kind;
  writeU32(bytes, frameHeaderBytes + 1, id);
  return bytes;
}
