/**
 * Deno ends the body of a reset HTTP/2 stream as if it were complete, and aborts the request's signal at some later time.
 * So a node or a gateway there needs other evidence that a body is whole: its length or its format (docs/design/calls.md).
 */
import { CarillonError } from "../../core/errors.ts";
import { errorFrom } from "../../core/reasons.ts";
import { cborItems } from "../formats/cbor_items.ts";
import { mediaType } from "../formats/media_type.ts";
import { pathOf } from "../formats/path.ts";
import { connectionOf } from "../runtime/client_address.ts";
import {
  endingOf,
  followsSignal,
  isFromStream,
  lacksLength,
  wasArriving,
  watchForReset,
} from "../runtime/resets_deno.ts";
import { lengthHeader } from "./send_once.ts";

const isDeno = "Deno" in globalThis;
/** The routes on which a body without a type is a value, and may be empty. The others read it as JSON. */
const valuePaths = /^\/v1\/(kv(\/.*)?|add|multicast|logs\/[^/]+\/(records|schedules\/[^/]+|jobs\/restore))$/;

const retryAfterMs = 100;

/** For the results of `withUrl`. */
const originals = new WeakMap<Request, Request>();

/** For a request from an application's server, before anything else uses its signal or its body. */
export function watchBody(request: Request): void {
  if (isDeno && lacksLength(request) && (isServed(request) || mayBeCopy(request))) watchForReset(request);
}

/** Throws or rejects unless `bytes` are certainly all that the client meant to send. */
export function checkWhole(request: Request, bytes: Uint8Array): Promise<void> | undefined {
  if (!isDeno) return;
  const { headers } = request;
  const stated = headers.get("content-length") ?? headers.get(lengthHeader);
  if (stated !== null && bytes.byteLength === Number(stated)) return;
  // HTTP/1.1 reports a broken body as an error.
  if (headers.has("transfer-encoding")) return;
  const served = isServed(request);
  if (bytes.byteLength < Number(stated)) {
    if (served) throw brokenBody(undefined);
    // A program's own request may just have a stale length.
    return followsSignal(originalOf(request)) ? checkNotReset(request) : undefined;
  }
  if (!served && !mayBeCopy(request)) return;
  // No DELETE has arguments in its body.
  if (bytes.byteLength === 0 ? request.method === "DELETE" : showsItsEnd(request, bytes)) return;
  if (!served || bytes.byteLength === 0 && isBodiless(request)) return checkNotReset(request);
  throw errorFrom("bad-request", {
    action: "accept this body without its length",
    text: "over HTTP/2, a server on Deno cannot tell it from a part of a cancelled upload",
    remark:
      ". Nothing was written. Send its size in bytes as Content-Length or Carillon-Length, or use HTTP/1.1",
  }, { facts: { header: "content-length" } });
}

export function brokenBody(cause: unknown): CarillonError {
  if (cause instanceof CarillonError) return cause;
  return new CarillonError("cancelled", "Cannot read the body: the connection broke before its end", {
    cause,
  });
}

/** The request with another URL. `checkWhole` treats it like the original. */
export function withUrl(request: Request, url: string): Request {
  watchBody(request);
  const copy = new Request(url, request);
  if (isDeno) originals.set(copy, originalOf(request));
  return copy;
}

async function checkNotReset(request: Request): Promise<void> {
  watchForReset(request);
  const ending = await endingOf(request);
  if (ending === "reset") throw brokenBody(undefined);
  if (ending === "whole") return;
  throw errorFrom("overloaded", {
    action: "accept this request without its length",
    text: "this server on Deno is too busy to tell it from a cancelled upload",
    remark: ". Nothing was written. Try again, or send the size of its body in bytes as Content-Length",
  }, { retryable: true, retryAfterMs });
}

/** Whether the body has certainly come through `Deno.serve`. A program's own request has no length either, but cannot be reset. */
function isServed(request: Request): boolean {
  return isOriginal(request) || wasArriving(request);
}

/** Whether it is the server's own request, and not an application's copy. */
function isOriginal(request: Request): boolean {
  try {
    // Only a server's request has immutable headers.
    originalOf(request).headers.delete("carillon-absent");
  } catch {
    return true;
  }
  return false;
}

function originalOf(request: Request): Request {
  return originals.get(request) ?? request;
}

/** A program's own request may look the same, and has to work without a length. */
function mayBeCopy(request: Request): boolean {
  const original = originalOf(request);
  // The servers of `node:http` report a broken body themselves.
  return isFromStream(original) && followsSignal(original) && connectionOf(original) === null;
}

/** Whether a request that has delivered no bytes looks like one without a body. */
function isBodiless(request: Request): boolean {
  const { headers } = request;
  // Before 2.9, even an absent body may look as if it was arriving.
  if (wasArriving(request) && !/^2\.[0-8]\./.test(Reflect.get(globalThis, "Deno").version.deno)) return false;
  // HTTP/2 has the host in `:authority`.
  return headers.has("host") || typeOf(request) === "" && !takesValue(request);
}

/** Whether the bytes are one complete item, in a format in which nothing can follow it. */
function showsItsEnd(request: Request, bytes: Uint8Array): boolean {
  const type = typeOf(request);
  try {
    if (type === "application/cbor") return [...cborItems(bytes)].length === 1;
    if (type === "" ? takesValue(request) : !/^application\/json$|\+json$/.test(type)) return false;
    JSON.parse(new TextDecoder().decode(bytes));
    // A number may have more digits.
    return !/\d/.test(String.fromCharCode(bytes.at(-1)!));
  } catch {
    return false;
  }
}

/** "" also for the default of curl. */
function typeOf({ headers }: Request): string {
  const type = mediaType(headers.get("content-type") ?? "");
  return type === "application/x-www-form-urlencoded" ? "" : type;
}

function takesValue({ url }: Request): boolean {
  const path = pathOf(url);
  return valuePaths.test(path) || path === "/v1/append" && new URL(url).searchParams.has("logs");
}
