/**
 * Makes the allocator retain freed memory. Bun's allocator returns it to the kernel after milliseconds, and
 * then faults it in again page by page. On a virtual machine that can take a quarter of a node's CPU time.
 * It also makes the collector run sooner, since the heap's peak is what the allocator then retains.
 * Both read their settings only at startup, so the program re-executes itself.
 *
 * The minimum heap size costs a busy node with little data up to 24 MiB, and a node with a larger heap nothing.
 */
import process from "node:process";
import { commandArguments, ownCommand } from "./system.ts";

const variable = "MIMALLOC_PURGE_DELAY";
/** The same for holes between live blocks, which the allocator would scan for ten times a second. */
const betweenBlocks = "MIMALLOC_PURGE_HOLES_MIN_INTERVAL";
const delayMs = 60_000;
/** By default the heap grows to two or three times its live size before it is collected. */
const growth = "BUN_JSC_smallHeapGrowthFactor";
const collector: Readonly<Record<string, string>> = {
  [growth]: "1.3",
  // The same for machines with 16 GiB or more.
  BUN_JSC_heapGrowthMaxIncrease: "0.3",
  // A collection is a full one if less than this part of the heap is left for new objects. At the default of a third,
  // the growth above would make every second one full.
  BUN_JSC_minEdenToOldGenerationRatio: "0.15",
  // The heap may always reach this size. Otherwise a small one would be collected after every few megabytes.
  BUN_JSC_largeHeapSize: `${32 << 20}`,
};
/** The environment variables that configure the allocator. */
export const settings: Readonly<Record<string, string>> = {
  [betweenBlocks]: `${delayMs}`,
  [variable]: `${delayMs}`,
};

/** Call before anything is opened. Affects only the compiled executable, and only variables that are unset. */
export function keepFreedMemory(): void {
  const [program, ...script] = ownCommand();
  if (script.length > 0 || process.execve === undefined || process.env[growth] !== undefined) return;
  const allocator = process.env[variable] === undefined ? settings : {};
  try {
    process.execve(program!, [program!, ...commandArguments()], {
      ...allocator,
      ...collector,
      ...process.env,
    });
  } catch {
    // The executable may have been replaced. The node also works without the setting.
  }
}
