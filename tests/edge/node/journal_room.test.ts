/** Space is reserved before it is written. */
import { expect, test } from "bun:test";
import { readdirSync } from "node:fs";
import { parseTopology } from "../../../core/topology.ts";
import { JournalRoom } from "../../../edge/node/disk/journal_room.ts";
import { Cluster } from "../../harness/cluster.ts";
import { HandClock, settled } from "../storage/journal/kit.ts";

test("a new node creates its reserve before its first checkpoint", async () => {
  const topology = parseTopology({ nodes: [{ name: "n1" }] });
  await using cluster = await Cluster.start(topology, { durability: "sync", segmentBytes: 1 << 20 });
  const hasReserve = (): boolean => readdirSync(cluster.directory(1)).includes("reserve");
  await cluster.node(1).kv.put("a", "1");
  expect(hasReserve()).toBe(false);
  await cluster.node(1).components.checkpoints.makeAll();
  expect(hasReserve()).toBe(true);
});

test("the journal's queue may take the allowance and a quarter of the free space", async () => {
  const clock = new HandClock();
  const journal = { bytesWritten: 0, queuedBytes: 10 };
  const state = { freeBytes: 4_000, isFull: false };
  const disk = { space: () => Promise.resolve({ freeBytes: state.freeBytes, totalBytes: 8_000 }) };
  const room = new JournalRoom({ disk, clock, journal, allowanceBytes: 100, isFull: () => state.isFull });
  const measured = async (): Promise<number> => (room.bytes(), await settled(), room.bytes());
  expect([room.bytes(), await measured()]).toEqual([90, 1_090]);
  journal.bytesWritten = 600;
  expect(await measured()).toBe(490);
  journal.bytesWritten = 2_000;
  expect(await measured()).toBe(90);
  state.freeBytes = 400;
  await clock.pass(500);
  expect(await measured()).toBe(190);
  state.isFull = true;
  expect(room.bytes()).toBe(90);
});
