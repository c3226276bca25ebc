/** Parsing server-sent events does not depend on chunk boundaries. */
import { expect, test } from "bun:test";
import * as fc from "fast-check";
import { EventParser, type ServerEvent } from "../../../edge/client/sse.ts";

function read(pieces: readonly Uint8Array[]): (ServerEvent | null)[] {
  const parser = new EventParser();
  return pieces.flatMap((piece) => parser.push(piece));
}

const utf8 = new TextEncoder();

test("names, ids, heartbeats, several lines of data, and an event that was cut off", () => {
  const text =
    ": still here\n\nevent: record\r\nid: 7\r\ndata: é\r\n\r\ndata: one\ndata:two\n\nid: 9\n\nevent: lost\ndata: x";
  expect(read([utf8.encode(text)])).toEqual([
    null,
    { event: "record", data: "é", id: "7" },
    { event: "message", data: "one\ntwo", id: "" },
    { event: "message", data: null, id: "9" },
  ]);
});

test("chunks may end anywhere, also inside a character", async () => {
  const line = fc.string({ unit: "grapheme" }).map((text) => text.replace(/[\r\n]/g, " "));
  await fc.assert(
    fc.property(fc.array(line, { maxLength: 5 }), fc.array(fc.nat(200)), (lines, cuts) => {
      const bytes = utf8.encode(lines.map((text, index) => `id: ${index}\ndata: ${text}\n\n`).join(""));
      const places = [...new Set([0, ...cuts.map((cut) => Math.min(cut, bytes.length)), bytes.length])].sort((
        a,
        b,
      ) => a - b);
      const pieces = places.slice(1).map((to, index) => bytes.subarray(places[index], to));
      const expected = lines.map((data, id) => ({ event: "message", data, id: String(id) }));
      expect(read(pieces)).toEqual(expected);
    }),
    { numRuns: 200 },
  );
});
