/** Backups in the simulator: the bytes of a file, and their parsed content. */
import { parsePosition } from "../../../core/position.ts";
import { BlockWriter } from "../../../edge/backups/file/blocks.ts";
import {
  type Head,
  readBackup,
  type SavedConsumer,
  type SavedEntry,
  type SavedLog,
  type SavedRecord,
  writeBackup,
} from "../../../edge/backups/file/content.ts";
import { joinParts } from "../../../edge/backups/restore/parts.ts";
import type { BackupOptions } from "../../../services/backup/backup.ts";
import { timeOfMajor } from "../../../services/machines/log/time.ts";
import type { Services } from "../../../services/services.ts";

const partsLeadMs = 300;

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

/** Takes one part for each group, shortly after the present position, and joins them into one file. */
export async function saveInParts(
  services: Services,
  options: BackupOptions,
): Promise<BackupFile> {
  const present = await services.backup(options);
  present.close();
  const { groups } = present;
  const at = timeOfMajor(parsePosition(present.position)!.major) + partsLeadMs;
  const results = await Promise.allSettled(
    groups.map((group) => save(services, { ...options, groups: [group], at })),
  );
  const parts = results.map((result) => {
    if (result.status === "rejected") throw result.reason;
    return { name: "a part", open: () => chunksOf(result.value) };
  });
  const joined = await joinParts(parts);
  // A group has been added meanwhile.
  if (joined.head.groups.length !== present.groups.length) return await save(services, options);
  const writer = new BlockWriter(joined.head.missing !== undefined);
  return await Array.fromAsync(
    joined.sections(),
    ({ kind, content }) => writer.block(kind, [content].flat()),
  );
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
