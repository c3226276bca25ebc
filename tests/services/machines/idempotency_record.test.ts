/** The stored forms of what a retry is answered from. */
import { expect, test } from "bun:test";
import { start } from "../../../core/position.ts";
import { levelOf } from "../../../services/call/command_levels.ts";
import { headerBytes, txnService } from "../../../services/machines/command.ts";
import {
  IdempotencyLoader,
  type KeyedRecord,
  keyedRecordBytes,
  writeKeyedRecord,
} from "../../../services/machines/idempotency/record.ts";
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

test("a numbered part of a range deletion needs level 3", () => {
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
  expect(levelOf(txnService, bytes)).toBe(3);
});
