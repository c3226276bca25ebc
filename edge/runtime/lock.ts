/**
 * An exclusive lock on a directory. The lock is a bound local socket, which the kernel releases however the
 * process ends. A pid file would survive `kill -9`, and its pid could be reused.
 *
 * There are two sockets. The first is named after the directory's device and inode. On Linux such names are
 * private to a network namespace, and so to a container, so a second socket is created in the directory
 * itself, where every process sees it. The directory stays open while it is locked; otherwise it could be
 * removed, and a new one could inherit its inode and the lock. On Windows there is only the first, as a named
 * pipe.
 *
 * All runtimes must use the same kind of lock, or they would not exclude each other. Node has no `flock`.
 */
import { closeSync, fstatSync, openSync, readlinkSync, statSync } from "node:fs";
import { readdir, readFile, rm } from "node:fs/promises";
import { randomBytes } from "node:crypto";
import { connect, createServer, type Server } from "node:net";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { pid, platform } from "node:process";
import type { CarillonError } from "../../core/errors.ts";
import { errorFrom } from "../../core/reasons.ts";

const namePattern = /^lock-[0-9a-f]{16}$/;
/** Systems allow paths of 107 bytes for a socket on Linux, and 103 on others. */
const pathBytesMax = 100;
/**
 * After these errors the first socket must suffice: some file systems have no sockets, and a full disk or a
 * read-only process cannot create one. Deno reports EPERM as EACCES.
 */
const noSocket = [
  "EPERM",
  "EACCES",
  "EROFS",
  "ENOTSUP",
  "EOPNOTSUPP",
  "ENOSYS",
  "EINVAL",
  "ENOSPC",
  "EDQUOT",
];
/** The errors of a socket whose process has ended, and of one that was removed meanwhile. */
const noListener = ["ECONNREFUSED", "ENOENT"];
/** How long a holder may take to say who it is. That only improves the error. */
const holderWithinMs = 500;

/** Throws CarillonError `config` if the directory is held, by this process or another on this machine. */
export async function lockDirectory(
  directory: string,
  system: string = platform,
): Promise<() => Promise<void>> {
  // A number and not a FileHandle, which is closed when it is garbage-collected.
  const held = system === "win32" ? null : openSync(directory, "r");
  const servers: Server[] = [];
  const release = async (): Promise<void> => {
    for (const server of servers.toReversed()) await closed(server);
    if (held !== null) closeSync(held);
  };
  const isOurs = async (): Promise<boolean> => {
    const { dev, ino } = held === null
      ? statSync(directory, { bigint: true })
      : fstatSync(held, { bigint: true });
    const name = `carillon-${dev.toString(16)}-${ino.toString(16)}`;
    const server = await bindNamed(name, system);
    if (server === null) {
      throw directoryInUse(directory, await holderOf(addressOf(name, system)) === ownProcess());
    }
    servers.push(server);
    const within = held === null ? null : shortPath(directory, held);
    return within === null || await isAlone(within, servers);
  };
  try {
    if (await isOurs()) return release;
    throw directoryInUse(directory);
  } catch (error) {
    await release();
    throw error;
  }
}

/** A path to the directory that leaves room for a socket's name; null if there is none. */
function shortPath(directory: string, held: number): string | null {
  if (new TextEncoder().encode(join(directory, newName())).byteLength <= pathBytesMax) return directory;
  return platform === "linux" ? `/proc/self/fd/${held}` : null;
}

function newName(): string {
  return `lock-${randomBytes(8).toString("hex")}`;
}

/**
 * Whether no other process has a socket in the directory. Every process first listens on its own socket and
 * then looks for others, so of two that start at the same time at least one sees the other. Names that ended
 * processes have left are removed, and never used again.
 */
