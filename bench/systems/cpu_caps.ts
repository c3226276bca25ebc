/** Limits processes to a share of a core each, with cgroups v1 or v2. Nothing else of the machine's cgroups is changed. */
import { accessSync, constants, mkdirSync, readFileSync, rmdirSync, writeFileSync } from "node:fs";
import { dirname, join } from "node:path";
import process from "node:process";
import { onExit } from "./processes.ts";

/** Short, so that a throttled node still responds within its heartbeats. The kernel's least quota is 1 ms. */
const periodMicros = 20_000;
export const shareMin: number = 1_000 / periodMicros;

export interface Hierarchy {
  readonly version: 1 | 2;
  /** The cgroup of this process. */
  readonly own: string;
  /** Where cgroups with a limit can be created. */
  readonly parent: string;
}

/** Throws with advice if there is none. `proc`: the directory of this process in /proc. */
export function cpuHierarchy(proc = "/proc/self"): Hierarchy {
  const found = writableHierarchy("cpu", proc);
  if (found !== undefined) return found;
  throw new Error(
    "Cannot limit the nodes' CPU time: no cgroup with the cpu controller is writable. Nothing was measured. Run this on " +
      "Linux as root. With cgroups v2, this process's cgroup or one above it must list cpu in cgroup.subtree_control",
  );
}

export function writableHierarchy(controller: string, proc = "/proc/self"): Hierarchy | undefined {
  return hierarchies(controller, proc).find(({ parent }) => isWritable(parent));
}

function hierarchies(controller: string, proc: string): Hierarchy[] {
  const memberships = read(join(proc, "cgroup")).split("\n").map((line) => /^\d+:(.*?):(.*)$/.exec(line));
  return read(join(proc, "mounts")).split("\n").flatMap((line): Hierarchy[] => {
    const [, mount = "", type, flags = ""] = line.split(" ");
    if (type !== "cgroup2" && !(type === "cgroup" && lists(flags, controller))) return [];
    const path = memberships.find((one) =>
      one && (type === "cgroup2" ? one[1] === "" : lists(one[1]!, controller))
    )?.[2];
    if (path === undefined) return [];
    const own = join(mount, path, ".").replace(/\/$/, "");
    if (type === "cgroup") return [{ version: 1, own, parent: own }];
    // Except for the root, a cgroup that has processes cannot pass a controller on.
    for (let parent = own; parent.startsWith(mount); parent = dirname(parent)) {
      if (lists(read(join(parent, "cgroup.subtree_control")), controller)) {
        return [{ version: 2, own, parent }];
      }
    }
    return [];
  });
}

/** The processes have a cgroup each until this is disposed of. */
export class CpuCaps implements Disposable {
  readonly #hierarchy: Hierarchy;
  readonly #groups = new Map<number, string>();
  readonly #cancelCleanup = onExit(() => this.#remove());

  constructor(hierarchy: Hierarchy) {
    this.#hierarchy = hierarchy;
  }

  /** Null lifts the limit. */
  set(pids: readonly number[], share: number | null): void {
    const quota = share === null ? null : Math.round(share * periodMicros);
    const files = this.#hierarchy.version === 1
      ? { "cpu.cfs_period_us": periodMicros, "cpu.cfs_quota_us": quota ?? -1 }
      : { "cpu.max": `${quota ?? "max"} ${periodMicros}` };
    for (const pid of pids) {
      const group = this.#groups.get(pid) ?? this.#add(pid);
      for (const [name, value] of Object.entries(files)) writeFileSync(join(group, name), String(value));
    }
  }

  [Symbol.dispose](): void {
    this.#remove();
    this.#cancelCleanup();
  }

  #add(pid: number): string {
    const group = join(this.#hierarchy.parent, `carillon-bench-${process.pid}-${pid}`);
    mkdirSync(group);
    this.#groups.set(pid, group);
    writeFileSync(join(group, "cgroup.procs"), String(pid));
    return group;
  }

  /** Only an empty cgroup can be removed. */
  #remove(): void {
    for (const [pid, group] of this.#groups) {
      try {
        if (read(join(group, "cgroup.procs")) !== "") {
          writeFileSync(join(this.#hierarchy.own, "cgroup.procs"), String(pid));
        }
        rmdirSync(group);
      } catch (error) {
        console.error(`Cannot remove a cgroup: ${(error as Error).message}. Remove it with: rmdir ${group}`);
      }
    }
    this.#groups.clear();
  }
}

function lists(words: string, word: string): boolean {
  return words.split(/[\s,]/).includes(word);
}

/** Empty if there is no such file, as on other systems than Linux. */
function read(path: string): string {
  try {
    return readFileSync(path, "utf8");
  } catch (error) {
    if ((error as { code?: string }).code === "ENOENT") return "";
    throw error;
  }
}

function isWritable(path: string): boolean {
  try {
    accessSync(path, constants.W_OK);
    return true;
  } catch {
    return false;
  }
}
