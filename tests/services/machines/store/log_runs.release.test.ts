/** Logs whose records are in runs on disk, in runs in memory, and in the tail. */
import { expect, test } from "bun:test";
import * as fc from "fast-check";
import type { Position } from "../../../../core/position.ts";
import { Prng } from "../../../../core/prng.ts";
import { encodeAppend, encodeTrim } from "../../../../services/machines/log/command.ts";
import { LogMachine } from "../../../../services/machines/log/machine.ts";
import { logService } from "../../../../services/machines/command.ts";
import { drained, Holder, Shelf } from "./kit.ts";

const at = (major: number): Position => ({ major, group: 1, minor: 0 });
const names = ["a", "b"];

interface Model {
  readonly sizes: number[];
  first: number;
}

/** Every record is filled with its offset. */
function append(
  logs: Holder<LogMachine>,
  position: Position,
  name: string,
  { sizes }: Model,
  added: number[],
): void {
  const records = added.map((size, n) => ({ type: "t", bytes: new Uint8Array(size).fill(sizes.length + n) }));
  logs.apply(position, encodeAppend([{ name, home: 1 }], records, null));
  sizes.push(...added);
}

function trim(
  logs: Holder<LogMachine>,
  position: Position,
  name: string,
  model: Model,
  offset: number,
): void {
  logs.apply(position, encodeTrim({ name, home: 1 }, offset));
  model.first = offset;
}

const sum = (sizes: readonly number[]): number => sizes.reduce((sum, size) => sum + size, 0);

async function check(
  { machine }: Holder<LogMachine>,
  name: string,
  model: Model,
  random: Prng,
): Promise<void> {
  const { sizes, first } = model;
  expect(machine.extent(name)).toEqual({ first, next: sizes.length });
  expect(await machine.bytes(name)).toBe(sum(sizes.slice(first)));
  const from = first + random.below(sizes.length - first + 1);
  const limit = 1 + random.below(60);
  const bytes = random.below(200_000);
  let end = from;
  for (let left = bytes; end < sizes.length && end < from + limit; end++) {
    left -= sizes[end]!;
    if (left < 0 && end > from) break;
  }
  const records = await machine.read(name, from, limit, bytes);
  expect(records.map(({ offset, bytes }) => [offset, bytes.byteLength])).toEqual(
    sizes.slice(from, end).map((size, n) => [from + n, size]),
  );
  expect(records.every(({ offset, bytes }) => bytes.every((byte) => byte === offset % 256))).toBe(true);
}

test(
  "logs are read across runs and trimmed anywhere, also after a restore, and know their bytes",
  async () => {
    await fc.assert(
      fc.property(fc.integer(), async (seed) => {
        const random = new Prng(seed);
        const logs = new Holder(logService, (files) => new LogMachine(1, files), new Shelf(), 150_000);
        const models = names.map((): Model => ({ sizes: [], first: 0 }));
        for (let major = 1; major <= 300; major++) {
          const which = random.below(names.length);
          const [name, model] = [names[which]!, models[which]!];
          const chance = random.unit();
          if (chance < 0.8) {
            const sizes = Array.from(
              { length: 1 + random.below(8) },
              () => random.below(random.below(6_000) + 1),
            );
            append(logs, at(major), name, model, sizes);
          } else if (chance < 0.9) {
            const kept = model.sizes.length - model.first;
            trim(
              logs,
              at(major),
              name,
              model,
              model.first + random.below(Math.ceil(kept / (chance < 0.88 ? 4 : 1)) + 1),
            );
          } else if (chance < 0.93) {
            logs.restore(at(major), drained(logs.snapshot(at(major)), 1 << 20));
          }
          await check(logs, name, model, random);
        }
      }),
      { numRuns: 20 },
    );
  },
  60_000,
);

test("bytes are exact after a trim in the middle of a run, on the disk, in memory and in the tail", async () => {
  const shelf = new Shelf();
  const logs = new Holder(logService, (files) => new LogMachine(1, files), shelf, 300_000);
  const model: Model = { sizes: [], first: 0 };
  for (let n = 0; n < 450; n++) append(logs, at(n + 1), "a", model, [1_000 + n]);
  const runs = [...logs.machine.runs("a")];
  const places = runs.map(({ address }) => logs.files.locate(address));
  expect([places[0], places.at(-1), runs.at(-1)!.first + runs.at(-1)!.count < 450]).toEqual([
    false,
    true,
    true,
  ]);
  const middle = ({ first, count }: { readonly first: number; readonly count: number }) =>
    first + (count >> 1);
  const offsets = [middle(runs[0]!), middle(runs[1]!), middle(runs.at(-1)!), 448];
  for (const [n, offset] of offsets.entries()) {
    trim(logs, at(500 + n), "a", model, offset);
    expect(await logs.machine.bytes("a")).toBe(sum(model.sizes.slice(offset)));
    // The second time without reading anything.
    const { reads } = shelf;
    expect([logs.machine.bytes("a"), shelf.reads]).toEqual([sum(model.sizes.slice(offset)), reads]);
  }
});

test("a read that waits for the disk while its log is trimmed and appended to has no gap", async () => {
  const logs = new Holder(logService, (files) => new LogMachine(1, files), undefined, 100_000);
  const model: Model = { sizes: [], first: 0 };
  for (let n = 0; n < 400; n++) append(logs, at(n + 1), "a", model, [1_000]);
  for (const offset of [150, 399, 400]) {
    const reading = logs.machine.read("a", model.first, Infinity, Infinity);
    const from = model.first;
    trim(logs, at(500), "a", model, offset);
    append(logs, at(501), "a", model, [1_000]);
    const offsets = (await reading).map((record) => record.offset);
    expect(offsets.length).toBeGreaterThan(0);
    expect(offsets).toEqual(offsets.map((_, n) => from + n));
  }
});
