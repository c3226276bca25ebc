/** Historical reads: a KV machine returns what it held at a position, or reports that this has been compacted. */
import { expect, test } from "bun:test";
import * as fc from "fast-check";
import { CarillonError } from "../../../core/errors.ts";
import { formatPosition, type Position } from "../../../core/position.ts";
import {
  encodeDelete,
  encodeErase,
  encodeExpire,
  encodePut,
  encodePutFor,
  encodeRenew,
} from "../../../services/machines/kv/command.ts";
import { KvMachine, type KvPage, type KvRange } from "../../../services/machines/kv/machine.ts";
import type { Stored } from "../../../services/machines/kv/outcome.ts";
import { kvService } from "../../../services/machines/command.ts";
import type { DataFile } from "../../../services/machines/store/data_file.ts";
import { drained, Holder, Shelf } from "./store/kit.ts";

const at = (major: number): Position => ({ major, group: 1, minor: 0 });
const all: KvRange = { from: "", to: null, reverse: false, keysOnly: false, limit: 1e6, bytes: Infinity };

/** `sweep` removes the files that no entry needs. */
class SweptShelf extends Shelf {
  readonly #files: DataFile[] = [];
  readonly #gone = new Set<DataFile>();

  override keep(file: DataFile): void {
    super.keep(file);
    this.#files.push(file);
  }

