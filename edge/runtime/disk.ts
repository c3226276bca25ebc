/**
 * The files of one directory. Writes and syncs run in the runtime's thread pool, so a slow disk does not
 * block the event loop.
 */
import { close, constants, open as openFile, read as readFile, write as writeFile } from "node:fs";
import { type FileHandle, open as openNow, readdir, rename, rm, stat, statfs } from "node:fs/promises";
import { join, resolve } from "node:path";
import { platform } from "node:process";
import type { Disk, DiskFile, DiskSpace, Pace } from "../runtime.ts";
import { blockBytesOf } from "./block_size.ts";
import { errorFrom } from "../../core/reasons.ts";
import { withReservedFiles } from "./files.ts";
import { lockDirectory } from "./lock.ts";
import { makeDirectoryDurably, syncDirectory } from "./directories.ts";
import { closeToOthers, ownerOnly } from "./permissions.ts";
import { isVolatile, volumeOf } from "./machine.ts";
import { snapshotDirectory } from "./snapshot.ts";
import { syncData, syncFile } from "./sync.ts";
import { describeSystemError, fullDisk } from "./system_errors.ts";

type Done = (error: Error | null) => void;

/** One step of a preallocation: small enough not to delay a concurrent sync for long. */
const stepBytes = 1 << 20;

/**
 * With these flags a completed write is durable, which takes one trip to the thread pool and one tick instead
 * of two. On systems other than Linux, the flags do not exist or do not flush the disk.
 */
const durableFlags = platform === "linux" ? constants.O_RDWR | constants.O_DSYNC : null;

/**
 * With these flags a write bypasses the page cache.
 *
 * The journal does not use them: it is also accessed through the page cache, and Linux advises against mixing both.
 */
const uncachedFlags = platform === "linux" ? constants.O_RDWR | constants.O_DIRECT : null;

/**
 * Creates the directory if it is not there. Throws CarillonError `config` if it cannot. `flags`: whether the
 * runtime passes the flags for opening a file on to the system.
 */
export async function openDisk(directory: string, { flags }: { readonly flags: boolean }): Promise<Disk> {
  const root = resolve(directory);
  await makeDirectoryDurably(root).catch((error: unknown): never => {
    throw errorFrom("config", {
      kind: "unusable-directory",
      subject: root,
      action: `use "${root}" as data directory`,
      text: describeSystemError(error),
    }, {
      cause: error,
    });
  });
  const path = (file: string): string => {
    if (!/^[\w.-]+$/.test(file)) {
      throw new RangeError(`Cannot use ${JSON.stringify(file)} as a file name: it is not plain`);
    }
    return join(root, file);
  };
  const open = (file: string): Promise<DiskFile> => openFor(path(file), flags);
  let { fileMode } = ownerOnly;
  let volume: string | undefined;
  let blockBytes: Promise<number | null> | undefined;
  return {
    root,
    list: () => withReservedFiles(() => readdir(root)),
    async read(file: string, offset: number, length: number): Promise<Uint8Array> {
      const opened = await open(file);
      try {
        return await opened.read(offset, length);
      } finally {
        await opened.close();
      }
    },
    size: async (file: string) => (await stat(path(file))).size,
    async space(): Promise<DiskSpace | null> {
      const found = await statfs(root).catch(() => null);
      if (!found?.blocks) return null;
      const bytes = await (blockBytes ??= blockBytesOf(root, found));
      return bytes === null ? null : {
        freeBytes: found.bavail * bytes,
        totalBytes: found.blocks * bytes,
        volume: volume ??= await volumeOf(root),
        isVolatile: isVolatile(found.type),
      };
    },
    async preallocate(file: string, bytes: number, pace?: Pace): Promise<void> {
      const handle = await openHandle(path(file), "w", fileMode);
      try {
        const zeros = new Uint8Array(Math.min(bytes, stepBytes));
        for (let at = 0; at < bytes;) {
          const step = zeros.subarray(0, Math.min(await pace?.(at) ?? Infinity, bytes - at));
          const { bytesWritten } = await handle.write(step, 0, step.byteLength, at);
          if (bytesWritten !== step.byteLength) {
            throw fullDisk(
              `Cannot write to "${file}": the disk took ${bytesWritten} of ${step.byteLength} bytes, so it is full`,
            );
          }
          await handle.datasync();
          at += bytesWritten;
        }
        await syncFile(handle);
      } finally {
        await handle.close();
      }
      await syncDirectory(root);
    },
    open,
    async replace(file: string, bytes: Uint8Array): Promise<void> {
      const temporary = path(`${file}.tmp`);
      const handle = await openHandle(temporary, "w", fileMode);
      try {
        await handle.writeFile(bytes);
        await syncFile(handle);
      } finally {
        await handle.close();
      }
      await rename(temporary, path(file));
      await syncDirectory(root);
    },
    async remove(file: string): Promise<void> {
      await rm(path(file));
      await syncDirectory(root);
    },
    async rename(file: string, name: string): Promise<void> {
      await rename(path(file), path(name));
      await syncDirectory(root);
    },
    async place(file: string): Promise<string> {
      // The device number is omitted, because it may change on reboot.
      const inodes = await Promise.all([root, path(file)].map((name) => stat(name, { bigint: true })));
      return inodes.map(({ ino }) => ino.toString(16)).join(":");
    },
    snapshot: (name, rule) => snapshotDirectory(root, name, rule),
    lock: () => lockDirectory(root),
    async protect(): Promise<readonly string[]> {
      const permissions = await closeToOthers(root);
      fileMode = permissions.fileMode;
      return permissions.notices;
    },
  };
}

