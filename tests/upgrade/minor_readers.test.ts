/** Single branches of the readers of what earlier releases stored. See also rare_readers.test.ts. */
import { expect, spyOn, test } from "bun:test";
import { runtime } from "#runtime";
import { formatPosition } from "../../core/position.ts";
import { parseTopology } from "../../core/topology.ts";
import * as backupCheck from "../../edge/cli/backup/check.ts";
import type { Call } from "../../edge/cli/command.ts";
import { storageFindings } from "../../edge/cli/doctor/backups.ts";
import { endMove, moveIn } from "../../edge/cluster/changes/keys.ts";
import { initialDocument, readDocument, withMeta } from "../../edge/cluster/document/document.ts";
import { openNode } from "../../edge/node/open.ts";
import { Revisions } from "../../edge/protocols/facades/etcd/revisions.ts";
import type { ClusterStatus } from "../../services/api.ts";
import { headerBytes } from "../../services/machines/command.ts";
import { keyedRecordBytes, writeKeyedRecord } from "../../services/machines/idempotency/record.ts";
import { IdempotencyTable } from "../../services/machines/idempotency/table.ts";
import { LogMachine } from "../../services/machines/log/machine.ts";
import { moveLoader, type MoveState } from "../../services/machines/log/move_state.ts";
import { Retentions } from "../../services/machines/log/retentions.ts";
import { encodeRestoreRows, opRestoreRows } from "../../services/machines/queue/command.ts";
import { scheduledMark } from "../../services/machines/queue/jobs.ts";
import { QueueMachine } from "../../services/machines/queue/machine.ts";
import { countMarks, evictMarks } from "../../services/machines/queue/schedule_marks.ts";
import { encodeRows, tableOf } from "../../services/machines/queue/tables.ts";
import type { Loader } from "../../services/machines/restore.ts";
import { DataFiles } from "../../services/machines/store/data_files.ts";
import { Reader, Writer } from "../../services/memory/bytes.ts";
import { orderedKey } from "../../services/memory/packed_map.ts";
import written from "../data/1c42a026.json";
import { Scratch } from "../edge/protocols/facades/etcd/programs.ts";
import { onVirtualTime } from "../harness/virtual_time.ts";
import { expectNoDamage, unpack } from "./unpack.ts";

onVirtualTime({ unixMs: written.writtenAtMs + 10_000 });

const at = (major: number) => ({ major, group: 1, minor: 0 });

/** Loads the items of a checkpoint section. Only the last one may end it. */
function load(loader: Loader, ...items: readonly Uint8Array[]): void {
  for (const item of items) {
    expect(loader.measure(item, 0, item.length)).toBe(item.length);
    expect(loader.take(item, 0, item.length)).toBe(item !== items.at(-1));
  }
  loader.finish();
}

test("a node reads the checkpoints of 0.3.0, and does not replay its journal instead", async () => {
  using scratch = new Scratch();
  await unpack(written.files, scratch.path);
  using intact = expectNoDamage();
  await using node = await openNode({ data: scratch.path, http: false, onNotice: intact.onNotice }, runtime);
  expect((await node.kv.scan()).entries).toHaveLength(written.entries.length);
});

test("checkpoint version 4 has the retentions in their section", () => {
  const retentions = new Retentions(new LogMachine(1));
  load(retentions.restore(), new Writer(23).u8(1).binary("l").u53(0).u53(0).u53(7).out, new Uint8Array(1));
  expect(retentions.all.get("l")).toEqual({ records: 7 });
});

test("checkpoint version 4 has the residences of moved logs in their section", () => {
  const text = '{"log":"l","residence":{"moves":1,"other":2}}';
  let state: MoveState | undefined;
  const item = new Writer(4 + text.length).u32(text.length).binary(text).out;
  load(moveLoader(new DataFiles(), (loaded) => state = loaded), item, new Uint8Array(4));
  expect(state!.residences.get("l")).toEqual({ moves: 1, other: 2 });
});

test("the outcomes in a checkpoint before version 5 stay in memory, since unvoted transactions cannot wait for them", () => {
  const [table, files] = [new IdempotencyTable({ countMax: 10, ageMax: Infinity }), new DataFiles()];
  // It is large enough to become an item of the data files at once.
  const record = { key: "once", fingerprint: "f".repeat(16), position: at(1), outcome: "x".repeat(100_000) };
  const writer = new Writer(keyedRecordBytes(record));
  writeKeyedRecord(writer, record);
  load(table.restore(at(2), files), writer.out, new Uint8Array(1));
  spyOn(files, "locate").mockReturnValue(false);
  spyOn(files, "read").mockReturnValue(new Promise(() => {}));
  expect(table.outcomeAt(at(1), at(2))).toBe(record.outcome);
});

test("a mark that op 20 has restored as an id is evicted from both tables", () => {
  const logs = new LogMachine(1);
  const queues = new QueueMachine(logs);
  const [ids, offsets, text] = [tableOf("l", "ids"), tableOf("l", "offsets"), `${scheduledMark}s`];
  const job = { type: "", bytes: Uint8Array.of(7) };
  logs.appendAt(at(1), "l", [job, job, job]);
  const row = { ...ids, key: orderedKey(0), numbers: [], text, body: new Uint8Array(0) };
  const restore = encodeRestoreRows("l", encodeRows([row])).with(headerBytes, opRestoreRows);
  queues.apply(at(2), new Reader().reset(restore, headerBytes));
  expect(queues.rows.get(offsets, text)).toMatchObject({ numbers: [0] });
  for (const offset of [1, 2]) queues.jobs("l").markScheduled(offset, "s");
  evictMarks(queues.rows, "l", 2, 1);
  expect([queues.rows.get(offsets, text), countMarks(queues.rows, "l")]).toEqual([undefined, 1]);
});

test("a stored configuration of 0.1.1 has its one move in a field of its own", () => {
  const document = initialDocument(withMeta(parseTopology({ nodes: [{ name: "n1" }] })), {});
  const move = { number: 1, from: "a", to: "b", source: 1, target: 2 };
  const stored = readDocument({ ...document, move })!;
  expect(moveIn(stored, 1)).toEqual(move);
  expect(endMove(move)(stored)).toEqual(document);
});

test("in a history of 0.1.x, which has no counter, etcd's revisions are timestamps", async () => {
  const host = { own: { service: { kv: { get: () => Promise.resolve(null) } } }, home: () => 1 };
  const revisions = new Revisions(host as unknown as ConstructorParameters<typeof Revisions>[0]);
  const [put, next] = [formatPosition(at(500)), formatPosition(at(501))];
  expect(await revisions.at(put)).toBe(500);
  const found = await revisions.positionOf(500, formatPosition(at(900)));
  expect([found >= put, found < next]).toEqual([true, true]);
});

test("a give-up of 0.2.0 has no time and may have been restored, so the doctor only warns", async () => {
  using _ = spyOn(backupCheck, "checkDestinations").mockResolvedValue({ checks: [], unchecked: [] });
  const loss = { cause: "give-up", group: "eu", id: 1 };
  const status = { groups: [{ name: "eu" }], backup: { losses: [loss, { ...loss, atMs: 1 }], kept: [] } };
  expect(await storageFindings({} as Call, status as unknown as ClusterStatus, "")).toMatchObject([
    { level: "warning", text: expect.stringContaining("unless it was restored") },
    { level: "wrong" },
  ]);
});
