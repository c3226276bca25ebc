/** Backups in the simulator: the bytes of a file, and their parsed content. */
import {
  type Head,
  readBackup,
  type SavedConsumer,
  type SavedEntry,
  type SavedLog,
  type SavedRecord,
  writeBackup,
} from "../../../edge/storage/backup/content.ts";
import type { BackupOptions } from "../../../services/backup/backup.ts";
import type { Services } from "../../../services/services.ts";

export type BackupFile = readonly Uint8Array[];

export interface Saved {
  readonly head: Head;
  readonly entries: ReadonlyMap<string, SavedEntry>;
  readonly logs: ReadonlyMap<
    string,
    SavedLog & { readonly records: SavedRecord[]; readonly consumers: SavedConsumer[] }
  >;
}

export const textOf = (bytes: Uint8Array): string => new TextDecoder().decode(bytes);

export async function save(services: Services, options: BackupOptions): Promise<BackupFile> {
  return await Array.fromAsync(writeBackup(await services.backup(options), ""));
}

export async function* chunksOf(file: BackupFile): AsyncGenerator<Uint8Array> {
  yield* file;
}

/** Throws `corrupt` if the numbers of keys and logs differ from those that the file declares. */
export async function read(file: BackupFile): Promise<Saved> {
  let head: Head | null = null;
  const entries = new Map<string, SavedEntry>();
  const logs: (SavedLog & { records: SavedRecord[]; consumers: SavedConsumer[] })[] = [];
  for await (const { kind, content } of readBackup(chunksOf(file), "the backup")) {
    if (kind === "head") head = content;
    else if (kind === "keys") {
      for (const entry of content) {
        if (entries.has(textOf(entry.key))) throw new Error(`The backup has ${textOf(entry.key)} twice`);
        entries.set(textOf(entry.key), entry);
      }
    } else if (kind === "log") logs.push({ ...content, records: [], consumers: [] });
    else if (kind === "records") logs.at(-1)!.records.push(...content);
    else if (kind === "consumer") logs.at(-1)!.consumers.push(content);
  }
  return { head: head!, entries, logs: new Map(logs.map((log) => [log.name, log])) };
}
