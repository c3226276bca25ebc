/** `Disk.snapshot`: a subdirectory with the files as a crash at one moment would have left them. */
import { copyFileSync, linkSync, mkdirSync, readdirSync, rmSync } from "node:fs";
import { copyFile, open, rename, rm } from "node:fs/promises";
import { join } from "node:path";
import type { SnapshotRule } from "../runtime.ts";
import { syncDirectory } from "./directories.ts";
import { withReservedFiles } from "./files.ts";
import { syncFile } from "./sync.ts";

/** One name for all attempts, so that each removes what an interrupted one has left. */
const partName = "aside.part";

export async function snapshotDirectory(root: string, name: string, rule: SnapshotRule): Promise<void> {
  const part = join(root, partName);
  try {
    for (const [file, how] of captureFiles(root, part, rule)) {
      const path = join(part, file);
      if (how === "copy-later") {
        await copyFile(path, `${path}.tmp`);
        await rename(`${path}.tmp`, path);
      }
      const handle = await withReservedFiles(() => open(path, "r+"));
      await syncFile(handle).finally(() => handle.close());
    }
    await syncDirectory(part);
    await rename(part, join(root, name));
    await syncDirectory(root);
  } finally {
    await rm(part, { recursive: true, force: true });
  }
}

/** Blocks the event loop, so that the node begins no write, rename or deletion meanwhile. */
export function captureFiles(
  root: string,
  target: string,
  rule: SnapshotRule,
): Map<string, ReturnType<SnapshotRule>> {
  rmSync(target, { recursive: true, force: true });
  mkdirSync(target, { mode: 0o700 });
  const captured = new Map<string, ReturnType<SnapshotRule>>();
  // The second pass finds the files whose renaming was in progress.
  for (let pass = 0; pass < 2; pass++) {
    for (const file of readdirSync(root)) {
      const how = rule(file);
      if (how === "skip" || captured.has(file)) continue;
      try {
        (how === "copy" ? copyFileSync : linkOrCopy)(join(root, file), join(target, file));
        captured.set(file, how);
      } catch (error) {
        if ((error as { readonly code?: string }).code !== "ENOENT") throw error;
      }
    }
  }
  return captured;
}

/** Some file systems have no hard links. */
function linkOrCopy(source: string, target: string): void {
  try {
    linkSync(source, target);
  } catch {
    copyFileSync(source, target);
  }
}
