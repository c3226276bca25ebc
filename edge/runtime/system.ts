/**
 * Operating system access for commands: arguments, files, the terminal, signals and child processes. It uses
 * `node:` builtins that Bun, Deno and Node all have. Only the CLI, the build and key files use it, never a
 * hot path.
 */
import { spawn } from "node:child_process";
import { createSocket } from "node:dgram";
import { closeSync, existsSync, openSync, readFileSync } from "node:fs";
import {
  appendFile,
  chmod,
  mkdir,
  mkdtemp,
  open,
  readFile,
  rename,
  rm,
  stat,
  writeFile,
} from "node:fs/promises";
import { createServer } from "node:net";
import { hostname, tmpdir } from "node:os";
import { dirname, isAbsolute, join, resolve } from "node:path";
import process from "node:process";
import { isatty } from "node:tty";
import { decodeText } from "../util/text.ts";
import { syncDirectory } from "./directories.ts";
import { machine } from "./machine.ts";
import { isReadOnce, othersMayUse, pipedBytes } from "./pipes.ts";
import { syncFile } from "./sync.ts";

export const environment: Readonly<Record<string, string | undefined>> = process.env;

export const processId: number = process.pid;

export function commandArguments(): readonly string[] {
  return process.argv.slice(2);
}

export function hostName(): string {
  return hostname();
}

/** Milliseconds since this process was started. */
export function sinceStartMs(): number {
  return performance.now();
}

export function exit(code: number): never {
  process.exit(code);
}

// ── Terminal ───────────────────────────────────────────────────────────────────────────────────────────────

export function isTerminal(stream: "stdin" | "stdout" | "stderr"): boolean {
  return process[stream].isTTY === true;
}

export function columns(): number {
  return process.stdout.columns || 100;
}

/** Standard input, piece by piece. */
export async function* inputChunks(): AsyncIterable<Uint8Array> {
  for await (const chunk of process.stdin) {
    yield typeof chunk === "string" ? new TextEncoder().encode(chunk) : chunk;
  }
}

/** Single key presses, until the returned function is called. Only on a terminal. */
export function onKey(callback: (key: string) => void): () => void {
  const listen = (bytes: Uint8Array): void => callback(new TextDecoder().decode(bytes));
  process.stdin.setRawMode(true);
  process.stdin.resume();
  process.stdin.on("data", listen);
  return () => {
    process.stdin.off("data", listen);
    process.stdin.setRawMode(false);
    process.stdin.pause();
  };
}

/**
 * Calls back when standard input ends. That tells a child process that its parent has
 * ended, even if it was killed.
 */
export function onInputEnd(callback: () => void): void {
  process.stdin.on("end", callback);
  process.stdin.on("error", callback);
  process.stdin.resume();
}

/** Calls back on an interrupt (Ctrl-C) and on SIGTERM (`kill`), until the returned function is called. */
export function onSignals(callback: (signal: "SIGINT" | "SIGTERM") => void): () => void {
  const interrupt = (): void => callback("SIGINT");
  const terminate = (): void => callback("SIGTERM");
  process.on("SIGINT", interrupt);
  process.on("SIGTERM", terminate);
  return () => {
    process.off("SIGINT", interrupt);
    process.off("SIGTERM", terminate);
  };
}

/**
 * Calls back on SIGHUP, until the returned function is called. The signal asks a program to read its
 * configuration again, but it also comes when the program's terminal is closed.
 */
export function onHangup(callback: (terminalClosed: boolean) => void): () => void {
  const terminals = [0, 1, 2].filter(isatty);
  const listen = (): void => callback(!terminals.every(isatty));
  process.on("SIGHUP", listen);
  return () => void process.off("SIGHUP", listen);
}

// ── Files ──────────────────────────────────────────────────────────────────────────────────────────────────

/** Decodes text as editors and shells save it. Throws an error whose message is a clause about the encoding. */
function textOf(bytes: Uint8Array): string {
  const decoded = decodeText(bytes);
  if ("problem" in decoded) throw new Error(decoded.problem);
  return decoded.text;
}

/** Null if there is no such file; anything else that goes wrong throws. */
export async function readTextIfThere(path: string): Promise<string | null> {
  try {
    return textOf(pipedBytes(path) ?? await readFile(path));
  } catch (error) {
    if ((error as { code?: string }).code === "ENOENT") return null;
    throw error;
  }
}

