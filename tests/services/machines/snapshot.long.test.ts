/**
 * Snapshots of each kind of state: streamed in chunks of any size while commands continue, several concurrently,
 * compared with a twin that has a different history, and restored from chunks of any size. Invalid bytes are rejected
 * without side effects.
 */
import { expect, test } from "bun:test";
import * as fc from "fast-check";
import { runtime } from "#runtime";
import { CarillonError } from "../../../core/errors.ts";
import { type Position, start } from "../../../core/position.ts";
import { Prng } from "../../../core/prng.ts";
import {
  encodeAdd,
  encodeDelete,
  encodeErase,
  encodeExpire,
  encodePut,
  encodePutFor,
  encodeRenew,
} from "../../../services/machines/kv/command.ts";
import { KvMachine } from "../../../services/machines/kv/machine.ts";
import { Catalog, encodeCreate, encodeRetain } from "../../../services/machines/log/catalog.ts";
import { encodeAppend, encodeDeleteLog, encodeTrim } from "../../../services/machines/log/command.ts";
import { LogMachine } from "../../../services/machines/log/machine.ts";
import { Reader } from "../../../services/memory/bytes.ts";
import { Hash } from "../../../services/memory/hash.ts";
import { RepeatedPositions } from "../../../services/machines/multicast/repeats.ts";
import { headerBytes, kvService, logService } from "../../../services/machines/command.ts";
import type { State } from "../../../services/machines/machine.ts";
import { Assembler } from "../../../services/machines/restore.ts";
import { IdempotencyTable } from "../../../services/machines/idempotency/table.ts";
import { Chunker, type Snapshot } from "../../../services/machines/snapshot.ts";
import { mutate } from "../../fuzz/mutate.ts";
import { Random } from "../../fuzz/random.ts";
import { DataFiles } from "../../../services/machines/store/data_files.ts";
import { recordsOf, wholeRecords } from "../../harness/older_checkpoint.ts";
import { drained, feed, Holder, joined, Shelf } from "./store/kit.ts";

const at = (major: number): Position => ({ major, group: 1, minor: 0 });
const reader = new Reader();
const all = { from: "", to: null, reverse: false, keysOnly: false, limit: Infinity, bytes: Infinity };

/** Full data files of all the states here. */
const shelf = new Shelf();

/** One kind of state under random commands: equal seeds produce equal commands. */
interface Subject {
  snapshot(position: Position): Snapshot;
  restore(position: Position, bytes: Uint8Array, size: () => number): void;
  digest(): string | Promise<string>;
  apply(position: Position, random: Prng): void;
}

/** A state that is in the checkpoint as a whole. */
function plain(state: State): Pick<Subject, "snapshot" | "restore"> {
  return {
    snapshot: (position) => new Chunker(state.snapshot(position)),
    restore(position, bytes, size) {
      const loader = state.restore(position, new DataFiles());
      feed(new Assembler(loader), bytes, size);
      loader.finish();
    },
  };
}

function value(random: Prng): Uint8Array {
  // Mostly of one size, so that values are overwritten where they are.
  const size = random.unit() < 0.7
    ? 100
    : random.unit() < 0.97
    ? random.below(3_000)
    : 300_000 + random.below(400_000);
  return new Uint8Array(size).fill(random.below(256));
}

function kvHolder(fileBytes?: number): Holder<KvMachine> {
  return new Holder(kvService, (files) => new KvMachine({ historyBytes: 4_096 }, files), shelf, fileBytes);
}

function kvSubject(holder: Holder<KvMachine>): Omit<Subject, "apply"> {
  const { machine } = holder;
  return {
    snapshot: (position) => holder.snapshot(position),
    restore: (...checkpoint) => holder.restore(...checkpoint),
    async digest() {
      const { entries } = await machine.scan(all);
      const sums = entries.map(({ key, type, bytes, deadline }) =>
        `${key} ${type} ${runtime.crc32(bytes)} ${deadline}`
      );
      return `${machine.digest()} ${machine.stats().entries} ${machine.stats().bytes} ${sums}`;
    },
  };
}

function kv(): Subject {
  const holder = kvHolder();
  const key = (random: Prng) => `${["", "k/", "k/\xff", "z"][random.below(4)]}${random.below(60)}`;
  return {
    ...kvSubject(holder),
    apply(position, random) {
      const chance = random.unit();
      const command = chance < 0.6
        ? encodePut(key(random), "", value(random), "always")
        : chance < 0.7
        ? encodePut(key(random), "text/x", value(random), "absent")
        : encodeDelete(key(random), "always");
      holder.apply(position, command);
    },
  };
}

