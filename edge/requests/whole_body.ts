/**
 * Deno ends the body of a reset HTTP/2 stream as if it were complete, and aborts the request's signal at some later time.
 * So a node or a gateway there needs other evidence that a body is whole: its length or its format (docs/design/calls.md).
 */
import { CarillonError } from "../../core/errors.ts";
import { errorFrom } from "../../core/reasons.ts";
import { cborItems } from "../formats/cbor_items.ts";
import { mediaType } from "../formats/media_type.ts";
import { pathOf } from "../formats/path.ts";
import { lengthHeader } from "./send_once.ts";

const isDeno = "Deno" in globalThis;
/** The routes on which a body without a type is a value, and may be empty. The others read it as JSON. */
const valuePaths = /^\/v1\/(kv(\/.*)?|add|multicast|logs\/[^/]+\/(records|schedules\/[^/]+|jobs\/restore))$/;
/** The headers by which a proxy makes itself known. */
export const proxyHeaders: readonly string[] = ["via", "forwarded", "x-forwarded-for", "x-forwarded-proto"];

const servedCopies = new WeakSet<Request>();

/** Throws unless `bytes` are certainly all that the client meant to send. */
export function checkWhole(request: Request, bytes: Uint8Array): void {
  if (!isDeno) return;
  const { headers } = request;
  const stated = headers.get("content-length") ?? headers.get(lengthHeader);
  if (stated !== null && bytes.byteLength === Number(stated)) return;
  // HTTP/1.1 reports a broken body as an error.
  if (headers.has("transfer-encoding") || !isServed(request)) return;
  if (bytes.byteLength < Number(stated)) throw brokenBody(undefined);
  if (isFromOlderClient(headers)) return;
  if (bytes.byteLength === 0 ? isBodiless(request) : showsItsEnd(request, bytes)) return;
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
  const copy = new Request(url, request);
  if (isDeno && isServed(request)) servedCopies.add(copy);
  return copy;
}

/** Whether the body has come through `Deno.serve`. A program's own request has no length either, but cannot be reset. */
function isServed(request: Request): boolean {
  try {
    // Only a server's request has immutable headers.
    request.headers.delete("carillon-absent");
  } catch {
    return true;
  }
  return servedCopies.has(request) || wasArriving(request);
}

/**
 * Whether `Deno.serve` had to wait for the end of the body. This also shows in a framework's copy of the request. It is
 * not a public interface, so it only ever adds a refusal.
 */
function wasArriving({ body }: Request): boolean {
  const key = body &&
    Object.getOwnPropertySymbols(body).find((one) => one.description === "[[resourceBacking]]");
  return key ? Reflect.get(body, key)?.autoClose === false : false;
}

/**
 * Up to 0.4.0, our client on Deno states no length. It gives `fetch` the body in one piece, which then sends all of it
 * before any reset. A proxy does not.
 */
function isFromOlderClient(headers: Headers): boolean {
  return headers.get("user-agent")?.startsWith("Deno/") === true &&
    (headers.has("carillon-timeout") || headers.get("accept-encoding") === "identity") &&
    !proxyHeaders.some((name) => headers.has(name));
}

/** Whether a request that has delivered no bytes has no body, rather than one that had not begun. */
function isBodiless(request: Request): boolean {
  const { method, headers } = request;
  // No DELETE has arguments in its body.
  if (method === "DELETE") return true;
  if (wasArriving(request)) return false;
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