/** A text that changes when the file is written, replaced or removed. */
export async function fileMark(path: string): Promise<string> {
  const found = await stat(path, { bigint: true }).catch(() => null);
  return found === null ? "" : [found.mtimeNs, found.ctimeNs, found.size, found.ino].join();
}

export function readTextNow(path: string): string {
  return textOf(pipedBytes(path) ?? readFileSync(path));
}

/**
 * The text of a file, and its group and other permissions (`0o077` of its mode; null where the system has no
 * modes). Null if there is no such file.
 */
export async function readPrivateText(
  path: string,
): Promise<{ readonly text: string; readonly othersMay: number | null } | null> {
  const piped = pipedBytes(path);
  if (piped !== null) return { text: textOf(piped), othersMay: othersMayUse(path) };
  const file = await open(path, "r").catch((error: { code?: string }): null => {
    if (error.code === "ENOENT") return null;
    throw error;
  });
  if (file === null) return null;
  try {
    const { mode } = await file.stat();
    // A kubelet that applies fsGroup again does this to every file, also while the pod runs.
    const isUndone = (mode & 0o777) === 0o660 && machine().deployment === "container" &&
      await file.chmod(0o600).then(() => true, () => false);
    return {
      text: textOf(await file.readFile()),
      othersMay: process.platform === "win32" ? null : isUndone ? 0 : mode & 0o077,
    };
  } finally {
    await file.close();
  }
}

/**
 * Creates a file durably, for its owner alone. If there is one of that name, returns
 * false and writes nothing.
 */
export async function createPrivateText(path: string, text: string): Promise<boolean> {
  const file = await open(path, "wx", 0o600).catch((error: { code?: string }): null => {
    if (error.code === "EEXIST") return null;
    throw error;
  });
  if (file === null) return false;
  try {
    await file.writeFile(text);
    await syncFile(file);
  } finally {
    await file.close();
  }
  await syncDirectory(dirname(path));
  return true;
}

/** Replaces a file durably, for its owner alone. It always holds either the old text or the new. */
export async function replacePrivateText(path: string, text: string): Promise<void> {
  if (isReadOnce(path)) throw new Error("it is a pipe; name a file");
  // A process that ended half-way may have left this file. It holds nothing that is needed.
  await rm(`${path}.new`, { force: true });
  await createPrivateText(`${path}.new`, text);
  await rename(`${path}.new`, path);
  await syncDirectory(dirname(path));
}

/** Lets every user read the file. */
export function makeReadable(path: string): Promise<void> {
  return chmod(path, 0o644);
}

export function readBytes(path: string): Promise<Uint8Array> {
  return readFile(path);
}

export async function writeText(path: string, text: string, mode: number = 0o644): Promise<void> {
  await writeFile(path, text, { mode });
}

export async function appendText(path: string, text: string): Promise<void> {
  await appendFile(path, text);
}

export async function makeDirectory(path: string): Promise<void> {
  await mkdir(path, { recursive: true });
}

export function temporaryDirectory(prefix: string): Promise<string> {
  return mkdtemp(join(tmpdir(), prefix));
}

export async function removeTree(path: string): Promise<void> {
  await rm(path, { recursive: true, force: true });
}

export async function isDirectory(path: string): Promise<boolean> {
  return await stat(path).then((found) => found.isDirectory(), () => false);
}

export async function isThere(path: string): Promise<boolean> {
  return await stat(path).then(() => true, () => false);
}

/** Whether this user may not look at the path. `isThere` is false then, although it may exist. */
export async function isForbidden(path: string): Promise<boolean> {
  return await stat(path).then(() => false, ({ code }: { code?: string }) => code === "EACCES");
}

export async function fileBytes(path: string): Promise<number> {
  return (await stat(path)).size;
}

/** The directory a path is in; `.` for a bare name. */
export function directoryOf(path: string): string {
  return dirname(path);
}

export function exists(path: string): boolean {
  return existsSync(path);
}

export function absolutePath(path: string): string {
  return resolve(path);
}

/** Resolves a path against the directory of a file. A pipe has none. */
export function besideFile(file: string, path: string): string {
  return isAbsolute(path) || dirname(file) === "." || isReadOnce(file) ? path : join(dirname(file), path);
}

/** Like `besideFile`, unless the path exists only in the working directory, where releases up to 0.5.0 looked. */
export function locateFrom(file: string, path: string): string {
  const beside = besideFile(file, path);
  return existsSync(beside) || !existsSync(path) ? beside : path;
}

