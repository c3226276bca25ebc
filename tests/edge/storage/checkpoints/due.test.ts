/** Under load, checkpoints are written when they are cheap, and cheap ones cause no backpressure. */
import { expect, test } from "bun:test";
import { runtime } from "#runtime";
import { CarillonError } from "../../../../core/errors.ts";
import type { Disk } from "../../../../edge/runtime.ts";
import { slow } from "../../../harness/slow.ts";
import { until } from "../../../harness/until.ts";
import { onVirtualTime } from "../../../harness/virtual_time.ts";
import { inDirectory, Node, topologyOf } from "./kit.ts";

onVirtualTime({ stepMs: 2 });

const mebibyte = 1 << 20;
const value = new Uint8Array(mebibyte / 8);
/** Nothing is due by time, and the node polls only on events. */
const unhurried = { restMs: 3_600_000, lookMs: 3_600_000, cacheBytes: mebibyte };

/** A node whose checkpoints stall after `bytes`, from `hold` until `release`. */
async function start(directory: string, everyBytes: number, dataFileBytes: number) {
  let gate: PromiseWithResolvers<void> | null = null;
  let from = 0;
  let isHeld = false;
  const openDisk = async (path: string): Promise<Disk> => {
    const disk = await runtime.openDisk(path);
    return {
      ...disk,
      async open(name) {
        const file = await disk.open(name);
        if (!name.startsWith("checkpoint-")) return file;
        return {
          ...file,
          write(offset, bytes, done) {
            if (gate === null || offset + bytes.byteLength <= from) return file.write(offset, bytes, done);
            isHeld = true;
            void gate.promise.then(() => file.write(offset, bytes, done));
          },
        };
      },
    };
  };
  const machine = { ...runtime, openDisk };
  const limits = { ...unhurried, everyBytes };
  const node = await Node.start(
    await topologyOf(1),
    1,
    directory,
    "sync",
    limits,
    undefined,
    machine,
    dataFileBytes,
  );
  let key = 0;
  const put = () => node.services.kv.put(`${key++}`, value);
  return {
    node,
    made: () => node.checkpoints.stats().made,
    async write(mebibytes: number) {
      for (let left = mebibytes * 8; left > 0; left--) await put();
    },
    hold(bytes: number) {
      [gate, from] = [Promise.withResolvers<void>(), bytes];
    },
    held: () => until("a checkpoint stands still", () => isHeld),
    release() {
      gate!.resolve();
      gate = null;
    },
  };
}

slow.test(
  "a checkpoint starts as soon as a data file is full, and holds almost nothing of the next one",
  async () => {
    await inDirectory(async (directory) => {
      const { node, write, made } = await start(directory, 64 * mebibyte, 4 * mebibyte);
      await write(4);
      await until("a checkpoint was made", () => made() === 1);
      expect(node.checkpoints.stats().replicas[0]!.bytes).toBeLessThan(mebibyte / 4);
      await node.stop();
    });
  },
  60_000,
);

slow.test("a checkpoint that has missed the end of a data file waits for the end of the next", async () => {
  await inDirectory(async (directory) => {
    const { node, write, made, hold, held, release } = await start(directory, 64 * mebibyte, 16 * mebibyte);
    hold(0);
    await write(16);
    await held();
    await write(16 + 3);
    release();
    await until("the first checkpoint was made", () => made() >= 1);
    await write(13);
    await until("the second checkpoint was made", () => made() >= 2);
    expect(node.checkpoints.stats().replicas[0]!.bytes).toBeLessThan(mebibyte / 4);
    await node.stop();
  });
}, 60_000);

slow.test("writes continue while a small checkpoint waits for the disk", async () => {
  await inDirectory(async (directory) => {
    const { node, write, hold, held, release } = await start(directory, 4 * mebibyte, 4 * mebibyte);
    hold(0);
    await write(4);
    await held();
    await write(30);
    expect(node.running.orderer.throttled).toBeNull();
    release();
    await node.stop();
  });
}, 60_000);

test("writes are refused while a large checkpoint falls behind the journal", async () => {
  await inDirectory(async (directory) => {
    const { node, write, hold, held, release } = await start(directory, 4 * mebibyte, 64 * mebibyte);
    await write(4);
    hold(2 * mebibyte);
    const making = node.checkpoints.makeAll();
    await held();
    const refused = await write(30).catch((error: unknown) => error);
    expect(refused).toBeInstanceOf(CarillonError);
    expect(refused).toMatchObject({ code: "overloaded", retryable: true, outcome: "none" });
    release();
    await making;
    await write(1);
    await node.stop();
  });
}, 60_000);
