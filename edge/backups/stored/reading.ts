/** Finds the stored backup that a restore needs, and reads it. */
import { CarillonError } from "../../../core/errors.ts";
import { errorFrom, reasonOf } from "../../../core/reasons.ts";
import { newSha256 } from "../../runtime/digest.ts";
import { joined } from "../../util/text.ts";
import type { Destination } from "../destinations/destination.ts";
import { regionMark } from "../destinations/location.ts";
import { readBackup } from "../file/content.ts";
import { type BackupSource, type Joined, joinParts, type OnProgress } from "../restore/parts.ts";
import { armourHeadBytes, isArmoured, withoutArmour } from "./armour.ts";
import { listBackups, type StoredBackup, type StoredPart } from "./catalog.ts";
import {
  checkAwaited,
  type Choice,
  choose,
  chosen,
  namingEarlier,
  neededParts,
  type Wanted,
} from "./choice.ts";
import { decrypted } from "./encryption.ts";

export interface Search extends Wanted {
  /** The advice if no backup is found. */
  readonly whereToLook?: string;
  /** False for a backup that is known to be of another cluster. It does not apply to a named one. */
  readonly considers?: (backup: StoredBackup) => boolean;
  /** The private keys. */
  readonly identities: readonly string[];
  /** The locations, for messages. */
  readonly where: string;
}

export interface FoundBackup extends Choice {
  /** Reads all of it. If it is damaged, the error names the one before. */
  verify(onProgress?: OnProgress): Promise<Joined>;
}

export const whereToLook: string = `name the location that backup.to has, including any ${regionMark}`;
/** The beginning of an encrypted file. */
const ageMark = "age-";

/** The destinations must stay open while the backup is read. */
export async function findBackup(destinations: readonly Destination[], search: Search): Promise<FoundBackup> {
  const { name = search.awaited, where, identities } = search;
  const backups = (await listBackups(destinations)).filter((backup) =>
    name !== undefined || (search.considers?.(backup) ?? true)
  );
  if (search.name === undefined) checkAwaited(backups, search);
  const candidates = backups.filter((one) => one.name === (name ?? one.name));
  if (candidates.length === 0) {
    const what = name === undefined ? "a backup" : `the backup ${name}`;
    const alike = backups.filter((one) => name && (one.name.startsWith(name) || name.includes(one.name)));
    const others = (alike.length > 0 ? alike : backups).slice(-3).map((one) => one.name).join(", ");
    const choices = others && `it has others, such as ${others}. Give --backup a whole name, or `;
    throw errorFrom("not-found", {
      kind: "no-backup",
      subject: name,
      text: `Cannot find ${what} in ${where}`,
      remark: `; ${choices}${search.whereToLook ?? whereToLook}`,
    });
  }
  const choice = name === undefined
    ? choose(await withGroups(backups, search), search, where)
    : chosen(backups, named(candidates, search), search);
  const backup = (await withGroups([choice.backup], search))[0]!;
  const needed = neededParts(backup, search);
  // The other parts matter only for what has moved since.
  const parts = backup.parts.filter((part) => needed.length === 0 || needed.includes(part) || !part.damage);
  const verify = async (onProgress?: OnProgress): Promise<Joined> => {
    const join = (parts: readonly StoredPart[]): Promise<Joined> =>
      joinParts(parts.map((part) => sourceOf(backup, part, identities)), onProgress);
    try {
      const joined = await join(parts).catch((error: unknown) => {
        const mayBeOfOthers = error instanceof CarillonError && error.code !== "cancelled" &&
          needed.length > 0 && needed.length < parts.length;
        return mayBeOfOthers ? join(needed) : Promise.reject(error);
      });
      const damage = parts.find(({ damage }) => damage)?.damage;
      if (damage === undefined) return joined;
      throw new CarillonError("corrupt", `Cannot read the backup ${backup.name}: ${damage}`);
    } catch (error) {
      const isOfBackup = error instanceof CarillonError && !error.retryable &&
        reasonOf(error)?.kind !== "needs-identity";
      throw isOfBackup ? namingEarlier(error, choice.before) : error;
    }
  };
  return { ...choice, verify };
}

