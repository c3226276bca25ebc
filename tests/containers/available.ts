/** Whether this machine can run a real Docker engine and kubelet. If not, stand-ins take their place. */
import { join } from "node:path";
import { replacedBy, type Test } from "../harness/prerequisite.ts";

export const engineScript: string = join(import.meta.dir, "engine.sh");

/** Null if nothing is missing. */
export const missingForEngine: string | null = process.platform === "linux" ? check() : "Linux";

/** Registers a test with stand-ins, which runs only where the engine cannot. */
export function unlessEngine(register: Test): Test {
  return missingForEngine === null ? replacedBy("tests/containers") : register;
}

function check(): string | null {
  const { exitCode, stdout, stderr } = Bun.spawnSync(["bash", engineScript, "check"]);
  if (exitCode === 0) return null;
  if (stdout.length === 0) throw new Error(`Cannot check for the engine: ${stderr}`);
  return stdout.toString().trim();
}
