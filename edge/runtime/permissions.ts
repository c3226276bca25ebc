/**
 * Permissions of a data directory: only its owner may read it, and a group that the operator has granted
 * access (`chmod 750`). Directories and journals of earlier versions may be world-readable, and are
 * tightened.
 */
import { chmod, lstat, readdir } from "node:fs/promises";
import { join } from "node:path";
import { platform } from "node:process";
import { describeSystemError } from "./system_errors.ts";

/**
 * The names of a node's files. A directory that also holds others may be shared: `--data /tmp` must not lock
 * other users out.
 */
const ownNames =
  /^((journal|checkpoint|damaged|aside|lock|unconfirmed)-.*|(superblock|identity|members|reserve|learned\.keys|node\.key|join\.token)(\..*)?)$/;

/** Files with secrets, which no group may read: a node refuses a key that others can read. */
const secrets = /^(node\.key|join\.token)(\..*)?$/;

export interface Permissions {
  /** For new files. */
  readonly fileMode: number;
  /** Log messages about what was changed, or could not be. */
  readonly notices: readonly string[];
}

export const ownerOnly: Permissions = { fileMode: 0o600, notices: [] };

export async function closeToOthers(root: string): Promise<Permissions> {
  if (platform === "win32") return ownerOnly;
  const names = await readdir(root);
  const own = names.filter((name) => ownNames.test(name));
  try {
    const { mode } = await lstat(root);
    const isOpen = (mode & 0o007) !== 0;
    const isClosedHere = isOpen && own.length === names.length;
    if (isClosedHere) await chmod(root, 0o700);
    // Group permissions count as intended only if other users have none.
    const fileMode = isOpen ? 0o600 : 0o600 | mode & 0o040;
    await Promise.all(
      own.map((name) => setMode(join(root, name), secrets.test(name) ? ownerOnly.fileMode : fileMode)),
    );
    const notice =
      `Other users of this machine could read "${root}", and no longer can; to grant a group access from the next start: chmod 750 ${
        JSON.stringify(root)
      }`;
    return { fileMode, notices: isClosedHere ? [notice] : [] };
  } catch (error) {
    const notice = `Cannot keep other users of this machine from reading "${root}": ${
      describeSystemError(error)
    }`;
    return { ...ownerOnly, notices: [notice] };
  }
}

async function setMode(path: string, fileMode: number): Promise<void> {
  // The file may be gone by now: a checkpoint that was removed, or a half-written file.
  const found = await lstat(path).catch(() => null);
  if (found?.isFile() && (found.mode & 0o777) !== fileMode) await chmod(path, fileMode);
}
