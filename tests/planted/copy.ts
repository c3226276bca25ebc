/** Runs a command again in the copy of the checkout that has the planted bugs. */
import { join } from "node:path";
import process from "node:process";
import { rerun } from "../harness/rerun.ts";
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
  return await rerun(join(folder, script), { [switchVariable]: rule });
}
