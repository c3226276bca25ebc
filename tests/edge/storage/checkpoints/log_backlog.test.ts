/** The logs in the file "erasure". */
import { expect, test } from "bun:test";
import { parseTopology } from "../../../../core/topology.ts";
import { deletedMax, LogBacklog } from "../../../../edge/storage/checkpoints/log_backlog.ts";
import { LogMachine } from "../../../../services/machines/log/machine.ts";

const topology = parseTopology({
  nodes: [{ name: "n1" }],
  groups: [{ name: "keys", keys: [{}] }, { name: "logs" }],
});
const tenant = { from: "t/", to: "t0" };

test("the stored form of 0.4.0 is read and written", () => {
  const stored = '{"due":[["a","b"]],"deleted":[["t/chat",1]],"batch":0}';
  const backlog = new LogBacklog(topology, 2);
  backlog.restore(JSON.parse(stored));
  expect(JSON.stringify(backlog.stored())).toBe(stored);
  expect([backlog.take(), backlog.has(tenant)]).toEqual([[{ from: "a", to: "b" }], false]);
  backlog.onLeft(tenant);
  expect(backlog.take()).toEqual([{ from: "t/chat", to: "t/chat\0" }]);
});

test.each([[1, 0], [2, deletedMax + 1]])(
  "group %d erases %d deleted logs rather than remember too many",
  (group, erased) => {
    const machine = new LogMachine(group);
    const backlog = new LogBacklog(topology, group, machine);
    for (let at = 0; at <= deletedMax; at++) {
      if (backlog.isDue) throw new Error(`An erasure is due after ${at} deletions`);
      machine.deleted.push(`t/${at}`);
      backlog.collect(() => false);
    }
    expect([backlog.take().length, backlog.awaitsMoves]).toEqual([erased, false]);
  },
);
