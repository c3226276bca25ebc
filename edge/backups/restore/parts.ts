/**
 * Reads the parts of a backup as one. Each part has some groups at the same position. Data that was moving between two
 * parts is in both, and only their union tells which copy is valid.
 */
import { CarillonError } from "../../../core/errors.ts";
import { KeyHashes } from "../../../services/backup/key_hashes.ts";
import type { LogCopy } from "../../../services/backup/logs.ts";
import { type Missing, unionOf } from "../../../services/backup/missing.ts";
import { binaryString } from "../../../services/memory/bytes.ts";
import { BlockWriter } from "../file/blocks.ts";
import {
  type BackupSection,
  type Head,
  readBackup,
  type SavedEntry,
  type SavedLog,
} from "../file/content.ts";
import type { Selection } from "./restore.ts";
import { findStaleKeys, type KeysFile, type StaleKeys } from "./legacy/stale_keys.ts";

export interface BackupSource {
  /** Identifies it in messages. */
  readonly name: string;
  /** Called at least twice: to verify the file, and to read it. */
  open(): AsyncIterable<Uint8Array>;
  /** A pipe, which is verified only while it is read. */
  readonly isReadOnce?: boolean;
}

export interface Joined {
  /** Its `missing` names the groups that no part has. */
  readonly head: Head;
  /** Absent for a pipe, unless `joinedFile` has written it. */
  readonly logs?: readonly Pick<SavedLog, "name" | "group" | "next">[];
  readonly isReadOnce?: true;
  /** The entries that `head` and `sections` omit because their group did not own them. Absent for a pipe. */
  readonly staleKeys?: StaleKeys;
  /** Begins with `head`. For a pipe, it may be called once. */
  sections(): AsyncIterable<BackupSection>;
}

/** What the first pass has found in a file. */
interface Survey {
  readonly source: BackupSource;
  readonly head: Head;
  readonly logs: readonly SavedLog[];
  /** The number of handed-over keys, by move. */
  readonly moves: ReadonlyMap<number, number>;
}

export type OnProgress = (name: string, bytes: number) => Promise<void>;

/** Verifies all files, except for a pipe. Throws `corrupt`, or `bad-request` if they are not parts of one backup. */
export async function joinParts(sources: readonly BackupSource[], onProgress?: OnProgress): Promise<Joined> {
  const pipe = sources.find(({ isReadOnce }) => isReadOnce);
  if (pipe !== undefined) return await fromPipe(pipe, sources.length > 1);
  const surveys: Survey[] = [];
  const keys = new KeyHashes();
  for (const source of sources) surveys.push(await survey(source, keys, onProgress));
  checkOneBackup(surveys);
  const arriving = new Set(surveys.flatMap(({ head }) => head.part?.arriving ?? []));
  const owners = logOwners(surveys);
  const sum = (count: (survey: Survey) => number): number =>
    surveys.reduce((total, one) => total + count(one), 0);
  const stale = ({ moves }: Survey): number =>
    [...moves].reduce((total, [move, keys]) => arriving.has(move) ? total : total + keys, 0);
  const newest = surveys.map(({ head }) => head)
    .reduce((a, b) => (b.layout?.version ?? 0) > (a.layout?.version ?? 0) ? b : a);
  const { part, missing: own, credentials: _, ...common } = newest;
  const missing = part === undefined ? own : missingFrom(surveys, newest, owners);
  const credentials = newest.credentials ?? surveys.find(({ head }) => head.credentials)?.head.credentials;
  const isValid = ({ move }: SavedEntry): boolean => move === undefined || arriving.has(move);
  const staleKeys = await findStaleKeys(
    surveys.map((one) => keysFile(one, isValid)),
    newest,
    keys.repeated(),
  );
  const head: Head = {
    ...common,
    ...missing && { missing },
    ...credentials && { credentials },
    ...newest.quotas === null && { quotas: surveys.find(({ head }) => head.quotas)?.head.quotas ?? null },
    keys: sum((one) => one.head.keys - stale(one)) - staleKeys.numbers.size,
    logs: owners.size,
    bytes: sum((one) => one.head.bytes),
  };
  const logs = surveys.flatMap((one) => one.logs.filter(({ name }) => owners.get(name) === one));
  const sections = (): AsyncIterable<BackupSection> => {
    let number = 0;
    return sectionsOf(head, surveys, (entry) => isValid(entry) && !staleKeys.numbers.has(number++), owners);
  };
  return { head, logs, staleKeys, sections };
}

