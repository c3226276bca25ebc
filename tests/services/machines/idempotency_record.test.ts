/** The stored forms of what a retry is answered from. */
import { expect, test } from "bun:test";
import { createHash } from "node:crypto";
import { start } from "../../../core/position.ts";
import { headerBytes } from "../../../services/machines/command.ts";
import {
  IdempotencyLoader,
  type KeyedRecord,
  keyedRecordBytes,
  writeKeyedRecord,
} from "../../../services/machines/idempotency/record.ts";
import {
  amongKeys,
  amongLogs,
  bounded,
  encodeScope,
  mayHave,
  narrowed,
  summarized,
} from "../../../services/machines/idempotency/scope.ts";
import { encodeTxn, readTxn } from "../../../services/machines/txn/command.ts";
import { Reader, Writer } from "../../../services/memory/bytes.ts";

test.each([
  [2, [2, 0]],
  [65_535, [255, 255]],
  [65_536, [255, 255, 0, 0, 0, 1, 0]],
])("a checkpoint keeps an outcome of %d bytes", (length, prefix) => {
  const record = { key: "k", fingerprint: "f".repeat(16), position: start, outcome: "{".repeat(length) };
  const writer = new Writer(keyedRecordBytes(record));
  writeKeyedRecord(writer, record);
  expect([...writer.out.subarray(28, -length)]).toEqual([...prefix]);
  const loaded: KeyedRecord[] = [];
  const loader = new IdempotencyLoader((one) => loaded.push(one) > 0, () => {});
  let end = 1;
  for (let needed; (needed = loader.measure(writer.out.subarray(0, end), 0, end)) > end;) end = needed;
  loader.take(writer.out, 0, end);
  expect(loaded).toEqual([record]);
});

test("a record with a scope has these bytes", () => {
  const scope = encodeScope([{ from: "kab", to: null, result: 1 }, { from: "kac", to: "kb" }]);
  const record = { key: "k", fingerprint: "f".repeat(16), position: start, outcome: "\x01", scope };
  const stored = Buffer.from(
    `016be6${"66".repeat(15)}${"00".repeat(10)}010001` + "11000000" + "010000036b61620000" +
      "ffff020163010162",
    "hex",
  );
  const writer = new Writer(keyedRecordBytes(record));
  writeKeyedRecord(writer, record);
  expect([...writer.out]).toEqual([...stored]);
  const loaded: KeyedRecord[] = [];
  const loader = new IdempotencyLoader((one) => loaded.push(one) > 0, () => {});
  let end = 1;
  for (let needed; (needed = loader.measure(stored.subarray(0, end), 0, end)) > end;) end = needed;
  loader.take(stored, 0, end);
  expect(loaded).toEqual([record]);
});

test("the scope of a long key is short, and still covers it", () => {
  const key = "a".repeat(2_000);
  const record = {
    fingerprint: "",
    position: start,
    outcome: "",
    scope: encodeScope([{ from: `k${key}`, to: null }]),
  };
  const keys = amongKeys({ from: key, to: `${key}\0` });
  expect(record.scope.length).toBeLessThan(300);
  expect(narrowed(narrowed(record, keys)!, keys)).toEqual(record);
  expect(narrowed(record, amongKeys({ from: "b", to: null }))).toBeNull();
});

test("the scope of a thousand long keys is bounded, and each result still follows only its own data", () => {
  const keys = Array.from(
    { length: 1_000 },
    (_, n) => `tenant/${createHash("sha512").update(`${n}`).digest("hex")}`,
  );
  const log = "a-log".repeat(20);
  const parts = [...keys.map((key) => `k${key}`), `l${log}`].map((from, result) => ({
    from,
    to: null,
    result,
  }));
  const scope = bounded(encodeScope(parts));
  expect([scope.length < 16_000, bounded(scope) === scope]).toEqual([true, true]);
  const summary = summarized([scope]);
  expect(summary.length).toBeLessThan(4_000);
  const outcome = JSON.stringify({ done: parts.map((_, number) => ({ number })) });
  for (let number = 0; number <= 1_000; number += 50) {
    const key = keys[number];
    const data = key === undefined
      ? amongLogs((name) => name === log)
      : amongKeys({ from: key, to: `${key}\0` });
    const left = narrowed({ fingerprint: "", position: start, outcome, scope }, data);
    expect([left?.outcome, mayHave(summary, data)]).toEqual([JSON.stringify({ done: [{ number }] }), true]);
  }
  expect(mayHave(summary, amongKeys({ from: "u", to: null }))).toBe(false);
});

test("a numbered part of a range deletion keeps its bytes", () => {
  const operation = {
    kind: "erase",
    number: 0,
    group: 1,
    key: "a",
    to: null,
    part: { index: 1, count: 2 },
  } as const;
  const bytes = encodeTxn([operation]);
  expect([...bytes.subarray(headerBytes)]).toEqual([1, 0, 14, 0, 0, 1, 0, 1, 0, 97, 0, 1, 0, 2, 0]);
  expect(readTxn(new Reader().reset(bytes, headerBytes))).toEqual([operation]);
});