/** The same with expiring entries. */
function expiring(): Subject {
  const holder = kvHolder();
  const { machine } = holder;
  const key = (random: Prng) => `k${random.below(400)}`;
  return {
    ...kvSubject(holder),
    apply(position, random) {
      const chance = random.unit();
      const one = key(random);
      const command = chance < 0.5
        ? encodePutFor(one, "", value(random), "always", 1 + random.below(300))
        : chance < 0.6
        ? encodePut(one, "", value(random), "always")
        : chance < 0.7
        ? encodeAdd("", "text/x", value(random), random.below(2) * 50)
        : chance < 0.8
        ? encodeRenew(one, machine.versionOf(one) ?? start, random.below(500))
        : chance < 0.9
        ? encodeErase([{ from: one, to: `${one}\xff` }])
        : encodeExpire(Number.MAX_SAFE_INTEGER);
      holder.apply(position, command);
    },
  };
}

function log(): Subject {
  const holder = new Holder(logService, (files) => new LogMachine(1, files), shelf);
  const { machine } = holder;
  const home = (random: Prng) => ({ name: `log-${random.below(12)}`, home: 1 });
  return {
    // Loading an earlier version adds items, so its bytes would differ afterwards.
    snapshot: (position) => holder.snapshot(position),
    restore: (...checkpoint) => holder.restore(...checkpoint),
    async digest() {
      const logs = [...Array(12).keys()].map((n) => `log-${n}`).concat("every").map(async (name) => {
        const records = await machine.read(name, machine.extent(name).first, Infinity, Infinity);
        const sums = records.map(({ offset, type, bytes }) => `${offset} ${type} ${runtime.crc32(bytes)}`);
        return `${name}: ${await machine.bytes(name)} bytes, ${sums}`;
      });
      return [machine.digest(), machine.stats().records, ...await Promise.all(logs)].join("\n");
    },
    apply(position, random) {
      const one = home(random);
      if (random.unit() < 0.75) {
        const records = Array.from(
          { length: 1 + random.below(5) },
          () => ({ type: ["", "text/x"][random.below(2)]!, bytes: value(random) }),
        );
        const logs = random.unit() < 0.2 ? [one, { name: "every", home: 1 }] : [one];
        holder.apply(position, encodeAppend(logs, records, null));
      } else if (random.unit() < 0.05) holder.apply(position, encodeDeleteLog(one));
      else {
        const { first, next } = machine.extent(one.name);
        const offset = random.unit() < 0.2 ? next : first + random.below(next - first + 1);
        holder.apply(position, encodeTrim(one, offset));
      }
    },
  };
}

function catalog(): Subject {
  const machine = new Catalog();
  return {
    ...plain(machine),
    digest: () => machine.digest(),
    apply(position, random) {
      const name = `log-${random.below(500)}`;
      const limit = random.below(3);
      const command = random.unit() < 0.6
        ? encodeCreate(name, 1 + random.below(65_535), false)
        : encodeRetain(name, limit === 0 ? null : { ageMs: limit, bytes: 2 ** 50 }, random.unit() < 0.5);
      machine.apply(position, reader.reset(command, headerBytes));
    },
  };
}

function idempotency(): Subject {
  const holder = new Holder(
    0,
    (files) =>
      Object.assign(new IdempotencyTable({ countMax: 30, ageMax: 60 }, 0, files), {
        apply: () => null,
        digest: () => "",
      }),
    shelf,
  );
  const table = holder.machine;
  return {
    snapshot: (position) => holder.snapshot(position),
    restore: (...args) => holder.restore(...args),
    digest() {
      const hash = new Hash();
      table.addTo(hash);
      return hash.digest();
    },
    apply(position, random) {
      const key = `${random.below(200)}`;
      if (table.find(key, position) !== undefined) return;
      table.keep(key, {
        fingerprint: "0123456789abcdef",
        position,
        outcome: "\xff".repeat(random.below(20)),
      });
      holder.files.settle();
    },
  };
}

function repeats(): Subject {
  const positions = new RepeatedPositions(30);
  return {
    ...plain(positions),
    digest() {
      const hash = new Hash();
      positions.addTo(hash);
      return hash.digest();
    },
    apply: (position, random) => random.unit() < 0.5 ? positions.add(position) : undefined,
  };
}

const kinds = { kv, expiring, log, catalog, idempotency, repeats };

