/** Sweeps of tombstones, and the calls that visit many logs in steps. */
import { afterEach, expect, spyOn, test } from "bun:test";
import { logsPerStep } from "../../../services/call/pacing/stepwise.ts";
import { logsPerPass } from "../../../services/log/retention_pass.ts";
import { headerBytes } from "../../../services/machines/command.ts";
import {
  Catalog,
  encodeCreate,
  encodeRehome,
  encodeRetain,
  encodeSweepCatalog,
} from "../../../services/machines/log/catalog.ts";
import { encodeAppend, encodeExempt, encodeSweep } from "../../../services/machines/log/command.ts";
import { LogMachine } from "../../../services/machines/log/machine.ts";
import { LogsView } from "../../../services/machines/log/view.ts";
import type { Machine } from "../../../services/machines/machine.ts";
import { Reader } from "../../../services/memory/bytes.ts";
import { failure } from "../../harness/failure.ts";
import { settled } from "../../harness/sequencer.ts";
import { closedAfterEach } from "../../harness/services_cluster.ts";
import { sampledKeys, sizeIn } from "../../../services/backup/copies.ts";
import { KeyHashes } from "../../../services/backup/key_hashes.ts";
import { KvMachine } from "../../../services/machines/kv/machine.ts";
import { isSweepDue } from "../../../services/log/sweep.ts";
import { slow } from "../../harness/slow.ts";

const start = closedAfterEach(afterEach);
const apply = (machine: Machine, command: Uint8Array): unknown =>
  machine.apply({ major: 1, group: 1, minor: 0 }, new Reader().reset(command, headerBytes), true);
const append = (name: string): Uint8Array =>
  encodeAppend([{ name, home: 1 }], [{ type: "", bytes: new TextEncoder().encode(name) }], null);

function node(count = 0) {
  const { services, timers } = start({ nodes: 1, limits: { tombstonesMax: 4 } });
  const a = services[0]!;
  const states = a.replicas[0]!.sections.map(({ state }) => state);
  const [logs, catalog] = [
    states.find((one) => one instanceof LogMachine)!,
    states.find((one) => one instanceof Catalog)!,
  ];
  const names = Array.from({ length: count }, (_, n) => `log-${n}`).sort();
  for (const name of names) {
    apply(catalog, encodeCreate(name, 1, false));
    apply(logs, append(name));
  }
  const ticking = async <T>(work: Promise<T>): Promise<T> =>
    (await Promise.all([work, timers.advance(0)]))[0];
  return { a, logs, catalog, names, ticking, pass: () => ticking(a.applyRetention(0, () => 1)) };
}

test("a sweep frees deleted logs, which stay deleted, and leaves the others", async () => {
  const { a, logs, catalog, pass } = node(1);
  await a.log("unwritten").create({ consumers: ["c"] });
  for (const [at, name] of ["a", "a", "b", "c"].entries()) {
    await pass();
    expect(logs.tombstones).toBe(at);
    await a.log(name).create();
    await a.log(name).delete({ insist: true });
  }
  await pass();
  expect([[...logs.names()], [...catalog.view().keys()]]).toEqual([["log-0"], ["#0", "log-0", "unwritten"]]);
  // The commands of a stale node, and of a slow sweep.
  apply(logs, encodeExempt([{ name: "b", home: 1 }]));
  apply(logs, encodeSweep([{ name: "log-0", home: 1 }], 1));
  for (const name of ["a", "a~1", "b"]) expect(apply(logs, append(name))).toEqual({ kind: "gone" });
  expect(await a.log("a").create()).toMatchObject({ created: true, generation: 2 });
  expect(await failure(a.log("a").read({ from: 0, generation: 0 }))).toMatchObject({ code: "not-found" });
  for (const name of ["a", "log-0", "unwritten"]) await a.log(name).append("x");
  expect((await a.logs()).map(({ next }) => next)).toEqual([1, 2, 1]);
});

test("a catalog that has lost the floor gets it back with the next creation", async () => {
  const { a, logs } = node();
  apply(logs, encodeSweep([{ name: "old", home: 1 }], 1e9));
  expect(await a.log("a").create()).toMatchObject({ created: true, generation: 1e9 });
});

