/** What a replica accepts as evidence about an erasure. */
import { expect, test } from "bun:test";
import { hasApplied } from "../../../../edge/storage/checkpoints/erasure/report.ts";
import { purgesMax } from "../../../../services/machines/kv/erased.ts";
import { KvMachine } from "../../../../services/machines/kv/machine.ts";
import { mayHaveHad } from "../../../../services/machines/log/named_in.ts";
import type { LogMachine } from "../../../../services/machines/log/machine.ts";
import { Gaps } from "../../../../services/replica/gaps.ts";

const at = (major: number) => ({ major, group: 1, minor: 0 });
const range = { from: "t/", to: "t0" };

test("later purges are no evidence of one that a recovery has lost", () => {
  const machine = new KvMachine();
  const applied = () => [5, 15].map((major) => hasApplied(machine, new Gaps(), at(major), range));
  machine.history.purge(at(5), range);
  machine.losses.add({ cause: "recovery", epoch: 1, since: at(10), until: at(20), revision: 0 });
  machine.history.purge(at(25), range);
  expect(applied()).toEqual([true, false]);
  for (let count = 0; count < purgesMax; count++) {
    machine.history.purge(at(30 + count), { from: "u/", to: "u0" });
  }
  expect(applied()).toEqual([true, false]);
});

test("an evicted purge counts only where the history is known to be unbroken", () => {
  const [machine, gaps] = [new KvMachine(), new Gaps()];
  const applied = () => [5, 15].map((major) => hasApplied(machine, gaps, at(major), range));
  for (let count = 0; count <= purgesMax; count++) machine.history.purge(at(30 + count), range);
  gaps.add(at(10), at(20));
  expect(applied()).toEqual([true, false]);
  for (let count = 0; count < 1_024; count++) gaps.add(at(1_000 + count), at(1_001 + count));
  expect(applied()).toEqual([false, false]);
});

test("a group that has swept its tombstones has had no log with an impossible name", () => {
  const hasHad = (from: string) =>
    mayHaveHad({ floor: 1 } as LogMachine, undefined, { from, to: `${from}\0` });
  expect(["user/ada", "user/ada@example.org", "a".repeat(129)].map(hasHad)).toEqual([true, false, false]);
});
