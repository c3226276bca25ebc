/** Idempotency records adopted from other groups below command level 5: lookup, eviction and checkpoints. */
import { expect, test } from "bun:test";
import type { Position } from "../../../core/position.ts";
import { Writer } from "../../../services/memory/bytes.ts";
import { Hash } from "../../../services/memory/hash.ts";
import { OlderAdoptedRecords } from "../../../services/machines/idempotency/legacy/older_adopted.ts";
import { Assembler } from "../../../services/machines/restore.ts";
import type { KeyedRecord } from "../../../services/machines/idempotency/record.ts";

const at = (major: number, group = 1): Position => ({ major, group, minor: 0 });
const day = 24 * 60 * 60 * 1_000_000;

function record(key: string, major: number, request = "a", outcome = "done"): KeyedRecord {
  return { key, fingerprint: request.repeat(16), position: at(major), outcome };
}

function restored(from: OlderAdoptedRecords, countMax: number): OlderAdoptedRecords {
  const items = from.snapshot();
  const copy = new OlderAdoptedRecords(countMax);
  const loader = copy.restore();
  const assembler = new Assembler(loader);
  for (let size = items.next(); size > 0; size = items.next()) {
    const writer = new Writer(size);
    items.write(writer);
    assembler.add(writer.out);
  }
  assembler.check();
  loader.finish();
  return copy;
}

function digest(records: OlderAdoptedRecords): string {
  const hash = new Hash();
  records.addTo(hash);
  return hash.digest();
}

test("requests are told apart although their keys are the same, and the parts of one are found together", () => {
  const adopted = new OlderAdoptedRecords(10);
  const [one, part, other] = [record("k", 5), record("k", 5, "a", "rest"), record("k", 7, "b")];
  for (const kept of [one, part, other, one]) adopted.keep(kept);
  expect(adopted.find(one, at(9))).toEqual([one, part]);
  expect(adopted.find(other, at(9))).toEqual([other]);
  expect(adopted.find(record("k", 0, "c"), at(9))).toEqual([]);
  expect([...restored(adopted, 10)]).toEqual([one, part, other]);
});

test("records are evicted after a day, and when there are too many", () => {
  const adopted = new OlderAdoptedRecords(3);
  const all = Array.from({ length: 7 }, (_, n) => record(`k${n}`, 10 + n));
  for (const one of all.slice(0, 6)) adopted.keep(one);
  expect(adopted.size).toBe(6);
  adopted.keep(all[6]!);
  expect([...adopted]).toEqual(all.slice(4));
  const twin = restored(adopted, 3);
  expect(digest(twin)).toBe(digest(adopted));
  expect(adopted.find(all[4]!, at(14 + day))).toEqual([all[4]!]);
  expect(adopted.find(all[4]!, at(15 + day))).toEqual([]);
  expect(adopted.find(all[6]!, at(16 + day))).toEqual([all[6]!]);
  expect([adopted.find(all[6]!, at(17 + day)), adopted.size]).toEqual([[], 0]);
  expect(twin.find(all[6]!, at(17 + day))).toEqual([]);
  expect(digest(twin)).toBe(digest(adopted));
});

test.each([
  ["with scopes, the oldest requests are evicted", "", [5, 6, 100]],
  ["without scopes, the first to arrive are evicted, as in 0.2.0", undefined, [4, 5, 6]],
])("%s", (_, scope, kept) => {
  const adopted = new OlderAdoptedRecords(3);
  for (const major of [100, 1, 2, 3, 4, 5]) adopted.keep({ ...record(`k${major}`, major), scope });
  for (const replica of [adopted, restored(adopted, 3)]) {
    replica.keep({ ...record("k6", 6), scope });
    expect([...replica].map(({ position }) => position.major)).toEqual(kept);
  }
});
