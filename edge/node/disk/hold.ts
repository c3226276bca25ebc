/** Stores the hold of an upgrade (docs/design/releases.md) as a marker in the data directory. */
import { baseLevel } from "../../../services/call/levels/command_levels.ts";
import type { Hold } from "../../../services/call/levels/upgraded.ts";
import type { Disk } from "../../runtime.ts";
import { holdMarker } from "./markers.ts";

/** `markedLevel` is that of the superblock. A hold of another level has ended with an earlier upgrade. */
export async function readHold(disk: Disk | null, markedLevel: number): Promise<Hold> {
  if (disk === null) return { isSet: false, save: () => Promise.resolve() };
  if (markedLevel > baseLevel) {
    for (const level of await holdMarker.numbers(disk)) await holdMarker.clear(disk, level);
  }
  return {
    isSet: markedLevel === baseLevel && await holdMarker.isSet(disk, baseLevel),
    save: (isSet) => isSet ? holdMarker.set(disk, baseLevel) : holdMarker.clear(disk, baseLevel),
  };
}
