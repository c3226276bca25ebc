/** Reads a simulated disk's durable superblock, to tell whether the node could vote immediately after a power loss. */
import { crc32 } from "node:zlib";
import { decodeCopy, type SuperblockState } from "../../edge/storage/journal/superblock_codec.ts";
import { superblockFile } from "../../edge/storage/journal/superblock.ts";
import type { SimDisk } from "./disk.ts";

const copies = [0, 1, 2, 3] as const;

/** What two copies of the superblock agree on; null if no two do. */
export function superblockOn(disk: SimDisk): SuperblockState | null {
  const superblocks: SuperblockState[] = [];
  for (const copy of copies) {
    const sector = disk.safe(superblockFile, copy);
    const superblock = sector === null ? null : decodeCopy(sector, copy, (bytes) => crc32(bytes));
    if (superblock !== null) superblocks.push(superblock);
  }
  const agreed = superblocks.filter(({ version }) =>
    superblocks.filter((other) => other.version === version).length >= 2
  );
  return agreed.sort((a, b) => b.version - a.version)[0] ?? null;
}

/** Whether the node can vote after a restart without first reaching the others. */
export function remembers(disk: SimDisk): boolean {
  return superblockOn(disk)?.rejoining === false;
}
