/** Command level 5's formats for jobs in transactions, and for replays. Journals and data files have these bytes. */
import { expect, test } from "bun:test";
import { headerBytes } from "../../services/machines/command.ts";
import { LogMachine } from "../../services/machines/log/machine.ts";
import { encodeSettle, encodeTake } from "../../services/machines/queue/command.ts";
import { QueueMachine } from "../../services/machines/queue/machine.ts";
import { encodeRows } from "../../services/machines/queue/tables.ts";
import { encodeTxn, type Operation, readTxn } from "../../services/machines/txn/command.ts";
import { Reader } from "../../services/memory/bytes.ts";

const hexOf = (bytes: Uint8Array): string => Buffer.from(bytes).toString("hex");
const bodyOf = (command: Uint8Array): Reader => new Reader().reset(command, headerBytes);
const at = (major: number) => ({ major, group: 1, minor: 0 });
const content = { type: "", bytes: new Uint8Array([7]) };

test("the operations of a transaction on jobs", () => {
  const head = { number: 0, group: 1, key: "l" };
  const operations: Operation[] = [
    { ...head, kind: "done", consumer: "w", offset: 2, lease: 3, failures: "f" },
    { ...head, kind: "enqueue", timing: { micros: 4, due: 5, id: "i" }, content },
    { ...head, kind: "cancel", id: "i" },
    { ...head, kind: "append", content, isLetter: true },
  ];
  expect(hexOf(encodeTxn(operations))).toBe(
    "000000000000000400190000010001006c0177020000000000000300000000000001661a0000010001006c040000000000000500000000000001690100000000071b0000010001006c01691c0000010001006c010000000007",
  );
  expect(readTxn(bodyOf(encodeTxn(operations)))).toEqual(operations);
});

test("a replay of 0.4.0, and the rows that it leaves", async () => {
  const logs = new LogMachine(1);
  const queues = new QueueMachine(logs);
  logs.appendAt(at(1), "l", [content]);
  const replay = Buffer.from(
    "0000000000000018016c0177016601000000000000010000000000000100000000000001610100000000000000001000000001000000030000000000000100000007",
    "hex",
  );
  [
    encodeTake("l", "w", { limit: 1, leaseMicros: 9, triesMax: 0 }),
    encodeSettle("l", "w", "f", [{ kind: "fail", offset: 0, lease: 2, record: content }]),
    replay,
  ].forEach((command, index) => queues.apply(at(2 + index), bodyOf(command)));
  const pages = await Array.fromAsync(queues.rows.pages("l", queues.rows.source));
  expect(hexOf(encodeRows(pages.flat()))).toBe(
    "00000000260005016c017710010004040000000000000400000000000000000000000000000000000000000000000000260005016c01771201000403a493d60000000300000000000002000000000000010000000000000000000000270005016c017713016604010000000000000200000000000001000000000000010000000000000161",
  );
});
