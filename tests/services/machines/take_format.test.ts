/** The takes, settlements and forgets of level 6, and the state that they leave, keep their bytes. */
import { expect, test } from "bun:test";
import { headerBytes } from "../../../services/machines/command.ts";
import { LogMachine } from "../../../services/machines/log/machine.ts";
import * as command from "../../../services/machines/queue/command.ts";
import { QueueMachine } from "../../../services/machines/queue/machine.ts";
import { encodeRows } from "../../../services/machines/queue/tables.ts";
import { Reader } from "../../../services/memory/bytes.ts";

const hex = (bytes: Uint8Array): string => Buffer.from(bytes).toString("hex");

test("crashes, postponements and forgotten names have the bytes of level 6", async () => {
  const logs = new LogMachine(1);
  const queues = new QueueMachine(logs);
  logs.appendAt({ major: 1, group: 1, minor: 0 }, "l", Array(4).fill({ type: "", bytes: Uint8Array.of(7) }));
  const taking = { limit: 4, leaseMicros: 5, triesMax: 5 };
  const take = (name: string, flags: number): Uint8Array => command.encodeTake("l", name, taking, 99, flags);
  const settle = (...all: command.Disposition[]): Uint8Array => command.encodeSettle("l", "c", "", all);
  const commands = [
    take("c", command.takeCountsCrashes),
    take("c", command.takeCountsCrashes | command.takeMustExist),
    take("c", command.takeCountsCrashes),
    settle({ kind: "start", offset: 0, lease: 30, micros: 50 }, { kind: "release", offset: 2, lease: 30 }),
    settle({ kind: "postpone", offset: 3, lease: 30, micros: 50 }),
    take("old", command.takeCountsCrashes),
    command.encodeForget("l", "old", command.opForgetV2),
  ];
  for (const [at, bytes] of commands.entries()) {
    queues.apply({ major: 10 * (at + 1), group: 1, minor: 0 }, new Reader().reset(bytes, headerBytes));
  }
  const rows = (await Array.fromAsync(queues.rows.pages("l", queues.rows.source))).flat();
  const written = {
    commands: commands.map(hex),
    pieces: [...queues.pieces("l")].map(hex),
    rows: hex(encodeRows(rows)),
  };
  const stored = await Bun.file(new URL("../../data/takes_6.json", import.meta.url)).json();
  expect(written).toEqual(stored);

  const copy = new QueueMachine(new LogMachine(1));
  copy.adopt(
    { major: 99, group: 2, minor: 0 },
    "l",
    new Reader().reset(Buffer.from(stored.pieces[0], "hex")),
  );
  expect([...copy.consumer("l", "c")!.open.values()]).toEqual([
    { lease: 30, due: 90, tries: 3, isBack: false, crashes: 2 },
    { lease: 30, due: 35, tries: 3, isBack: false, crashes: 2, isUnstarted: true },
    { lease: 30, due: 40, tries: 2, isBack: true, crashes: 2 },
  ]);
});
