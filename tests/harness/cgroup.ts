/** Memory cgroups for the processes of a test. They are children of the test's own, so its limits still apply. */
import { existsSync, mkdirSync, readFileSync, rmdirSync, writeFileSync } from "node:fs";
import { join } from "node:path";

export interface Cgroup extends Disposable {
  /** The command, run in this cgroup. */
  wrap(command: readonly string[]): string[];
}

/** Null if the machine does not allow it. Dispose of it after its processes have exited. `under`: another parent. */
export function limitedCgroup(bytes: number, under?: string): Cgroup | null {
  const own = existsSync("/proc/self/cgroup") ? readFileSync("/proc/self/cgroup", "latin1") : "";
  const [v1, v2] = [/^\d+:memory:(.*)$/m, /^0::(.*)$/m].map((pattern) => pattern.exec(own)?.[1]);
  if (v1 === undefined && v2 === undefined) return null;
  const parent = v1 === undefined ? join("/sys/fs/cgroup", v2!) : join("/sys/fs/cgroup/memory", v1);
  const directory = join(under ?? parent, `carillon-test-${crypto.randomUUID()}`);
  try {
    mkdirSync(directory);
  } catch {
    return null;
  }
  try {
    // The file is absent unless the parent delegates the memory controller.
    const file = join(directory, v1 === undefined ? "memory.max" : "memory.limit_in_bytes");
    writeFileSync(file, String(bytes), { flag: "r+" });
    const swap = join(directory, v1 === undefined ? "memory.swap.max" : "memory.swappiness");
    if (existsSync(swap)) writeFileSync(swap, "0");
  } catch {
    rmdirSync(directory);
    return null;
  }
  return {
    wrap: (
      command,
    ) => ["sh", "-c", 'echo $$ > "$0" && exec "$@"', join(directory, "cgroup.procs"), ...command],
    [Symbol.dispose]: () => rmdirSync(directory),
  };
}
