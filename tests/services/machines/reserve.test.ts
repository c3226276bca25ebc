/** Which idempotency records outlast a flood, and that every replica keeps the same. */
import { expect, test } from "bun:test";
import { type Position, start } from "../../../core/position.ts";
import { CheckpointItems, CheckpointLoader } from "../../../services/machines/checkpoint.ts";
import { IdempotencyTables } from "../../../services/machines/idempotency/tables.ts";
import { holderNumber, withIssuer, withTenant } from "../../../services/machines/idempotency/tenant.ts";
import { Assembler } from "../../../services/machines/restore.ts";
import { Chunker } from "../../../services/machines/snapshot.ts";
import { DataFiles } from "../../../services/machines/store/data_files.ts";
import written from "../../data/reserve_6.json";
import ofIssuer from "../../data/reserve_7.json";
import { reaching } from "../../harness/marks.ts";
import { slow } from "../../harness/slow.ts";

const fingerprint = "0".repeat(16);
const at = (major: number): Position => ({ major, group: 1, minor: 0 });
/** Capital letters are the subjects of one issuer. */
const isSubject = (holder: string): boolean => holder < "a";

function keyOf(holder: string, major: number): string {
  const key = `~${holder.padEnd(16, "_")} ${major}`;
  return isSubject(holder) ? withIssuer(key, "i".repeat(11)) : key;
}

const level6 = { since: Number.MAX_SAFE_INTEGER, isFirst: true };

class Group {
  files = new DataFiles();
  readonly tables: IdempotencyTables;
  major = 0;

  constructor(countMax: number, ageMax = Infinity) {
    this.tables = new IdempotencyTables(1, [1], { countMax, ageMax }, undefined, this.files);
  }

  keep(holder: string, major: number, bound: object = level6): void {
    const keyed = { key: keyOf(holder, major), fingerprint, ...bound };
    this.tables.find(keyed, at(major));
    this.tables.keep(keyed, { fingerprint, position: at(major), outcome: `${holder}${major}` });
  }

  /** One record for each letter. */
  write(holders: string, bound?: object): this {
    for (const holder of holders) this.keep(holder, ++this.major, bound);
    return this;
  }

  async outcomes(): Promise<string[]> {
    const records = (await Array.fromAsync(this.tables.from(start))).flat();
    return records.sort((a, b) => a.position.major - b.position.major).map(({ outcome }) => outcome);
  }

  checkpoint(): Uint8Array {
    const items = new CheckpointItems(this.tables.sections, at(this.major), this.files);
    const [chunker, pieces] = [new Chunker(items), [] as Uint8Array[]];
    for (let piece; (piece = chunker.next(1 << 16)) !== null;) pieces.push(piece.slice());
    return Buffer.concat(pieces);
  }

  load(bytes: Uint8Array, major: number): this {
    this.major = major;
    const loader = new CheckpointLoader(this.tables.sections, at(major), this.files = new DataFiles());
    new Assembler(loader).add(bytes);
    Array.from(loader.takeOwn());
    loader.finish();
    return this;
  }
}

test.each([
  ["a lone holder loses its oldest", "aaaaaaaaaa", "a3 a4 a5 a6 a7 a8 a9 a10"],
  ["a flood leaves a smaller holder's", "baaaaaaaaaaa", "b1 a5 a6 a7 a8 a9 a10 a11 a12"],
  ["a holder that was alone keeps its newest", "bbbbbbbbaaaaaaaaa", "b7 b8 a10 a11 a12 a13 a14 a15 a16 a17"],
  ["the reserve's largest holder loses first", "cbbaaaaaaaaa", "c1 b3 a5 a6 a7 a8 a9 a10 a11 a12"],
  ["of equal holders, the oldest loses", "dcbaaaaaaaaa", "c2 b3 a5 a6 a7 a8 a9 a10 a11 a12"],
  ["an issuer's subjects lose together", "bbABCDEFGHIJ", "b1 b2 C5 D6 E7 F8 G9 H10 I11 J12"],
  ["of those, the largest loses first", "BAAAAAAAAAAA", "B1 A5 A6 A7 A8 A9 A10 A11 A12"],
])("%s", async (_, holders, kept) => {
  expect((await new Group(8).write(holders).outcomes()).join(" ")).toBe(kept);
});

test("commands without a bound, and spanning groups, evict the oldest", async () => {
  const spanning = new Group(2);
  spanning.tables.mayReserve = false;
  for (const group of [new Group(2).write("baaa", {}), spanning.write("baaa")]) {
    expect([await group.outcomes(), group.tables.ofHome.hasReserve]).toEqual([["a3", "a4"], false]);
  }
});

test("the subjects of a tenant are one holder", () => {
  const numbers = ["a", "b"].map((subject) => holderNumber(withTenant(keyOf(subject, 1), "t".repeat(11))));
  expect(new Set([...numbers, holderNumber(keyOf("a", 1)), holderNumber("of root")]).size).toBe(3);
});

test("what was evicted after a reserved record is still unknown", () => {
  const { tables } = new Group(4).write("baaaaaaa");
  const refusal = (since: number) => tables.refusal({ key: "resent", since }, at(9))?.outcome;
  expect([refusal(3), refusal(7)]).toEqual(["unknown", undefined]);
  expect([1, 3, 5].map((major) => tables.ofHome.outcomeAt(at(major), at(8)))).toEqual(["b1", null, "a5"]);
});