/** One file that restores from a pipe as the verified parts would. Its head describes all of them, even with `only`. */
export async function* joinedFile(
  { head, logs, sections }: Joined,
  backup: string,
  only?: Selection,
): AsyncGenerator<Uint8Array> {
  const writer = new BlockWriter(head.missing !== undefined);
  const joined = { backup, logs: logs!.map(({ name, group, next }) => ({ name, group, next })) };
  for await (const { kind, content } of only ? selected(sections(), only) : sections()) {
    yield writer.block(kind, kind === "head" ? [{ ...content, joined } satisfies Head] : [content].flat());
  }
}

async function* selected(
  sections: AsyncIterable<BackupSection>,
  only: Selection,
): AsyncGenerator<BackupSection> {
  const totals = { keys: 0, logs: 0, records: 0, bytes: 0 };
  let hasLog = false;
  for await (let section of sections) {
    if (section.kind === "keys") {
      section = {
        ...section,
        content: section.content.filter(({ key }) => only.hasKey(key)),
      };
    }
    const { kind, content } = section;
    if (kind === "log") hasLog = only.hasLog(content);
    if (!hasLog && ["log", "records", "consumer", "jobs"].includes(kind)) continue;
    if (kind === "log") totals.logs++;
    if (kind === "keys" || kind === "records") {
      if (content.length === 0) continue;
      totals[kind] += content.length;
      for (const { bytes } of content) totals.bytes += bytes.byteLength;
    }
    yield kind === "end" ? { kind, content: totals } : section;
  }
}

function keysFile({ head, source }: Survey, isValid: (entry: SavedEntry) => boolean): KeysFile {
  return {
    head,
    async *entries() {
      for await (const { kind, content } of readBackup(source.open(), source.name)) {
        if (kind === "keys") yield content.filter(isValid);
      }
    },
  };
}

async function fromPipe({ name, open }: BackupSource, hasOthers: boolean): Promise<Joined> {
  const refuse = (): never => {
    const why = "the parts of a backup are read twice; save it as a file first";
    throw new CarillonError("bad-request", `Cannot read ${name} as a part: ${why}`);
  };
  if (hasOthers) refuse();
  const rest = readBackup(open(), name);
  const head = (await rest.next()).value.content as Head;
  if (head.part !== undefined && head.missing !== undefined) refuse();
  return {
    head,
    isReadOnce: true,
    ...head.joined && { logs: head.joined.logs },
    async *sections() {
      yield { kind: "head", content: head };
      yield* head.groups.length > 1 ? withoutDuplicates(rest, name) : rest;
    },
  };
}

/** Throws after the last key if one has come twice: only a second reading could tell which copy is valid. */
async function* withoutDuplicates(
  sections: AsyncIterable<BackupSection>,
  name: string,
): AsyncGenerator<BackupSection> {
  // Among many millions of keys, one kind of hash alone would collide.
  const [plain, salted] = [new KeyHashes(), new KeyHashes()];
  let isChecked = false;
  for await (const section of sections) {
    if (section.kind === "keys") {
      for (const key of section.content.map(({ key }) => binaryString(key))) {
        plain.add(key);
        salted.add(`+${key}`);
      }
    } else if (!isChecked) {
      isChecked = true;
      if (plain.repeated().size > 0 && salted.repeated().size > 0) {
        throw new CarillonError(
          "corrupt",
          `Cannot restore ${name} from a pipe: it has keys twice, so some may have stale values now; ` +
            "save it as a file, and restore that into an empty cluster, or with --existing replace",
        );
      }
    }
    yield section;
  }
}

async function survey(
  source: BackupSource,
  keys: KeyHashes,
  onProgress: OnProgress | undefined,
): Promise<Survey> {
  let head!: Head;
  let bytes = 0;
  const logs: SavedLog[] = [];
  const moves = new Map<number, number>();
  for await (const { kind, content } of readBackup(source.open(), source.name)) {
    if (kind === "head") head = content;
    else if (kind === "log") logs.push(content);
    else if (kind === "keys") {
      for (const { key } of content) keys.add(binaryString(key));
      for (const { move } of content) if (move !== undefined) moves.set(move, (moves.get(move) ?? 0) + 1);
    }
    if (kind === "keys" || kind === "records") { for (const item of content) bytes += item.bytes.byteLength; }
    await onProgress?.(source.name, bytes);
  }
  return { source, head, logs, moves };
}

