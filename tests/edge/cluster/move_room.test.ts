/** A move that does not fit into its target is cancelled, and one that competes with clients slows down. */
import { expect, spyOn, test } from "bun:test";
import type { Runtime } from "../../../edge/runtime.ts";
import { MovePacer } from "../../../services/call/pacing/move_pacer.ts";
import { type FreeBytes, Room } from "../../../services/call/memory/move_room.ts";
import { Copies } from "../../../services/move/keys/copies.ts";
import type { Cluster } from "../../harness/cluster.ts";
import { reaching } from "../../harness/marks.ts";
import { until } from "../../harness/until.ts";
import { fra, iad, move, twoSites } from "./two_sites.ts";

const mebibyte = 1 << 20;

/** Every node reports the free space in `disk`. Tenant `t/` has 2 MiB. */
async function start(disk: { freeBytes: number }): Promise<Cluster> {
  const runtime = (runtime: Runtime): Runtime => ({
    ...runtime,
    openDisk: async (path) => ({
      ...await runtime.openDisk(path),
      space: () => Promise.resolve({ ...disk, totalBytes: 10 * mebibyte }),
    }),
  });
  const cluster = await twoSites({ runtime, durability: "sync", hasPageCache: true });
  for (let n = 0; n < 16; n++) await cluster.node(fra).kv.put(`t/${n}`, new Uint8Array(mebibyte / 8));
  return cluster;
}

async function expectAtSource(cluster: Cluster): Promise<void> {
  await until("the move has ended", async () => !(await cluster.node(fra).admin.config()).moves?.length);
  expect((await cluster.node(fra).kv.put("t/0", new Uint8Array(mebibyte / 8))).ok).toBe(true);
  const entriesAt = (node: number) => cluster.at(node).movingMachines.kvs.get(node)!.machine.stats().entries;
  expect([entriesAt(fra), entriesAt(iad)]).toEqual([16, 0]);
}

test(
  "a move that does not fit is cancelled before its first copy, and succeeds once there is room",
  reaching(["move: the target has no room"], async () => {
    const disk = { freeBytes: 3 * mebibyte };
    await using cluster = await start(disk);
    using added = spyOn(Copies.prototype, "add");
    const { code, stderr } = await move(cluster, "iad", "t/");
    expect(stderr).toContain(
      "to group iad: node iad needs 4.0 MiB more of disk space, and has 3.0 MiB free. Give that node a larger disk, " +
        "delete data there, or move less. The move was cancelled, and group fra keeps the keys.",
    );
    expect([code === 0, added.mock.calls.length]).toEqual([false, 0]);
    await expectAtSource(cluster);
    disk.freeBytes = 5 * mebibyte;
    expect((await move(cluster, "iad", "t/")).code).toBe(0);
  }),
);

test("so is a move whose target loses its room during the copy", async () => {
  const disk = { freeBytes: 5 * mebibyte };
  await using cluster = await start(disk);
  const { add } = Copies.prototype;
  using _ = spyOn(Copies.prototype, "add").mockImplementation(async function (this: Copies, copy) {
    disk.freeBytes = mebibyte / 4;
    await cluster.sleep(300);
    await add.call(this, copy);
  });
  expect((await move(cluster, "iad", "t/")).stderr).toContain("more of disk space, and has 0.3 MiB free");
  await expectAtSource(cluster);
});

test("logs that do not fit stay where they are", async () => {
  await using cluster = await start({ freeBytes: mebibyte });
  const log = cluster.node(fra).log("jobs");
  await log.create({ group: "fra" });
  await log.append(new Uint8Array(0.8 * mebibyte));
  const { stderr } = await cluster.carillon(fra, ["log", "move", "iad", "jobs"]);
  expect(stderr).toContain("node iad needs 1.6 MiB more of disk space, and has 1.0 MiB free");
  await log.append("more");
  expect(await log.info()).toMatchObject({ group: "fra", next: 2 });
});

test("room that one move has reserved is not given to another, until that move is over or silent", async () => {
  let [now, isOver] = [0, false];
  const free: FreeBytes = { index: 100, memory: 1_000, disk: null };
  const room = new Room(() => Promise.resolve(free), () => now);
  const reserve = (move: number, indexBytes: number, dataBytes = 0) =>
    room.reserve(`${move}`, { indexBytes, dataBytes }, () => move === 1 && isOver);
  expect([await reserve(1, 70), await reserve(1, 60)]).toEqual([null, null]);
  expect(await reserve(2, 50)).toEqual({ of: "index", neededBytes: 50, freeBytes: 100, reservedBytes: 60 });
  expect(await reserve(2, 10, 950)).toEqual({
    of: "memory",
    neededBytes: 960,
    freeBytes: 1_000,
    reservedBytes: 60,
  });
  isOver = true;
  expect([await reserve(2, 50), (await reserve(3, 50))?.of]).toEqual([null, "index"]);
  now += 11_000;
  expect(await reserve(3, 50)).toBeNull();
});

test("moves share a fifth of a core while clients are busy at either end, and are not held up otherwise", async () => {
  let [now, work, callsPerMs] = [0, 0, 0];
  const after = (ms: number, callback: () => void) => {
    now += ms;
    work += callsPerMs * ms;
    callback();
    return () => {};
  };
  const pacer = new MovePacer({ mono: () => now, after, work: () => work });
  const msOf = async (isTargetBusy: boolean): Promise<number> => {
    after(10_000, () => {});
    const began = now;
    for (let page = 0; page <= 100; page++) await pacer.admit(1_000, 0, isTargetBusy);
    return Math.round(now - began);
  };
  expect([await msOf(false), await msOf(true)]).toEqual([0, 2_000]);
  callsPerMs = 2;
  expect(await msOf(false)).toBe(2_000);
});

test("a busy target slows down the copy", async () => {
  await using cluster = await start({ freeBytes: 5 * mebibyte });
  using admitted = spyOn(MovePacer.prototype, "admit");
  await Promise.all(Array.from({ length: 1_500 }, (_, n) => cluster.node(iad).kv.put(`z/${n}`, "")));
  expect((await move(cluster, "iad", "t/")).code).toBe(0);
  expect(admitted.mock.calls.map(([keys, , isTargetBusy]) => [keys, isTargetBusy])).toEqual(
    Array(4).fill([4, true]),
  );
});

test("an empty tenant takes five calls to the target", async () => {
  await using cluster = await twoSites();
  const { peers } = cluster.at(fra).context;
  using called = spyOn(peers, "call");
  expect((await move(cluster, "iad", "t/")).code).toBe(0);
  const calls = called.mock.calls.filter(([{ name }, groups]) =>
    groups[0] === iad && /^(move-|order)/.test(name)
  );
  // Open; two concurrent ones after the hand-over; own; and one before the source forgets the keys.
  expect(calls.map(([{ name }]) => name)).toEqual([
    "order",
    "move-pass",
    "move-digest",
    "order",
    "move-arrived",
  ]);
});
