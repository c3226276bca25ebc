/** Loaded before the tests of the copy. It prints the hits of each test, and ends a process that waits forever. */
import { afterEach } from "bun:test";
import { writeSync } from "node:fs";
import process from "node:process";
import { takeHits } from "./probe.ts";

const tickMs = 100;
const idleTicksMax = 200;
let testBeganMs = cpuMs();
let tickBeganMs = testBeganMs;
let idleTicks = 0;

// Bun prints the test's name and result next. Hits while a file loads count for its first test.
afterEach(() => {
  writeSync(2, `\n(hits) ${JSON.stringify({ hits: takeHits(), cpuMs: cpuMs() - testBeganMs })}\n`);
  testBeganMs = cpuMs();
  idleTicks = 0;
});

// Unlike a timeout, this spares a process on a busy machine: one that has work does some between two ticks.
setInterval(() => {
  if (cpuMs() - tickBeganMs < tickMs / 50) idleTicks++;
  tickBeganMs = cpuMs();
  if (idleTicks > idleTicksMax) process.kill(process.pid, "SIGKILL");
}, tickMs).unref();

function cpuMs(): number {
  const { user, system } = process.cpuUsage();
  return (user + system) / 1_000;
}
