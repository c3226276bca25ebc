/** Copies of a deployment's files, which may be secret or as large as the executable. */
import { Buffer } from "node:buffer";
import { createHash } from "node:crypto";
import { cp, mkdir, open, rename, rm } from "node:fs/promises";
import { dirname } from "node:path";
import { syncDirectory } from "./directories.ts";
import { syncFile } from "./sync.ts";

/** Replaces a file atomically and durably. Directories that it creates are private. */
export async function replaceFile(path: string, content: Uint8Array, mode: number): Promise<void> {
  await mkdir(dirname(path), { recursive: true, mode: 0o700 });
  await rm(`${path}.new`, { force: true });
  const file = await open(`${path}.new`, "wx", mode);
  try {
    await file.writeFile(content);
    await syncFile(file);
  } finally {
    await file.close();
  }
  await rename(`${path}.new`, path);
  await syncDirectory(dirname(path));
}

/** Follows links, so that a change of the copy never reaches the original. */
export function copyTree(source: string, target: string): Promise<void> {
  return cp(source, target, { recursive: true, dereference: true });
}

/** The SHA-256 in hexadecimal, as `sha256sum` prints it. */
export function contentDigest(content: Uint8Array): string {
  return createHash("sha256").update(content).digest("hex");
}

export function joinBase64(pieces: readonly string[]): Uint8Array {
  return Buffer.concat(pieces.map((piece) => Buffer.from(piece, "base64")));
}
