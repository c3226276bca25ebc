/** A directory as a destination. Several nodes may share it, as a network mount. */
import { CarillonError } from "../../../core/errors.ts";
import { makeDirectoryDurably, namesIn, removeEntry, sizeOfFile } from "../../runtime/directories.ts";
import { fileChunks, newFile } from "../../runtime/large_files.ts";
import { type Mount, mountOf } from "../../runtime/mounts.ts";
import { directoryOf, joinPath } from "../../runtime/system.ts";
import { describeSystemError, isDiskFull } from "../../runtime/system_errors.ts";
import type { Chunks, Destination } from "./destination.ts";

const sandboxHint =
  "; under systemd, the directory must exist when the node starts, and be among the unit's ReadWritePaths";

/** The last call to the file system, of all directories. */
let last: Promise<unknown> = Promise.resolve();

/** A call to a hung network mount blocks a thread of the small pool that writes the journal, so only one runs at a time. */
function inTurn<T>(call: () => Promise<T>): Promise<T> {
  const result = last.then(call);
  last = result.then(() => {}, () => {});
  return result;
}

export class Directory implements Destination {
  readonly name: string;

  constructor(path: string) {
    this.name = path;
  }

  list(folder: string): Promise<string[]> {
    return this.#at("list", folder, (path) => inTurn(() => namesIn(path)));
  }

  async *read(file: string): AsyncGenerator<Uint8Array> {
    const path = joinPath(this.name, file);
    const chunks = fileChunks(path);
    const take = (): Promise<IteratorResult<Uint8Array>> => inTurn(() => chunks.next());
    try {
      for (let next = await take(); !next.done; next = await take()) yield next.value;
    } catch (error) {
      throw failure("read", path, error);
    } finally {
      await inTurn(() => chunks.return(undefined));
    }
  }

  size(file: string): Promise<number | null> {
    return this.#at("read", file, (path) => inTurn(() => sizeOfFile(path)));
  }

  write(file: string, chunks: Chunks): Promise<void> {
    return this.#at("write", file, async (path) => {
      await inTurn(() => makeDirectoryDurably(directoryOf(path)));
      const written = await inTurn(() => newFile(path));
      try {
        for await (const chunk of chunks) await inTurn(() => written.write(chunk));
        await inTurn(written.finish);
      } finally {
        await inTurn(written.discard);
      }
    });
  }

  remove(name: string): Promise<void> {
    return this.#at("remove", name, (path) => inTurn(() => removeEntry(path)));
  }

  warnings(): Promise<string[]> {
    return Promise.resolve([]);
  }

  /** Throws `config` if its files would not outlast `data`, the node's data directory. */
  async checkLasts(data: string | undefined): Promise<void> {
    const mount = await inTurn(() => mountOf(this.name));
    const why = mount && whyDiscarded(mount, data === undefined ? null : await mountOf(data));
    if (why === null) return;
    throw new CarillonError(
      "config",
      `Cannot use "${this.name}": it ${why}; set backup.to to storage that outlasts the machine`,
    );
  }

  close(): Promise<void> {
    return Promise.resolve();
  }

  async #at<T>(verb: string, name: string, act: (path: string) => Promise<T>): Promise<T> {
    const path = joinPath(this.name, name);
    try {
      return await act(path);
    } catch (error) {
      throw failure(verb, path, error);
    }
  }
}

const inMemory = "is in memory, so a reboot deletes the backups";
/** By the type of the file system. */
const volatile: Readonly<Record<string, string>> = {
  tmpfs: inMemory,
  ramfs: inMemory,
  overlay: "is not on a volume, so the backups are deleted with the container",
};

/** Null if the files on this mount last. `data`: the mount of the node's own data. */
export function whyDiscarded({ root, type }: Mount, data: Mount | null): string | null {
  if (root.includes("/systemd-private-")) {
    return "is in the unit's PrivateTmp, so systemd deletes the backups whenever the node stops";
  }
  // A node whose own data does not last is only a trial.
  return data === null || data.type in volatile ? null : volatile[type] ?? null;
}

function failure(verb: string, path: string, cause: unknown): CarillonError {
  if (cause instanceof CarillonError) return cause;
  const { code: reason = "" } = cause as { readonly code?: string };
  const isAbsent = ["ENOENT", "ENOTDIR"].includes(reason);
  const code = isDiskFull(cause) ? "disk-full" : isAbsent ? "not-found" : "config";
  const hint = reason === "EROFS" ? sandboxHint : "";
  return new CarillonError(code, `Cannot ${verb} "${path}": ${describeSystemError(cause)}${hint}`, { cause });
}
