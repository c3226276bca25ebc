/**
 * The store's view of the disk: a write that finds the disk full is retried with the reserve, until that is
 * exhausted.
 */
import type { DiskFile } from "../../runtime.ts";
import { isDiskFull } from "../../runtime/system_errors.ts";
import type { Checkpointing } from "./checkpointing.ts";
import type { Files } from "../data/partial_file.ts";

export function reservedFiles(
  files: Files,
  node: Pick<Checkpointing, "isDiskFull" | "afterReserve" | "makeRoom">,
): Files {
  const withRoom = async (write: () => Promise<void>): Promise<void> => {
    for (let hasMore = true;;) {
      try {
        return await write();
      } catch (error) {
        if (!isDiskFull(error) || !hasMore) throw error;
        // Always retry once more, because an attempt to recreate the reserve may have taken the space briefly.
        hasMore = await node.makeRoom();
      }
    }
  };
  // A sync is never retried, because the contents of the disk are unknown after it fails.
  const repeating = (write: DiskFile["write"]): DiskFile["write"] => (offset, bytes, done) =>
    void withRoom(() =>
      new Promise((resolve, reject) => write(offset, bytes, (error) => error ? reject(error) : resolve()))
    ).then(() => done(null), done);
  return {
    list: () => files.list(),
    read: (name, offset, length) => files.read(name, offset, length),
    size: (name) => files.size(name),
    remove: (name) => files.remove(name),
    rename: (name, to) => files.rename(name, to),
    async preallocate(name, bytes) {
      await node.afterReserve();
      // Some file systems need space even for an empty file.
      await (node.isDiskFull()
        ? withRoom(() => files.preallocate(name, bytes))
        : files.preallocate(name, bytes));
    },
    async open(name) {
      const file = await files.open(name);
      return {
        write: repeating(file.write.bind(file)),
        writeUncached: repeating((file.writeUncached ?? file.write).bind(file)),
        commit: file.commit.bind(file),
        sync: file.sync.bind(file),
        read: file.read.bind(file),
        close: file.close.bind(file),
      };
    },
  };
}
