/** Bounds a folder of cached files, which other processes may use meanwhile. */
import { readdirSync, rmSync, statSync } from "node:fs";
import { join } from "node:path";

/** Deletes all but the `count` files that were written last. */
export function keepNewest(folder: string, count: number): void {
  const writtenAt = (file: string): number => statSync(file, { throwIfNoEntry: false })?.mtimeMs ?? 0;
  const files = readdirSync(folder).map((name) => join(folder, name));
  for (const file of files.sort((a, b) => writtenAt(b) - writtenAt(a)).slice(count)) {
    rmSync(file, { force: true });
  }
}
