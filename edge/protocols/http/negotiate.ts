/** Content negotiation, and the encoding of objects and stream items in the chosen format. */
import { encodeResponse, encodeSequence } from "../../codec/cbor_response.ts";
import type { Format } from "../../formats/documents.ts";
import type { Reply } from "./reply.ts";

export type { Format };

const mediaTypes: Readonly<Record<Format, string>> = {
  json: "application/json",
  cbor: "application/cbor",
  ndjson: "application/x-ndjson",
  "cbor-seq": "application/cbor-seq",
  sse: "text/event-stream",
};

/**
 * A browser that reconnects sends the id of the last event it received, which takes precedence over its URL. Null if
 * there is none.
 */
export function lastEventId(request: Request, format: Format): string | null {
  return format === "sse" ? request.headers.get("last-event-id") : null;
}

export function isFormat(name: string): name is Format {
  return name in mediaTypes;
}

export function mediaTypeOf(format: Format): string {
  return mediaTypes[format];
}

/**
 * The format of `offered` that the Accept header prefers. If it accepts none of them, the first: a response in another
 * format is better than none. The weight of a format is that of the most specific range that includes it (RFC 9110,
 * 12.5.1). With equal weights, the more specific range wins, then the one that comes first.
 */
export function accepted(accept: string | null, offered: readonly Format[]): Format {
  if (accept === null || accept === "*/*") return offered[0]!;
  const ranges = accept.split(",", 32).map(rangeOf);
  const acceptable = offered.flatMap((format) => {
    const type = mediaTypes[format];
    const names = [type, `${type.slice(0, type.indexOf("/"))}/*`, "*/*"];
    const breadth = names.findIndex((name) => ranges.some((range) => range.name === name));
    const place = ranges.findIndex(({ name }) => name === names[breadth]);
    const weight = ranges[place]?.weight ?? 0;
    return weight > 0 ? [{ format, weight, breadth, place }] : [];
  });
  acceptable.sort((a, b) => b.weight - a.weight || a.breadth - b.breadth || a.place - b.place);
  return acceptable[0]?.format ?? offered[0]!;
}

function rangeOf(text: string): { readonly name: string; readonly weight: number } {
  const [name = "", ...parameters] = text.split(";").map((part) => part.trim().toLowerCase());
  return { name, weight: Number(parameters.find((parameter) => parameter.startsWith("q="))?.slice(2) ?? 1) };
}

/** A reply with one object. JSON ends with a newline, so that a terminal's prompt gets a line of its own. */
export function envelope(
  format: Format,
  status: number,
  data: Record<string, unknown>,
  headers: Record<string, string> = {},
): Reply {
  headers["content-type"] = format === "cbor" ? "application/cbor" : "application/json";
  const position = data["position"];
  return {
    status,
    headers,
    body: format === "cbor" ? encodeResponse(data) : JSON.stringify(data) + "\n",
    ...(typeof position === "string" ? { position } : {}),
  };
}

/** One item of a stream. Only server-sent events use `kind` and `id`. */
export function streamItem(
  format: Format,
  data: Record<string, unknown>,
  kind: string,
  id: string | null,
): Uint8Array {
  if (format === "cbor-seq") return encodeResponse(data);
  const json = JSON.stringify(data);
  if (format === "sse") {
    return utf8.encode(`event: ${kind}\n${id === null ? "" : `id: ${id}\n`}data: ${json}\n\n`);
  }
  return utf8.encode(json + "\n");
}

/** Several items of an NDJSON or CBOR stream. */
export function streamItems(format: Format, items: readonly Record<string, unknown>[]): Uint8Array {
  if (format === "cbor-seq") return encodeSequence(items);
  return utf8.encode(items.map((data) => `${JSON.stringify(data)}\n`).join(""));
}

/** A heartbeat: a comment, a null or an empty line. Clients skip all three. */
export function heartbeatOf(format: Format): Uint8Array {
  return format === "sse"
    ? utf8.encode(": still here\n\n")
    : format === "cbor-seq"
    ? Uint8Array.of(0xf6)
    : utf8.encode("\n");
}

const utf8 = new TextEncoder();