/** From a byte to a megabyte. */
function anySize(random: Prng): number {
  return 1 + random.below(2 ** random.below(21));
}

test.each(Object.entries(kinds))(
  "a snapshot captures the whole state after one command, and a restored state continues identically (%s)",
  async (_, make) => {
    await fc.assert(
      fc.property(fc.integer(), async (seed) => {
        shelf.clear();
        const random = new Prng(seed);
        const commands = 40 + random.below(200);
        const last = 600 + commands;
        const whole = make();
        const open: {
          readonly major: number;
          readonly digest: string;
          readonly snapshot: Snapshot;
          readonly pieces: Uint8Array[];
        }[] = [];
        for (let major = 601; major <= last; major++) {
          whole.apply(at(major), new Prng(seed + major));
          if (major > 630 && random.unit() < 0.05 && open.length < 3) {
            open.push({
              major,
              digest: await whole.digest(),
              snapshot: whole.snapshot(at(major)),
              pieces: [],
            });
          }
          if (open.length === 0 || random.unit() < 0.5) continue;
          const { snapshot, pieces } = open[random.below(open.length)]!;
          const size = anySize(random);
          const piece = snapshot.next(size);
          if (piece !== null) pieces.push(piece);
          expect(piece?.byteLength ?? 0).toBeLessThanOrEqual(size);
        }
        const end = drained(whole.snapshot(at(last)), 1 << 20);
        for (const { major, digest, snapshot, pieces } of open) {
          const bytes = joined([...pieces, drained(snapshot, anySize(random) + 100)]);
          // Another replica, which was restored earlier and has a different memory layout, read in large chunks.
          const twin = make();
          const restored = 601 + random.below(major - 601);
          for (let each = 601; each <= major; each++) {
            twin.apply(at(each), new Prng(seed + each));
            if (each === restored) {
              twin.restore(at(each), drained(twin.snapshot(at(each)), 1 << 20), () => 1 << 20);
            }
          }
          expect(Buffer.compare(bytes, drained(twin.snapshot(at(major)), 4 << 20))).toBe(0);
          // The restore replaces an unrelated state.
          const other = make();
          for (let each = 1; each < 30; each++) other.apply(at(each), new Prng(seed - each));
          const size = random.unit() < 0.5 ? () => anySize(random) + 100 : () => bytes.byteLength;
          other.restore(at(major), bytes, size);
          expect(await other.digest()).toBe(digest);
          expect(Buffer.compare(drained(other.snapshot(at(major)), 10_000), bytes)).toBe(0);
          for (let each = major + 1; each <= last; each++) other.apply(at(each), new Prng(seed + each));
          expect(await other.digest()).toBe(await whole.digest());
          expect(Buffer.compare(drained(other.snapshot(at(last)), 1 << 20), end)).toBe(0);
        }
      }),
      { numRuns: 40 },
    );
  },
  60_000,
);

test.each(Object.entries(kinds))("one-byte chunks produce the same state (%s)", async (_, make) => {
  const whole = make();
  for (let major = 1; major < 20; major++) whole.apply(at(major), new Prng(major));
  const bytes = drained(whole.snapshot(at(20)), 1 << 20).slice(0, 40_000);
  expect(Buffer.compare(drained(whole.snapshot(at(20)), 1).subarray(0, 40_000), bytes)).toBe(0);
  const small = make();
  for (let major = 1; major < 4; major++) small.apply(at(major), new Prng(major));
  const restored = make();
  restored.restore(at(4), drained(small.snapshot(at(4)), 1 << 20), () => 1);
  expect(await restored.digest()).toBe(await small.digest());
});

/** The version, the data file list with its section head, and the sizes of the last file and its first item. */
const firstItemAt = 1 + 3 + 18 + 4 + 4;
/** The sections of the machine and of its history, and the end. */
const machineBytes = 3 + 24 + 89 + 1;

test("no chunk is larger than requested, and a partly streamed value keeps its old content", () => {
  const holder = kvHolder(8 << 20);
  const large = new Uint8Array(2 << 20).fill(1);
  holder.apply(at(1), encodePut("k", "", large, "always"));
  const snapshot = holder.snapshot(at(1));
  const pieces: Uint8Array[] = [];
  for (let piece = snapshot.next(65_536), major = 2; piece !== null; piece = snapshot.next(65_536), major++) {
    pieces.push(piece);
    holder.apply(at(major), encodePut("k", "", large.fill(major), "always"));
  }
  const sizes = pieces.map(({ byteLength }) => byteLength);
  // The item has its head, with the key, and the type.
  const value = firstItemAt + 2 + 1 + 10 + 1 + 1;
  expect(sizes).toEqual([...new Array(32).fill(65_536), value + machineBytes]);
  expect(joined(pieces).subarray(value, -machineBytes).every((byte) => byte === 1)).toBe(true);
});

