/**
 * Reclaims the space of dead items by copying the live items of some files into a new one. The replica selects the
 * files, and keeps accepting writes meanwhile.
 */
import { CarillonError } from "../../../core/errors.ts";
import { Reader } from "../../../services/memory/bytes.ts";
import type { Replica } from "../../../services/replica/replica.ts";
import type { DataFile } from "../../../services/machines/store/data_file.ts";
import type { DataFiles } from "../../../services/machines/store/data_files.ts";
import type { Job } from "../../../services/machines/store/compaction.ts";
import { stretch } from "./directory.ts";
import type { DataStore } from "./store.ts";

export interface CompactorOptions {
  readonly store: DataStore;
  readonly pause: () => Promise<void>;
  /** Resolves when this many more bytes may be copied. */
  readonly pace: (bytes: number) => Promise<void>;
  /** Checked before each job that writes a file. The remaining jobs wait while it returns false. */
  readonly mayWrite?: () => boolean;
}

/** Number of items moved before yielding to the event loop. */
const movedPerStep = 1_000;

/**
 * Returns whether any file was released. Stops early if the replica's state is replaced. Throws the first failure
 * after the other jobs have run.
 */
export async function compact(replica: Replica, options: CompactorOptions): Promise<boolean> {
  const { files } = replica;
  const { jobs } = files;
  const failures: unknown[] = [];
  for (const job of jobs) {
    if (replica.files !== files) break;
    const victims = job.files.map(({ file }) => file);
    const isEmpty = victims.every(({ liveBytes }) => liveBytes === 0);
    if (!isEmpty && options.mayWrite?.() === false) break;
    const release = options.store.pin(victims);
    try {
      if (isEmpty) { for (const file of victims) files.drop(file); }
      else await rewrite(replica, job, options);
    } catch (error) {
      if (error instanceof CarillonError && error.code === "closed") throw error;
      // An unreadable file is selected again later, and must not block the other jobs.
      failures.push(error);
    } finally {
      release();
    }
    // The job's files may be gone now, and their slots reused.
    files.jobs = files.jobs.filter((one) => one !== job);
  }
  if (failures.length > 0) throw failures[0];
  return jobs.some((job) => !files.jobs.includes(job));
}

async function rewrite(
  replica: Replica,
  { files: victims, redact }: Job,
  options: CompactorOptions,
): Promise<void> {
  const { store, pause, pace } = options;
  const { files } = replica;
  const places: number[] = [];
  const writer = await store.begin();
  try {
    for (const { file, dead } of victims) {
      await store.written([file]);
      const { ends } = file.stored!;
      for (let from = 0; from < file.count;) {
        const to = stretch(ends, from);
        const isNeeded = (item: number): boolean => (dead[item >>> 3]! & 1 << (item & 7)) === 0;
        const needed = Array.from({ length: to - from }, (_, index) => from + index).filter(isNeeded);
        if (needed.length > 0) {
          const items = await store.items(file, from, to, dead).catch((error) => {
            if (needed.every((item) => file.isLive(item) && !file.isRetained(item))) throw error;
            return null;
          });
          for (const item of needed) {
            const bytes = items?.[item - from] ?? await unlessDispensable(files, store, file, item);
            if (bytes === null) continue;
            writer.add(redact?.(bytes) ?? bytes);
            places.push(files.address(file, item));
          }
          if (writer.isFull) await writer.flush();
          await pace(ends[to - 1]! - (from === 0 ? 0 : ends[from - 1]!));
        }
        from = to;
      }
    }
  } catch (error) {
    await writer.discard();
    throw error;
  }
  if (places.length === 0) {
    await writer.discard();
  } else {
    const { table, release } = await store.finish(writer).catch(async (error) => {
      await writer.discard();
      throw error;
    });
    if (replica.files === files) {
      const target = files.adopt(table);
      const reader = new Reader();
      for (let item = 0; item < places.length && replica.files === files; item++) {
        replica.moved(table.head(item, reader), places[item]!, files.address(target, item));
        if (item % movedPerStep === movedPerStep - 1) await pause();
      }
    }
    release();
  }
  if (replica.files === files) { for (const { file } of victims) dropEmpty(replica, file); }
}

/** Reads one item. Null if it is damaged and at most the history needs it, which then does without. */
async function unlessDispensable(
  files: DataFiles,
  store: DataStore,
  file: DataFile,
  item: number,
): Promise<Uint8Array | null> {
  if (!file.isLive(item)) return null;
  try {
    // Erasures and a full disk wait for this, so history is not kept for a peer that may never return.
    return (await store.items(file, item, item + 1, undefined, true))[0]!;
  } catch (error) {
    if (files.giveUp(file, item, error)) return null;
    throw error;
  }
}

function dropEmpty({ files }: Replica, file: DataFile): void {
  if (file.liveBytes === 0) files.drop(file);
}
