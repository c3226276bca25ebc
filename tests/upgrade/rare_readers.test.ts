/** Readers of what earlier releases stored, whose removal no stored directory of the short tests would show. */
import { expect, spyOn, test } from "bun:test";
import { runtime } from "#runtime";
import { parseTopology } from "../../core/topology.ts";
import { rootHolder } from "../../edge/access/share.ts";
import { initialDocument, readDocument, withMeta } from "../../edge/cluster/document/document.ts";
import { checkedText, readCheckedText } from "../../edge/formats/checked_text.ts";
import { countLeases } from "../../edge/protocols/facades/etcd/lease_holders.ts";
import { hasTwin, twinOf, withCommand } from "../../edge/state_machine/twins.ts";
import { Backlog } from "../../edge/storage/checkpoints/backlog.ts";
import { ErasureLedger, type LedgerOptions } from "../../edge/storage/checkpoints/erasure/ledger.ts";
import { LogBacklog } from "../../edge/storage/checkpoints/log_backlog.ts";
import { checkMembers } from "../../edge/storage/journal/members.ts";
import { open } from "../../mod.ts";
import { headerBytes } from "../../services/machines/command.ts";
import { keyedRecordBytes, writeKeyedRecord } from "../../services/machines/idempotency/record.ts";
import { grantedPrefix } from "../../services/machines/kv/etcd_layout.ts";
import { KvMachine } from "../../services/machines/kv/machine.ts";
import { encodeConcurrentStep, encodeStep, opOpen, opRemember } from "../../services/machines/kv/moves.ts";
import { LogMachine } from "../../services/machines/log/machine.ts";
import { beginForLog, encodeTake, opDelay, opSettleV2 } from "../../services/machines/queue/command.ts";
import { QueueMachine } from "../../services/machines/queue/machine.ts";
import { countedDone } from "../../services/machines/txn/dry_run.ts";
import { Reader, Writer } from "../../services/memory/bytes.ts";
import { FaultyDisk } from "../harness/faulty_disk.ts";
import { encodeOlderSettle } from "../harness/older_formats.ts";

/** A queue with one job. `apply` takes the command's timestamp. */
function queue() {
  const logs = new LogMachine(1);
  const queues = new QueueMachine(logs);
  logs.appendAt({ major: 1, group: 1, minor: 0 }, "l", [{ type: "", bytes: Uint8Array.of(7) }]);
  const apply = (major: number, command: Uint8Array) =>
    queues.apply({ major, group: 1, minor: 0 }, new Reader().reset(command, headerBytes));
  const take = (major: number) =>
    apply(major, encodeTake("l", "w", { limit: 1, leaseMicros: 5, triesMax: 0 }));
  return { apply, take };
}

test("a settlement of 0.1.2 to 0.3.0 finishes its job", () => {
  const { apply, take } = queue();
  expect(take(2)).toMatchObject({ records: [{ offset: 0 }] });
  apply(3, encodeOlderSettle("l", "w", "", [{ kind: "done", offset: 0, lease: 2 }], opSettleV2));
  expect(take(100)).toMatchObject({ records: [] });
});

test("a delay of 0.1.2 to 0.3.0 holds its job back", () => {
  const { apply, take } = queue();
  apply(2, beginForLog(opDelay, "l", 16).u16(1).u53(0).u53(50).out);
  expect([take(3), take(100)]).toMatchObject([{ records: [] }, { records: [{ offset: 0 }] }]);
});

test("the result of a sum of 0.1.1 has no deadline", () => {
  const sum = { kind: "number", number: 0 } as Parameters<typeof countedDone>[0];
  expect(countedDone(sum, { value: 1, deadline: 9 } as Parameters<typeof countedDone>[1]))
    .toEqual({ kind: "number", number: 0, value: 1 });
});