test.each(["overwritten", "deleted", "left alone"] as const)(
  "an entry that is %s before it is streamed appears with its old content",
  (what) => {
    const [holder, twin] = [kvHolder(), kvHolder()];
    for (const each of [holder, twin]) {
      for (const [index, key] of ["a", "b", "c"].entries()) {
        each.apply(at(index + 1), encodePut(key, "", new Uint8Array(9).fill(index), "always"));
      }
    }
    const snapshot = holder.snapshot(at(3));
    holder.apply(at(4), encodePut("a", "", new Uint8Array(9).fill(9), "always"));
    // In the middle of the first item.
    const first = snapshot.next(30)!;
    if (what === "overwritten") {
      for (const key of ["b", "c"]) {
        holder.apply(at(5), encodePut(key, "", new Uint8Array(9).fill(9), "always"));
      }
    }
    if (what === "deleted") holder.apply(at(5), encodeDelete("b", "always"));
    expect(joined([first, drained(snapshot, 20)])).toEqual(drained(twin.snapshot(at(3)), 1_000));
  },
);

test.each([1, 40, 151, 4_096])("chunks of %i bytes are written into the supplied buffer", (bytesWanted) => {
  const holder = kvHolder(1 << 20);
  for (let n = 0; n < 100; n++) {
    holder.apply(at(n + 1), encodePut(`${n}`, "", new Uint8Array(100).fill(n), "always"));
  }
  const room = new Uint8Array(bytesWanted + 9);
  const snapshot = holder.snapshot(at(100));
  const pieces: Uint8Array[] = [];
  for (
    let piece = snapshot.next(bytesWanted, room);
    piece !== null;
    piece = snapshot.next(bytesWanted, room)
  ) {
    expect([piece.buffer, piece.byteOffset]).toEqual([room.buffer, 0]);
    expect(piece.byteLength).toBeLessThanOrEqual(bytesWanted);
    pieces.push(piece.slice());
  }
  expect(joined(pieces)).toEqual(drained(holder.snapshot(at(100)), 1 << 20));
  expect(holder.snapshot(at(100)).next(50, new Uint8Array(49))!.byteLength).toBe(50);
});

test("a closed snapshot retains and returns nothing", () => {
  const holder = kvHolder(1 << 20);
  for (let n = 0; n < 100; n++) {
    holder.apply(at(n + 1), encodePut(`${n}`, "", new Uint8Array(100), "always"));
  }
  const snapshot = holder.snapshot(at(100));
  expect(snapshot.next(150)!.byteLength).toBe(150);
  snapshot.close();
  expect([snapshot.next(150), snapshot.next(150)]).toEqual([null, null]);
  snapshot.close();
});

test("new entries neither lengthen a snapshot nor delay its chunks", () => {
  const [holder, twin] = [kvHolder(), kvHolder()];
  for (const each of [holder, twin]) {
    each.apply(at(1), encodePut("a", "", new Uint8Array(9), "always"));
    each.apply(at(2), encodePut("z", "", new Uint8Array(9), "always"));
  }
  const snapshot = holder.snapshot(at(2));
  for (let n = 0; n < 25_000; n++) {
    holder.apply(at(3 + n), encodePut(`m${n}`, "", new Uint8Array(9), "always"));
  }
  expect(snapshot.next(1_000)).toEqual(drained(twin.snapshot(at(2)), 1_000));
  expect(snapshot.next(1_000)).toBe(null);
});

test("a snapshot in progress survives a restore of its state", () => {
  for (const make of Object.values(kinds)) {
    const subject = make();
    for (let major = 1; major < 100; major++) subject.apply(at(major), new Prng(major));
    const bytes = drained(subject.snapshot(at(100)), 1 << 20);
    const snapshot = subject.snapshot(at(100));
    const first = snapshot.next(20)!;
    subject.restore(at(200), drained(make().snapshot(start), 100), () => 100);
    for (let major = 201; major < 300; major++) subject.apply(at(major), new Prng(major));
    expect(Buffer.compare(joined([first, drained(snapshot, 1 << 20)]), bytes)).toBe(0);
  }
});

