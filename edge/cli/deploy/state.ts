/** The files that belong to one copy of a deployment directory. */
import { replaceFile } from "../../runtime/copies.ts";
import { joinPath } from "../../runtime/system.ts";

/** It is neither in git nor in `secrets`: with either, it would reach a copy whose other half is outdated. */
export const stateDirectory = ".rollout";

/** A new folder for the files that a command replaces. */
export function replacedFolder(): string {
  return `${stateDirectory}/replaced-${new Date().toISOString().replace(/\D/g, "")}`;
}

/** Writes a file below `stateDirectory`, which git ignores even if the directory's .gitignore lacks it. */
export async function saveState(directory: string, path: string, content: Uint8Array): Promise<void> {
  await replaceFile(
    joinPath(directory, stateDirectory, ".gitignore"),
    new TextEncoder().encode("*\n"),
    0o644,
  );
  await replaceFile(joinPath(directory, path), content, 0o600);
}
