/** Starts a cluster as if all its nodes had just been upgraded with a hold. */
import { holdMarker } from "../../edge/node/disk/markers.ts";
import { baseLevel, currentLevel } from "../../services/call/levels/command_levels.ts";
import type { ClusterOptions } from "./cluster.ts";

export const holdFile = (level: number): string => `hold-level-${level}`;

/** At the first, votes alone decide a multi-group command. At the second, its groups prepare it. */
export const levels: number[] = [baseLevel, currentLevel];

/** For a test that runs at both `levels`. */
export function atLevel(level: number): Pick<ClusterOptions, "durability" | "runtime"> {
  return level === currentLevel ? {} : heldAtLevel(level);
}

/** Only the first directory that is opened gets the file. */
export function heldAtLevel(level: number): Pick<ClusterOptions, "durability" | "runtime"> {
  let isPlaced = false;
  return {
    durability: "sync",
    runtime: (own) => ({
      ...own,
      async openDisk(path) {
        const disk = await own.openDisk(path);
        if (isPlaced) return disk;
        isPlaced = true;
        await holdMarker.set(disk, level);
        return disk;
      },
    }),
  };
}