function checkOneBackup(surveys: readonly Survey[]): void {
  for (const [index, b] of surveys.entries()) {
    for (const a of surveys.slice(0, index)) {
      const why = mismatch(a.head, b.head);
      if (why === null) continue;
      const names = `${a.source.name} and ${b.source.name}`;
      throw new CarillonError("bad-request", `Cannot read ${names} as parts of one backup: ${why}`);
    }
  }
}

function mismatch(a: Head, b: Head): string | null {
  if (a.part === undefined || b.part === undefined) return "one of them is a backup of its own";
  if (a.layout?.cluster !== b.layout?.cluster) return "they are from different clusters";
  if (a.position !== b.position) return `they were made at different times, ${a.at} and ${b.at}`;
  const shared = a.part.groups.find((name) => b.part!.groups.includes(name));
  return shared === undefined ? null : `both have group ${shared}`;
}

/** The part that has the valid copy of each log. */
function logOwners(surveys: readonly Survey[]): ReadonlyMap<string, Survey> {
  const deleted = new Set(
    surveys.flatMap(({ head }) => head.part?.deletedLogs ?? []).map((log) => `${log.generation} ${log.name}`),
  );
  const best = new Map<string, LogCopy & { readonly owner: Survey }>();
  for (const owner of surveys) {
    for (const { name, copy = { generation: 0, moves: 0 } } of owner.logs) {
      if (deleted.has(`${copy.generation} ${name}`)) continue;
      const known = best.get(name);
      const isLater = known === undefined ||
        (copy.generation - known.generation || copy.moves - known.moves) > 0;
      if (isLater) best.set(name, { ...copy, owner });
    }
  }
  return new Map(Array.from(best, ([name, { owner }]) => [name, owner]));
}

/** Each part lists all others as missing. This is what remains of those lists. */
function missingFrom(
  surveys: readonly Survey[],
  newest: Head,
  logs: ReadonlyMap<string, Survey>,
): Missing | undefined {
  const parts = surveys.flatMap(({ head: { part, missing } }) =>
    missing ? [{ ...missing, own: part!.groups }] : []
  );
  const present = surveys.flatMap(({ head }) => head.part!.groups);
  const groups = newest.groups.filter((name) =>
    !present.includes(name) && parts.some((one) => one.groups.includes(name))
  );
  const undecided = unionOf(parts.flatMap((one) => one.undecided ?? []));
  if (groups.length === 0 && undecided === null) return undefined;
  // What a part lacks of its own groups may have moved to a missing one.
  const lacking = <T extends { readonly group: string }>(listed: (missing: Missing) => readonly T[]): T[] => {
    const all = parts.flatMap((one) =>
      listed(one).filter(({ group }) =>
        groups.includes(group) || groups.length > 0 && one.own.includes(group)
      )
    );
    return [...new Map(all.map((item) => [JSON.stringify(item), item])).values()];
  };
  return {
    groups,
    keys: lacking((one) => one.keys),
    logs: lacking((one) => one.logs).filter(({ name }) => !logs.has(name)),
    ...undecided && { undecided },
  };
}

async function* sectionsOf(
  head: Head,
  surveys: readonly Survey[],
  isValid: (entry: SavedEntry) => boolean,
  owners: ReadonlyMap<string, Survey>,
): AsyncGenerator<BackupSection> {
  const totals = { keys: head.keys, logs: head.logs, records: 0, bytes: 0 };
  const counted = <T extends { readonly bytes: Uint8Array }>(items: readonly T[]): readonly T[] => {
    for (const { bytes } of items) totals.bytes += bytes.byteLength;
    return items;
  };
  yield { kind: "head", content: head };
  for (const one of surveys) {
    const { source } = one;
    let ownsLog = false;
    for await (const section of readBackup(source.open(), source.name)) {
      const { kind, content } = section;
      if (kind === "head" && content.position !== head.position) {
        throw new CarillonError(
          "corrupt",
          `Cannot read ${source.name}: another backup has replaced it meanwhile`,
        );
      }
      if (kind === "keys") yield { kind, content: counted(content.filter(isValid)) };
      if (kind === "log") ownsLog = owners.get(content.name) === one;
      if (!ownsLog || kind === "end") continue;
      if (kind === "records") totals.records += counted(content).length;
      yield section;
    }
  }
  yield { kind: "end", content: totals };
}
