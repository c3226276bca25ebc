/** A view of the data files is unaffected by later writes. */
import { expect, test } from "bun:test";
import * as fc from "fast-check";
import type { Position } from "../../core/position.ts";
import { Prng } from "../../core/prng.ts";
import { encodeDelete, encodePut } from "../../services/machines/kv/command.ts";
import { entryOfItem } from "../../services/machines/kv/entries.ts";
import { KvMachine } from "../../services/machines/kv/machine.ts";
import { encodeAppend, encodeTrim } from "../../services/machines/log/command.ts";
import { LogMachine } from "../../services/machines/log/machine.ts";
import { recordsOf } from "../../services/machines/log/view.ts";
import { kvService, logService } from "../../services/machines/command.ts";
import { FilesView } from "../../services/machines/store/view.ts";
import { slow } from "../harness/slow.ts";
import { Holder } from "../services/machines/store/kit.ts";

const at = (major: number): Position => ({ major, group: 1, minor: 0 });

test("entries that are overwritten and deleted meanwhile", async () => {
  await fc.assert(
    fc.property(fc.integer(), async (seed) => {
      const random = new Prng(seed);
      const kv = new Holder(kvService, (files) => new KvMachine({ historyBytes: 1_000 }, files));
      const model = new Map<string, string>();
      let major = 1;
      const write = (): void => {
        const key = `k${random.below(60)}`;
        if (random.unit() < 0.2) {
          kv.apply(at(major++), encodeDelete(key, "always"));
          model.delete(key);
          return;
        }
        // Some replace a value of the same size, which is written in its place.
        const value = String(major).padStart(random.unit() < 0.5 ? 40 : random.below(300), "-");
        kv.apply(at(major++), encodePut(key, "t", new TextEncoder().encode(value), "always"));
        model.set(key, value);
      };
      for (let count = random.below(400); count > 0; count--) write();
      const before = new Map(model);
      const view = new FilesView(kv.files);
      const found = new Map<string, string>();
      for await (const items of view.all()) {
        for (const item of items) {
          const { key, type, bytes } = entryOfItem(item);
          expect([found.has(key), type]).toEqual([false, "t"]);
          found.set(key, new TextDecoder().decode(bytes));
        }
        for (let count = random.below(200); count > 0; count--) write();
      }
      view.close();
      expect([...found].sort()).toEqual([...before].sort());
    }),
    { numRuns: 60 },
  );
});

slow.test("logs that are appended to and trimmed meanwhile", async () => {
  await fc.assert(
    fc.property(fc.integer(), async (seed) => {
      const random = new Prng(seed);
      const logs = new Holder(logService, (files) => new LogMachine(1, files), undefined, 150_000);
      const a = { name: "a", home: 1 };
      let major = 1;
      const write = (): void => {
        const { first, next } = logs.machine.extent("a");
        if (random.unit() < 0.1) {
          logs.apply(at(major++), encodeTrim(a, first + random.below(next - first + 1)));
          return;
        }
        const records = Array.from({ length: 1 + random.below(9) }, (_, index) => ({
          type: "",
          bytes: new Uint8Array(random.below(3_000)).fill(next + index),
        }));
        logs.apply(at(major++), encodeAppend([a], records, null));
      };
      for (let count = 1 + random.below(300); count > 0; count--) write();
      const { first, next } = logs.machine.extent("a");
      const view = new FilesView(logs.files);
      const log = logs.machine.view().get("a");
      let offset = first;
      if (log !== undefined) {
        for await (const records of recordsOf(log, view)) {
          for (const record of records) {
            expect(record.offset).toBe(offset++);
            expect(record.bytes.every((byte) => byte === record.offset % 256)).toBe(true);
          }
          for (let count = random.below(60); count > 0; count--) write();
        }
      }
      expect(offset).toBe(next);
    }),
    { numRuns: 40 },
  );
});
