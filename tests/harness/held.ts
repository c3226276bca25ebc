/** Starts a cluster as if all its nodes had just been upgraded with a hold. */
import { writeFileSync } from "node:fs";
import { join } from "node:path";
import type { ClusterOptions } from "./cluster.ts";

export const holdFile = (level: number): string => `hold-level-${level}`;

/** Only the first directory that is opened gets the file. */
export function heldAtLevel(level: number): Pick<ClusterOptions, "durability" | "runtime"> {
  let isPlaced = false;
  return {
    durability: "sync",
    runtime: (own) => ({
      ...own,
      async openDisk(path) {
        const disk = await own.openDisk(path);
        if (!isPlaced) writeFileSync(join(path, holdFile(level)), "");
        isPlaced = true;
        return disk;
      },
    }),
  };
}
