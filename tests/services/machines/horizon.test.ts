/** Which resends a replica refuses, and when their senders may proceed. */
import { recordsOf, wholeRecords } from "../../harness/older_checkpoint.ts";
import { expect, test } from "bun:test";
import type { Position } from "../../../core/position.ts";
import { Resends, sentNow } from "../../../services/call/idempotency/resends.ts";
import { mayBeEvicted } from "../../../services/machines/idempotency/horizon.ts";
import { IdempotencyTables } from "../../../services/machines/idempotency/tables.ts";
import { Assembler } from "../../../services/machines/restore.ts";
import { DataFiles } from "../../../services/machines/store/data_files.ts";

const fingerprint = "0".repeat(16);
const limits = { countMax: 3, ageMax: 1_000 };
const at = (major: number): Position => ({ major, group: 1, minor: 0 });

function keep(tables: IdempotencyTables, ...majors: readonly number[]): void {
  for (const major of majors) {
    tables.keep({ key: `${major}`, fingerprint }, { fingerprint, position: at(major), outcome: "done" });
  }
}

/** The `rememberedMs` of the refusal at `now`. */
function judged(tables: IdempotencyTables, since: number, now: number): unknown {
  const keyed = { key: "resent", fingerprint, since };
  tables.find(keyed, at(now));
  const refusal = tables.refusal(keyed, at(now));
  return refusal === null ? "applies" : refusal.facts["rememberedMs"] ?? "lost nothing";
}

test("the horizon covers an evicted record although a parked command has left an older one", () => {
  const tables = new IdempotencyTables(1, [1], limits, undefined);
  keep(tables, 20, 30, 40, 10);
  expect([15, 25, 31].map((since) => judged(tables, since, 50))).toEqual([0, "lost nothing", "applies"]);
});

test("when timestamps leap, the expired records keep their true age", () => {
  let mono = 0;
  const tables = new IdempotencyTables(1, [1], limits, undefined, undefined, () => mono);
  keep(tables, 20);
  mono = 70;
  expect([judged(tables, 10, 30), judged(tables, 10, 5_000)]).toEqual(["applies", 70]);
});

test("a replica cannot date what was evicted before a checkpoint without evictions", async () => {
  const [source, target] = [1, 2].map(() => new IdempotencyTables(1, [1], limits, undefined));
  keep(source!, 10, 20, 30, 40);
  const loader = target!.ofHome.restore(at(40), new DataFiles());
  new Assembler(loader).add(wholeRecords(await recordsOf(source!.ofHome)));
  loader.finish();
  expect([5, 31].map((since) => judged(target!, since, 50))).toEqual([0, "applies"]);
});

test("a restore has no records of the writes in its backup", () => {
  const losses = { all: [{ cause: "restore", until: at(20) }] };
  const tables = new IdempotencyTables(1, [1], limits, { losses });
  expect([10, 21].map((since) => judged(tables, since, 30))).toEqual([0, "applies"]);
});

test.each([[800, 0, true], [950, 0, false], [0, 950, false], [950, -5_000, false]])(
  "after %d ms, or %d ms by the wall clock, a memory of a second proves that no attempt was applied: %p",
  (monoMs, unixMs, isProven) => {
    const resends = new Resends({ mono: () => monoMs, unixMs: () => unixMs });
    resends.doubt(sentNow({ mono: () => 0, unixMs: () => 0 }));
    expect(resends.resolves(mayBeEvicted("key", at(1), 1_000))).toBe(isProven);
  },
);
