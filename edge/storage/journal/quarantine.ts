/** Renames damaged segments and keeps them for diagnosis. Only the newest set is kept. */
import type { Now } from "../../../core/ids.ts";
import type { Disk } from "../../runtime.ts";
import { wallMicros } from "../../runtime.ts";
import { segmentNumbers } from "./segments.ts";
import type { SuperblockState } from "./superblock_codec.ts";

const prefix = "damaged-";

/** Returns a name such as `damaged-20260131T235959Z`. */
export function quarantineName({ wall }: Now): string {
  const unixMs = Math.max(0, Math.round((wall - wallMicros(0)) / 1_000));
  return prefix + new Date(unixMs).toISOString().replace(/[-:]|\.\d+/g, "");
}

/** Renames the damaged segments that still have their old names. Returns the names of all other files. */
export async function quarantineSegments(
  disk: Disk,
  aside: SuperblockState["aside"],
  names: readonly string[],
): Promise<readonly string[]> {
  if (aside === null) return names;
  const damaged = names.filter((name) => segmentNumbers([name]).some((number) => number <= aside.upTo));
  if (damaged.length === 0) return names;
  for (const name of names) {
    if (name.startsWith(prefix) && !name.startsWith(aside.name)) await disk.remove(name);
  }
  for (const name of damaged) await disk.rename(name, `${aside.name}-${name}`);
  return names.filter((name) => !damaged.includes(name));
}
