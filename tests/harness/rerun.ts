/** Hands a command over to a copy of its script. */
import process from "node:process";

/** Passes on this process's arguments and signals, and returns the exit code. */
export function rerun(script: string, env: Readonly<Record<string, string>> = {}): Promise<number> {
  const child = Bun.spawn([process.execPath, script, ...process.argv.slice(2)], {
    stdio: ["ignore", "inherit", "inherit"],
    env: { ...process.env, ...env, BUN_FEATURE_FLAG_NO_ORPHANS: "1" },
  });
  for (const signal of ["SIGINT", "SIGTERM"] as const) process.on(signal, () => child.kill(signal));
  return child.exited;
}
