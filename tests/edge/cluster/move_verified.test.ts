/** A move whose copy differs from its source fails, says why, and loses nothing. Each test plants a bug in the copying. */
import { expect, spyOn, test } from "bun:test";
import { documentKey } from "../../../edge/cluster/document/document.ts";
import { IdempotencyCopier } from "../../../services/move/steps/idempotency_copier.ts";
import { Copies } from "../../../services/move/keys/copies.ts";
import { type Copy, Moves } from "../../../services/machines/kv/moves.ts";
import { LogMachine } from "../../../services/machines/log/machine.ts";
import { LogMoves } from "../../../services/machines/log/moves.ts";
import { Retentions } from "../../../services/machines/log/retentions.ts";
import { QueueMachine } from "../../../services/machines/queue/machine.ts";
import { DataFiles } from "../../../services/machines/store/data_files.ts";
import { reaching } from "../../harness/marks.ts";
import { slow } from "../../harness/slow.ts";
import { until } from "../../harness/until.ts";
import { asia, eu, Moving, textsOf, us } from "../../services/log/moving.ts";
import { fra, iad, move, twoSites } from "./two_sites.ts";

/** Part of a stored configuration. */
const fixture = await Bun.file(new URL("../../data/failed_moves_1.json", import.meta.url)).json();
const hour = 3_600_000;
const { add } = Copies.prototype;

function copying(key: string, change: (copy: Copy) => Copy | null): Disposable {
  return spyOn(Copies.prototype, "add").mockImplementation(async function (this: Copies, copy) {
    const changed = copy.key === key ? change(copy) : copy;
    if (changed !== null) await add.call(this, changed);
  });
}

/** Runs `act` when a move copies idempotency records for the nth time. A small one does so once before its hand-over. */
function during(nth: number, act: () => Promise<unknown>): Disposable {
  const { copy } = IdempotencyCopier.prototype;
  return spyOn(IdempotencyCopier.prototype, "copy").mockImplementation(
    async function (this: IdempotencyCopier) {
      if (--nth === 0) await act();
      await copy.call(this);
    },
  );
}

slow.test(
  "a key that is dropped or altered cancels the move, and the source keeps its keys and logs",
  reaching(["move: the copy differs from the source", "move: the source takes back its keys"], async () => {
    await using cluster = await twoSites();
    const { kv, log, admin } = cluster.node(fra);
    for (const key of ["t/a", "t/b", "t/c"]) await kv.put(key, key, key === "t/b" ? { ttlMs: hour } : {});
    await log("t/log").create();
    const differs = "the copies of the keys differ from the originals";
    const bugs: [string, (copy: Copy) => Copy | null, string][] = [
      ["t/a", () => null, "the number of keys is 3 in the source, and 2 in the copy"],
      ["t/a", (copy) => ({ ...copy, content: { ...copy.content!, bytes: new Uint8Array(3) } }), differs],
      ["t/b", (copy) => ({ ...copy, deadline: copy.deadline! - 1 }), differs],
    ];
    for (const [key, bug, reason] of bugs) {
      using _ = copying(key, bug);
      const { code, stderr } = await move(cluster, "iad", "t/");
      expect(stderr).toContain(
        `to group iad: ${reason}. The move was cancelled, and group fra keeps the keys.`,
      );
      expect(code).not.toBe(0);
      expect((await kv.scan({ prefix: "t/" })).entries.map((entry) => entry.text())).toEqual([
        "t/a",
        "t/b",
        "t/c",
      ]);
      expect((await kv.put("t/c", "t/c")).ok).toBe(true);
      expect(cluster.at(iad).movingMachines.kvs.get(iad)!.machine.stats().entries).toBe(0);
      expect((await log("t/log").info()).group).toBe("fra");
    }
    expect((await cluster.at(fra).cluster!.get(documentKey))!.json()).toMatchObject(fixture);
    expect(await admin.config()).toMatchObject(fixture);
    expect((await move(cluster, "iad", "t/")).code).toBe(0);
  }),
);

slow.test("so does a record, a consumer, a delay or a retention limit", async () => {
  await using cluster = await twoSites();
  const jobs = cluster.node(fra).log("jobs");
  await jobs.create({ group: "fra" });
  // Until the catalog has left the first group, it stores the retention itself.
  await cluster.sleep(2_000);
  await jobs.retain({ records: 100 });
  await jobs.appendAll(["a", "b"]);
  await jobs.consumer("worker").take({ limit: 1, leaseMs: hour });
  await jobs.append("c", { delayMs: hour });
  const [{ adopt }, { pieces }] = [LogMachine.prototype, QueueMachine.prototype];
  const adopting = (change: (item: Uint8Array) => Uint8Array) => () =>
    spyOn(LogMachine.prototype, "adopt").mockImplementation(function (this: LogMachine, now, name, item) {
      return adopt.call(this, now, name, item.reset(change(item.slice(item.left))));
    });
  const withoutPiece = (at: number) => () =>
    spyOn(QueueMachine.prototype, "pieces").mockImplementation(function (this: QueueMachine, log) {
      return [...pieces.call(this, log)].toSpliced(at, 1);
    });
  const recordBytes = 16;
  const bugs: [() => Disposable, string][] = [
    [
      adopting((item) => item.subarray(0, -recordBytes)),
      'records of log "jobs" is 3 in the source, and 2 in the copy',
    ],
    [adopting((item) => item.with(-1, 0)), 'records 0 to 2 of log "jobs" differ'],
    [withoutPiece(0), 'consumers and delays of log "jobs" differ'],
    [
      () => spyOn(QueueMachine.prototype, "adoptRows").mockReturnValue(true),
      'consumers and delays of log "jobs" differ',
    ],
    [() => spyOn(Retentions.prototype, "adopt").mockReturnValue(), 'retention limits of log "jobs" differ'],
  ];
  for (const [plant, reason] of bugs) {
    using _ = plant();
    const { code, stderr } = await cluster.carillon(fra, ["log", "move", "iad", "jobs"]);
    expect(stderr).toContain(reason);
    expect(code).not.toBe(0);
    expect((await jobs.read()).records.map((record) => record.text())).toEqual(["a", "b", "c"]);
    expect([(await jobs.info()).group, (await jobs.consumers()).length]).toEqual(["fra", 1]);
  }
  expect((await cluster.carillon(fra, ["log", "move", "iad", "jobs"])).code).toBe(0);
});

