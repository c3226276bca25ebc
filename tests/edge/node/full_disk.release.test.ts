/** Recovery from a full disk: commands that free space are ordered, and the nodes accept writes again automatically. */
import { expect, spyOn, test } from "bun:test";
import { runtime } from "#runtime";
import { CarillonError } from "../../../core/errors.ts";
import type { Topology } from "../../../core/topology.ts";
import type { Runtime } from "../../../edge/runtime.ts";
import { elapse, until } from "../../harness/until.ts";
import { again, digests, inDirectory, Node, topologyOf } from "../storage/checkpoints/kit.ts";
import { smallDisk } from "../../harness/small_disk.ts";

/** A segment, a data file and what makes a checkpoint due have the same size, as by default. */
const unit = 256 << 10;
const room = 24 * unit;
const value = "x".repeat(32 << 10);
const limits = { everyBytes: unit, reclaimMs: 200, fullMs: 500, unwrittenBytes: unit };

function start(topology: Topology, self: number, directory: string, machine: Runtime): Promise<Node> {
  return Node.start(topology, self, directory, "sync", limits, unit, machine, unit);
}

const isFull = (node: Node): boolean => node.running.orderer.full;
const isRefusal = (error: unknown): boolean => error instanceof CarillonError && error.code === "disk-full";

/** Writes until the node has rejected writes for longer than its probe interval. Returns the number accepted. */
async function fill(write: (n: number) => Promise<unknown>): Promise<number> {
  let count = 0;
  for (let since = performance.now(); performance.now() - since < 2_000;) {
    try {
      await write(count);
      count++;
      since = performance.now();
    } catch (error) {
      if (!(error instanceof CarillonError) || !error.retryable) throw error;
      if (!isRefusal(error)) since = performance.now();
      await elapse(20, "paces the rejected writes");
    }
  }
  return count;
}

async function recovered(nodes: readonly Node[]): Promise<void> {
  await until("all nodes have room", () => !nodes.some(isFull));
  for (const node of nodes) await again(() => node.services.kv.put("after", value));
  for (const node of nodes) await node.services.kv.get("after");
  for (const node of nodes) expect(digests(node)).toEqual(digests(nodes[0]!));
  expect(nodes.flatMap(({ notices }) => notices.filter((notice) => notice.startsWith("Cannot continue"))))
    .toEqual([]);
}

test(
  "a standalone node accepts every kind of deletion on a full disk, also after a restart, and recovers",
  async () => {
    await inDirectory(async (directory) => {
      const topology = await topologyOf(1);
      const machine = smallDisk(room);
      const first = await start(topology, 1, directory, machine);
      for (const name of ["events", "jobs", "old"]) await first.services.log(name).create();
      for (const name of ["jobs", "jobs", "old"]) await first.services.log(name).append("record");
      for (const key of ["a", "b", "c/1"]) await first.services.kv.put(key, "small");
      await first.services.kv.put("session", "small", { ttlMs: 100 });
      const count = await fill(() => first.services.log("events").append(value));
      await first.stop();
      // Another program takes some more, so that nothing small can make room.
      machine.room -= unit;

      const node = await start(topology, 1, directory, machine);
      await until("the node knows that its disk is full", () => isFull(node));
      const { kv } = node.services;
      await again(() => kv.delete("a"));
      await expect(kv.put("a", "new")).rejects.toMatchObject({ code: "disk-full", outcome: "none" });
      await expect(node.services.txn().delete("b").put("a", "new").commit()).rejects.toMatchObject({
        code: "disk-full",
      });
      expect((await node.services.txn().delete("b").commit()).ok).toBe(true);
      expect((await kv.deleteRange({ prefix: "c/" })).deleted).toBe(1);
      await node.services.expiry.end(runtime.clock.now().wall, () => 1);
      expect(await kv.get("session")).toBeNull();
      const consumer = node.services.log("jobs").consumer("workers");
      const { jobs } = await consumer.take();
      await consumer.settle({ done: [jobs[0]!.id] });
      await consumer.forget({ insist: true });
      await expect(node.services.log("jobs").append("later", { delayMs: 1_000 })).rejects.toMatchObject({
        code: "disk-full",
      });
      await node.services.log("jobs").retain({ records: 1 });
      expect((await node.services.log("old").delete({ idempotencyKey: "once" })).existed).toBe(true);
      expect(isFull(node)).toBe(true);

      await node.services.log("events").trim(count >> 1);
      await recovered([node]);
      expect(await node.services.log("events").info()).toMatchObject({ first: count >> 1, next: count });
      await node.stop();
    });
  },
  120_000,
);

