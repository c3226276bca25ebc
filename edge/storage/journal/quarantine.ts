/** Renames damaged segments and keeps them for diagnosis. */
import type { Now } from "../../../core/ids.ts";
import type { Disk } from "../../runtime.ts";
import { wallMicros } from "../../runtime.ts";
import { segmentNumbers } from "./segments.ts";
import type { SuperblockState } from "./superblock_codec.ts";

const prefix = "damaged-";
/** Of the copies of a whole directory: see edge/node/disk/aside.ts. */
export const asidePrefix = "aside-";

/** Returns a name such as `damaged-20260131T235959Z`. */
export function quarantineName(now: Now): string {
  return timedName(prefix, now);
}

export function timedName(prefix: string, { wall }: Now): string {
  const unixMs = Math.max(0, Math.round((wall - wallMicros(0)) / 1_000));
  return prefix + new Date(unixMs).toISOString().replace(/[-:]|\.\d+/g, "");
}

/** Whether this entry of the data directory is a copy that no erasure reaches. */
export function isSetAside(name: string): boolean {
  return name.startsWith(prefix) || name.startsWith(asidePrefix);
}

export async function removeQuarantined(disk: Disk): Promise<void> {
  for (const name of await disk.list()) if (name.startsWith(prefix)) await disk.remove(name);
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
  for (const name of damaged) await disk.rename(name, `${aside.name}-${name}`);
  return names.filter((name) => !damaged.includes(name));
}
