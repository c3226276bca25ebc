/**
 * One attempt to get a part into a destination. The first writer stores it. The others hold their snapshots until they
 * find the part verified, or take over.
 */
import type { NodeId } from "../../../core/ids.ts";
import type { Destination } from "../destinations/destination.ts";
import type { BackupFile } from "../file/content.ts";
import { type Manifest, manifestFile, type NewPart, readManifest, readText } from "../stored/layout.ts";
import { supersedes } from "../stored/losses.ts";
import { damaged, isDamage, storeAndRead, verifyFile, verifyListed } from "../stored/verify.ts";

export interface Attempt {
  readonly destination: Destination;
  readonly about: NewPart;
  readonly file: BackupFile;
  readonly self: NodeId;
  readonly writers: readonly NodeId[];
  readonly isFirst: boolean;
  /** A writer shows this often that it is still at work. */
  readonly beatMs: number;
  readonly signal: AbortSignal;
  readonly sleep: (ms: number, signal: AbortSignal) => Promise<void>;
  /** Whether a writer has recorded that it has verified this data file. */
  readonly isVerified: (file: string) => Promise<boolean>;
}

const silentBeatsMax = 3;

/** Returns the manifest of a part that a restore would find intact. */
export async function writePart(attempt: Attempt): Promise<Manifest> {
  const manifest = await storedAlready(attempt) ?? await beating(attempt, () => store(attempt));
  await verifyListed(attempt.destination, pathOf(attempt, manifest.file));
  return manifest;
}

async function store(attempt: Attempt): Promise<Manifest> {
  const { destination, about } = attempt;
  const { manifest: own, unreadable } = await storeAndRead(destination, about, paced(attempt));
  if (unreadable !== undefined) throw unreadable;
  const found = await readManifest(destination, about.backup, about.part);
  if (JSON.stringify(found) === JSON.stringify(own)) return found!;
  // If two write at the same time, each writes its own file, and either manifest is right.
  if (found !== null && found.file !== own.file && await isIntact(attempt, found)) return found;
  throw damaged(destination, pathOf(attempt, manifestFile), "it is not what was written");
}

/** Waits until the part is stored, or no other writer shows progress. Later writers wait longer, so that one takes over at a time. */
async function storedAlready(attempt: Attempt): Promise<Manifest | null> {
  const { destination, about, self, writers, signal } = attempt;
  let rejected = "";
  const look = async (): Promise<Manifest | null> => {
    const manifest = await readManifest(destination, about.backup, about.part);
    if (manifest === null) return null;
    if (await attempt.isVerified(manifest.file)) return manifest;
    if (JSON.stringify(manifest) !== rejected && await isIntact(attempt, manifest)) return manifest;
    rejected = JSON.stringify(manifest);
    return null;
  };
  const others = writers.filter((writer) => writer !== self);
  let found = attempt.isFirst ? null : await look();
  for (let silent = 0, seen = ""; found === null && silent < writers.indexOf(self) * silentBeatsMax;) {
    await attempt.sleep(attempt.beatMs, signal);
    signal.throwIfAborted();
    found = await look();
    if (found !== null) break;
    const beats = await Promise.all(others.map((other) => readText(destination, beatFile(attempt, other))));
    silent = beats.join("") === seen ? silent + 1 : 0;
    seen = beats.join("");
  }
  return found;
}

/** False also if this node's snapshot has data that the stored part lacks, or is of the successor of its group. */
async function isIntact(attempt: Attempt, manifest: Manifest): Promise<boolean> {
  const { destination, about: { partial, parts, cluster } } = attempt;
  if (supersedes(attempt.about, manifest)) return false;
  if (manifest.partial && !partial || manifest.cluster !== cluster || `${manifest.parts}` !== `${parts}`) {
    return false;
  }
  try {
    await verifyFile(destination, pathOf(attempt, manifest.file), manifest);
    return true;
  } catch (error) {
    if (isDamage(error)) return false;
    throw error;
  }
}

/** Rewrites a small file while `work` lasts. */
async function beating<T>(attempt: Attempt, work: () => Promise<T>): Promise<T> {
  const { destination, beatMs, sleep } = attempt;
  const file = beatFile(attempt, attempt.self);
  const done = new AbortController();
  const beats = (async (): Promise<void> => {
    let count = 0;
    while (await sleep(beatMs, done.signal), !done.signal.aborted) {
      // Without it, another writer only stores the part a second time.
      await destination.write(file, [new TextEncoder().encode(`${++count}\n`)]).catch(() => {});
    }
    if (count > 0) await destination.remove(file).catch(() => {});
  })();
  try {
    return await work();
  } finally {
    done.abort();
    await beats;
  }
}

/** A snapshot in memory is encoded and encrypted without any I/O, so requests get a turn after each block. */
async function* paced({ file, sleep, signal }: Attempt): AsyncGenerator<Uint8Array> {
  for await (const chunk of file.chunks()) {
    yield chunk;
    await sleep(0, signal);
    signal.throwIfAborted();
  }
}

function beatFile(attempt: Attempt, writer: NodeId): string {
  return pathOf(attempt, `${writer}.writing`);
}

function pathOf({ about }: Attempt, file: string): string {
  return `${about.backup}/${about.part}/${file}`;
}
