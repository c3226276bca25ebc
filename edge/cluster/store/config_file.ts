/**
 * A node's local copy of the cluster configuration, so that it can start without reaching a peer. The configuration
 * group holds the original. Each layer of key ranges is a file that never changes, and is written before the
 * document that names it.
 */
import { CarillonError } from "../../../core/errors.ts";
import type { NodeId } from "../../../core/ids.ts";
import type { Crc32 } from "../../../services/integrity/crc.ts";
import { checkedText, readCheckedText } from "../../formats/checked_text.ts";
import type { Disk } from "../../runtime.ts";
import { isIntact, jsonOf, layersOf, outlineOf, type Stored, unpack } from "../document/range_layers.ts";

const clusterFile = "cluster";
const layerPrefix = "cluster-";
/** Includes what an interrupted write leaves, but no file of an operator, such as a copy of `cluster`. */
const layerFile = /^cluster-\d{12}-[0-9a-f]{8}(\.tmp)?$/;

export interface Saved extends Stored {
  /** The node that owns this directory. */
  readonly self: NodeId;
}

/** Returns null if there is no file. Throws CarillonError `config` for files that this release cannot read. */
export async function readSaved(disk: Disk, crc32: Crc32): Promise<Saved | null> {
  if (!(await disk.list()).includes(clusterFile)) return null;
  const read = async (file: string): Promise<Uint8Array> => await disk.read(file, 0, await disk.size(file));
  const refuse = (file: string, why: string): never => {
    throw new CarillonError(
      "config",
      `Cannot use "${disk.root}": its "${file}" file, which holds the cluster configuration, ${why}`,
    );
  };
  const damaged =
    "is damaged; replace this node with an empty one: carillon nodes invite NAME, then carillon nodes replace";
  const facts = readCheckedText(await read(clusterFile), crc32) ?? refuse(clusterFile, damaged);
  const json = facts["document"];
  if (outlineOf(json) === null) refuse(clusterFile, "was written by a newer version; start that version");
  const contents = new Map<string, Uint8Array>();
  for (const layer of layersOf(json)) {
    const file = layerPrefix + layer.name;
    const content = await read(file).catch(async (error: unknown) => {
      if ((await disk.list()).includes(file)) throw error;
      return null;
    });
    if (content !== null && isIntact(layer, content)) {
      contents.set(layer.name, content);
      continue;
    }
    // A command may read the directory of a running node, which has replaced the layer since.
    const now = readCheckedText(await read(clusterFile), crc32)?.["document"];
    if (layersOf(now).some(({ name }) => name === layer.name)) refuse(file, damaged);
    return await readSaved(disk, crc32);
  }
  return { ...unpack(json, contents, null) ?? refuse(clusterFile, damaged), self: facts["self"] as NodeId };
}

export class ConfigFile {
  readonly #disk: Disk;
  readonly #crc32: Crc32;
  /** The files of layers in the directory, including those that a crash has left. Null until it is listed. */
  #files: Set<string> | null = null;

  constructor(disk: Disk, crc32: Crc32) {
    this.#disk = disk;
    this.#crc32 = crc32;
  }

  /** Calls must not overlap. */
  async save(saved: Saved): Promise<void> {
    const disk = this.#disk;
    const files = this.#files ??= new Set((await disk.list()).filter((file) => layerFile.test(file)));
    const needed = new Map([...saved.contents ?? []].map(([name, content]) => [layerPrefix + name, content]));
    // After a failure, any of these files may or may not exist.
    this.#files = null;
    for (const [file, content] of needed) if (!files.has(file)) await disk.replace(file, content);
    await disk.replace(clusterFile, checkedText({ document: jsonOf(saved), self: saved.self }, this.#crc32));
    for (const file of files) if (!needed.has(file)) await disk.remove(file);
    this.#files = new Set(needed.keys());
  }
}
