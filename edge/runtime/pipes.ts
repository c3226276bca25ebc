/**
 * Paths that are not ordinary files: `-`, named pipes, and descriptors such as /dev/stdin or the /dev/fd/63 of a shell's
 * `<(…)`. They can be read only once. Descriptors are used directly, because opening their path fails for a socket and
 * truncates or rewinds a file.
 */
import { fstatSync, read, readFileSync, readSync, type Stats, statSync, write } from "node:fs";
import process from "node:process";
import { joined } from "../util/text.ts";

const pieceBytes = 64 << 10;
/** The pause before the next try on a descriptor that its owner has made non-blocking. */
const retryMs = 5;
const standard = ["/dev/stdin", "/dev/stdout", "/dev/stderr"];
const numbered = /^\/(?:dev|proc\/self)\/fd\/(\d{1,9})$/;

export function namesDescriptor(path: string): boolean {
  return standard.includes(path) || numbered.test(path);
}

/** The descriptor that the path names; null if there is none that can be used. Deno offers only the standard three. */
export function descriptorOf(path: string): number | null {
  if (!namesDescriptor(path)) return null;
  const descriptor = standard.includes(path) ? standard.indexOf(path) : Number(numbered.exec(path)![1]);
  return statOf(descriptor) === null ? null : descriptor;
}

/** Whether the path leads to the same file, pipe or terminal as the descriptor. */
export function isOpenAs(path: string, descriptor: number): boolean {
  if (descriptorOf(path) === descriptor) return true;
  const [named, open] = [statOf(descriptorOf(path) ?? path), statOf(descriptor)];
  return named !== null && open !== null && named.ino !== 0 && named.ino === open.ino &&
    named.dev === open.dev;
}

export function isFileDescriptor(descriptor: number): boolean {
  return fstatSync(descriptor).isFile();
}

/** Whether a second read would find nothing, or wait forever. */
export function isReadOnce(path: string): boolean {
  const source = sourceOf(path);
  return typeof source === "number" || statOf(source)?.isFIFO() === true;
}

/** The group and other bits of the mode. Null for an anonymous pipe or socket, which others cannot open. */
export function othersMayUse(path: string): number | null {
  const source = sourceOf(path);
  const found = statOf(source);
  if (found === null || process.platform === "win32") return null;
  return typeof source === "number" && !found.isFile() ? null : found.mode & 0o077;
}

const contents = new Map<string | number, Uint8Array>();

/**
 * All bytes of a small input that can be read only once; null for an ordinary file. Later calls return the same bytes:
 * a node reads its configuration and secrets several times at the start, and again on every reload.
 */
export function pipedBytes(path: string): Uint8Array | null {
  const source = sourceOf(path);
  if (!contents.has(source) && isReadOnce(path)) {
    contents.set(source, typeof source === "number" ? readToEnd(source) : readFileSync(source));
  }
  return contents.get(source) ?? null;
}

export async function* descriptorChunks(descriptor: number): AsyncGenerator<Uint8Array> {
  for (;;) {
    const piece = new Uint8Array(pieceBytes);
    const count = await whenReady((done) => read(descriptor, piece, 0, pieceBytes, null, done));
    if (count === 0) return;
    yield piece.subarray(0, count);
  }
}

export async function writeDescriptor(descriptor: number, bytes: Uint8Array): Promise<void> {
  for (let at = 0; at < bytes.byteLength;) {
    at += await whenReady((done) => write(descriptor, bytes, at, bytes.byteLength - at, null, done));
  }
}

function sourceOf(path: string): string | number {
  return path === "-" ? 0 : descriptorOf(path) ?? path;
}

/** Null if `stat` fails. A later open reports the reason. */
function statOf(source: string | number): Stats | null {
  try {
    return typeof source === "number" ? fstatSync(source) : statSync(source);
  } catch {
    return null;
  }
}

function readToEnd(descriptor: number): Uint8Array {
  const pieces: Uint8Array[] = [];
  const piece = new Uint8Array(pieceBytes);
  for (;;) {
    try {
      const count = readSync(descriptor, piece, 0, pieceBytes, null);
      if (count === 0) return joined(pieces);
      pieces.push(piece.slice(0, count));
    } catch (error) {
      if (!isBusy(error)) throw error;
      Atomics.wait(new Int32Array(new SharedArrayBuffer(4)), 0, 0, retryMs);
    }
  }
}

function whenReady(call: (done: (error: Error | null, count: number) => void) => void): Promise<number> {
  return new Promise((resolve, reject) => {
    const attempt = (): void =>
      call((error, count) => {
        if (!error) resolve(count);
        else if (isBusy(error)) setTimeout(attempt, retryMs);
        else reject(error);
      });
    attempt();
  });
}

function isBusy(error: unknown): boolean {
  return (error as { readonly code?: string }).code === "EAGAIN";
}
