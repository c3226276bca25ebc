/** Command level 6's commands and rows for dead letters. Journals and data files have these bytes. */
import { expect, test } from "bun:test";
import { headerBytes } from "../../services/machines/command.ts";
import { LogMachine } from "../../services/machines/log/machine.ts";
import { encodeClear } from "../../services/machines/queue/clear.ts";
import { encodeRestoreRows, encodeSettle, encodeTake } from "../../services/machines/queue/command.ts";
import { encodeReplay, lettersOf } from "../../services/machines/queue/letters.ts";
import { QueueMachine } from "../../services/machines/queue/machine.ts";
import { encodeRows, tableOf } from "../../services/machines/queue/tables.ts";
import { Reader } from "../../services/memory/bytes.ts";
import { cursorBodyOf } from "../../services/queue/letter_backup.ts";

const hexOf = (bytes: Uint8Array): string => Buffer.from(bytes).toString("hex");
const at = (major: number) => ({ major, group: 1, minor: 0 });
const content = { type: "", bytes: new Uint8Array([7]) };
const jobAt = (offset: number, names: string) => ({
  ...content,
  offset,
  position: at(3),
  appendedAtMs: 5,
  names,
});

/** Three dead jobs, and commands that were all prepared at the same cursor. */
function start() {
  const logs = new LogMachine(1);
  const queues = new QueueMachine(logs);
  let now = 1;
  const apply = (command: Uint8Array) =>
    queues.apply(at(++now), new Reader().reset(command, headerBytes)).kind;
  logs.appendAt(at(now), "l", [content, content, content]);
  apply(encodeTake("l", "w", { limit: 3, leaseMicros: 9, triesMax: 0 }));
  const failed = [0, 1, 2].map((offset) => ({ kind: "fail" as const, offset, lease: 2, record: content }));
  apply(encodeSettle("l", "w", "f", failed));
  const before = lettersOf(queues.rows, "l", "w", "f");
  const cursor = { round: before.round, cleared: 2, next: 2, anchor: "a" };
  return {
    apply,
    queues,
    clear: encodeClear("l", "w", "f", before, { at: 1, fingerprint: 9 }, jobAt(1, "i")),
    discard: encodeClear("l", "w", "f", before, { at: 2, fingerprint: 8 }, null),
    replay: encodeReplay("l", "w", "f", cursor, [jobAt(0, "\xffs"), jobAt(1, "")], [2, 3]),
  };
}

test("the commands, and the rows that they leave", async () => {
  const { apply, queues, clear, discard, replay } = start();
  apply(clear);
  const pages = await Array.fromAsync(
    queues.rows.pages("l", queues.rows.source, ({ kind }) => kind === "cleared"),
  );
  expect([clear, discard, replay, encodeRows(pages.flat())].map(hexOf)).toEqual([
    "0000000000000025016c0177016601000000000000000000000000000000000000000000010003000000000000010000000000000900000000000001000000000000180000000100000003000000000000010000fe0500000000000000070169",
    "0000000000000025016c01770166010000000000000000000000000000000000000000000000030000000000000200000000000008000000000000",
    "0000000000000024016c0177016601000000000000020000000000000200000000000001610200020000000000000300000000000000000000000000180000000100000003000000000000010000fe05000000000000000702ff7301000000000000180000000100000003000000000000010000fe05000000000000000700",
    "00000000140005016c0177170466000101010900000000000000",
  ]);
});

test("a restored cursor, and the letters that it adopts", () => {
  const { apply, queues, clear } = start();
  apply(clear);
  // Both rows are for the log "f". The second has the timestamp 9.
  const rows = Buffer.from(
    "00000000260005016c0177130166040300000000000001000000000000000000000000000000000000000000" +
      "00000000110005016c0177180166010900000000000000",
    "hex",
  );
  expect(apply(encodeRestoreRows("l", rows))).toBe("applied");
  expect([
    queues.rows.get(tableOf("l", "adopted", "w"), "f")?.numbers,
    queues.rows.size(tableOf("l", "cleared", "w")),
  ])
    .toEqual([[9], 0]);
  expect(hexOf(cursorBodyOf(9))).toBe("09000000000000");
});

test("of the commands that have read a letter as dead, only the first applies", () => {
  const first = start();
  expect([first.clear, first.clear, first.replay, first.discard].map(first.apply))
    .toEqual(["applied", "late", "late", "applied"]);
  const second = start();
  expect([second.replay, second.clear].map(second.apply)).toEqual(["applied", "late"]);
});

test("a command that is cut short, or too long, changes nothing", () => {
  const { apply, queues, clear, replay } = start();
  const digest = queues.digest();
  for (const command of [clear, replay]) {
    for (let length = headerBytes; length < command.length; length++) {
      expect(apply(command.subarray(0, length))).toBe("bad-request");
    }
    expect(apply(Uint8Array.of(...command, 0))).toBe("bad-request");
  }
  expect(queues.digest()).toBe(digest);
});