/** `candidates` have the same name. */
function named(candidates: readonly StoredBackup[], { cluster }: Search): StoredBackup {
  const own = candidates.filter(({ parts }) => parts[0]?.cluster === cluster);
  const [backup, ...others] = (own.length > 0 ? own : candidates) as [StoredBackup, ...StoredBackup[]];
  if (backup.parts.length === 0) {
    throw backup.failure ?? new CarillonError(
      "corrupt",
      `Cannot read the backup ${backup.name}: its manifest is damaged; use another backup`,
    );
  }
  const { file, destination } = backup.parts[0]!;
  const other = others.flatMap(({ parts }) => parts).find((part) => part.file !== file);
  if (other === undefined) return backup;
  throw new CarillonError(
    "config",
    `Cannot choose the backup ${backup.name}: ${destination.name} and ${other.destination.name} have different ones; ` +
      "name one of these locations",
  );
}

/** Manifests of 0.2.0 do not list their groups, whose ids reveal a give-up. The first block of the file does. */
async function withGroups(
  backups: readonly StoredBackup[],
  search: Search,
): Promise<readonly StoredBackup[]> {
  if (search.groups === undefined) return backups;
  const completed: StoredBackup[] = [];
  for (const backup of backups) {
    const needed = neededParts(backup, search);
    const parts = await Promise.all(backup.parts.map(async (part): Promise<StoredPart> => {
      if (part.groups !== undefined || needed.length > 0 && !needed.includes(part)) return part;
      const { open, name } = sourceOf(backup, part, search.identities);
      try {
        for await (const { kind, content } of readBackup(open(), name)) {
          if (kind !== "head" || content.layout === undefined) break;
          const names = content.part?.groups ?? content.groups;
          return { ...part, groups: content.layout.groups.filter(({ name }) => names.includes(name)) };
        }
      } catch (error) {
        // If this backup is chosen, its verification reports the same.
        if (!(error instanceof CarillonError) || error.retryable) throw error;
      }
      return part;
    }));
    completed.push({ ...backup, parts });
  }
  return completed;
}

function sourceOf(
  backup: StoredBackup,
  { destination, part, file, sha256 }: StoredPart,
  identities: readonly string[],
): BackupSource {
  const path = `${backup.name}/${part}/${file}`;
  const name = `"${destination.name}/${path}"`;
  // The file's own checksums cannot tell that another valid file has replaced it.
  async function* checked(): AsyncGenerator<Uint8Array> {
    const hash = newSha256();
    const stored = async function* (): AsyncGenerator<Uint8Array> {
      for await (const chunk of destination.read(path)) {
        hash.update(chunk);
        yield chunk;
      }
    };
    yield* plain(stored(), identities, name);
    if (sha256 === undefined || hash.digest("hex") === sha256) return;
    throw new CarillonError(
      "corrupt",
      `Cannot read ${name}: it is damaged, since its checksum differs from its manifest's`,
    );
  }
  return { name, open: checked };
}

/** Decrypts the file if it is encrypted. */
export async function* plain(
  chunks: AsyncIterable<Uint8Array>,
  identities: readonly string[],
  name: string,
): AsyncGenerator<Uint8Array> {
  const source = chunks[Symbol.asyncIterator]();
  // A pipe may deliver the beginning in pieces.
  let head: Uint8Array = new Uint8Array();
  while (head.length < armourHeadBytes) {
    const { done, value } = await source.next();
    if (done) break;
    head = joined([head, value]);
  }
  if (head.length === 0) return;
  const all = (async function* (): AsyncGenerator<Uint8Array> {
    try {
      yield head;
      for (let next = await source.next(); !next.done; next = await source.next()) {
        yield next.value;
      }
    } finally {
      await source.return?.();
    }
  })();
  const hasArmour = isArmoured(head);
  if (!hasArmour && new TextDecoder().decode(head.subarray(0, ageMark.length)) !== ageMark) return yield* all;
  if (identities.length > 0) {
    return yield* decrypted(hasArmour ? withoutArmour(all, name) : all, identities, name);
  }
  await source.return?.();
  throw errorFrom("config", {
    kind: "needs-identity",
    action: `read ${name}`,
    text: "it is encrypted",
    remark: "; pass the file of its key as --identity",
  });
}