test("a reserved record expires, and looking ahead changes no replicated state", () => {
  const { tables } = new Group(4, 100).write("baaaaaaa");
  const digest = tables.digest();
  const found = (now: number) => tables.find({ key: keyOf("b", 1), fingerprint }, at(now)).length;
  expect([found(101), found(107), tables.ofHome.evictedUpTo, tables.digest()]).toEqual([1, 0, 6, digest]);
});

test("a checkpoint with a reserve keeps its bytes and its meaning", async () => {
  const bytes = new Group(4).write("baaaaa").checkpoint();
  expect(Buffer.from(bytes).toString("hex")).toBe(written.checkpoint);
  const restored = new Group(4).load(Buffer.from(written.checkpoint, "hex"), 6).write("a", {});
  expect(await restored.outcomes()).toEqual(["b1", "a4", "a5", "a6", "a7"]);
  const before = new Group(4).write("baaa", {});
  restored.load(before.checkpoint(), 4);
  expect(await restored.write("a", {}).outcomes()).toEqual(["a2", "a3", "a4", "a5"]);
});

test("a checkpoint with an issuer's keys keeps its bytes and its meaning", async () => {
  const bytes = new Group(4).write("BAAAAA").checkpoint();
  expect(Buffer.from(bytes).toString("hex")).toBe(ofIssuer.checkpoint);
  const restored = new Group(4).load(Buffer.from(ofIssuer.checkpoint, "hex"), 6).write("A");
  expect(await restored.outcomes()).toEqual(["B1", "A4", "A5", "A6", "A7"]);
});

slow.test("scattered records do not keep their runs, and a move that is reading them misses none", async () => {
  const group = new Group(2_000);
  const flood = async (runs: number): Promise<void> => {
    for (let run = 0; run < runs; run++) {
      group.write(`b${"a".repeat(199)}`);
      await new Promise(setImmediate);
    }
  };
  // From the first checkpoint with metadata items, the runs are no longer in memory.
  group.checkpoint();
  await flood(200);
  expect(group.tables.heldBytes).toBeLessThan(300_000);
  expect(group.files.newest.liveBytes).toBeLessThan(300_000);
  const moved: string[] = [];
  for await (const batch of group.tables.from(start)) {
    moved.push(...batch.map(({ outcome }) => outcome).filter((outcome) => outcome[0] === "b"));
    await flood(3);
  }
  expect(moved).toEqual(expect.arrayContaining(Array.from({ length: 200 }, (_, run) => `b${200 * run + 1}`)));
});

slow.test(
  "a replica that is often restored keeps the records of a plain model",
  reaching(["idempotency: a record enters the reserve", "idempotency: the reserve is full"], async () => {
    for (let seed = 1; seed <= 12; seed++) {
      let state = seed;
      const below = (count: number): number => (state = state * 48_271 % 0x7fffffff) % count;
      const [countMax, ageMax] = [1 + below(60), seed % 3 === 0 ? 1_500 : Infinity];
      const [group, restored] = [new Group(countMax, ageMax), new Group(countMax, ageMax)];
      let model: { holder: string; major: number }[] = [];
      const largest = (records: typeof model, by: (holder: string) => string): (typeof model)[] => {
        const all = [...Map.groupBy(records, ({ holder }) => by(holder)).values()];
        return all.filter(({ length }) => all.every((other) => other.length <= length));
      };
      const largestIn = (records: typeof model): number => {
        const losers = largest(records, (holder) => isSubject(holder) ? "issuer" : holder)
          .flatMap((held) => largest(held, (holder) => holder).map(([oldest]) => oldest));
        return records.findIndex((one) => losers.includes(one));
      };
      const [rare, busy] = seed % 2 === 0 ? ["cdefgh", "ab"] : ["cdeFGH", "aB"];
      let evicted = -1;
      for (let step = 1; step <= 2_500; step++) {
        const holder = below(40) === 0 ? rare[below(6)]! : busy[Math.floor(step / 900) % 2]!;
        // Some commands were parked.
        const late = 2 * (step - below(150)) - 1;
        const major = below(30) === 0 && late > 0 && !model.some((one) => one.major === late)
          ? late
          : 2 * step;
        const before = model;
        model = model.filter((one) => one.major >= major - ageMax);
        const leaving = model.at(-countMax);
        if (leaving && largestIn([leaving, ...model.filter((one) => one !== leaving)]) === 0) {
          model.splice(-countMax, 1);
        }
        model = [...model, { holder, major }].sort((a, b) => a.major - b.major);
        const reserve = model.slice(0, -countMax);
        if (reserve.length > Math.ceil(countMax / 4)) model.splice(largestIn(reserve), 1);
        evicted = Math.max(evicted, ...before.filter((one) => !model.includes(one)).map((one) => one.major));
        for (const one of [group, restored]) one.keep(holder, major);
        expect(group.tables.ofHome.evictedUpTo).toBeGreaterThanOrEqual(evicted);
        if (countMax > 1) expect(group.tables.ofHome.horizon(at(2 * step))).toBeGreaterThanOrEqual(evicted);
        if (step % 100 > 0) continue;
        await new Promise(setImmediate);
        restored.load(restored.checkpoint(), 2 * step);
        const outcomes = model.map(({ holder, major }) => `${holder}${major}`);
        expect([seed, await group.outcomes(), await restored.outcomes()]).toEqual([seed, outcomes, outcomes]);
        expect(restored.tables.digest()).toBe(group.tables.digest());
      }
    }
  }),
);
