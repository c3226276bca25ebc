/** Three nodes whose journals are all damaged: they stall and report it, and resume when their files are restored. */
import { expect, test } from "bun:test";
import { cp, readdir, rename, rm } from "node:fs/promises";
import { readFileSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import { runtime } from "#runtime";
import { adoptDirectory } from "../../../../edge/storage/journal/superblock.ts";
import { until } from "../../../harness/until.ts";
import { digests, inDirectory, Node, topologyOf, write } from "../checkpoints/kit.ts";

/** Without checkpoints, the journal is the only evidence of earlier history. */
const never = { everyBytes: Infinity, everyMs: Infinity };

test("nodes that have all lost their records do not start a new history", async () => {
  await inDirectory(async (directory) => {
    const topology = await topologyOf(3);
    const all = async (): Promise<Node[]> =>
      await Promise.all([1, 2, 3].map((self) => Node.start(topology, self, directory, "sync", never)));
    const before = await all();
    await write(before[0]!, 0, 100);
    for (const node of before) await node.services.kv.get("key/1");
    const state = digests(before[0]!);
    for (const node of before) await node.stop();
    const folders = [1, 2, 3].map((self) => join(directory, `n${self}`));
    for (const folder of folders) {
      await cp(folder, `${folder}.copy`, { recursive: true });
      damage(join(folder, "journal-00000001"));
    }

    const damaged = await all();
    for (const node of damaged) expect(node.running.recovery).toMatchObject({ rejoining: true, lost: true });
    const heard = (node: Node): number =>
      node.running.view().peers.filter(({ lastSeenAt }) => Number.isFinite(lastSeenAt)).length;
    await until("all have heard each other", () => damaged.every((node) => heard(node) === 2));
    await expect(damaged[0]!.services.kv.put("key/1", "anew", { timeoutMs: 3_000 })).rejects.toThrow();
    expect(damaged.map((node) => node.running.view().groups[0]!.voting)).toEqual([false, false, false]);
    for (const node of damaged) expect(node.running.view().groups[0]!.recovering).toEqual([1, 2, 3]);
    for (const node of damaged) await node.stop();

    for (const folder of folders) await putBack(folder);
    const after = await all();
    for (const node of after) await node.services.kv.get("key/1");
    expect(after.map(digests)).toEqual([state, state, state]);
    for (const node of after) await node.stop();
  });
}, 60_000);

test(
  "a cluster restored from copies of all its directories waits, unless the copies are adopted as moved",
  async () => {
    await inDirectory(async (directory) => {
      const topology = await topologyOf(3);
      const selves = [1, 2, 3];
      const all = async (): Promise<Node[]> =>
        await Promise.all(selves.map((self) => Node.start(topology, self, directory, "sync", never)));
      const before = await all();
      await write(before[0]!, 0, 100);
      for (const node of before) await node.services.kv.get("key/1");
      const state = digests(before[0]!);
      for (const node of before) await node.stop();
      const folders = selves.map((self) => join(directory, `n${self}`));
      for (const folder of folders) {
        await rename(folder, `${folder}.gone`);
        await cp(`${folder}.gone`, folder, { recursive: true });
      }
      // Wait for all: the first to fail does not wait for the others to unlock their directories.
      const refused = await Promise.allSettled(
        selves.map((self) => Node.start(topology, self, directory, "sync", never)),
      );
      const reason = expect.objectContaining({
        message: expect.stringContaining("it was copied or restored to this place"),
      });
      expect(refused).toEqual(selves.map(() => ({ status: "rejected", reason })));

      for (const folder of folders) await adopt(folder, false);
      const waiting = await all();
      await until(
        "all wait for each other",
        () => waiting.every((node) => node.running.view().groups[0]!.recovering.length === 3),
      );
      for (const node of waiting) await node.stop();

      for (const folder of folders) {
        await rm(folder, { recursive: true });
        await cp(`${folder}.gone`, folder, { recursive: true });
        await adopt(folder, true);
      }
      const after = await all();
      for (const node of after) await node.services.kv.get("key/1");
      expect(after.map(digests)).toEqual([state, state, state]);
      await write(after[1]!, 100, 110);
      for (const node of after) await node.stop();
    });
  },
  60_000,
);

async function adopt(folder: string, moved: boolean): Promise<void> {
  const disk = await runtime.openDisk(folder);
  await adoptDirectory(
    { disk, crc32: runtime.crc32, entropy: () => runtime.entropy() },
    await disk.list(),
    moved,
  );
}

/** Damages the middle of the written data, long before the mark that proves it durable. */
function damage(file: string): void {
  const bytes = readFileSync(file);
  const end = bytes.findLastIndex((byte) => byte !== 0);
  const middle = bytes.subarray(0, end >> 1).findLastIndex((byte) => byte !== 0);
  bytes[middle]! ^= 16;
  writeFileSync(file, bytes);
}

/** Restores into the existing directory and superblock, because copies of them are rejected. */
async function putBack(folder: string): Promise<void> {
  for (const name of await readdir(folder)) if (name !== "superblock") await rm(join(folder, name));
  for (const name of await readdir(`${folder}.copy`)) {
    writeFileSync(join(folder, name), readFileSync(join(`${folder}.copy`, name)));
  }
}
