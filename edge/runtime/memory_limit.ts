/** How much memory this process may use: the lowest limit of its cgroups (v1 or v2), or the machine's memory. */
import { readFileSync } from "node:fs";
import { totalmem } from "node:os";

export interface MemoryLimit {
  readonly bytes: number;
  readonly source: "container" | "machine";
}

/** Returns null for a file that cannot be read. */
export type ReadText = (path: string) => string | null;

/** Assumed where the runtime may not ask the system, such as Deno without permissions. */
const unknownMachineBytes = 16 * 2 ** 30;

export function memoryLimit(read: ReadText = readIfAllowed): MemoryLimit {
  const kibibytes = /^MemTotal: +(\d+) kB$/m.exec(read("/proc/meminfo") ?? "")?.[1];
  const machine = kibibytes === undefined ? machineBytes() : Number(kibibytes) * 1_024;
  // Without a limit, v2 has "max" and v1 a huge number.
  const container = Math.min(...limitFiles(read).map((path) => limitIn(read(path)) || Infinity));
  return container < machine
    ? { bytes: container, source: "container" }
    : { bytes: machine, source: "machine" };
}

/** In v1, `memory.stat` has the lowest limit of all ancestors, also of those that a container cannot see. */
function limitIn(text: string | null): number {
  return Number(/^hierarchical_memory_limit (\d+)$/m.exec(text ?? "")?.[1] ?? text);
}

/**
 * The limits of all ancestors apply too. A container without a cgroup namespace sees its path on the host, which does
 * not exist inside, and has its own cgroup mounted as the root.
 */
function limitFiles(read: ReadText): string[] {
  const lines = (read("/proc/self/cgroup") ?? "").matchAll(/^\d+:([^:]*):(\/.*)$/gm);
  return [...lines].flatMap(([, controllers, path]) => {
    const names = path!.split("/").filter((name) => name !== "");
    const ancestors = ["", ...names.map((_, depth) => `/${names.slice(0, depth + 1).join("/")}`)];
    if (controllers === "") {
      return ancestors.flatMap((at) => ["max", "high"].map((kind) => `/sys/fs/cgroup${at}/memory.${kind}`));
    }
    return controllers!.split(",").includes("memory")
      ? ancestors.flatMap((at) =>
        ["limit_in_bytes", "stat"].map((kind) => `/sys/fs/cgroup/memory${at}/memory.${kind}`)
      )
      : [];
  });
}

function machineBytes(): number {
  try {
    return totalmem();
  } catch {
    return unknownMachineBytes;
  }
}

export function readIfAllowed(path: string): string | null {
  try {
    return readFileSync(path, "latin1");
  } catch {
    return null;
  }
}
