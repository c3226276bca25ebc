/** The state of queues in checkpoints, the commands of c2bd5cb beside their successors, and the index of open records. */
import { expect, test } from "bun:test";
import * as fc from "fast-check";
import { encodeAppend } from "../../../services/machines/log/command.ts";
import { LogMachine } from "../../../services/machines/log/machine.ts";
import { Reader } from "../../../services/memory/bytes.ts";
import {
  encodeAppendDelayed,
  encodeCreateConsumer,
  encodePostpone,
  opTake,
  opTakeV2,
} from "../../../services/machines/queue/command.ts";
import { OffsetHeap } from "../../../services/machines/queue/heap.ts";
import { QueueMachine, type QueueResult } from "../../../services/machines/queue/machine.ts";
import { headerBytes } from "../../../services/machines/command.ts";
import { Assembler } from "../../../services/machines/restore.ts";
import { Chunker } from "../../../services/machines/snapshot.ts";
import { drained, feed } from "./store/kit.ts";
import { encodeOlderSettle, encodeOlderTake } from "../../harness/older_formats.ts";

/** A log that has been created again. */
const log = "l~1";

const append = (count: number): Uint8Array =>
  encodeAppend([{ name: log, home: 1 }], Array(count).fill({ type: "", bytes: Uint8Array.of(1) }), null);

function apply(queue: QueueMachine, major: number, command: Uint8Array): QueueResult {
  return queue.apply({ major, group: 1, minor: 0 }, new Reader().reset(command, headerBytes));
}

function take(
  queue: QueueMachine,
  major: number,
  name: string,
  op: typeof opTake | typeof opTakeV2,
): unknown {
  const taking = { limit: 9, leaseMicros: 100, triesMax: 5 };
  const result = apply(queue, major, encodeOlderTake(log, name, taking, op));
  return result.kind === "taken" && result.records.map(({ offset }) => offset);
}

/** Consumer "c", created at timestamp 5, has skipped record 0, which is delayed until timestamp 1010. */
const fixture =
  "3e000000036c7e310163010000000000000000000000000000000000000000000000000000000000000000000000000000000000" +
  "f2030000000000000001130000000001036c7e31016305000000000000180000000002036c7e3100000000000000f2030000000000" +
  "000000000b000000000000";

test("delays and the age of a consumer are in a checkpoint, in a layout that stays readable", () => {
  const logs = new LogMachine(1);
  const queue = new QueueMachine(logs);
  apply(queue, 5, encodeCreateConsumer(log, "c"));
  apply(queue, 10, encodeAppendDelayed(log, 1_000, 1, append(1)));
  take(queue, 11, "c", opTakeV2);
  expect(Buffer.from(drained(new Chunker(queue.snapshot()), 7)).toString("hex")).toBe(fixture);

  const restored = new QueueMachine(logs);
  const loader = restored.restore();
  feed(new Assembler(loader), Buffer.from(fixture, "hex"), () => 5);
  loader.finish();
  expect(restored.digest()).toBe(queue.digest());
  expect(restored.of(log).get("c")!.since).toBe(5);
  expect(
    [1_009, 1_010].map((now) => [take(restored, now, "c", opTakeV2), take(restored, now, "new", opTake)]),
  )
    .toEqual([[[], []], [[0], [0]]]);
});

test("a late take does nothing, and a postponement applies once, also to a dropped delay", () => {
  const queue = new QueueMachine(new LogMachine(1));
  apply(queue, 10, encodeAppendDelayed(log, 6, 1, append(1)));
  take(queue, 11, "c", opTakeV2);
  // Op 12, which applies up to timestamp 15.
  const late = Buffer.from(
    "00".repeat(headerBytes) + "0c036c7e3101630f0000000000000900640000000000000500",
    "hex",
  );
  expect(apply(queue, 200, late)).toEqual({ kind: "late" });
  apply(queue, 201, encodeAppendDelayed(log, 1_000, 1, append(1)));
  for (const micros of [200, 300]) {
    for (const name of ["", "c"]) apply(queue, 202, encodePostpone(log, name, micros, [[0, 16]]));
  }
  expect([215, 216].map((now) => ["c", "new"].map((name) => take(queue, now, name, opTakeV2))))
    .toEqual([[[], []], [[0], [0]]]);
  const hex = (bytes: Uint8Array): string => Buffer.from(bytes.subarray(headerBytes)).toString("hex");
  expect(hex(encodePostpone(log, "c", 200, [[0, 16]])))
    .toBe("0d036c7e310163c800000000000001000000000000000010000000000000");
});

test("the commands of c2bd5cb keep their effect, and cause no item that it cannot read", () => {
  const logs = new LogMachine(1);
  const queue = new QueueMachine(logs);
  logs.apply({ major: 1, group: 1, minor: 0 }, new Reader().reset(append(2), headerBytes), false);
  expect([10, 110, 210].map((now) => take(queue, now, "c", opTake))).toEqual([[0, 1], [0, 1], [0, 1]]);
  apply(queue, 211, encodeOlderSettle(log, "c", "", [{ kind: "release", offset: 0, lease: 210 }]));
  expect(queue.stats().retried).toBe(4);
  // One consumer with two open records, and the end.
  expect(drained(new Chunker(queue.snapshot()), 7).byteLength).toBe(38 + 2 * 24 + 11);
  expect([0, 1].map(() => take(queue, 310, "c", opTakeV2))).toEqual([[0], [1]]);
});

test("the heap agrees with a map", async () => {
  const step = fc.tuple(fc.nat(20), fc.option(fc.nat(50)));
  await fc.assert(fc.property(fc.array(step, { size: "medium" }), (steps) => {
    const heap = new OffsetHeap();
    const model = new Map<number, number>();
    for (const [offset, key] of steps) {
      for (const each of [heap, model]) {
        if (key === null) each.delete(offset);
        else each.set(offset, key);
      }
      expect([heap.topKey, heap.keyOf(offset)]).toEqual([Math.min(...model.values()), model.get(offset)]);
    }
    expect(heap.entries()).toEqual([...model].sort(([a], [b]) => a - b));
  }));
});