test("deleting every other key is enough, though no file becomes empty", async () => {
  await inDirectory(async (directory) => {
    const node = await start(await topologyOf(1), 1, directory, smallDisk(room));
    const { kv } = node.services;
    const count = await fill((n) => kv.put(`key/${n}`, value));
    for (let n = 0; n < count; n += 2) await again(() => kv.delete(`key/${n}`));
    await recovered([node]);
    for (let n = 1; n < count; n += 2) expect((await kv.get(`key/${n}`))!.text()).toBe(value);
    await node.stop();
  });
}, 120_000);

test("three nodes that are all full order a deletion after a restart, and recover", async () => {
  await inDirectory(async (directory) => {
    const topology = await topologyOf(3);
    const machines = [room, room, room].map(smallDisk);
    const all = (): Promise<Node[]> =>
      Promise.all(machines.map((machine, index) => start(topology, index + 1, directory, machine)));
    const before = await all();
    await again(() => before[0]!.services.log("events").create());
    await fill((n) =>
      Promise.any(before.map(({ services }) => services.log("events").append(`${n}${value}`)))
        .catch((error: AggregateError) =>
          Promise.reject(error.errors.find((one) => !isRefusal(one)) ?? error.errors[0])
        )
    );
    for (const node of before) await node.stop();
    for (const machine of machines) machine.room -= unit;
    const nodes = await all();
    await until("no quorum has room", async () => {
      if (nodes.filter(isFull).length >= 2) return true;
      // A restart can free more than the other program took: spare segments, and a reserve that grew under load.
      await nodes.find((node) => !isFull(node))!.services.log("events").append(value).catch((error) => {
        if (!(error instanceof CarillonError) || !error.retryable) throw error;
      });
    });
    await again(() =>
      nodes.find(({ running }) => !running.disks.isLeftBehind(1))!.services.log("events").delete()
    );
    await recovered(nodes);
    for (const node of nodes) await node.stop();
  });
}, 120_000);

test(
  "a node with free space rejects writes immediately while no quorum has space, and orders deletions",
  async () => {
    await inDirectory(async (directory) => {
      const topology = await topologyOf(3);
      const machines = [Infinity, room, room].map(smallDisk);
      const nodes = await Promise.all(
        machines.map((machine, index) => start(topology, index + 1, directory, machine)),
      );
      const { kv } = nodes[0]!.services;
      await fill((n) => kv.put(`key/${n}`, value));
      await expect(kv.put("a", "b")).rejects.toThrow(
        'group "main" has no quorum with free space: the disk is full at n2, n3',
      );
      await again(() => kv.deleteRange({ prefix: "key/" }));
      await recovered(nodes);
      for (const node of nodes) await node.stop();
    });
  },
  120_000,
);

test(
  "a node that the others have left behind recovers once they hold less, even if it has other files",
  async () => {
    await inDirectory(async (directory) => {
      const topology = await topologyOf(3);
      const machines = [Infinity, Infinity, room].map(smallDisk);
      const nodes = await Promise.all(
        machines.map((machine, index) => start(topology, index + 1, directory, machine)),
      );
      const { kv } = nodes[0]!.services;
      const small = nodes[2]!;
      for (let n = 0; n < 1.5 * room / value.length; n++) await again(() => kv.put(`old/${n}`, value));
      await until("the small node has stopped", () => small.running.disks.leftBehind.has(1));
      // A peer answers for it. A read that does reach its own replica is refused.
      expect((await again(() => small.services.kv.get("old/0")))!.text()).toBe(value);
      const lagging = spyOn(small.running.orderer, "laggingGroups").mockReturnValue(undefined);
      await expect(small.services.kv.get("old/0")).rejects.toMatchObject({
        code: "disk-full",
        retryable: true,
      });
      lagging.mockRestore();
      expect((await small.services.kv.get("old/0", { consistency: "local" }))!.text()).toBe(value);
      // More than its reserve, so that it cannot hold both states.
      for (let n = 0; n < 9 * unit / value.length; n++) await again(() => kv.put(`new/${n}`, value));
      await again(() => kv.deleteRange({ prefix: "old/" }));
      await recovered(nodes);
      expect((await small.services.kv.get("new/0"))!.text()).toBe(value);
      for (const node of nodes) await node.stop();
    });
  },
  120_000,
);
