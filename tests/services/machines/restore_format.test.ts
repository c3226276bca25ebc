/** The commands of a restore, and the rows that they leave, keep their bytes. */
import { expect, test } from "bun:test";
import { headerBytes } from "../../../services/machines/command.ts";
import { LogMachine } from "../../../services/machines/log/machine.ts";
import { QueueMachine } from "../../../services/machines/queue/machine.ts";
import { encodeBeginRestore, encodePlace } from "../../../services/machines/queue/restore.ts";
import { encodeRows } from "../../../services/machines/queue/tables.ts";
import { Reader } from "../../../services/memory/bytes.ts";

test("ops 39 and 40, and the table of a restore", async () => {
  const queues = new QueueMachine(new LogMachine(1));
  const [begin, place] = [encodeBeginRestore("l", "reset", 3, 2), encodePlace("l", "w", true, 0, 0)];
  const results = [begin, place].map((bytes, at) => {
    return queues.apply({ major: at + 1, group: 1, minor: 0 }, new Reader().reset(bytes, headerBytes));
  });
  expect(results).toEqual([{ kind: "sought", next: 2 }, { kind: "sought", next: 0 }]);
  const rows = encodeRows((await Array.fromAsync(queues.rows.pages("l", queues.rows.source))).flat());
  const hex = (bytes: Uint8Array): string => Buffer.from(bytes).toString("hex");
  const written = { begin: hex(begin), place: hex(place), rows: hex(rows) };
  expect(written).toEqual(await Bun.file(new URL("../../data/restore_6.json", import.meta.url)).json());
});
