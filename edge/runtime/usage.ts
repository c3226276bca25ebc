/** The memory and CPU time that this process uses. */
import process from "node:process";

export function residentBytes(): number {
  return process.memoryUsage.rss();
}

export function processUsage(): { readonly residentBytes: number; readonly cpuSeconds: number } {
  const { user, system } = process.cpuUsage();
  return { residentBytes: residentBytes(), cpuSeconds: (user + system) / 1e6 };
}
