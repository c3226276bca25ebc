/** Command level 4's formats for purges, erasure, added keys and kept TTLs. Journals and checkpoints have these bytes. */
import { expect, test } from "bun:test";
import { Writer } from "../../edge/codec/bytes.ts";
import { decodeMessage, encodeMessage } from "../../edge/codec/message.ts";
import { headerBytes } from "../../services/machines/command.ts";
import { encodeAdd, encodePurge } from "../../services/machines/kv/command.ts";
import { Erased } from "../../services/machines/kv/erased.ts";
import { encodeTxn, type Operation, readTxn } from "../../services/machines/txn/command.ts";
import { Reader } from "../../services/memory/bytes.ts";

const hexOf = (bytes: Uint8Array): string => Buffer.from(bytes).toString("hex");
const bytesOf = (hex: string): Uint8Array => new Uint8Array(Buffer.from(hex, "hex"));
const range = { from: "t/1/", to: "t/10" };
const content = { type: "", bytes: new Uint8Array([7]) };

test("a purge, and an add within bounds", () => {
  expect(hexOf(encodePurge(range))).toBe("000000000000001e0001000400742f312f010400742f3130");
  expect(hexOf(encodeAdd("t/", content.type, content.bytes, null, range))).toBe(
    "0000000000000009040200742f0400742f312f0400742f3130000700000000000000",
  );
});

test("a transaction that keeps a TTL, and adds within bounds", () => {
  const put = { kind: "put", group: 1, key: "t/", micros: 0, content } as const;
  const operations: Operation[] = [
    { ...put, number: 0, keepTtl: true },
    { ...put, number: 1, suffix: "", bounds: range },
  ];
  const stored = "000000000000000200" + "12000001000200742f00000000000000010000000007" +
    "18010001000200742f0000000000000001000000000700000400742f312f0400742f3130";
  expect(hexOf(encodeTxn(operations))).toBe(stored);
  const bytes = bytesOf(stored);
  expect(readTxn(new Reader().reset(bytes, headerBytes, bytes.length))).toEqual(operations);
});

test.each([["erase", "0221050200e803000000000000"], ["erasing", "0221060200e803000000000000"]] as const)(
  "the advisory %s",
  (topic, hex) => {
    const [advisory, writer] = [{ kind: "advisory", topic, group: 2, upTo: 1_000 } as const, new Writer()];
    encodeMessage(writer, advisory);
    expect([hexOf(writer.view()), decodeMessage(bytesOf(hex))]).toEqual([hex, advisory]);
  },
);

test("the erased ranges of a checkpoint", () => {
  const one = '{"from":"t/1/","to":"t/10","through":{"major":1000,"group":2,"minor":3}}';
  const stored = new TextEncoder().encode(`{"ranges":[${one}],"purges":[${one}]}`);
  const erased = Erased.read(stored);
  const through = { major: 1_000, group: 2, minor: 3 };
  expect([erased.through(range), erased.purges, erased.write()]).toEqual([
    through,
    [{ ...range, through }],
    stored,
  ]);
});
