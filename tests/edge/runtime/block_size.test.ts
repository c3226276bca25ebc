/** Free space is counted in the file system's own blocks, not in the size that it prefers for transfers. */
import { expect, spyOn, test } from "bun:test";
import * as files from "node:fs/promises";
import { tmpdir } from "node:os";
import { runtime } from "#runtime";
import { blockBytesOf } from "../../../edge/runtime/block_size.ts";

const virtiofs = { type: 0x65735546, bsize: 1 << 20 };
const zfs = { type: 0x2fc12fc1, bsize: 128 << 10 };

test("a disk counts its space in frsize", async () => {
  const disk = await runtime.openDisk(tmpdir());
  const found = { ...virtiofs, frsize: 4_096, blocks: 1_000, bavail: 10 };
  const statfs = spyOn(files, "statfs").mockResolvedValue(found as never);
  try {
    expect(await disk.space!()).toMatchObject({ freeBytes: 40_960, totalBytes: 4_096_000 });
  } finally {
    statfs.mockRestore();
  }
});

test.skipIf(process.platform !== "linux")("on a runtime without frsize, stat(1) tells it", async () => {
  const { bsize } = await files.statfs(tmpdir());
  expect(await blockBytesOf(tmpdir(), virtiofs)).toBe(bsize);
  // It fails for this path.
  expect(await blockBytesOf("/absent", virtiofs)).toBeNull();
  expect(await blockBytesOf("/absent", zfs)).toBe(zfs.bsize);
});