test("a pass of retention checks a bounded number of logs, all in turn, and the busy ones each time", async () => {
  const { a, logs, catalog, names, pass } = node(logsPerPass + 2);
  for (const name of names) apply(catalog, encodeRetain(name, { records: 1 }, false));
  const last = names.slice(-2);
  await a.log(last[0]!).append("idle");
  logs.takeGrown();
  await a.log(last[1]!).append("busy");
  for (const firsts of [[0, 1], [1, 1]]) {
    await pass();
    expect(last.map((name) => logs.extent(name).first)).toEqual(firsts);
  }
});

slow.test("a backup visits the logs in steps, and has them as they were at its position", async () => {
  const { a, names, ticking } = node(2 * logsPerStep + 10);
  const last = a.log(names.at(-1)!);
  await last.create({ consumers: ["c"] });
  using visits = spyOn(LogsView.prototype, "get");
  const taking = a.backup();
  await settled();
  expect(visits.mock.calls.length).toBe(2 * logsPerStep);
  await last.delete({ insist: true });
  await a.log("new").create();
  const backup = await ticking(taking);
  const saved = await ticking(Array.fromAsync(backup.logs, async ({ records, consumers }) => [
    ...(await Array.fromAsync(records())).flat().map((record) => record.text()),
    ...consumers.map(({ name }) => name),
  ]));
  backup.close();
  expect([backup.logCount, saved.flat()]).toEqual([names.length, [...names, "c"]]);
});

test("the commands of a sweep keep their bytes", () => {
  const logs = [{ name: "a", home: 1 }];
  const commands = [encodeExempt(logs), encodeSweep(logs, 2), encodeSweepCatalog(2, "a")];
  expect(commands.map((bytes) => Buffer.from(bytes.subarray(headerBytes)).toString("hex")))
    .toEqual(["060101000161", "07010100016102000000000000", "0b020000000000000161"]);
});

test("a backup samples the size of a large moving range, and remembers many keys without one large sort", () => {
  const kv = new KvMachine({ historyBytes: 1 });
  using _ = spyOn(kv, "count").mockReturnValue(10 * sampledKeys);
  using sizes = spyOn(kv, "sizes").mockImplementation((_, limit) => Array(limit).fill(["k", 9]));
  expect(sizeIn(kv, { from: "", to: null })).toEqual({ entries: 10 * sampledKeys, bytes: 100 * sampledKeys });
  expect(sizes).toHaveBeenCalledTimes(1);
  const hashes = new KeyHashes();
  for (let n = 0; n <= 70_000; n++) hashes.add(`${n % 70_000}`);
  expect([...["1", "69999", "x"].map((key) => hashes.has(key)), hashes.repeated().size]).toEqual([
    true,
    true,
    false,
    1,
  ]);
});

test("a backup omits a swept log that a stale catalog lists, and a creation keeps one whose move was lost", async () => {
  const { a, logs, catalog } = node();
  for (const name of ["swept", "unwritten"]) await a.log(name).create();
  apply(logs, encodeExempt([{ name: "unwritten", home: 1 }]));
  apply(logs, encodeSweep([{ name: "swept", home: 1 }], 1));
  const backup = await a.backup();
  expect(await Array.fromAsync(backup.logs, ({ name }) => name)).toEqual(["unwritten"]);
  backup.close();
  apply(catalog, encodeRehome(1, [{ name: "swept", moves: 0 }]));
  expect(await failure(a.log("swept").create())).toMatchObject({ code: "in-progress" });
  expect(catalog.find("swept")?.name).toBe("swept");
});

test("a full node makes a sweep due early", () => {
  const { context } = start({ nodes: 1 }).services[0]!;
  for (let n = 0; n < 100; n++) context.replicas.log(1).machine.delete(`log-${n}`);
  const isDue = (isShort: boolean) =>
    isSweepDue({ ...context, keySpace: { ...context.keySpace, isShort } }, 1);
  expect([false, true].map(isDue)).toEqual([false, true]);
});
