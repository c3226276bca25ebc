/** Finds out which machine this process runs on, what has started it, and which file system has a directory. */
import { createHash } from "node:crypto";
import { stat } from "node:fs/promises";
import process from "node:process";
import type { Deployment, MachineFacts } from "../runtime.ts";
import { readIfAllowed, type ReadText } from "./memory_limit.ts";

let known: MachineFacts | undefined;

export function machine(): MachineFacts {
  // Deno would stop a running node to ask for permissions.
  return known ??= "deno" in process.versions ? {} : machineFrom(readIfAllowed, process.env);
}

export function machineFrom(
  read: ReadText,
  variables: Readonly<Record<string, string | undefined>>,
): MachineFacts {
  const boot = read("/proc/sys/kernel/random/boot_id");
  // The name of the generated unit, and a pair of variables of the generated image.
  const deployment: Deployment | undefined =
    /\/carillon@[^/]+\.service$/m.test(read("/proc/self/cgroup") ?? "")
      ? "systemd"
      : variables["CARILLON_NODE_WHEN_REMOVED"] === "wait" && variables["CARILLON_CONFIG"]
      ? "container"
      : undefined;
  return {
    ...boot && { id: createHash("sha256").update(boot).digest("hex").slice(0, 12) },
    ...deployment && { deployment },
  };
}

/** See `DiskSpace.volume`. */
export function volumeOf(path: string): Promise<string | undefined> {
  return stat(path).then(({ dev }) => `${machine().id ?? ""}:${dev}`, () => undefined);
}

/** Whether a type of Linux's statfs(2) is tmpfs, ramfs, or the overlay of a container. */
export function isVolatile(type: number): boolean {
  return [0x01021994, 0x858458f6, 0x794c7630].includes(type >>> 0);
}