async function isAlone(directory: string, servers: Server[]): Promise<boolean> {
  const own = newName();
  const server = await bind(join(directory, own)).catch((error) => {
    if (noSocket.includes(error.code)) return null;
    throw error;
  });
  if (server === null) return true;
  servers.push(server);
  const names = (await readdir(directory)).filter((name) => namePattern.test(name) && name !== own);
  for (const name of names) {
    if (await answers(join(directory, name))) return false;
    await rm(join(directory, name), { force: true });
  }
  // A process that checked just before this one listened may have removed its socket as stale.
  return (await readdir(directory)).includes(own);
}

/** Null if another process has the name. */
function bindNamed(name: string, system: string): Promise<Server | null> {
  if (system === "linux") return bindAbstract(name);
  return (system === "win32" ? bind : bindInFile)(addressOf(name, system));
}

function addressOf(name: string, system: string): string {
  if (system === "linux") return `\0${name}`;
  // Node on Windows listens on no path but a pipe's. The pipe ends with its process.
  return system === "win32" ? `\\\\.\\pipe\\${name}` : join(tmpdir(), `${name}.lock`);
}

/** Linux's abstract sockets are not files, so there is nothing to clean up. Null if the name is taken. */
async function bindAbstract(name: string): Promise<Server | null> {
  const server = await bind(addressOf(name, "linux"));
  if (server === null || await holders(name) <= 1) return server;
  await closed(server);
  return null;
}

/**
 * Node before 22 pads the name with zeros and other runtimes do not, so two runtimes could each bind a
 * socket. The kernel lists both names, with the zeros printed as "@".
 */
async function holders(name: string): Promise<number> {
  const list = await readFile("/proc/net/unix", "utf8").catch(() => "");
  return list.split("\n").filter((line) =>
    line.slice(line.lastIndexOf(" ") + 1).replace(/@+$/, "") === `@${name}`
  ).length;
}

async function bindInFile(path: string): Promise<Server | null> {
  const server = await bind(path);
  if (server !== null || await answers(path)) return server;
  // Left behind by a process that was killed.
  await rm(path, { force: true });
  return await bind(path);
}

function bind(path: string): Promise<Server | null> {
  return new Promise((resolve, reject) => {
    const server = createServer((socket) =>
      socket.on("error", () => {}).write(ownProcess(), () => socket.destroy())
    );
    server.once(
      "error",
      (error: Error & { code?: string }) => error.code === "EADDRINUSE" ? resolve(null) : reject(error),
    );
    server.listen(path, () => {
      server.unref();
      resolve(server);
    });
  });
}

/** Also removes the socket's file, if it has one. */
function closed(server: Server): Promise<void> {
  return new Promise((resolve) => server.close(() => resolve()));
}

function answers(path: string): Promise<boolean> {
  return new Promise((resolve) => {
    const socket = connect(path, () => {
      socket.destroy();
      resolve(true);
    });
    // Any other error means that the process exists, but may be too busy to accept.
    socket.once(
      "error",
      (error: Error & { code?: string }) => resolve(!noListener.includes(error.code ?? "")),
    );
  });
}

/** The holder's `ownProcess`. Empty if it is busy, or of a release that sends none. */
function holderOf(address: string): Promise<string> {
  return new Promise((resolve) => {
    const end = (holder: string): void => {
      socket.destroy();
      resolve(holder);
    };
    const socket = connect(address).setTimeout(holderWithinMs).on("data", (data) => end(String(data)));
    for (const event of ["error", "close", "timeout"]) socket.on(event, () => end(""));
  });
}

/** The same in all threads. The containers of a pod share socket names, and may have equal pids. */
function ownProcess(): string {
  try {
    return `${pid} ${readlinkSync("/proc/self/ns/pid")}`;
  } catch {
    return String(pid);
  }
}

export function directoryInUse(directory: string, isOwn = false): CarillonError {
  return errorFrom("config", {
    kind: "unusable-directory",
    subject: directory,
    action: `use "${directory}"`,
    text: isOwn ? "it is already open in this process" : "another process is using it",
    ...isOwn &&
      { remark: "; threads cannot share a node, so give it the option http, and open its URL here" },
  });
}
