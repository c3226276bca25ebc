/**
 * One ssh connection for each machine, which all commands of this process share: `ufw limit ssh` refuses the sixth
 * connection in 30 seconds. ssh removes its control socket when the connection is lost, and the next command opens another.
 */
import { spawnSync } from "node:child_process";
import { accessSync, constants, existsSync, mkdirSync, mkdtempSync, rmSync, writeFileSync } from "node:fs";
import { tmpdir } from "node:os";
import process from "node:process";
import type { Ran } from "./subprocess.ts";

export interface Connection {
  /** The options of `ssh` that use it. */
  readonly options: readonly string[];
  /** Put before a command that starts `ssh` itself, as `docker` does. */
  readonly prefix: readonly string[];
}

interface Shared extends Connection {
  readonly socket: string;
  /** Until when other commands wait for the one that is connecting. */
  opensBy: number;
  sessions: number;
}

const openMs = 15_000;
const pollMs = 20;
/** Below the default `MaxSessions` of sshd, 10. Beyond that, ssh silently opens a connection for each command. `docker` may use two. */
const sessionsMax = 4;
const queueMsMax = 60_000;
/** A socket's path may have 103 bytes on macOS, including our suffix and that of ssh. ssh also expands `%` and splits at spaces. */
const usableParent = /^\/[\w./-]{1,55}$/;

const byMachine = new Map<string, Promise<Shared | null>>();
const ownSockets: string[] = [];
let directory: string | undefined;

/** `run` starts a tool. Where no connection can be shared, `use` gets one without options. */
export async function withConnection(
  machine: string,
  run: (command: readonly string[]) => Promise<Ran>,
  use: (connection: Connection) => Promise<Ran>,
): Promise<Ran> {
  if (!byMachine.has(machine)) byMachine.set(machine, prepare(machine, run).catch(() => null));
  const shared = await byMachine.get(machine)!;
  if (shared === null) return await use({ options: [], prefix: [] });
  // The running commands may be streams that wait for this one.
  const queuedUntil = performance.now() + queueMsMax;
  const isFull = (): boolean => shared.sessions >= sessionsMax && performance.now() < queuedUntil;
  // Commands that begin together would each connect.
  while (isFull() || !existsSync(shared.socket) && performance.now() < shared.opensBy) {
    await new Promise((resolve) => setTimeout(resolve, pollMs));
  }
  const opens = !existsSync(shared.socket);
  if (opens) shared.opensBy = performance.now() + openMs;
  shared.sessions++;
  try {
    return await use(shared);
  } finally {
    shared.sessions--;
    if (opens) shared.opensBy = 0;
  }
}

/** Runs when the process exits. If that is killed, the connections end after an idle minute. */
export function closeConnections(): void {
  for (const socket of ownSockets.splice(0).filter((path) => existsSync(path))) {
    spawnSync("ssh", ["-F", "/dev/null", "-S", socket, "-O", "exit", "unused"], { timeout: 2_000 });
  }
  if (directory !== undefined) rmSync(directory, { recursive: true, force: true });
  directory = undefined;
  byMachine.clear();
  process.off("exit", closeConnections);
}

async function prepare(
  machine: string,
  run: (command: readonly string[]) => Promise<Ran>,
): Promise<Shared | null> {
  if (process.platform === "win32") return null;
  // The operator's own connection may have needed a second factor, which we could not give.
  const configured = /^controlpath (?!none$)(.+)$/m.exec((await run(["ssh", "-G", machine])).stdout)?.[1];
  if (directory === undefined) {
    directory = mkdtempSync(`${usableParent.test(tmpdir()) ? tmpdir() : "/tmp"}/carillon-ssh-`);
    process.on("exit", closeConnections);
  }
  const folder = `${directory}/${ownSockets.length}`;
  const socket = `${folder}/s`;
  ownSockets.push(socket);
  const options = [
    ...["ControlMaster=auto", "ControlPersist=60", "ServerAliveInterval=10"],
    ...configured === undefined ? [`ControlPath=${socket}`] : [],
  ].flatMap((option) => ["-o", option]);
  mkdirSync(folder);
  return {
    socket: configured ?? socket,
    options,
    prefix: wrapperIn(folder, options),
    opensBy: 0,
    sessions: 0,
  };
}

function wrapperIn(folder: string, options: readonly string[]): string[] {
  const script = `#!/bin/sh\nPATH=$PATH_WITH_SSH\nexec ssh ${options.join(" ")} "$@"\n`;
  writeFileSync(`${folder}/ssh`, script, { mode: 0o700 });
  try {
    accessSync(`${folder}/ssh`, constants.X_OK);
  } catch {
    // The file system forbids executables.
    return [];
  }
  return ["sh", "-c", `export PATH_WITH_SSH="$PATH" PATH="${folder}:$PATH"; exec "$@"`, "sh"];
}
