/**
 * A node's local copy of the cluster configuration, so that it can start without reaching a peer. The configuration
 * group holds the original. Each layer of key ranges is a file that never changes, and is written before the
 * document that names it. Each of these files has a second copy.
 */
import type { NodeId } from "../../../core/ids.ts";
import { errorFrom } from "../../../core/reasons.ts";
import type { Crc32 } from "../../../services/integrity/crc.ts";
import { checkedText, readCheckedText } from "../../formats/checked_text.ts";
import type { Disk } from "../../runtime.ts";
import { isIntact, jsonOf, layersOf, outlineOf, type Stored, unpack } from "../document/range_layers.ts";

const clusterFile = "cluster";
const layerPrefix = "cluster-";
const copySuffix = ".mirror";
/** Includes what an interrupted write leaves, but no file of an operator, such as a copy of `cluster`. */
const layerFile = /^cluster-\d{12}-[0-9a-f]{8}(\.mirror)?(\.tmp)?$/;

export interface Saved extends Stored {
  /** The node that owns this directory. */
  readonly self: NodeId;
}

/** Returns null if there is no file. Throws CarillonError `config` for files that this release cannot read. */
export async function readSaved(disk: Disk, crc32: Crc32): Promise<Saved | null> {
  return (await load(disk, crc32))?.saved ?? null;
}

export class ConfigFile {
  readonly #disk: Disk;
  readonly #crc32: Crc32;
  /** The files of layers in the directory, including those that a crash has left. Null until it is listed. */
  #files: Set<string> | null = null;
  #last: Promise<unknown> = Promise.resolve();

  constructor(disk: Disk, crc32: Crc32) {
    this.#disk = disk;
    this.#crc32 = crc32;
  }

  save(saved: Saved): Promise<void> {
    return this.#inTurn(() => this.#save(saved));
  }

  /** Rewrites the copies that are missing or differ. Returns those that were damaged. */
  mend(): Promise<readonly string[]> {
    return this.#inTurn(() => this.#mend());
  }

  /** Resolves when nothing is being written. */
  async idle(): Promise<void> {
    await this.#last;
  }

  #inTurn<T>(write: () => Promise<T>): Promise<T> {
    const written = this.#last.then(write);
    this.#last = written.catch(() => {});
    return written;
  }

  async #save(saved: Saved): Promise<void> {
    const disk = this.#disk;
    const files = this.#files ?? new Set((await disk.list()).filter((file) => layerFile.test(file)));
    const needed = new Map(
      [...saved.contents ?? []].flatMap(([name, content]) =>
        this.#copiesOf(layerPrefix + name).map((file) => [file, content] as const)
      ),
    );
    // After a failure, any of these files may or may not exist.
    this.#files = null;
    for (const [file, content] of needed) if (!files.has(file)) await disk.replace(file, content);
    const text = checkedText({ document: jsonOf(saved), self: saved.self }, this.#crc32);
    for (const file of this.#copiesOf(clusterFile)) await disk.replace(file, text);
    for (const file of files) if (!needed.has(file)) await disk.remove(file);
    this.#files = new Set(needed.keys());
  }

  async #mend(): Promise<string[]> {
    const disk = this.#disk;
    this.#files = null;
    const damaged: string[] = [];
    for (const { name, bytes, isValid } of (await load(disk, this.#crc32))?.files ?? []) {
      for (const file of this.#copiesOf(name)) {
        const found = await read(disk, file).catch(() => new Uint8Array());
        if (found?.length === bytes.length && found.every((byte, at) => byte === bytes[at])) continue;
        await disk.replace(file, bytes);
        if (found !== null && !isValid(found)) damaged.push(file);
      }
    }
    return damaged;
  }

  /** The second copy is written first, so it is never older than a configuration that the node has relied on. */
  #copiesOf(file: string): string[] {
    return [file + copySuffix, file];
  }
}

interface Intact {
  readonly name: string;
  readonly bytes: Uint8Array;
  readonly isValid: (bytes: Uint8Array) => boolean;
}

/** `files`: the layers, and then the document. */
async function load(
  disk: Disk,
  crc32: Crc32,
): Promise<{ readonly saved: Saved; readonly files: readonly Intact[] } | null> {
  if (!(await disk.list()).some((file) => file === clusterFile || file === clusterFile + copySuffix)) {
    return null;
  }
  const refuse = (file: string, why: string): never => {
    const text = `its "${file}" file, which holds the cluster configuration, ${why}`;
    const kind = why === damaged ? "damaged-file" : undefined;
    throw errorFrom("config", { kind, action: `use "${disk.root}"`, text });
  };
  const damaged =
    'is damaged; replace this node with an empty one, unless it has the only copy of a group: run "carillon recover" at another node first';
  const readDocument = async (): Promise<Intact> =>
    await readIntact(disk, clusterFile, (bytes) => readCheckedText(bytes, crc32) !== null) ??
      refuse(clusterFile, damaged);
  const document = await readDocument();
  const { document: json, self } = readCheckedText(document.bytes, crc32)!;
  if (outlineOf(json) === null) refuse(clusterFile, "was written by a newer version; start that version");
  const contents = new Map<string, Uint8Array>();
  const files: Intact[] = [];
  for (const layer of layersOf(json)) {
    const file = layerPrefix + layer.name;
    const content = await readIntact(disk, file, (bytes) => isIntact(layer, bytes));
    if (content !== null) {
      contents.set(layer.name, content.bytes);
      files.push(content);
      continue;
    }
    // A command may read the directory of a running node, which has replaced the layer since.
    const now = readCheckedText((await readDocument()).bytes, crc32)!["document"];
    if (layersOf(now).some(({ name }) => name === layer.name)) refuse(file, damaged);
    return await load(disk, crc32);
  }
  const saved = { ...unpack(json, contents, null) ?? refuse(clusterFile, damaged), self: self as NodeId };
  return { saved, files: [...files, document] };
}

/** Null if neither copy is intact. The error of an unreadable one is thrown then, since it may not be damage. */
async function readIntact(disk: Disk, name: string, isValid: Intact["isValid"]): Promise<Intact | null> {
  const errors: unknown[] = [];
  for (const file of [name, name + copySuffix]) {
    const bytes = await read(disk, file).catch((error: unknown) => void errors.push(error));
    if (bytes && isValid(bytes)) return { name, bytes, isValid };
  }
  if (errors.length > 0) throw errors[0];
  return null;
}

/** Null if there is no such file. */
async function read(disk: Disk, file: string): Promise<Uint8Array | null> {
  try {
    return await disk.read(file, 0, await disk.size(file));
  } catch (error) {
    if ((await disk.list()).includes(file)) throw error;
    return null;
  }
}