export function joinPath(...parts: readonly string[]): string {
  return join(...parts);
}

// ── Processes and ports ────────────────────────────────────────────────────────────────────────────────────

export interface Child {
  readonly pid: number;
  /** Resolves to the exit code, or to the signal's name. */
  readonly exited: Promise<number | string>;
  signal(name: "SIGTERM" | "SIGKILL" | "SIGSTOP" | "SIGCONT"): void;
}

/**
 * Starts this program again with other arguments. Its output is appended to `logFile`, and its standard input
 * ends when this process does.
 */
export function spawnSelf(args: readonly string[], logFile: string): Child {
  const [program, ...before] = ownCommand();
  const log = openSync(logFile, "a");
  try {
    return childOf(spawn(program!, [...before, ...args], { stdio: ["pipe", log, log] }));
  } finally {
    closeSync(log);
  }
}

/** Runs a program to its end, with our input and output. Resolves to the exit code. */
export async function runProgram(
  program: string,
  args: readonly string[],
  directory?: string,
): Promise<number | string> {
  return await childOf(
    spawn(program, [...args], { stdio: "inherit", ...(directory === undefined ? {} : { cwd: directory }) }),
  ).exited;
}

function childOf(child: ReturnType<typeof spawn>): Child {
  const exited = new Promise<number | string>((resolve) => {
    child.once("error", (error) => resolve(error.message));
    child.once("exit", (code, signal) => resolve(signal ?? code ?? 1));
  });
  return { pid: child.pid ?? 0, exited, signal: (name) => void child.kill(name) };
}

/** The command that started this program: the binary alone, or a runtime and the script. */
export function ownCommand(): string[] {
  const script = process.argv[1] ?? "";
  // Bun keeps a compiled program's files under a root of its own.
  if (script === "" || script.startsWith("/$bunfs/") || /^[A-Z]:[\\/]~BUN[\\/]/i.test(script)) {
    return [process.execPath];
  }
  return process.versions.deno === undefined
    ? [process.execPath, script]
    : [process.execPath, "run", "-A", script];
}

/** The program that runs this one: a runtime, or the compiled binary itself. */
export const executable: string = process.execPath;

/** Whether 127.0.0.1:`port` is free now, for TCP and UDP. For port 0 the result is meaningless. */
export async function portIsFree(port: number): Promise<boolean> {
  const held = await holdPort(port);
  await held?.release();
  return held !== null;
}

/** Below the ephemeral range, whose ports any outgoing connection may take at any moment. */
const quietPorts = { first: 10_000, count: 22_000 } as const;

/**
 * The ports that `freePorts` returned recently. Their callers may not be listening yet, so they are not
 * returned again.
 */
const promised: number[] = [];
const promisedMax = 2_000;

/** Finds `count` different ports that are free now, for TCP and UDP. */
export async function freePorts(count: number): Promise<number[]> {
  // All ports are held until there are enough, so that none is found twice.
  const held: { readonly port: number; release(): Promise<void> }[] = [];
  try {
    for (let attempt = 0; held.length < count && attempt < count + 100; attempt++) {
      const wanted = quietPorts.first + Math.floor(Math.random() * quietPorts.count);
      const next = promised.includes(wanted) ? null : await holdPort(wanted);
      if (next !== null) held.push(next);
    }
    const ports = held.map(({ port }) => port);
    promised.push(...ports);
    promised.splice(0, promised.length - promisedMax);
    return ports;
  } finally {
    await Promise.all(held.map((one) => one.release()));
  }
}

/** Null if the port is taken. */
async function holdPort(wanted: number): Promise<{ readonly port: number; release(): Promise<void> } | null> {
  const server = createServer();
  const listens = await new Promise<boolean>((resolve) => {
    server.once("error", () => resolve(false));
    server.listen(wanted, "127.0.0.1", () => resolve(true));
  });
  if (!listens) return null;
  const { port } = server.address() as { port: number };
  const socket = createSocket("udp4");
  const bound = await new Promise<boolean>((resolve) => {
    socket.once("error", () => resolve(false));
    socket.bind(port, "127.0.0.1", () => resolve(true));
  });
  const release = async (): Promise<void> => {
    await Promise.all([
      new Promise<void>((resolve) => socket.close(() => resolve())),
      new Promise<void>((resolve) => server.close(() => resolve())),
    ]);
  };
  if (bound) return { port, release };
  await release();
  return null;
}
