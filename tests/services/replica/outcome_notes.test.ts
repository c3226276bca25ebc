/** The encoding of outcome queries and their responses. */
import { expect, test } from "bun:test";
import { decodeNote, encodeQuery, encodeResponse } from "../../../services/replica/legacy/outcome_notes.ts";

const at = (major: number) => ({ major, group: 2, minor: 0 });
const query = { group: 1, after: at(5), upTo: at(7) };
const response = {
  group: 1,
  upTo: at(9),
  forgotten: at(6),
  refused: [{ position: at(7), outcome: "" }, { position: at(8), outcome: '{"kind":"refused"}' }],
};

test("queries and responses round-trip", () => {
  expect(decodeNote(encodeQuery(query))).toEqual({ kind: "query", ...query });
  expect(decodeNote(encodeResponse(response))).toEqual({ kind: "response", ...response });
});

test("truncated notes, notes with trailing bytes and other kinds of note are rejected", () => {
  for (const bytes of [encodeQuery(query), encodeResponse(response)]) {
    for (let end = 0; end < bytes.byteLength; end++) expect(decodeNote(bytes.subarray(0, end))).toBeNull();
    expect(decodeNote(new Uint8Array([...bytes, 0]))).toBeNull();
    expect(decodeNote(new Uint8Array([3, ...bytes.subarray(1)]))).toBeNull();
  }
});
