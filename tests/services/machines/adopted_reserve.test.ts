/** Which moved idempotency records outlast a flood, and that every replica keeps the same. */
import { expect, test } from "bun:test";
import { type Position, start } from "../../../core/position.ts";
import { CheckpointItems, CheckpointLoader } from "../../../services/machines/checkpoint.ts";
import { AdoptedRecords, storedMark } from "../../../services/machines/idempotency/adopted.ts";
import {
  type KeyedRecord,
  keyedRecordBytes,
  writeKeyedRecord,
} from "../../../services/machines/idempotency/record.ts";
import { amongKeys, encodeScope } from "../../../services/machines/idempotency/scope.ts";
import { ageMicrosMax } from "../../../services/machines/idempotency/table.ts";
import { IdempotencyTables } from "../../../services/machines/idempotency/tables.ts";
import { Assembler } from "../../../services/machines/restore.ts";
import { Chunker } from "../../../services/machines/snapshot.ts";
import { DataFiles } from "../../../services/machines/store/data_files.ts";
import { FilesView } from "../../../services/machines/store/view.ts";
import { Reader, Writer } from "../../../services/memory/bytes.ts";
import { Hash } from "../../../services/memory/hash.ts";
import written from "../../data/reserve_7.json";
import { reaching } from "../../harness/marks.ts";
import { slow } from "../../harness/slow.ts";

const fingerprint = "0".repeat(16);
const at = (major: number): Position => ({ major, group: 1, minor: 0 });
const only = (prefix: string) => amongKeys({ from: `${prefix}/`, to: `${prefix}0` });

function record(holder: string, major: number, prefix = "p", part = ""): KeyedRecord {
  const [key, scope] = [
    `~${holder.padEnd(16, "_")} ${major}`,
    encodeScope([{ from: `k${prefix}/k`, to: null }]),
  ];
  return { key, fingerprint, position: { ...at(major), group: 2 }, outcome: holder + major + part, scope };
}

class Target {
  files = new DataFiles();
  readonly adopted: AdoptedRecords;
  readonly tables: IdempotencyTables;

  constructor(countMax: number) {
    const adopted = this.adopted = new AdoptedRecords(countMax, this.files);
    this.tables = new IdempotencyTables(1, [1], { countMax, ageMax: ageMicrosMax }, { adopted }, this.files);
  }

  take(major: number, prefix: string, records: readonly KeyedRecord[], marks = 2): this {
    const writer = new Writer(records.reduce((sum, one) => sum + keyedRecordBytes(one), marks));
    for (let left = marks; left > 0; left--) writer.u8(storedMark);
    for (const one of records) writeKeyedRecord(writer, one);
    this.adopted.take(at(major), new Reader().reset(writer.out), only(prefix));
    return this;
  }

  /** One record for each letter. */
  arrive(holders: string, first = 1, marks = 2): this {
    return this.take(100, "p", Array.from(holders, (holder, n) => record(holder, first + n)), marks);
  }

  async outcomes(): Promise<string[]> {
    const records = (await Array.fromAsync(this.adopted.all())).flat();
    return records.map(({ outcome }) => outcome).sort();
  }

  get replicated(): unknown[] {
    const hash = new Hash();
    this.adopted.addTo(hash);
    return [hash.digest(), this.adopted.horizon, this.adopted.resendsEvictedUpTo];
  }

  checkpoint(): Uint8Array {
    const items = new CheckpointItems(this.tables.sections, start, this.files);
    const [chunker, pieces] = [new Chunker(items), [] as Uint8Array[]];
    for (let piece; (piece = chunker.next(1 << 16)) !== null;) pieces.push(piece.slice());
    return Buffer.concat(pieces);
  }

  load(bytes: Uint8Array): this {
    const loader = new CheckpointLoader(this.tables.sections, start, this.files = new DataFiles());
    new Assembler(loader).add(bytes);
    Array.from(loader.takeOwn());
    loader.finish();
    return this;
  }
}

test("the largest holder loses first, but not by the commands of level 6", async () => {
  expect(await new Target(2).arrive("baaaaa").outcomes()).toEqual(["a3", "a4", "a5", "a6", "b1"]);
  expect(await new Target(2).arrive("baaaaa", 1, 1).outcomes()).toEqual(["a3", "a4", "a5", "a6"]);
});

test("what was evicted after a reserved record is still unknown", () => {
  const { adopted } = new Target(2).arrive("baaaaaaa");
  expect([adopted.horizon, adopted.resendsEvictedUpTo]).toEqual([6, 4]);
});

test("a reserved record expires at a write, and not when a replica looks ahead", async () => {
  const target = new Target(2).arrive("baaaaa");
  const found = (major: number) => target.adopted.find(record("b", 1), at(major)).length;
  expect([found(1 + ageMicrosMax), found(2 + ageMicrosMax)]).toEqual([1, 0]);
  expect(await target.outcomes()).toContain("b1");
  target.tables.keep({ key: "k", fingerprint }, { fingerprint, position: at(6 + ageMicrosMax), outcome: "" });
  expect(await target.outcomes()).toEqual(["a6"]);
});

test("a checkpoint with such a reserve keeps its bytes and its meaning", async () => {
  expect(Buffer.from(new Target(2).arrive("baaaaa").checkpoint()).toString("hex")).toBe(written.adopted);
  const restored = new Target(2).load(Buffer.from(written.adopted, "hex"));
  expect(await restored.arrive("a", 7, 1).outcomes()).toEqual(["a4", "a5", "a6", "a7", "b1"]);
  restored.load(new Target(2).arrive("baaa", 1, 1).checkpoint());
  expect(await restored.arrive("a", 5, 1).outcomes()).toEqual(["a2", "a3", "a4", "a5"]);
});

slow.test(
  "replicas that repack and restore at different times keep the same records, which leave with their data",
  reaching(["idempotency: sparse runs are joined", "idempotency: the reserve is full"], async () => {
    for (let seed = 1; seed <= 8; seed++) {
      let state = seed;
      const below = (count: number): number => (state = state * 48_271 % 0x7fffffff) % count;
      const countMax = 1 + below(60);
      const [one, other] = [new Target(countMax), new Target(countMax)];
      const prefixOf = new Map<string, string>();
      for (let step = 1; step <= 400; step++) {
        const prefix = "pqrs"[below(4)]!;
        // Records are of any age, and several parts have the same position.
        const records = Array.from({ length: 1 + below(20) }, () => {
          const major = 1 + Math.max(0, 5 * step - below(below(8) === 0 ? 600 : 10));
          const holder = major % 7 === 0 ? "cde"[major % 3]! : "ab"[Math.floor(major / 700) % 2]!;
          return record(holder, major, prefix, `${prefix}${below(3)}`);
        });
        for (const { outcome } of records) prefixOf.set(outcome, prefix);
        for (const target of [one, other]) target.take(5 * step + 1, prefix, records, step < 30 ? 1 : 2);
        if (below(3) === 0) await new Promise(setImmediate);
        if (below(10) === 0) other.load(other.checkpoint());
        if (below(40) === 0) {
          const left = (await one.outcomes()).filter((outcome) => prefixOf.get(outcome) !== prefix);
          for (const target of [one, other]) target.adopted.forget(only(prefix));
          expect([await one.outcomes(), await other.outcomes()]).toEqual([left, left]);
        }
        expect([seed, step, other.replicated]).toEqual([seed, step, one.replicated]);
      }
      const keys = ({ adopted, files }: Target) =>
        Array.fromAsync(adopted.captureKeys()(new FilesView(files)));
      expect((await keys(other)).flat()).toEqual((await keys(one)).flat());
    }
  }),
);
