/**
 * Data directories of simulated processes. They are real directories, so that tests can inspect, copy and damage them.
 * Each operation takes effect in one step when its virtual time has passed, and nothing is synced: these machines
 * never lose power. tests/world/disk.ts is the disk that does.
 */
import {
  closeSync,
  mkdirSync,
  openSync,
  readdirSync,
  readSync,
  renameSync,
  rmSync,
  statSync,
  truncateSync,
  writeFileSync,
  writeSync,
} from "node:fs";
import { join, resolve } from "node:path";
import { CarillonError } from "../../../core/errors.ts";
import type { Disk, DiskFile } from "../../../edge/runtime.ts";
import { directoryInUse } from "../../../edge/runtime/lock.ts";
import { captureFiles } from "../../../edge/runtime/snapshot.ts";
import { describeSystemError } from "../../../edge/runtime/system_errors.ts";
import type { Incarnation } from "../../world/machine.ts";

const ownerOnly = { mode: 0o600 };

export class Directories {
  /** The process that holds the lock of each directory. */
  readonly #locks = new Map<string, Incarnation>();

  /** The `faults.syncMinMs`, `slowMs` and `full` of the machine's disk apply. */
  open(process: Incarnation, directory: string): Disk {
    const root = resolve(directory);
    try {
      mkdirSync(root, { recursive: true, mode: 0o700 });
    } catch (cause) {
      const message = `Cannot use "${root}" as data directory: ${describeSystemError(cause)}`;
      throw new CarillonError("config", message, { cause });
    }
    const path = (file: string): string => join(root, file);
    const checkSpace = (): void => {
      if (process.machine.disk.full) {
        throw Object.assign(new Error("ENOSPC: no space left"), { code: "ENOSPC" });
      }
    };
    const grow = (file: string, bytes: Uint8Array): void => {
      checkSpace();
      writeFileSync(path(file), bytes, ownerOnly);
    };
    return {
      root,
      list: () => reading(process, () => readdirSync(root)),
      size: (file) => reading(process, () => statSync(path(file)).size),
      place: (file) =>
        reading(
          process,
          () => [root, path(file)].map((name) => statSync(name, { bigint: true }).ino.toString(16)).join(":"),
        ),
      open: (file) => reading(process, () => openFile(process, path(file))),
      async read(file, offset, length) {
        const opened = await reading(process, () => openFile(process, path(file)));
        return await opened.read(offset, length).finally(opened.close);
      },
      preallocate: (file, bytes) =>
        writing(process, () => {
          grow(file, new Uint8Array());
          truncateSync(path(file), bytes);
        }),
      replace: (file, bytes) =>
        writing(process, () => {
          grow(`${file}.tmp`, bytes);
          renameSync(path(`${file}.tmp`), path(file));
        }),
      remove: (file) => writing(process, () => rmSync(path(file))),
      rename: (file, name) => writing(process, () => renameSync(path(file), path(name))),
      snapshot: (name, rule) =>
        writing(process, () => {
          checkSpace();
          captureFiles(root, path(name), (file) => rule(file) === "skip" ? "skip" : "copy");
        }),
      lock: () =>
        reading(process, () => {
          if (this.#locks.get(root)?.alive) {
            throw directoryInUse(root);
          }
          this.#locks.set(root, process);
          return () => Promise.resolve(void this.#locks.delete(root));
        }),
    };
  }
}

function openFile(process: Incarnation, path: string): DiskFile {
  let descriptor: number | null = openSync(path, "r+");
  const opened = (): number => {
    if (descriptor === null) throw new Error(`Cannot use "${path}": it has been closed`);
    return descriptor;
  };
  const close = (): void => {
    closeSync(opened());
    descriptor = null;
    forget();
  };
  const forget = process.onEnd(close);
  const write: DiskFile["write"] = (offset, bytes, done) =>
    void writing(process, () => writeSync(opened(), bytes, 0, bytes.byteLength, offset))
      .then(() => done(null), done);
  return {
    write,
    commit: write,
    sync: (done) => void writing(process, opened).then(() => done(null), done),
    read: (offset, length, into = new Uint8Array(length)) =>
      reading(process, () => {
        const target = into.byteLength >= length ? into : new Uint8Array(length);
        return target.subarray(0, readSync(opened(), target, 0, length, offset));
      }),
    close: () => reading(process, close),
  };
}

function reading<T>(process: Incarnation, act: () => T): Promise<T> {
  return after(process, 0, act);
}

function writing<T>(process: Incarnation, act: () => T): Promise<T> {
  const { faults, slowMs } = process.machine.disk;
  return after(process, faults.syncMinMs + slowMs, act);
}

/** Never settles if the process ends first. */
function after<T>(process: Incarnation, ms: number, act: () => T): Promise<T> {
  return new Promise((resolve) => process.after(ms, () => resolve(Promise.try(act))));
}
