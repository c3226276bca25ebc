/** The parts of a runtime that are the same on Bun, Deno and Node, because they are made of `node:` builtins. */
import { getRandomValues } from "node:crypto";
import process from "node:process";
import { crc32 } from "node:zlib";
import type { Runtime } from "../runtime.ts";
import { resolve } from "./addresses.ts";
import { newClock } from "./clock.ts";
import { cryptography } from "./cryptography.ts";
import { openFilesMax } from "./files.ts";
import { machine } from "./machine.ts";
import { memoryLimit } from "./memory_limit.ts";

export const common: Pick<
  Runtime,
  "clock" | "resources" | "serveRpc" | "resolve" | "cryptography" | "entropy" | "crc32"
> = {
  clock: newClock(),
  resources: {
    openFilesMax: openFilesMax(),
    machine,
    memoryLimit,
    residentBytes: () => process.memoryUsage.rss(),
    cpuSeconds: () => secondsOf(process.cpuUsage()),
    // Node has it from 22.19 on.
    mainThreadSeconds: "threadCpuUsage" in process ? () => secondsOf(process.threadCpuUsage()) : undefined,
  },
  serveRpc: async (address, serve) => (await import("./serve_rpc.ts")).serveRpc(address, serve),
  resolve,
  cryptography,
  entropy: () => getRandomValues(new Uint32Array(1))[0]!,
  // Bun 1.4.2 and earlier refuse an undefined seed.
  crc32: (bytes, seed) => crc32(bytes, seed ?? 0),
};

function secondsOf({ user, system }: { readonly user: number; readonly system: number }): number {
  return (user + system) / 1e6;
}
