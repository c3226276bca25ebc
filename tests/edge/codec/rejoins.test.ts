/** The stored and sent forms of rejoin counts, which earlier releases must ignore. */
import { expect, test } from "bun:test";
import { Reader, Writer } from "../../../edge/codec/bytes.ts";
import { decodeRecord, encodeRecord } from "../../../edge/codec/record.ts";
import { beatOfCount, withCounts } from "../../../edge/codec/rejoins.ts";

const count = { group: 65_535, node: 3, count: 2 };

test("a rejoin count is stored as a promise of group 0", () => {
  const stored = Uint8Array.of(1, 0, 0, 3, 0, 255, 255, 2, 0, 0, 0);
  const writer = new Writer();
  encodeRecord(writer, { kind: "rejoins", ...count });
  expect(writer.copy()).toEqual(stored);
  expect(decodeRecord(new Reader(stored))).toEqual({ kind: "rejoins", ...count });
});

test("a real beat of the group that carries counts stays a beat", () => {
  const real = { ...beatOfCount(count), clock: 7 };
  expect(withCounts({ beats: [real, beatOfCount(count)] })).toEqual({ beats: [real], rejoins: [count] });
});

test("a forced epoch is sent as the count of node 65536", () => {
  const forced = { group: 1, node: 65_536, count: 2 };
  const zeros = { promised: 0, logBallot: 0, voted: 0, last: 0, decided: 0, coordinates: 0 };
  const sent = {
    ...zeros,
    group: 65_533,
    voting: false,
    clock: 2 ** 53 - 1,
    slots: 1,
    safe: 65_536,
    trimmed: 2,
  };
  expect([beatOfCount(forced), withCounts({ beats: [sent] }).rejoins]).toEqual([sent, [forced]]);
});
