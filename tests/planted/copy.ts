/** Runs a command again in the copy of the checkout that has the planted bugs. */
import { join } from "node:path";
import process from "node:process";
import { allRules, readBug } from "./bugs.ts";
import { switchVariable, updateTree } from "./tree.ts";

/**
 * Implements `--planted RULE`: reruns the command with the bug, and returns its exit code. Returns null if no bug was
 * requested or this process already has it.
 */
export async function rerunPlanted(rule: string | null, script: string): Promise<number | null> {
  if (rule === null || process.env[switchVariable] === rule) return null;
  const { folder, errors } = updateTree(allRules.map(readBug));
  if (errors.has(rule)) throw new Error(errors.get(rule));
  const child = Bun.spawn([process.execPath, join(folder, script), ...process.argv.slice(2)], {
    stdio: ["ignore", "inherit", "inherit"],
    env: { ...process.env, [switchVariable]: rule },
  });
  for (const signal of ["SIGINT", "SIGTERM"] as const) process.on(signal, () => child.kill(signal));
  return await child.exited;
}
