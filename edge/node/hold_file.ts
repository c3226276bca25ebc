/**
 * An empty file in the data directory holds the cluster's command level during an upgrade (docs/design/releases.md). Earlier releases
 * ignore it, so it can be put beside a node that still runs one. Its name has the level, so it never holds a later upgrade.
 */
import { currentLevel, type Level, oldestPeerLevel } from "../../services/call/command_levels.ts";
import type { Hold } from "../../services/call/upgraded.ts";
import type { Disk } from "../runtime.ts";

export function holdFile(level: number): string {
  return `hold-level-${level}`;
}

/** `markedLevel` is that of the superblock. */
export async function readHold(disk: Disk | null, markedLevel: number): Promise<Hold> {
  if (disk === null) return { level: null, save: () => Promise.resolve() };
  const stored = async (): Promise<Level[]> =>
    (await disk.list()).map((name) => Number(/^hold-level-(\d+)$/.exec(name)?.[1]))
      .filter((level): level is Level => level >= oldestPeerLevel && level < currentLevel);
  return {
    level: (await stored()).sort().findLast((level) => level >= markedLevel) ?? null,
    async save(level) {
      if (level !== null) return await disk.replace(holdFile(level), new Uint8Array());
      for (const one of await stored()) await disk.remove(holdFile(one));
    },
  };
}
