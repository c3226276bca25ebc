/** Starts a cluster as if all its nodes had just been upgraded with a hold. */
import { writeFileSync } from "node:fs";
import { join } from "node:path";
import type { ClusterOptions } from "./cluster.ts";

export const holdFile = "hold-level-3";

/** Only the first directory that is opened gets the file. */
export function heldAtLevel3(): Pick<ClusterOptions, "durability" | "runtime"> {
  let isPlaced = false;
  return {
    durability: "sync",
    runtime: (own) => ({
      ...own,
      async openDisk(path) {
        const disk = await own.openDisk(path);
        if (!isPlaced) writeFileSync(join(path, holdFile), "");
        isPlaced = true;
        return disk;
      },
    }),
  };
}