async function openFor(path: string, flags: boolean): Promise<DiskFile> {
  return newFile(await descriptorOf(path, "r+"), path, flags);
}

function descriptorOf(path: string, flags: string | number): Promise<number> {
  return withReservedFiles(() =>
    new Promise((resolve, reject) =>
      openFile(path, flags, (error, descriptor) => error ? reject(error) : resolve(descriptor))
    )
  );
}

function openHandle(path: string, flags: string, mode: number): Promise<FileHandle> {
  return withReservedFiles(() => openNow(path, flags, mode));
}

function newFile(descriptor: number, path: string, flags: boolean): DiskFile {
  const durably = flags ? durableFlags : null;
  /** Opened on first use. Null where direct I/O is not possible. */
  let uncached: Promise<number | null> | null = null;
  /** Opened when first needed: most files are never committed to. */
  let durable: Promise<number> | number | null = null;
  /** Guards against descriptor reuse: after `close`, the number may refer to another file. */
  let closed = false;
  const refuse = (): Error => new Error(`Cannot use "${path}": it has been closed`);
  const write = (to: number, bytes: Uint8Array, from: number, offset: number, done: Done): void => {
    const length = bytes.byteLength - from;
    writeFile(to, bytes, from, length, offset + from, (error, written) => {
      if (error) return done(error);
      if (written >= length) return done(null);
      // A nearly full disk first accepts a partial write, and reports the error on the next.
      if (written === 0) {
        return done(new Error(`Cannot write to "${path}": the disk took 0 of ${length} bytes`));
      }
      write(to, bytes, from + written, offset, done);
    });
  };
  const sync = (done: Done): void => syncData(descriptor, done);
  const commit = (offset: number, bytes: Uint8Array, done: Done): void => {
    if (typeof durable === "number") return write(durable, bytes, 0, offset, done);
    if (durably === null) {
      return write(descriptor, bytes, 0, offset, (error) => error ? done(error) : sync(done));
    }
    durable ??= descriptorOf(path, durably);
    durable.then((opened) => write(durable = opened, bytes, 0, offset, done), done);
  };
  const writeUncached = (offset: number, bytes: Uint8Array, done: Done): void => {
    const cached = (): void => write(descriptor, bytes, 0, offset, done);
    if (!flags || uncachedFlags === null) return cached();
    uncached ??= descriptorOf(path, uncachedFlags).catch(() => null);
    void uncached.then((opened) => {
      if (opened === null) return cached();
      // File systems differ in the memory alignment that they require, which JavaScript cannot control.
      write(opened, bytes, 0, offset, (error) => isUnaligned(error) ? cached() : done(error));
    });
  };
  const read = (
    into: Uint8Array,
    filled: number,
    offset: number,
    done: (error: Error | null, filled: number) => void,
  ): void => {
    readFile(descriptor, into, filled, into.byteLength - filled, offset + filled, (error, count) => {
      if (error) return done(error, filled);
      if (count === 0 || filled + count === into.byteLength) return done(null, filled + count);
      read(into, filled + count, offset, done);
    });
  };
  return {
    write: (offset, bytes, done) => closed ? done(refuse()) : write(descriptor, bytes, 0, offset, done),
    commit: (offset, bytes, done) => closed ? done(refuse()) : commit(offset, bytes, done),
    writeUncached: (offset, bytes, done) => closed ? done(refuse()) : writeUncached(offset, bytes, done),
    sync: (done) => closed ? done(refuse()) : sync(done),
    read: (offset, length, buffer) =>
      new Promise((resolve, reject) => {
        if (closed) return reject(refuse());
        const into = buffer !== undefined && buffer.byteLength >= length
          ? buffer.subarray(0, length)
          : new Uint8Array(length);
        read(into, 0, offset, (error, filled) => error ? reject(error) : resolve(into.subarray(0, filled)));
      }),
    async close(): Promise<void> {
      if (closed) throw refuse();
      closed = true;
      if (durable !== null) await closeOne(await durable);
      const other = await uncached;
      if (other !== null) await closeOne(other);
      await closeOne(descriptor);
    },
  };
}

function isUnaligned(error: Error | null): boolean {
  return (error as { readonly code?: string } | null)?.code === "EINVAL";
}

function closeOne(descriptor: number): Promise<void> {
  return new Promise((resolve, reject) => close(descriptor, (error) => error ? reject(error) : resolve()));
}