test("a move of 0.2.0 carries idempotency records without a scope", () => {
  const kv = new KvMachine();
  const position = { major: 5, group: 1, minor: 0 };
  const move = { from: "a", to: "b", number: 1, attempt: 1 };
  const record = {
    key: "once",
    fingerprint: "f".repeat(16),
    position: { ...position, major: 1 },
    outcome: "done",
  };
  const writer = new Writer(keyedRecordBytes(record) + 1);
  writeKeyedRecord(writer, record);
  const remember = Buffer.concat([encodeStep(opRemember, move), writer.u8(0).out]);
  for (const command of [encodeConcurrentStep(opOpen, move, 0), remember]) {
    kv.apply(position, new Reader().reset(command, headerBytes), true);
  }
  expect([...kv.adopted.older]).toEqual([record]);
});

test("twins are numbered, because the values that 0.4.0 has exchanged have no stamp", () => {
  const id = "0123456789abcdef";
  const first = withCommand([], id, 7, ["b"]);
  const second = withCommand(first, id, 7, ["b"]);
  expect([first, second].map((twins) => [twinOf(twins, id, "b"), hasTwin(twins, `${id}@7`, "b", 1)]))
    .toEqual([[0, false], [1, true]]);
});

test("a stored configuration may have its ranges as a file listed them", () => {
  const document = initialDocument(withMeta(parseTopology({ nodes: [{ name: "n1" }] })), {});
  const listed = [{ from: "m", to: null }, { from: "", to: "m" }];
  const stored = { ...document, groups: [{ ...document.groups[0], keys: listed }] };
  expect(readDocument(stored)!.groups[0]!.keys).toEqual([{ from: "", to: null }]);
});

test("the members that 0.1.1 has recorded lack the configuration group", async () => {
  const tools = { disk: new FaultyDisk(), crc32: runtime.crc32, log() {} };
  const { disk, crc32 } = tools;
  const topology = withMeta(parseTopology({ nodes: [{ name: "a" }, { name: "b" }, { name: "c" }] }));
  const start = async (): Promise<Readonly<Record<string, unknown>>> => {
    await (await checkMembers(tools, topology, 1)).save();
    return readCheckedText(await disk.read("members", 0, await disk.size("members")), crc32)!;
  };
  const { meta, ...older } = await start();
  await disk.replace("members", checkedText(older, crc32));
  expect([meta, (await start())["meta"]]).toEqual([[1, 2, 3], [1, 2, 3]]);
});

test("a lease of 0.4.0 has no holder, and counts for the root", async () => {
  await using db = await open();
  await db.kv.put(`${grantedPrefix}1`, { json: { ttl: 60 } });
  expect([...(await countLeases(db.kv)).values()]).toEqual([{ holder: rootHolder, leases: 1, entries: 1 }]);
});

test("a range that 0.2.0 has handed over, but not cleared, is still to be erased, like the records of its logs", async () => {
  const bytes = checkedText({ version: 1, isDue: false }, runtime.crc32);
  const disk = { list: () => ["erasure"], size: () => bytes.length, read: () => bytes };
  const machine = {
    moves: { moving: [{ from: "cleared", to: "d" }, { from: "left", to: "m" }] },
    keys: ({ from }: { from: string }) => from === "left" ? ["left"] : [],
  };
  const options = {
    node: { disk, view: () => ({ groups: [] }), takeDepartures: () => [] },
    topology: { groups: [], nodes: [] },
    machines: { kvs: new Map([[1, { machine }]]), logs: new Map(), logMoves: new Map() },
    tracked: [],
    crc32: runtime.crc32,
  };
  using add = spyOn(Backlog.prototype, "add").mockReturnValue(undefined as never);
  using addLogs = spyOn(LogBacklog.prototype, "addAll");
  await new ErasureLedger(options as unknown as LedgerOptions, () => {}).open();
  expect<unknown>(add.mock.calls).toEqual([[{ from: "left", to: "m", cause: "moved" }]]);
  expect(addLogs).toHaveBeenCalledTimes(1);
});
