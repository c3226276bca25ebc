/** Runs a tool such as ssh or docker to its end, and collects what it prints. */
import { spawn, spawnSync } from "node:child_process";
import { createHash } from "node:crypto";
import { createReadStream } from "node:fs";
import { readdir } from "node:fs/promises";
import { hostname, networkInterfaces } from "node:os";
import process from "node:process";
import type { Writable } from "node:stream";

export interface Ran {
  /** As a shell reports it: 127 if there is no such program, and 124 after the time limit. */
  readonly code: number;
  readonly stdout: string;
  readonly stderr: string;
}

export interface RunOptions {
  readonly directory?: string;
  /** Added to this process's environment. */
  readonly variables?: Readonly<Record<string, string>>;
  readonly input?: string;
  /** Instead of `input`, and without a time limit. If it throws, the program's input ends early. */
  readonly stream?: AsyncIterable<Uint8Array> | undefined;
  /** After `input`, the program reads this process's input. It writes to this process's output, and has no time limit. */
  readonly isAttached?: boolean;
  /** Default: a minute. */
  readonly limitMs?: number;
}

/** Never throws. */
export function runTool([program, ...args]: readonly string[], options: RunOptions = {}): Promise<Ran> {
  const { directory, variables, input = "", stream, isAttached = false, limitMs = 60_000 } = options;
  return new Promise((resolve) => {
    const output = isAttached ? "inherit" : "pipe";
    const forwards = isAttached && input !== "";
    const child = spawn(program!, args, {
      cwd: directory,
      env: { ...process.env, ...variables },
      stdio: [forwards ? "pipe" : output, output, output],
    });
    let [stdout, stderr] = ["", ""];
    const end = (code: number, reason: string = ""): void => {
      clearTimeout(timer);
      if (forwards) process.stdin.destroy();
      resolve({ code, stdout, stderr: stderr + reason });
    };
    const timer = isAttached || stream !== undefined ? undefined : setTimeout(() => {
      child.kill();
      end(124, `\n${program} did not finish within ${limitMs / 1_000} s`);
    }, limitMs);
    child.stdout?.setEncoding("utf8").on("data", (text: string) => stdout += text);
    child.stderr?.setEncoding("utf8").on("data", (text: string) => stderr += text);
    child.once("error", (error) => end(127, `cannot run ${program}: ${error.message}`));
    child.once("close", (code) => end(code ?? 1));
    // A program need not read its input.
    child.stdin?.on("error", () => {});
    if (stream !== undefined) return void feed(child.stdin!, stream);
    if (!forwards) return void child.stdin?.end(input);
    child.stdin!.write(input);
    process.stdin.pipe(child.stdin!);
  });
}

async function feed(input: Writable, stream: AsyncIterable<Uint8Array>): Promise<void> {
  try {
    for await (const chunk of stream) {
      if (await new Promise((written) => input.write(chunk, written))) break;
    }
  } catch {
    // The stream's owner knows the reason.
  }
  input.end();
}

/** Whether this machine has a process with the id. */
export function isAlive(pid: number): boolean {
  try {
    return process.kill(pid, 0);
  } catch (error) {
    return (error as { code?: string }).code === "EPERM";
  }
}

let fullName: string | undefined;

/** Whether this machine has the name or address. */
export function isOwnHost(host: string): boolean {
  const addresses = Object.values(networkInterfaces()).flatMap((list) => list ?? []).map(({ address }) =>
    address
  );
  fullName ??= spawnSync("hostname", ["-f"], { encoding: "utf8", timeout: 5_000 }).stdout?.trim() ?? "";
  return ["localhost", hostname(), fullName, ...addresses].some((own) =>
    own.toLowerCase() === host.toLowerCase()
  );
}

/** The SHA-256 of a file, in hexadecimal. */
export async function fileDigest(path: string): Promise<string> {
  const hash = createHash("sha256");
  for await (const chunk of createReadStream(path)) hash.update(chunk);
  return hash.digest("hex");
}

/** The distinct matches of a global pattern in a binary file. They must be ASCII, and shorter than 64 bytes. */
export async function matchesIn(path: string, pattern: RegExp): Promise<string[]> {
  const found = new Set<string>();
  let text = "";
  for await (const chunk of createReadStream(path, { encoding: "latin1", highWaterMark: 1 << 20 })) {
    text = text.slice(-64) + chunk;
    for (const match of text.match(pattern) ?? []) found.add(match);
  }
  return [...found];
}

/** The sorted names in a directory; none if it does not exist. */
export async function namesIn(directory: string): Promise<string[]> {
  return (await readdir(directory).catch((error: { code?: string }) => {
    if (error.code === "ENOENT" || error.code === "ENOTDIR") return [];
    throw error;
  })).sort();
}
