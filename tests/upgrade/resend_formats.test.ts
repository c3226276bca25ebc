/** What command level 6 stores for late attempts keeps its bytes and its meaning. tests/data/resends_6.json has the bytes. */
import { expect, test } from "bun:test";
import type { Position } from "../../core/position.ts";
import {
  headerBytes,
  keyedBit,
  kvService,
  readKey,
  stamp,
  withKey,
} from "../../services/machines/command.ts";
import { AdoptedRecords, arrivalRecord, storedMark } from "../../services/machines/idempotency/adopted.ts";
import { keyedRecordBytes, writeKeyedRecord } from "../../services/machines/idempotency/record.ts";
import { IdempotencyTables } from "../../services/machines/idempotency/tables.ts";
import { CheckpointItems, CheckpointLoader } from "../../services/machines/checkpoint.ts";
import { Assembler } from "../../services/machines/restore.ts";
import { Chunker } from "../../services/machines/snapshot.ts";
import { DataFiles } from "../../services/machines/store/data_files.ts";
import { Reader, Writer } from "../../services/memory/bytes.ts";
import written from "../data/resends_6.json";

const fingerprint = "0".repeat(16);
const at = (major: number, group = 1): Position => ({ major, group, minor: 0 });

/** Asserts that the fixture has these bytes, and returns them. */
function stored(name: keyof typeof written, bytes: Uint8Array): Uint8Array {
  expect(Buffer.from(bytes).toString("hex")).toBe(written[name]);
  return new Uint8Array(Buffer.from(written[name], "hex"));
}

test.each([["resend", false], ["firstAttempt", true]] as const)(
  "a command with a bound: %s",
  (name, isFirst) => {
    const body = [2, 0, 1, 0, 97];
    const deletion = Uint8Array.of(...new Uint8Array(headerBytes), ...body);
    const bound = { since: 1_798_000_000_000_000, isFirst };
    const service = kvService + keyedBit;
    const bytes = stored(name, stamp(withKey(deletion, kvService, "once", deletion, bound), service, 9));
    const plain = withKey(deletion, kvService, "once");
    const reader = new Reader().reset(bytes, headerBytes);
    expect(readKey(reader)).toEqual({ ...readKey(new Reader().reset(plain, headerBytes))!, ...bound });
    expect([...bytes.subarray(reader.at)]).toEqual(body);
  },
);

test("the arrival record of a move", () => {
  const record = arrivalRecord(4_000, 30);
  const writer = new Writer(1 + keyedRecordBytes(record)).u8(storedMark);
  writeKeyedRecord(writer, record);
  const adopted = new AdoptedRecords(2);
  adopted.take(at(50), new Reader().reset(stored("arrival", writer.out)));
  expect([adopted.horizon, adopted.resendsEvictedUpTo]).toEqual([50, 30]);
  expect(adopted.gaps).toEqual([{ major: 50, olderMs: 4_000 }]);
});

test("a checkpoint with evictions, and with the resends of a spanning group", () => {
  let mono = 0;
  const tablesIn = (files: DataFiles): IdempotencyTables => {
    const kv = { adopted: new AdoptedRecords(1, files) };
    return new IdempotencyTables(1, [1, 2], { countMax: 1, ageMax: 1_000 }, kv, files, () => mono);
  };
  const files = new DataFiles();
  const source = tablesIn(files);
  for (let major = 10; major <= 60; major += 10) {
    const position = at(major, major > 30 ? 2 : 1);
    source.keep({ key: `${major}`, fingerprint, since: 0 }, { fingerprint, position, outcome: "done" });
    mono += 100;
  }
  const chunker = new Chunker(new CheckpointItems(source.sections, at(60), files));
  const pieces: Uint8Array[] = [];
  for (let piece; (piece = chunker.next(1 << 16)) !== null;) pieces.push(piece.slice());
  mono = 0;
  const target = tablesIn(new DataFiles());
  const loader = new CheckpointLoader(target.sections, at(60), new DataFiles());
  new Assembler(loader).add(stored("checkpoint", Buffer.concat(pieces)));
  Array.from(loader.takeOwn());
  loader.finish();
  expect([1, 2].map((group) => target.resendsEvictedUpTo(group))).toEqual([10, 40]);
  expect(target.find({ key: "50", fingerprint }, at(70, 2))).toMatchObject([{ position: at(50, 2) }]);
  expect(target.refusal({ key: "new", since: 0 }, at(70))?.facts["rememberedMs"]).toBe(500);
});
