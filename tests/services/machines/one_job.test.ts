/** The command that changes one job, and the rows that it stores. */
import { expect, test } from "bun:test";
import { headerBytes } from "../../../services/machines/command.ts";
import { encodeAppend } from "../../../services/machines/log/command.ts";
import { LogMachine } from "../../../services/machines/log/machine.ts";
import * as command from "../../../services/machines/queue/command.ts";
import { QueueMachine } from "../../../services/machines/queue/machine.ts";
import { encodeChangeJob } from "../../../services/machines/queue/one_job.ts";
import { encodeRows } from "../../../services/machines/queue/tables.ts";
import { Reader } from "../../../services/memory/bytes.ts";
import { toHex } from "../../../services/memory/text.ts";
import fixture from "../../data/one_job_6.json" with { type: "json" };

/** The consumer `w` has yet to reach three records, of which the last is delayed. */
function start() {
  const queues = new QueueMachine(new LogMachine(1));
  let major = 0;
  const apply = (bytes: Uint8Array) =>
    queues.apply({ major: ++major, group: 1, minor: 0 }, new Reader().reset(bytes, headerBytes));
  apply(command.encodeCreateConsumer("l", "w"));
  for (const micros of [0, 0, 1_000]) {
    const append = encodeAppend([{ name: "l", home: 1 }], [{ type: "", bytes: Uint8Array.of(1) }], null);
    apply(command.encodeAppendJobs("l", { micros, due: 0, id: "" }, append));
  }
  const take = () => apply(command.encodeTake("l", "w", { limit: 9, leaseMicros: 100, triesMax: 0 }));
  return { queues, apply, take };
}

test("a change leaves a job that has been taken meanwhile", () => {
  const { apply, take } = start();
  take();
  expect([apply(encodeChangeJob("l", "w", 0, "cancel")), apply(encodeChangeJob("l", "w", 1, "run"))])
    .toEqual([{ kind: "late" }, { kind: "late" }]);
  expect(take()).toMatchObject({ records: [] });
});

test("a take reports the ids that its jobs have when it is applied", () => {
  const { apply, take } = start();
  const append = encodeAppend([{ name: "l", home: 1 }], [{ type: "", bytes: Uint8Array.of(1) }], null);
  apply(command.encodeAppendJobs("l", { micros: 0, due: 0, id: "ada" }, append));
  expect(take()).toMatchObject({
    records: [{ offset: 0 }, { offset: 1 }, { offset: 3, names: { id: "ada" } }],
  });
});

test("the commands and rows of 0.5.0 keep their bytes, and the rows end when their records are reached", async () => {
  const { queues, apply, take } = start();
  const commands = [encodeChangeJob("l", "w", 0, "cancel"), encodeChangeJob("l", "w", 2, "run")];
  expect(commands.map((bytes) => apply(bytes).kind))
    .toEqual(["applied", "applied"]);
  const rows = (await Array.fromAsync(queues.rows.pages("l", queues.rows.source))).flat();
  const actual = {
    commands: commands.map((bytes) => toHex(bytes.subarray(headerBytes))),
    rows: toHex(encodeRows(rows.filter(({ consumer }) => consumer === "w"))),
  };
  expect(actual).toEqual(fixture);
  expect(queues.stats().unfinished).toBe(2);
  expect([take(), take()]).toMatchObject([{ records: [{ offset: 1 }] }, { records: [{ offset: 2 }] }]);
  expect([...queues.rows.tables("l", "w")]).toEqual([]);
});
