/** Values in data files: during snapshots, while being written to disk, and when most of a file is dead. */
import { expect, test } from "bun:test";
import type { Position } from "../../../../core/position.ts";
import { Prng } from "../../../../core/prng.ts";
import { encodeDelete, encodePut } from "../../../../services/machines/kv/command.ts";
import { KvMachine } from "../../../../services/machines/kv/machine.ts";
import { kvService } from "../../../../services/machines/command.ts";
import { slow } from "../../../harness/slow.ts";
import { drained, Holder, joined, Shelf } from "./kit.ts";

const at = (major: number): Position => ({ major, group: 1, minor: 0 });

function holder(shelf?: Shelf, fileBytes?: number): Holder<KvMachine> {
  return new Holder(kvService, (files) => new KvMachine({ historyBytes: 1 }, files), shelf, fileBytes);
}

const put = (n: number, fill: number) => encodePut(`${n}`, "", new Uint8Array(100).fill(fill), "always");

slow.test("snapshots keep the values that are overwritten while they are read", () => {
  const kv = holder(undefined, 32 << 20);
  const random = new Prng(1);
  const count = 20_000;
  for (let n = 0; n < count; n++) kv.apply(at(n + 1), put(n, 1));
  let major = count;
  const open = [];
  for (const fill of [2, 3, 4]) {
    const whole = drained(kv.snapshot(at(major)), 1 << 20);
    open.push({ whole, snapshot: kv.snapshot(at(major)), pieces: [] as Uint8Array[] });
    for (let n = 0; n < count; n++) {
      kv.apply(at(++major), put(random.below(count), fill));
      const { snapshot, pieces } = open[n % open.length]!;
      if (n % 50 === 0) pieces.push(snapshot.next(5_000) ?? new Uint8Array(0));
    }
  }
  expect(kv.files.full.length).toBe(0);
  for (const { whole, snapshot, pieces } of open) {
    expect(Buffer.compare(joined([...pieces, drained(snapshot, 1 << 20)]), whole)).toBe(0);
  }
});

test("a snapshot keeps the content of a file that is sealed and written to disk in the meantime", () => {
  const [kv, twin] = [holder(), holder()];
  for (let n = 0; n < 20; n++) for (const each of [kv, twin]) each.apply(at(n + 1), put(n, 1));
  const snapshot = kv.snapshot(at(20));
  const first = snapshot.next(300)!;
  for (let n = 0; n < 200; n++) kv.apply(at(n + 21), put(n + 10, 2));
  expect(kv.files.full.length).toBeGreaterThan(3);
  expect(joined([first, drained(snapshot, 1_000)])).toEqual(drained(twin.snapshot(at(20)), 1_000));
});

test("replicas with the same commands choose the same files to rewrite, also after a restore", () => {
  const shelf = new Shelf();
  const [one, other] = [holder(shelf), holder(shelf)];
  const random = new Prng(5);
  const chosen = ({ files }: Holder<KvMachine>) => {
    const jobs = files.jobs.map((job) => job.files.map(({ file, dead }) => [file.stored!.id, [...dead]]));
    // As if they were rewritten immediately.
    files.jobs = [];
    return jobs;
  };
  let jobs = 0;
  for (let major = 1; major <= 3_000; major++) {
    const n = random.below(300);
    const command = random.unit() < 0.2 ? encodeDelete(`${n}`, "always") : put(n, major);
    for (const each of [one, other]) each.apply(at(major), command);
    const choice = chosen(one);
    expect(chosen(other)).toEqual(choice);
    jobs += choice.length;
    if (major % 700 === 0) other.restore(at(major), drained(other.snapshot(at(major)), 1 << 20));
  }
  expect(jobs).toBeGreaterThan(10);
});

test("a file without live items can be dropped, and its slot is reused", () => {
  const kv = holder();
  for (let n = 0; n < 100; n++) kv.apply(at(n + 1), put(n, 1));
  const [first, second] = kv.files.full;
  expect(() => kv.files.drop(first!)).toThrow("Cannot drop a data file: it is still needed");
  for (let n = 0; n < 40; n++) kv.apply(at(n + 101), encodeDelete(`${n}`, "always"));
  expect([first!.liveBytes, second!.liveBytes === 0]).toEqual([0, false]);
  kv.files.drop(first!);
  expect(kv.files.full).not.toContain(first!);
  for (let n = 100; n < 200; n++) kv.apply(at(n + 101), put(n, 2));
  expect(kv.files.full.some(({ slot }) => slot === first!.slot)).toBe(true);
  expect(kv.machine.stats().entries).toBe(160);
});