test.each(Object.entries(kinds))(
  "invalid bytes are reported as corrupt, and change nothing (%s)",
  async (_, make) => {
    const good = make();
    // Small ones only, so that damage meets structure and not only content.
    for (let major = 1; major <= 12; major++) good.apply(at(major), new Prng(major * 31));
    const bytes = drained(good.snapshot(at(12)), 1 << 20);
    const target = make();
    for (let major = 1; major <= 5; major++) target.apply(at(major), new Prng(major));
    const before = await target.digest();
    /** Whether the bytes were accepted. */
    const attempt = async (damaged: Uint8Array, size: () => number): Promise<boolean> => {
      const subject = make();
      try {
        subject.restore(at(12), damaged, size);
      } catch (error) {
        if (!(error instanceof CarillonError) || error.code !== "corrupt") throw error;
        expect(() => target.restore(at(12), damaged, size)).toThrow("Cannot restore a checkpoint: ");
        expect(await target.digest()).toBe(before);
        return false;
      }
      // Any accepted state can be served.
      await subject.digest();
      for (let major = 13; major < 20; major++) subject.apply(at(major), new Prng(major));
      return true;
    };
    expect(await attempt(bytes, () => bytes.byteLength)).toBe(true);
    for (let length = 0; length < bytes.byteLength; length += length < 300 ? 1 : 997) {
      expect(await attempt(bytes.slice(0, length), () => bytes.byteLength)).toBe(false);
    }
    expect(await attempt(joined([bytes, new Uint8Array(1)]), () => bytes.byteLength)).toBe(false);
    await fc.assert(
      fc.property(fc.integer(), async (seed) => {
        const random = new Random(seed);
        await attempt(mutate(random, bytes, random.bytes(50)), () => 1 + random.below(bytes.byteLength));
        await attempt(random.bytes(random.below(60)), () => 1 + random.below(10));
      }),
      { numRuns: 250 },
    );
  },
);

test("impossible positions and counts are reported as corrupt", async () => {
  const refused = (subject: Pick<Subject, "restore">, position: number, bytes: Uint8Array) => {
    expect(() => subject.restore(at(position), bytes, () => 1_000)).toThrow("Cannot restore a checkpoint: ");
  };
  for (const make of [kv, log, repeats]) {
    const subject = make();
    for (let major = 1; major <= 30; major++) subject.apply(at(major), new Prng(major));
    refused(make(), 2, drained(subject.snapshot(at(30)), 1 << 20));
  }
  // Records that are in no data file yet.
  const logs = [1, 2].map(() => new Holder(logService, (files) => new LogMachine(1, files), shelf));
  logs[0]!.apply(
    at(9),
    encodeAppend([{ name: "a", home: 1 }], [{ type: "", bytes: new Uint8Array(9) }], null),
  );
  refused(logs[1]!, 8, drained(logs[0]!.snapshot(at(9)), 1_000));
  const [many, few] = [100, 10].map((countMax) => new IdempotencyTable({ countMax, ageMax: 1_000 }));
  for (let n = 1; n <= 20; n++) {
    many!.keep(`${n}`, { fingerprint: "0123456789abcdef", position: at(n), outcome: "" });
  }
  refused(plain(few!), 20, wholeRecords(await recordsOf(many!)));
  refused(plain(many!), 19, wholeRecords(await recordsOf(many!)));
  const again = new RepeatedPositions(100);
  for (let n = 1; n <= 20; n++) again.add(at(n));
  refused(plain(new RepeatedPositions(10)), 20, drained(new Chunker(again.snapshot()), 1 << 20));
  const holder = kvHolder();
  for (const [major, key] of [[1, "a"], [2, "b"]] as const) {
    holder.apply(at(major), encodePut(key, "", new Uint8Array(3), "always"));
  }
  Object.assign(holder.machine, { snapshotHistory: undefined });
  const twice = drained(holder.snapshot(at(2)), 1_000);
  kvHolder().restore(at(2), twice, () => 9);
  twice[twice.lastIndexOf("b".charCodeAt(0))] = "a".charCodeAt(0);
  refused(kvHolder(), 2, twice);
});

test("an item with an impossible size is rejected before memory is allocated", () => {
  const bytes = drained(kvHolder().snapshot(at(1)), 1_000).subarray(0, firstItemAt);
  bytes.set([1, 0, 0, 0, 255, 255, 255, 127], firstItemAt - 8);
  expect(() => kvHolder().restore(at(1), bytes, () => 9)).toThrow(
    "Cannot restore a checkpoint: an item declares a size of 2147483651 bytes",
  );
});