test("keys may expire and be renewed during a move", async () => {
  await using cluster = await twoSites();
  const { kv } = cluster.node(fra);
  for (let at = 1; at <= 20; at++) await kv.put(`t/${at}`, "", { ttlMs: 150 * at });
  using _ = during(2, () => cluster.sleep(1_000));
  // The third time is the end of the first catch-up, so the renewal is copied before the write that it follows.
  const { settle } = Copies.prototype;
  let settles = 0;
  using __ = spyOn(Copies.prototype, "settle").mockImplementation(async function (this: Copies) {
    await settle.call(this);
    if (++settles !== 3) return;
    await kv.put("t/login", "", { ttlMs: 2_000 });
    await kv.renew("t/login", (await kv.get("t/login"))!.version, hour);
  });
  expect((await move(cluster, "iad", "t/")).code).toBe(0);
  await cluster.sleep(3_000);
  expect((await kv.scan({ prefix: "t/" })).entries.map(({ key }) => key)).toEqual(["t/login"]);
});

test(
  "writers of a large range wait only while its last changes are hashed",
  reaching(["move: a large range is hashed while in use"], async () => {
    await using cluster = await twoSites();
    const { kv, txn } = cluster.node(fra);
    for (let batch = 0; batch < 5; batch++) {
      const writes = txn();
      for (let at = 0; at < 900; at++) writes.put(`t/${batch}/${at}`, "");
      await writes.commit();
    }
    using checksum = spyOn(DataFiles.prototype, "checksum");
    using _ = during(4, () => (checksum.mockClear(), kv.put("t/2/2", "late")));
    using __ = copying("t/2/2", (copy) => copy.content!.bytes.length === 0 ? copy : null);
    expect((await move(cluster, "iad", "t/")).stderr).toContain("the copies of the keys differ");
    expect(checksum.mock.calls.length).toBeLessThan(300);
    const machines = [fra, iad].map((id) => cluster.at(id).movingMachines.kvs.get(id)!.machine);
    expect(machines.map(({ digests }) => digests.isEmpty)).toEqual([true, true]);
  }),
);

test("the source keeps its copies while the target lacks the end of the move, as after a recovery", async () => {
  await using cluster = await twoSites();
  const { kv, log, admin } = cluster.node(fra);
  await kv.put("t/a", "");
  await log("t/log").create();
  await log("t/log").append("");
  const stored = (): string => {
    const { kv, log } = cluster.at(fra).stats().replicas.find(({ group }) => group === "fra")!;
    return `${kv!.entries} ${log!.records}`;
  };
  {
    using _ = spyOn(Moves.prototype, "isOver").mockReturnValue(false);
    using __ = spyOn(LogMoves.prototype, "hasReached").mockReturnValue(false);
    await admin.moveKeys("iad", { prefix: "t/" });
    await cluster.sleep(3_000);
    expect(stored()).toBe("1 1");
  }
  await until("the copies are deleted", () => stored() === "0 0");
});

test(
  "a source that has forgotten its batch gives away no logs that were never copied",
  reaching(["log move: a recovered source has selected other logs"], async () => {
    await using moving = new Moving();
    const { log } = moving.a;
    await log("moved").create({ group: "asia" });
    await log("other").create({ group: "eu" });
    await log("other").append("kept");
    const task = moving.task(asia, us);
    await moving.finish(task);
    // Like a recovered source, this group knows nothing of a batch that the target has finished.
    await moving.within(moving.b.logMover.move({ ...task, source: eu }, new AbortController().signal));
    expect([(await moving.within(log("other").info())).group, await textsOf(moving.a, "other")]).toEqual([
      "eu",
      ["kept"],
    ]);
  }),
);

test("a copy that a later driver has reset is no mismatch", async () => {
  await using moving = new Moving();
  const { log } = moving.a;
  await log("moved").create({ group: "asia" });
  await log("moved").append("kept");
  const task = moving.task(asia, us);
  const { signal } = new AbortController();
  const hasOpened = Promise.withResolvers();
  let copies = 0;
  {
    // The second time is just before the hand-over. The third is that of the later driver, which gets no further.
    using _ = spyOn(IdempotencyCopier.prototype, "copy").mockImplementation(async () => {
      if (++copies === 3) await new Promise(() => hasOpened.resolve(null));
      if (copies !== 2) return;
      void moving.b.logMover.move({ ...task, epoch: task.epoch + 1 }, signal);
      await hasOpened.promise;
    });
    const error = await moving.within(moving.b.logMover.move(task, signal).catch((error) => error));
    expect(error.message).toContain("another move or node is working on them");
  }
  await moving.finish({ ...task, epoch: task.epoch + 2 });
  expect([(await moving.within(log("moved").info())).group, await textsOf(moving.a, "moved")])
    .toEqual(["us", ["kept"]]);
});
