/** Copies the source tree, plants one bug in the copy, and runs programs there. */
import { spawn } from "node:child_process";
import { cpSync, mkdtempSync, readFileSync, rmSync, symlinkSync, writeFileSync } from "node:fs";
import { tmpdir } from "node:os";
import { basename, join } from "node:path";
import process from "node:process";
import { fileURLToPath } from "node:url";
import { readBug } from "./bugs.ts";
import { change } from "./patch.ts";

export const root: string = fileURLToPath(new URL("../..", import.meta.url)).replace(/\/$/, "");

/** Folders that are not copied, because no program needs them. The dependencies are linked instead. */
const left = [".git", "node_modules", "dist", "docs"];
/** The environment variable that tells a program which bug its tree has. */
const variable = "CARILLON_PLANTED";

/** Calls `act` with the folder of a copy, which is removed afterwards. */
export async function inCopy<T>(rule: string, act: (folder: string) => Promise<T>): Promise<T> {
  const { changes } = readBug(rule);
  const folder = mkdtempSync(join(tmpdir(), `carillon-${rule}-`));
  try {
    cpSync(root, folder, { recursive: true, filter: (path) => !left.includes(basename(path)) });
    symlinkSync(join(root, "node_modules"), join(folder, "node_modules"));
    for (const each of changes) {
      const file = join(folder, each.path);
      writeFileSync(file, change(readFileSync(file, "utf8"), each));
    }
    return await act(folder);
  } finally {
    rmSync(folder, { recursive: true });
  }
}

/** Runs a program until it exits. Forwards SIGINT and SIGTERM so that it can clean up. */
export async function run(
  [program, ...args]: readonly string[],
  options: { readonly output: "shown" | "returned"; readonly env?: Readonly<Record<string, string>> },
): Promise<{ readonly code: number | null; readonly output: string }> {
  const { output: wanted, env } = options;
  const child = spawn(program!, args, {
    stdio: ["ignore", wanted === "shown" ? "inherit" : "pipe", "inherit"],
    env: { ...process.env, ...env },
  });
  const signals = ["SIGINT", "SIGTERM"] as const;
  const pass = (signal: NodeJS.Signals): void => void child.kill(signal);
  for (const signal of signals) process.on(signal, pass);
  let output = "";
  child.stdout?.setEncoding("utf8").on("data", (text: string) => output += text);
  try {
    return await new Promise((resolve, reject) =>
      child.on("error", reject).on("close", (code) => resolve({ code, output }))
    );
  } finally {
    for (const signal of signals) process.off(signal, pass);
  }
}

/**
 * Implements `--planted RULE`: reruns the command in a copy with the bug, and returns its exit code. Returns null if no
 * bug was requested or this tree already has it.
 */
export async function rerunPlanted(rule: string | null, script: string): Promise<number | null> {
  if (rule === null || process.env[variable] === rule) return null;
  const { code } = await inCopy(
    rule,
    (folder) =>
      run([process.execPath, join(folder, script), ...process.argv.slice(2)], {
        output: "shown",
        env: { [variable]: rule },
      }),
  );
  return code ?? 1;
}
