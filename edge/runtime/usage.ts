/** The files, memory and CPU time of this process. */
import process from "node:process";
import type { Resources } from "../runtime.ts";
import { openFilesMax } from "./files.ts";
import { memoryLimit } from "./memory_limit.ts";

export const resources: Resources = {
  openFilesMax: openFilesMax(),
  memoryLimit,
  residentBytes: () => process.memoryUsage.rss(),
  cpuSeconds(): number {
    const { user, system } = process.cpuUsage();
    return (user + system) / 1e6;
  },
};
