/** Which form an Accept header asks for. */
import { expect, test } from "bun:test";
import { accepted, type Format } from "../../../../edge/protocols/http/negotiate.ts";

test.each<[string | null, Format]>([
  [null, "json"],
  ["*/*", "json"],
  ["application/cbor", "cbor"],
  ["Application/CBOR;q=0.5, application/json;q=0.4", "cbor"],
  // The most specific range counts, wherever it stands.
  ["*/*, application/json;q=0.1, application/cbor;q=0.2", "ndjson"],
  ["application/*;q=0.2, */*;q=0.5", "sse"],
  ["application/json;q=0, */*", "cbor"],
  // Liked alike: what is named, then what comes first.
  ["*/*, application/cbor", "cbor"],
  ["text/event-stream, application/json", "sse"],
  ["application/json, text/event-stream", "json"],
  ["text/html,application/xhtml+xml,application/xml;q=0.9,*/*;q=0.8", "json"],
  // The wrong format is better than no response.
  ["text/html", "json"],
  ["application/cbor;q=much", "json"],
])("%s", (accept, format) => {
  expect(accepted(accept, ["json", "cbor", "ndjson", "cbor-seq", "sse"])).toBe(format);
});
