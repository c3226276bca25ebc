/** Adopted idempotency records from command level 5 on. */
import { expect, test } from "bun:test";
import { start } from "../../../core/position.ts";
import { AdoptedRecords, storedMark } from "../../../services/machines/idempotency/adopted.ts";
import {
  type KeyedRecord,
  keyedRecordBytes,
  writeKeyedRecord,
} from "../../../services/machines/idempotency/record.ts";
import { amongKeys, encodeScope } from "../../../services/machines/idempotency/scope.ts";
import { ageMicrosMax } from "../../../services/machines/idempotency/table.ts";
import { Reader, Writer } from "../../../services/memory/bytes.ts";

const only = (tenant: string) => amongKeys({ from: `${tenant}/`, to: `${tenant}0` });

function record(tenant: string, major: number, outcome = "done"): KeyedRecord {
  const scope = encodeScope([{ from: `k${tenant}/key`, to: null }]);
  return { key: `${major}`, fingerprint: "f".repeat(16), position: { ...start, major }, outcome, scope };
}

function arrive(adopted: AdoptedRecords, tenant: string, records: readonly KeyedRecord[]): void {
  const writer = new Writer(records.reduce((sum, one) => sum + keyedRecordBytes(one), 1)).u8(storedMark);
  for (const one of records) writeKeyedRecord(writer, one);
  adopted.take(start, new Reader().reset(writer.out), only(tenant));
}

async function majors(adopted: AdoptedRecords): Promise<number[]> {
  return (await Array.fromAsync(adopted.all())).flat().map(({ position }) => position.major);
}

test("the oldest records are evicted first, whenever they have arrived, and all after a day", async () => {
  const adopted = new AdoptedRecords(2);
  arrive(adopted, "a", [100, 1, 2, 3, 4, 5].map((major) => record("a", major)));
  expect(await majors(adopted)).toEqual([100, 3, 4, 5]);
  const found = (major: number) => adopted.find(record("a", 100), { ...start, major }).length;
  expect([found(100 + ageMicrosMax), found(101 + ageMicrosMax), adopted.isBlank]).toEqual([1, 0, true]);
});

test("each part of a request is kept once, and another request with its key is not found", () => {
  const adopted = new AdoptedRecords(10);
  const one = record("a", 1);
  arrive(adopted, "a", [one, record("a", 1, "rest"), one]);
  expect(adopted.find(one, start).map(({ outcome }) => outcome()).sort()).toEqual(["done", "rest"]);
  expect(adopted.find({ ...one, fingerprint: "e".repeat(16) }, start)).toEqual([]);
});

test("records leave with all the data that they came with, unless they have no scope", async () => {
  const adopted = new AdoptedRecords(10);
  arrive(adopted, "a", [record("a", 1)]);
  arrive(adopted, "b", [record("b", 2)]);
  arrive(adopted, "a", [{ ...record("a", 3), scope: undefined }]);
  adopted.forget(only("a"));
  adopted.forget(only("b/part"));
  expect(await majors(adopted)).toEqual([2, 3]);
});

test("large records take no more memory than small ones", () => {
  const adopted = new AdoptedRecords(1_000);
  arrive(adopted, "a", Array.from({ length: 500 }, (_, n) => record("a", n + 1, "x".repeat(10_000))));
  expect(adopted.heldBytes).toBeLessThan(150_000);
});
