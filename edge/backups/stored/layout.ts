/**
 * The layout of a destination. A backup is a folder, with a folder for each of its parts:
 *
 *     2026-01-31T120000Z-5f3a9c1e/fra/fra-1.carillon.age    the data, named after the node that wrote it
 *     2026-01-31T120000Z-5f3a9c1e/fra/part.json             the manifest; written last, so it proves the data complete
 */
import { CarillonError } from "../../../core/errors.ts";
import type { DataLoss } from "../../../services/api.ts";
import { newSha256 } from "../../runtime/digest.ts";
import { joined } from "../../util/text.ts";
import type { Destination } from "../destinations/destination.ts";
import { type Head, readBackup } from "../file/content.ts";
import { encrypted } from "./encryption.ts";

/** It is not encrypted, so that backups can be listed without the key. 0.2.0 wrote none of the optional fields. */
export interface Manifest {
  readonly format: 1;
  readonly cluster: string;
  readonly part: string;
  /** The names of all parts of the backup. */
  readonly parts: readonly string[];
  /** The name of the data file beside it. */
  readonly file: string;
  /** The size of that file. */
  readonly bytes: number;
  readonly keys: number;
  readonly logs: number;
  readonly encrypted: boolean;
  /** Some of its own data was unavailable. */
  readonly partial: boolean;
  /** Of the data file as it is stored, in hexadecimal. */
  readonly sha256?: string;
  /** The groups whose data it has. */
  readonly groups?: readonly { readonly name: string; readonly id: number }[];
  /** The losses that preceded it. Its writer may not have known those of other parts' groups yet. */
  readonly losses?: readonly DataLoss[];
  /** For a manual backup: the series of its cluster. */
  readonly series?: string;
  /** The backup that its cluster was restored from. */
  readonly restoredFrom?: string;
  /** The tokens and issuers could not be read. */
  readonly lacksCredentials?: true;
}

export interface BackupName {
  readonly atMs: number;
  /** Distinguishes a cluster from an earlier one with the same configuration. */
  readonly series: string;
}

/** The series of `backup save`, which never expires. */
export const manualSeries = "manual";
/** The only part of a backup that is not divided. */
export const wholePart = "all";

export const manifestFile: string = "part.json";
/** In the folder of a backup that retention spares: `{ losses }`, which it precedes. */
export const keptFile: string = "kept.json";

export function formatName({ atMs, series }: BackupName): string {
  return `${new Date(atMs).toISOString().replace(/:|\.\d+/g, "")}-${series}`;
}

/** Null for anything but the folder of a backup. */
export function parseName(name: string): BackupName | null {
  const [, day, hour, minute, second, series] =
    /^(\d{4}-\d\d-\d\d)T(\d\d)(\d\d)(\d\d)Z-([\da-f]{8}|manual)$/.exec(name) ?? [];
  const atMs = Date.parse(`${day}T${hour}:${minute}:${second}Z`);
  return Number.isNaN(atMs) ? null : { atMs, series: series! };
}

export interface NewPart
  extends Pick<Manifest, "cluster" | "part" | "parts" | "groups" | "losses" | "series" | "restoredFrom"> {
  readonly backup: string;
  /** Two writers of one part must not share a file. */
  readonly writer: string;
  /** Default: whether the file lacks anything. A part always lacks the other parts. */
  readonly partial?: boolean;
  /** Empty for no encryption. */
  readonly recipients: readonly string[];
}

/**
 * Verifies the backup file while it stores it, because its manifest lets older backups expire. For the same reason, a
 * partial one never replaces a whole one that another writer has stored. `check` runs before the manifest is written.
 */
export async function storePart(
  destination: Destination,
  { backup, writer, recipients, groups, ...about }: NewPart,
  chunks: AsyncIterable<Uint8Array>,
  check?: (manifest: Manifest) => Promise<void>,
): Promise<Manifest> {
  const read: Uint8Array[] = [];
  const sections = readBackup(keeping(chunks, read), "the new backup");
  const { keys, logs, bytes: aboutBytes, missing, layout, credentials } = (await sections.next()).value
    .content as Head;
  const plain = (async function* (): AsyncGenerator<Uint8Array> {
    for await (const _ of sections) yield* read.splice(0);
    yield* read;
  })();
  const isEncrypted = recipients.length > 0;
  const hash = newSha256();
  let bytes = 0;
  const counted = async function* (): AsyncGenerator<Uint8Array> {
    for await (const chunk of isEncrypted ? encrypted(plain, recipients) : plain) {
      bytes += chunk.byteLength;
      hash.update(chunk);
      yield chunk;
    }
  };
  const folder = `${backup}/${about.part}`;
  const file = `${writer}.carillon${isEncrypted ? ".age" : ""}`;
  await destination.write(`${folder}/${file}`, counted(), aboutBytes);
  const manifest: Manifest = {
    format: 1,
    partial: missing !== undefined,
    ...about,
    file,
    bytes,
    keys,
    logs,
    encrypted: isEncrypted,
    sha256: hash.digest("hex"),
    ...groups && {
      groups: groups.filter(({ name }) => !missing?.groups.includes(name)).map(({ name, id }) => ({
        name,
        id,
      })),
    },
    ...layout && !credentials && { lacksCredentials: true },
  };
  await check?.(manifest);
  const other = manifest.partial ? await readManifest(destination, backup, about.part) : null;
  if (other?.partial === false) return other;
  await destination.write(`${folder}/${manifestFile}`, [
    new TextEncoder().encode(`${JSON.stringify(manifest)}\n`),
  ]);
  return manifest;
}

async function* keeping(chunks: AsyncIterable<Uint8Array>, kept: Uint8Array[]): AsyncGenerator<Uint8Array> {
  for await (const chunk of chunks) {
    kept.push(chunk);
    yield chunk;
  }
}

/** Null if the part is not complete, or its manifest is damaged. */
export async function readManifest(
  destination: Destination,
  backup: string,
  part: string,
): Promise<Manifest | null> {
  const text = await readText(destination, `${backup}/${part}/${manifestFile}`);
  try {
    const manifest = JSON.parse(text ?? "") as Manifest;
    const isValid = manifest.format === 1 && manifest.part === part && manifest.parts.includes(part) &&
      /^\w[\w.-]*$/.test(manifest.file);
    return isValid ? manifest : null;
  } catch {
    return null;
  }
}

/** For small files. Null if there is none. */
export async function readText(destination: Destination, file: string): Promise<string | null> {
  const chunks: Uint8Array[] = [];
  try {
    for await (const chunk of destination.read(file)) chunks.push(chunk);
  } catch (error) {
    if (error instanceof CarillonError && error.code === "not-found") return null;
    throw error;
  }
  return new TextDecoder().decode(joined(chunks));
}

/** Each manifest goes first, so that an interruption leaves no part that seems complete. */
export async function removeBackup(destination: Destination, backup: string): Promise<void> {
  for (const part of await destination.list(backup)) {
    const folder = `${backup}/${part}`;
    await destination.remove(`${folder}/${manifestFile}`);
    for (const file of await destination.list(folder)) await destination.remove(`${folder}/${file}`);
    await destination.remove(folder);
  }
  await destination.remove(backup);
}
