/**
 * Finds the unit of the block counts of statfs(2). On Linux that is `frsize`, and `bsize` is only the preferred size of a transfer,
 * which is 256 times larger on Docker Desktop's bind mounts. Only recent runtimes expose `frsize`.
 */
import { execFile } from "node:child_process";
import { platform } from "node:process";

export interface FileSystem {
  readonly type: number;
  readonly bsize: number;
  readonly frsize?: number;
}

/** Includes virtiofs. */
const fuse = 0x65735546;
const pageBytes = 4_096;
const askMs = 5_000;

const { Deno } = globalThis as {
  readonly Deno?: { readonly permissions: { querySync(permission: object): { readonly state: string } } };
};

/** Null if it is unknown. It may start a process, so call it once for each directory. */
export async function blockBytesOf(
  path: string,
  { type, bsize, frsize }: FileSystem,
): Promise<number | null> {
  if (frsize) return frsize;
  if (platform !== "linux" || type !== fuse && bsize <= pageBytes) return bsize;
  // ZFS and NFS really count in large blocks.
  return await askStat(path).catch(() => null) ?? (type === fuse && bsize > pageBytes ? null : bsize);
}

function askStat(path: string): Promise<number | null> {
  return new Promise((resolve) => {
    // Deno would stop a running node to ask for the permission.
    if (Deno && Deno.permissions.querySync({ name: "run", command: "stat" }).state !== "granted") {
      return resolve(null);
    }
    execFile("stat", ["-f", "-c", "%S", "--", path], { timeout: askMs }, (error, stdout) => {
      resolve(error === null && Number(stdout) > 0 ? Number(stdout) : null);
    });
  });
}
