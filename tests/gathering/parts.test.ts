/** The encoding of calls between services, and the order in which replicas are tried. */
import { expect, test } from "bun:test";
import { readFileSync } from "node:fs";
import { parseTopology } from "../../core/topology.ts";
import { decodeCbor, encodeCbor } from "../../edge/codec/cbor.ts";
import { proximity } from "../../edge/network/forwarding/proximity.ts";
import type { Delivered, Entry, Job, LogRecord } from "../../services/api.ts";
import { PeerCodec } from "../../services/call/peers/codec.ts";
import { kindsOf } from "../../services/dispatch/kinds.ts";

test("the codec keeps what JSON would lose, and refuses other versions and truncated messages", () => {
  const codec = new PeerCodec([]);
  const value = {
    list: [undefined, null, [], NaN, -Infinity, 2n ** 70n],
    bytes: [Uint8Array.of(1), Uint8Array.of(2, 3)],
    text: "\0\xff\ud800",
  };
  const bytes = codec.encode(value);
  expect(codec.decode(bytes)).toEqual(value);
  expect(() => codec.decode(bytes.subarray(0, -1))).toThrow("it is truncated");
  expect(() => codec.decode(bytes.with(0, 2))).toThrow("it has version 2");
});

test("version 1 of every kind of value is read, and written the same", () => {
  const codec = new PeerCodec(kindsOf({ encodeCbor, decodeCbor }));
  const bytes = new Uint8Array(readFileSync(new URL("../data/peer_reply_1.bin", import.meta.url)));
  const reply = codec.decode(bytes) as { value: [Entry, Entry, LogRecord, Job, Delivered] };
  const [entry, overwritten, record, job, message] = reply.value;
  const position = "00000000001000000100";
  expect([entry.key, entry.version, entry.text(), overwritten.key]).toEqual(["k", position, "entry", "old"]);
  expect([record.offset, record.appendedAtMs, record.text(), job.id, job.tries]).toEqual([
    7,
    5,
    "record",
    "8-a-2",
    2,
  ]);
  expect([message.groups, message.position, message.text()]).toEqual([["eu"], position, "message"]);
  expect(codec.encode(reply)).toEqual(bytes);
});

test("replicas of the own region come first, and other regions are measured once they compete", () => {
  const nodes = ["eu", "ap", "us", "us", "eu"].map((region, index) => ({ name: `n${index + 1}`, region }));
  const [times, surveys] = [new Map<number, number>(), [] as number[]];
  let now = 0;
  const nearestFirst = proximity({
    topology: parseTopology({ nodes }),
    self: 1,
    now: () => now,
    roundTrips: () => times,
    survey: (nodes) => surveys.push(...nodes),
  });
  expect([nearestFirst([2, 3, 5]), nearestFirst([4, 3]), surveys]).toEqual([[5, 2, 3], [3, 4], []]);
  expect([nearestFirst([2, 3]), nearestFirst([2, 3]), surveys]).toEqual([[2, 3], [2, 3], [2, 3]]);
  times.set(2, 160).set(3, 90);
  now += 10_000;
  expect(nearestFirst([2, 4, 3])).toEqual([4, 3, 2]);
  times.clear();
  now += 10_000;
  expect([nearestFirst([2, 3]), surveys]).toEqual([[3, 2], [2, 3]]);
});
