/** Finds the file system that holds a path, on Linux. */
import { readFile, realpath } from "node:fs/promises";

export interface Mount {
  readonly point: string;
  /** The directory of the file system that is mounted there. */
  readonly root: string;
  readonly type: string;
}

/** Null if the path does not exist, or the system has no list of mounts. */
export async function mountOf(path: string): Promise<Mount | null> {
  try {
    return mountIn(await readFile("/proc/self/mountinfo", "utf8"), await realpath(path));
  } catch {
    return null;
  }
}

/** `list`: in the format of proc_pid_mountinfo(5). */
export function mountIn(list: string, path: string): Mount | null {
  let found: Mount | null = null;
  for (const line of list.trim().split("\n")) {
    const fields = line.split(" ")
      .map((field) =>
        field.replace(/\\([0-7]{3})/g, (_, code: string) => String.fromCharCode(parseInt(code, 8)))
      );
    const [root = "", point = ""] = fields.slice(3);
    if (point !== "/" && !`${path}/`.startsWith(`${point}/`)) continue;
    if (found !== null && found.point.length > point.length) continue;
    found = { point, root, type: fields[fields.indexOf("-") + 1]! };
  }
  return found;
}
