/** The encoding of commands, and iteration over a delivery. */
import { expect, test } from "bun:test";
import * as fc from "fast-check";
import type { Delivery } from "../../../core/effects.ts";
import { packCommands } from "../../../core/entry.ts";
import { Reader, readU53, Writer } from "../../../services/memory/bytes.ts";
import { encodeMessage, parseMessage } from "../../../services/machines/multicast/command.ts";
import { eachDelivered, headerBytes, requestOf, stamp } from "../../../services/machines/command.ts";

const reader = new Reader();

test("messages come back, and no bytes make the parser throw", async () => {
  const message = { groups: [1, 65_535], type: "text/x", bytes: new Uint8Array([1, 2]) };
  expect(parseMessage(reader.reset(encodeMessage(message), headerBytes))).toEqual(message);
  expect(parseMessage(reader.reset(encodeMessage({ ...message, groups: [] }), headerBytes))).toBe(null);
  await fc.assert(fc.property(fc.uint8Array({ maxLength: 30 }), (bytes) => {
    const parsed = parseMessage(reader.reset(bytes));
    if (parsed !== null) expect(parsed.groups.length).toBe(bytes[0]!);
  }));
});

test("request numbers of 48 bits and integers of 53 bits survive", () => {
  for (const request of [1, 2 ** 31, 2 ** 32, 2 ** 32 + 5, 2 ** 48 - 1]) {
    expect(requestOf(stamp(new Uint8Array(headerBytes), 2, request), 0)).toBe(request);
  }
  for (const value of [0, 1, 2 ** 31, 2 ** 32 - 1, 2 ** 32, 2 ** 52 + 12_345, Number.MAX_SAFE_INTEGER]) {
    const written = new Writer(7).u53(value).out;
    expect(readU53(written, 0)).toBe(value);
    expect(reader.reset(written).u53()).toBe(value);
  }
  expect([reader.reset(new Uint8Array(7).fill(255)).u53(), reader.ok]).toEqual([0, false]);
});

test("a delivery is walked from its first command to its last, past repeated batches", () => {
  const text = (...names: string[]) => packCommands(names.map((name) => new TextEncoder().encode(name)));
  const batch = (origin: number, ...names: string[]) => ({
    origin,
    sequence: 1,
    count: names.length,
    bytes: text(...names),
  });
  const lying = { origin: 7, sequence: 1, count: 2, bytes: new Uint8Array([...text("l"), 9, 0, 0, 0, 1]) };
  const talkative = { origin: 8, sequence: 1, count: 1, bytes: text("m", "extra") };
  const entry = {
    instance: 1,
    ballot: 1,
    stamp: 100,
    count: 9,
    slotBase: 0,
    slots: 9,
    kind: "batch" as const,
    batches: [batch(5, "a", "b", "c"), batch(6, "d", "e"), lying, talkative, batch(9, "z")],
  };
  const walk = (from: number, to: number, repeated: number[]) => {
    const seen: string[] = [];
    const delivery: Delivery = {
      subscription: 1,
      group: 3,
      entry,
      from,
      to,
      repeated: repeated.length > 0 ? new Set(repeated) : null,
    };
    eachDelivered(delivery, { merge: "ts" }, (position, bytes, at, end, origin) => {
      seen.push(`${new TextDecoder().decode(bytes.subarray(at, end))}${position.major}n${origin}`);
    });
    return seen.join(" ");
  };
  expect([
    walk(0, 9, []),
    walk(1, 4, []),
    walk(0, 9, [0, 4]),
    walk(2, 3, [0]),
    walk(7, 9, []),
    walk(3, 5, [0]),
  ]).toEqual([
    "a100n5 b101n5 c102n5 d103n6 e104n6 l105n7 m107n8 z108n9",
    "b101n5 c102n5 d103n6",
    "d103n6 e104n6 l105n7 m107n8",
    "",
    "m107n8 z108n9",
    "d103n6 e104n6",
  ]);
});
