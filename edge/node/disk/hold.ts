/** Stores the hold of an upgrade (docs/design/releases.md) as a marker in the data directory. */
import { currentLevel, type Level, oldestPeerLevel } from "../../../services/call/levels/command_levels.ts";
import type { Hold } from "../../../services/call/levels/upgraded.ts";
import type { Disk } from "../../runtime.ts";
import { holdMarker } from "./markers.ts";

/** `markedLevel` is that of the superblock. */
export async function readHold(disk: Disk | null, markedLevel: number): Promise<Hold> {
  if (disk === null) return { level: null, save: () => Promise.resolve() };
  const stored = async (): Promise<Level[]> =>
    (await holdMarker.numbers(disk))
      .filter((level): level is Level => level >= oldestPeerLevel && level < currentLevel);
  return {
    level: (await stored()).findLast((level) => level >= markedLevel) ?? null,
    async save(level) {
      if (level !== null) return await holdMarker.set(disk, level);
      for (const one of await stored()) await holdMarker.clear(disk, one);
    },
  };
}
