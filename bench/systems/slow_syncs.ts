/** Makes the disk of some servers as slow as the paper's, by delaying their syncs and nothing else. */
import { readFileSync, writeFileSync } from "node:fs";
import { compilePreload } from "./preload.ts";

/** About one rotation of the paper's disks, at 7 200 rpm. */
export const syncDelayMs = 8;

export interface SlowSyncs {
  /** The environment variables for the servers. Go's runtime takes the signal that this needs, and crashes. */
  readonly env: Readonly<Record<string, string>>;
  /** Sets the delay of each further sync, which is 0 at first. */
  delay(ms: number): void;
  /** The syncs of all these servers so far. */
  count(): number;
}

/** Compiles the library into a new directory below `parent`, which the caller removes. */
export async function slowSyncs(parent: string): Promise<SlowSyncs> {
  const { library, shared } = await compilePreload("slow_syncs", parent, "delay syncs");
  // The delay in microseconds, and the count.
  writeFileSync(shared, new Uint32Array(2));
  return {
    env: { LD_PRELOAD: library, SLOW_SYNCS: shared },
    delay: (ms) => writeFileSync(shared, Uint32Array.of(ms * 1_000), { flag: "r+" }),
    count: () => readFileSync(shared).readUInt32LE(4),
  };
}

/** A write that waits for a sync cannot be faster than the delay, so a lower median means that its syncs escaped it. */
export function checkDelayed(system: string, p50Ms: number): void {
  if (p50Ms >= syncDelayMs) return;
  throw new Error(
    `Cannot delay the syncs of ${system} by ${syncDelayMs} ms: its median write took ${p50Ms} ms. ` +
      "Add the system call with which it syncs to bench/programs/slow_syncs.c",
  );
}
