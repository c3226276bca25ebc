/** The size of a node's journal is bounded, regardless of load and unreachable nodes. */
import { expect, test } from "bun:test";
import { CarillonError } from "../../../../core/errors.ts";
import { readdir, readFile, writeFile } from "node:fs/promises";
import { join } from "node:path";
import { runtime } from "#runtime";
import type { Disk, Runtime } from "../../../../edge/runtime.ts";
import { fullDisk } from "../../../../edge/runtime/system_errors.ts";
import { until } from "../../../harness/until.ts";
import { checkpointFiles, digests, inDirectory, Node, topologyOf, write } from "../checkpoints/kit.ts";

const segmentBytes = 256 << 10;
/** Sixteen of them fill a segment. */
const value = new Uint8Array(16_000).fill(7);

/** Tiny files would be full faster than a busy disk can take them, and checkpoints wait for that. */
const fileBytes = 200_000;
const journalBytes = (node: Node): number => node.running.checkpointing.journalStats().bytes;

test(
  "without checkpoints, writes are rejected once the journal reaches its limit, and accepted again afterwards",
  async () => {
    await inDirectory(async (directory) => {
      // The logs of n1 are merged with a group that stalls without n2.
      const topology = await topologyOf(2, {
        groups: [{ name: "a", acceptors: ["n1"], keys: [{}] }, {
          name: "all",
          acceptors: ["n2"],
          spans: ["a"],
        }],
      });
      const one = await Node.start(topology, 1, directory, "sync", {
        everyBytes: segmentBytes,
        slackBytes: 4 * segmentBytes,
      }, segmentBytes);
      let refused: unknown = null;
      for (let key = 0; refused === null && key < 1_000; key++) {
        await one.services.kv.put(`${key % 4}`, value).catch((error) => refused = error);
      }
      expect(refused).toBeInstanceOf(CarillonError);
      expect(refused).toMatchObject({ code: "overloaded", retryable: true, outcome: "none" });
      expect(journalBytes(one)).toBeLessThan(16 * segmentBytes);
      expect((await one.services.kv.get("1"))!.bytes().byteLength).toBe(value.byteLength);

      const two = await Node.start(topology, 2, directory, "sync");
      await until("the journal is short again", () => one.running.orderer.throttled === null);
      await one.services.kv.put("1", value);
      for (const node of [one, two]) await node.stop();
    });
  },
  60_000,
);

test(
  "without space for another checkpoint, only the newest is kept and the log before it is released",
  async () => {
    await inDirectory(async (directory) => {
      const topology = await topologyOf(1);
      const machine = withFullDisk();
      const limits = { fullMs: 300, wantedMs: 20 };
      const node = await Node.start(topology, 1, directory, "sync", limits, undefined, machine);
      await write(node, 0, 800);
      await until("two checkpoints are there", () => node.trimmed > 0);
      await write(node, 800, 60);
      await node.checkpoints.makeAll();
      machine.full = true;
      const files = async (): Promise<number> =>
        (await readdir(join(directory, "n1"))).filter((file) => file.startsWith("checkpoint-")).length;
      const safe = (): number => node.running.view().groups[0]!.safe;
      const older = safe();
      for (let from = 860; await files() > 1; from += 20) await write(node, from, 20);
      await until("the log before the newest is not needed", () => safe() > older);
      const before = digests(node);
      await node.stop();
      const again = await Node.start(topology, 1, directory, "sync");
      await again.services.kv.get("key/1");
      expect(digests(again)).toEqual(before);
      await again.stop();
    });
  },
  60_000,
);

test(
  "a damaged newest checkpoint on a full disk does not release the log that the previous one needs",
  async () => {
    await inDirectory(async (directory) => {
      const machine = withFullDisk();
      const limits = { fullMs: 100, wantedMs: 20 };
      const node = await Node.start(
        await topologyOf(1),
        1,
        directory,
        "sync",
        limits,
        segmentBytes,
        machine,
        fileBytes,
      );
      await write(node, 0, 800);
      await until("two checkpoints are there", () => node.trimmed > 0);
      // Finishes the checkpoint in progress. From now on there are two files, and no other is written.
      await node.checkpoints.makeAll();
      machine.full = true;
      const folder = join(directory, "n1");
      const [newest] = await checkpointFiles(folder);
      const bytes = await readFile(join(folder, newest!));
      bytes[100]! ^= 1;
      await writeFile(join(folder, newest!), bytes);
      const safe = (): number => node.running.view().groups[0]!.safe;
      // The core learns of the last checkpoint in its next tick, which a read waits for.
      await node.services.kv.get("none");
      const needed = safe();
      const failures = (): number =>
        node.notices.filter((notice) => notice.includes("Cannot write a")).length;
      // Writes make another checkpoint due, and the disk has no room for it.
      let from = 800;
      for (; node.checkpoints.stats().damaged === 0; from += 20) await write(node, from, 20);
      const before = failures();
      for (; failures() < before + 3; from += 20) await write(node, from, 20);
      expect((await checkpointFiles(folder)).length).toBe(1);
      expect(safe()).toBe(needed);
      await node.stop();
    });
  },
  60_000,
);

test(
  "while values cannot be written to data files, writes are refused before the memory is full",
  async () => {
    await inDirectory(async (directory) => {
      const machine = withFullDisk("data-");
      const limits = { unwrittenBytes: 200_000, slackBytes: 8 * segmentBytes };
      const node = await Node.start(await topologyOf(1), 1, directory, "sync", limits, segmentBytes, machine);
      machine.full = true;
      let refused: unknown = null;
      let key = 0;
      for (; refused === null && key < 1_000; key++) {
        await node.services.kv.put(`${key}`, value).catch((error) => refused = error);
      }
      expect(refused).toMatchObject({ code: "overloaded", retryable: true, outcome: "none" });
      // The journal alone would take many more.
      expect(key).toBeLessThan(60);
      expect((await node.services.kv.get("1"))!.bytes()).toEqual(value);
      await until("the node names the cause", () => node.running.orderer.throttled !== null);
      machine.full = false;
      await until("the values are on the disk", () => node.running.orderer.throttled === null);
      await node.services.kv.put("1", "new");
      expect((await node.services.kv.get("2"))!.bytes()).toEqual(value);
      await node.stop();
    });
  },
  60_000,
);

/** A disk without space for checkpoints, or other files, while `full` is set. */
function withFullDisk(kind = "checkpoint-"): Runtime & { full: boolean } {
  const machine = {
    ...runtime,
    full: false,
    openDisk: async (path: string): Promise<Disk> => {
      const disk = await runtime.openDisk(path);
      return {
        ...disk,
        preallocate: (file, bytes) =>
          machine.full && file.startsWith(kind)
            ? Promise.reject(fullDisk("full"))
            : disk.preallocate(file, bytes),
      };
    },
  };
  return machine;
}
