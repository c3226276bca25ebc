/** Lists, removes and syncs directory entries: a name survives a crash only once its directory has been synced. */
import { realpathSync, statSync } from "node:fs";
import { mkdir, open, readdir, rmdir, stat, unlink } from "node:fs/promises";
import { dirname, resolve } from "node:path";
import { platform } from "node:process";
import { withReservedFiles } from "./files.ts";
import { syncFile } from "./sync.ts";

/** Directories further up may belong to another user, or be on a file system that cannot sync them. */
const notOurs = ["EACCES", "EPERM", "EINVAL", "EROFS", "ENOTSUP"];

/** Does nothing on Windows, which cannot sync directories. */
export async function syncDirectory(directory: string): Promise<void> {
  if (platform === "win32") return;
  const handle = await withReservedFiles(() => open(directory, "r"));
  try {
    await syncFile(handle);
  } finally {
    await handle.close();
  }
}

/**
 * Creates the directory if it is not there, for its owner alone, and makes the whole path to it
 * durable. This includes directories that were there before: the process that made them a moment ago
 * may not have synced them.
 */
export async function makeDirectoryDurably(path: string): Promise<void> {
  const directory = resolve(path);
  await mkdir(dirname(directory), { recursive: true });
  await mkdir(directory, { recursive: true, mode: 0o700 });
  const above: string[] = [];
  for (let at = directory; at !== dirname(at);) above.push(at = dirname(at));
  await Promise.all(above.map((one) =>
    syncDirectory(one).catch((error) => {
      if (!notOurs.includes(error.code)) throw error;
    })
  ));
}

/** Empty if there is no such directory. */
export function namesIn(directory: string): Promise<string[]> {
  return readdir(directory).catch((error) => {
    if (["ENOENT", "ENOTDIR"].includes(error.code)) return [];
    throw error;
  });
}

/** Null if there is no such file. */
export function sizeOfFile(path: string): Promise<number | null> {
  return stat(path).then((found) => found.isFile() ? found.size : null, (error) => {
    if (["ENOENT", "ENOTDIR"].includes(error.code)) return null;
    throw error;
  });
}

/** Removes a file or an empty directory, and leaves anything else. */
export async function removeEntry(path: string): Promise<void> {
  await rmdir(path).catch((error) => {
    // Windows reports a file as absent.
    if (["ENOTDIR", "ENOENT"].includes(error.code)) return unlink(path);
    throw error;
  }).catch((error) => {
    if (!["ENOENT", "ENOTDIR", "ENOTEMPTY", "EEXIST"].includes(error.code)) throw error;
  });
}

/**
 * Returns a function that names what is now at this path. The name is the same through every link, and differs for a
 * directory that was removed and made again while the old one is open. A missing directory is named by its absolute path.
 */
export function identifierOf(directory: string): () => string {
  const path = resolve(directory);
  return () => {
    try {
      return `${realpathSync(path)}\0${statSync(path, { bigint: true }).ino}`;
    } catch {
      return path;
    }
  };
}