  sweep(): void {
    for (const file of this.#files) if (file.liveBytes === 0) this.#gone.add(file);
  }

  override read(file: DataFile, item: number): Promise<Uint8Array> {
    if (this.#gone.has(file)) throw new CarillonError("behind", "Cannot read data file: it is gone");
    return super.read(file, item);
  }
}

/** The value, or the oldest position that can still be read. */
async function readOr<T>(read: () => T | Promise<T>): Promise<T | { readonly oldest: string }> {
  try {
    return await read();
  } catch (error) {
    if (!(error instanceof CarillonError) || error.code !== "compacted") throw error;
    return { oldest: error.facts!["oldest"] as string };
  }
}

async function listed(machine: KvMachine, position: Position, range: KvRange): Promise<readonly Stored[]> {
  const entries: Stored[] = [];
  let { from, to } = range;
  for (;;) {
    const page = await machine.at(position, { from, to }).scan({ ...range, from, to });
    expect(page.entries.length).toBeLessThanOrEqual(range.limit);
    entries.push(...page.entries);
    if (page.rest === null) return entries;
    ({ from, to } = page.rest!);
  }
}

const key = fc.constantFrom("a", "a/1", "a/2", "b", "b/1", "c", "d");
const value = fc.uint8Array({ maxLength: 120 });
const micros = fc.integer({ min: 1, max: 30 });
const step = fc.oneof(
  { weight: 6, arbitrary: fc.record({ kind: fc.constant("put" as const), key, value }) },
  { weight: 3, arbitrary: fc.record({ kind: fc.constant("lasting" as const), key, value, micros }) },
  { weight: 2, arbitrary: fc.record({ kind: fc.constant("delete" as const), key }) },
  { weight: 2, arbitrary: fc.record({ kind: fc.constant("renew" as const), key, micros }) },
  { weight: 1, arbitrary: fc.record({ kind: fc.constant("range" as const), key, to: fc.option(key) }) },
  { weight: 2, arbitrary: fc.record({ kind: fc.constant("expire" as const) }) },
  {
    weight: 2,
    arbitrary: fc.record({
      kind: fc.constant("several" as const),
      changes: fc.uniqueArray(fc.record({ key, value: fc.option(value) }), { selector: ({ key }) => key }),
    }),
  },
  { weight: 1, arbitrary: fc.record({ kind: fc.constantFrom("restore" as const, "sweep" as const) }) },
);
type Step = typeof step extends fc.Arbitrary<infer S> ? S : never;

function take(holder: Holder<KvMachine>, shelf: SweptShelf, position: Position, step: Step): void {
  const { machine } = holder;
  switch (step.kind) {
    case "put":
      return void holder.apply(position, encodePut(step.key, "", step.value, "always"));
    case "lasting":
      return void holder.apply(position, encodePutFor(step.key, "a/b", step.value, "always", step.micros));
    case "delete":
      return void holder.apply(position, encodeDelete(step.key, "always"));
    case "renew": {
      const version = machine.versionOf(step.key);
      if (version !== null) holder.apply(position, encodeRenew(step.key, version, step.micros));
      return;
    }
    case "range":
      return void holder.apply(position, encodeErase([{ from: step.key, to: step.to }]));
    case "expire":
      return void holder.apply(position, encodeExpire(Number.MAX_SAFE_INTEGER));
    case "several":
      for (const { key, value } of step.changes) {
        if (value === null) machine.erase(position, key);
        else machine.write(position, key, "text/plain", value);
      }
      return machine.publish();
    case "restore":
      return holder.restore(position, drained(holder.snapshot(position), 1_000));
    case "sweep":
      return shelf.sweep();
  }
}

const ways = fc.record({
  reverse: fc.boolean(),
  keysOnly: fc.boolean(),
  limit: fc.constantFrom(1, 2, 5, 1_000),
  bytes: fc.constantFrom(1, 100, Infinity),
  from: fc.constantFrom("", "a/1", "b"),
  to: fc.constantFrom(null, "b/1", "c"),
});

test("a read at a position returns the state at that position, for as long as it is retained", async () => {
  const steps = fc.array(step, { maxLength: 60, size: "max" });
  const sizes = fc.record({
    past: fc.constantFrom(300, 3_000, 1 << 20),
    file: fc.constantFrom(500, 1 << 20),
  });
  const seen = { reads: 0, forgotten: 0 };
  await fc.assert(
    fc.property(steps, sizes, ways, async (steps, sizes, range) => {
      const shelf = new SweptShelf();
      const holder = new Holder(
        kvService,
        (files) => new KvMachine({ historyBytes: sizes.past }, files),
        shelf,
        sizes.file,
      );
      const { machine } = holder;
      const states: (readonly Stored[])[] = [[]];
      for (const [index, step] of steps.entries()) {
        take(holder, shelf, at(index + 1), step);
        states.push((await machine.scan(all)).entries);
      }
      const isWhole = sizes.past === 1 << 20;
      // Renewals do not survive a restore, so a read from before it may show the later deadline.
      const renewed = steps.findLastIndex(({ kind }, index) =>
        kind === "renew" && steps.slice(index).some(({ kind }) => kind === "restore")
      );
      const { from, to, reverse, keysOnly } = range;
      for (const [index, state] of states.entries()) {
        if (index <= renewed) continue;
        const position = at(index);
        const wanted = state.filter(({ key }) => key >= from && (to === null || key < to))
          .map((entry) => keysOnly ? { ...entry, type: "", bytes: new Uint8Array(0) } : entry);
        if (reverse) wanted.reverse();
        const found = await readOr(() => listed(machine, position, range));
        seen.reads++;
        if (!("oldest" in found)) expect(found).toEqual(wanted);
        else {
          seen.forgotten++;
          expect(isWhole).toBe(false);
          expect(found.oldest > formatPosition(position)).toBe(true);
        }
        for (const key of ["a", "b/1"]) {
          const one = await readOr(() => machine.at(position, { from: key, to: `${key}\0` }).get(key));
          if (one === null || !("oldest" in one)) {
            expect(one).toEqual(state.find((entry) => entry.key === key) ?? null);
          }
        }
      }
      // The current state can always be read.
      expect(await listed(machine, at(steps.length), all)).toEqual([...states.at(-1)!]);
    }),
    { numRuns: 1_000 },
  );
  expect(seen.forgotten / seen.reads).toBeWithin(0.05, 0.8);
}, 60_000);

test("thousands of keys created or deleted since the position are skipped in batches", async () => {
  const machine = new KvMachine({ historyBytes: 4 << 20 });
  const keys = Array.from({ length: 7_000 }, (_, index) => `k/${String(index).padStart(4, "0")}`);
  for (const key of keys) machine.write(at(1), key, "", new Uint8Array(1));
  machine.eraseRange(at(2), "k/1", "k/6999");
  for (let n = 0; n < 5_000; n++) machine.write(at(3), `new/${n}`, "", new Uint8Array(1));
  for (const reverse of [false, true]) {
    const wanted = reverse ? keys.toReversed() : keys;
    const found = await listed(machine, at(1), { ...all, reverse, limit: 300 });
    expect(found.map(({ key }) => key)).toEqual(wanted);
    const page = machine.at(at(1), all).scan({ ...all, from: "l", limit: 10, reverse }) as KvPage;
    expect([page.entries, page.more]).toEqual([[], true]);
  }
});

test("a hold retains old versions for a reader, up to a limit", () => {
  const machine = new KvMachine({ historyBytes: 1_000, historyIndexBytes: 4_000 });
  const write = (from: number, to: number): void => {
    for (let n = from; n < to; n++) {
      machine.write(at(n), "k", "", new Uint8Array(100));
      machine.publish();
    }
  };
  write(1, 10);
  const release = machine.history.keep(at(9));
  write(10, 40);
  expect(machine.at(at(9), all).get("k")).toMatchObject({ version: at(9) });
  expect(() => machine.at(at(2), all)).toThrow("retains history from");
  write(40, 200);
  expect(() => machine.at(at(9), all)).toThrow("retains history from");
  release();
  write(200, 202);
  expect(machine.history.oldest.major).toBeGreaterThan(190);
});
